//! Means to identify clients: tokens or an authorization service, and the apps that they name.

use std::sync::Arc;

use switchboard_api::pusher::signature::valid_secrets;
use switchboard_api::telemetry;
use switchboard_directory::App;
use switchboard_directory::limits::{DEFAULT_APP, is_app_id};
use switchboard_push::view::View;
use tokio_util::sync::CancellationToken;

use crate::metrics::GatewayMetrics;
use crate::replica::Replica;
use crate::settings::Settings;
use crate::tokens::{Grant, KeySet, TokenError, Verifier};
use crate::upstream::{AdmissionError, AuthService};

/// Whether a token of this user with this time of issue is revoked.
pub(crate) fn is_revoked(replica: &Replica, user: &str, issued_ms: Option<u64>) -> bool {
    let revoked = replica.directory().revoked().issued_before_ms(user);
    revoked.is_some_and(|before_ms| issued_ms.unwrap_or(0) < before_ms)
}

/// Means to identify clients.
#[derive(Debug)]
pub(crate) struct Authenticator {
    tokens: Verifier,
    /// Whether the operator has keys for tokens. Without these and without a service, the gateway
    /// accepts any user that a client names.
    pub(crate) needs_tokens: bool,
    /// Authorization service, which replaces tokens.
    pub(crate) auth_service: Option<AuthService>,
    pub(crate) replica: Arc<Replica>,
    pub(crate) metrics: GatewayMetrics,
}

impl Authenticator {
    pub(crate) fn new(settings: &Settings, replica: Arc<Replica>, metrics: GatewayMetrics) -> Self {
        let process = telemetry::process_name("gateway", &settings.id);
        let tokens = settings.tokens.clone().unwrap_or_default();

        Self {
            tokens: Verifier::new(tokens, &process),
            needs_tokens: settings.tokens.is_some(),
            auth_service: AuthService::new(&settings.upstream, &settings.id, &metrics),
            replica,
            metrics,
        }
    }

    /// Refreshes the keys that verify tokens, until `end`.
    pub(crate) async fn keep_keys(self: Arc<Self>, end: CancellationToken) {
        end.run_until_cancelled(self.tokens.keep_keys()).await;
        end.cancelled().await;
    }

    /// Whether the gateway has any means to check a token.
    pub(crate) fn may_check(&self, token: &str) -> bool {
        self.needs_tokens || self.auth_service.is_some() || self.tokens.claimed_app(token).is_some()
    }

    /// Checks a token with the keys of the operator, and then with the secret of its app.
    pub(crate) async fn verify(&self, token: &str) -> Result<Grant, AdmissionError> {
        let refused = if self.needs_tokens {
            match self.tokens.verify(token).await {
                Err(refused) if refused.is_about_keys() => refused,
                checked => return Ok(checked?),
            }
        } else {
            TokenError::NotConfigured
        };
        let Some(id) = self.tokens.claimed_app(token).filter(|id| is_app_id(id)) else {
            return Err(refused.into());
        };

        let check = || self.tokens.verify_for_app(token, &self.keys_of(&id));
        let mut checked = check();
        if checked.as_ref().is_err_and(TokenError::is_about_keys) {
            // The app or its secret may be newer than the replica.
            self.catch_up().await?;
            checked = check();
        }

        match checked {
            Err(error) if error.is_about_keys() && !refused.is_temporary() => {
                Err(TokenError::NotOfApp.into())
            }
            Err(error) if error.is_about_keys() => Err(refused.into()),
            checked => Ok(checked?),
        }
    }

    /// Keys from those secrets of an app that are long enough for tokens.
    fn keys_of(&self, id: &str) -> KeySet {
        let apps = self.replica.directory().apps().current();
        let secrets = apps.get(id).into_iter().flat_map(|app| valid_secrets(app));

        let mut keys = KeySet::default();
        for secret in secrets {
            keys.add(KeySet::shared(secret).unwrap_or_default());
        }
        keys
    }

    async fn catch_up(&self) -> Result<(), AdmissionError> {
        let unknown =
            |_| AdmissionError::temporary("app", "the app can't be looked up now; try again");
        self.replica.linearize().await.map_err(unknown)?;
        Ok(())
    }

    /// Finds the app that a new client names; `None` for the default app.
    pub(crate) async fn find_app(
        &self,
        named: Option<&str>,
    ) -> Result<Option<Arc<App>>, AdmissionError> {
        // An app that the replica lacks may have been created a moment ago.
        let is_missing = |id: &str| self.replica.directory().apps().current().get(id).is_none();
        if named.is_some_and(|id| is_app_id(id) && is_missing(id)) {
            self.catch_up().await?;
        }

        self.known_app(named)
    }

    /// Like [`Self::find_app`], from memory.
    pub(crate) fn known_app(
        &self,
        named: Option<&str>,
    ) -> Result<Option<Arc<App>>, AdmissionError> {
        let Some(id) = named.filter(|id| *id != DEFAULT_APP) else {
            return Ok(None);
        };

        let apps = self.replica.directory().apps().current();
        match apps.get(id) {
            Some(app) if app.settings.enabled => Ok(Some(Arc::clone(app))),
            Some(_) => Err(AdmissionError::of_app(format!("the app {id} is disabled"))),
            None => Err(AdmissionError::of_app(String::from(
                "the app of this client does not exist; create it with `switchboard apps create`, or leave `app` out. If \
                 tokens use that claim for something else, name another one in --client-token-app-claim",
            ))),
        }
    }

    /// Like [`Self::find_app`], at a gateway without client authentication.
    pub(crate) async fn find_open_app(
        &self,
        named: &str,
    ) -> Result<Option<Arc<App>>, AdmissionError> {
        match self.find_app(Some(named)).await? {
            Some(app) if !app.settings.clients_without_token => Err(AdmissionError::of_app(
                format!("the app {named} admits no clients without a token"),
            )),
            app => Ok(app),
        }
    }
}
