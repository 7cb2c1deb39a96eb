//! Credentials of a development cluster: everything that a secure cluster needs, generated.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Map, Value};
use switchboard_api::ApiLimits;
use switchboard_api::{AccessPolicy, KeyPolicy};
use switchboard_directory::{ApiKey, KeyHash, Role};
use switchboard_gateway::tokens::{KeySet, Minter, Settings as TokenSettings};
use switchboard_runtime::clock;

use switchboard_runtime::net::tls::{
    Authority, CertificateOrder, Lifetime, ListenerTls, PeerCredentials, PeerName, PeerTls,
};
use switchboard_runtime::secret_file::read_secret;
use switchboard_runtime::secrets::{ClusterSecrets, random_text};

use super::failed;
use crate::cli::CommandError;
use crate::installation::keep_or_write;

/// Names in the certificate of the listeners.
const HOSTS: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// Validity of that certificate. Browsers refuse longer ones.
const VALID_FOR: Duration = Duration::from_secs(365 * 24 * 3600);

/// Validity of the token for the first client.
const TOKEN_FOR_S: u64 = 24 * 3600;

/// Generated credentials.
pub(super) struct DevCredentials {
    dir: PathBuf,
    secrets: Arc<ClusterSecrets>,
    listener: Arc<ListenerTls>,
    first_key: ApiKey,
    token_secret: String,
    app_secret: String,
}

impl DevCredentials {
    /// Creates the files in `dir`, or uses those that are there.
    pub(super) fn in_dir(dir: PathBuf) -> Result<Self, CommandError> {
        for name in ["cluster.secret", "key", "token.secret", "app.secret"] {
            keep_or_write(&dir.join(name), &random_text()).map_err(failed)?;
        }

        if !dir.join("server.pem").exists() {
            let authority = Authority::create(Lifetime::Of(VALID_FOR));
            let hosts = HOSTS.map(str::to_owned).to_vec();
            let order = CertificateOrder {
                hosts,
                uris: Vec::new(),
                lifetime: Lifetime::Of(VALID_FOR),
            };
            let issued = authority.issue(&order).map_err(failed)?;

            let pem = format!("{}{}", issued.certificate_pem(), issued.key_pem());
            keep_or_write(&dir.join("ca.pem"), &authority.certificate_pem()).map_err(failed)?;
            keep_or_write(&dir.join("server.pem"), &pem).map_err(failed)?;
        }

        let secrets = ClusterSecrets::read(&[dir.join("cluster.secret")]).map_err(failed)?;
        let server = dir.join("server.pem");
        let listener = ListenerTls::load(vec![(server.clone(), server)], false).map_err(failed)?;

        let key = read_secret(&dir.join("key")).map_err(failed)?;
        let first_key =
            ApiKey::unlimited("first", KeyHash::of(&key), Role::Admin, clock::wall_ms());
        let token_secret = read_secret(&dir.join("token.secret")).map_err(failed)?;
        let app_secret = read_secret(&dir.join("app.secret")).map_err(failed)?;

        Ok(Self {
            dir,
            secrets: Arc::new(secrets),
            listener: Arc::new(listener),
            first_key,
            token_secret,
            app_secret,
        })
    }

    /// Shared secret of the cluster.
    pub(super) fn secrets(&self) -> Arc<ClusterSecrets> {
        Arc::clone(&self.secrets)
    }

    /// Credentials of a process for links to others.
    pub(super) fn of_process(&self, name: PeerName) -> Result<Arc<PeerTls>, CommandError> {
        PeerTls::load(PeerCredentials::Secret(self.secrets()), name, false)
            .map(Arc::new)
            .map_err(failed)
    }

    /// Secret of the app.
    pub(super) fn app_secret(&self) -> &str {
        &self.app_secret
    }

    /// First key for services.
    pub(super) fn first_key(&self) -> ApiKey {
        self.first_key.clone()
    }

    /// Settings of the API: it speaks TLS and asks for keys.
    pub(super) fn protect(&self, api: ApiLimits) -> ApiLimits {
        let mut api = ApiLimits {
            access: AccessPolicy {
                keys: KeyPolicy::Required,
                open_metrics: true,
                ..AccessPolicy::default()
            },
            ..api
        };
        api.listener.tls = Some(Arc::clone(&self.listener));
        api
    }

    /// Settings for tokens of clients.
    pub(super) fn tokens(&self) -> Result<TokenSettings, CommandError> {
        let keys = KeySet::shared(&self.token_secret).map_err(failed)?;
        Ok(TokenSettings {
            keys: keys.into(),
            ..TokenSettings::default()
        })
    }

    /// Token for a client.
    pub(super) fn token(&self, user: &str) -> Result<String, CommandError> {
        let minter = Minter::secret(self.token_secret.as_bytes(), None).map_err(failed)?;
        let expires = clock::wall_ms() / 1000 + TOKEN_FOR_S;
        let claims = Map::from_iter([
            ("sub".to_owned(), Value::from(user)),
            ("exp".to_owned(), Value::from(expires)),
        ]);
        Ok(minter.mint(&claims))
    }

    /// Commands that try the cluster, for its addresses of clients and services.
    pub(super) fn commands(
        &self,
        clients: &str,
        api: &str,
        node: &str,
    ) -> Result<String, CommandError> {
        let dir = self.dir.display();
        let token = self.token("alice")?;
        let body = r#"{"event":"hello","data":"from afar"}"#;

        Ok(format!(
            "\nTry, each in a terminal of its own:\n  \
             SSL_CERT_FILE={dir}/ca.pem websocat --ping-interval 20 'wss://{clients}/ws?token={token}'\n  \
             curl -s --cacert {dir}/ca.pem -H \"Authorization: Bearer $(cat {dir}/key)\" https://{node}/v1/users/alice\n  \
             curl -s --cacert {dir}/ca.pem -H \"Authorization: Bearer $(cat {dir}/key)\" -X POST \
             https://{api}/v1/users/alice/push -d '{body}'\n\n\
             For the other commands of switchboard:\n  \
             export SWITCHBOARD_API=https://{node} SWITCHBOARD_KEY_FILE={dir}/key SWITCHBOARD_CA_FILE={dir}/ca.pem\n  \
             switchboard keys create shop --role push\n"
        ))
    }
}
