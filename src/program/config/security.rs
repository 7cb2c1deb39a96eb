//! Settings that secure the listeners of a process: credentials between processes, certificates for
//! clients and services, and keys.

use std::path::PathBuf;
use std::sync::Arc;

use clap::{Args, ValueEnum};
use switchboard_api::ApiLimits;
use switchboard_api::{AccessPolicy, KeyPolicy};
use switchboard_directory::KeyHash;
use switchboard_runtime::file_changes::Reloadable;
use switchboard_runtime::net::http::{AllowedDestination, Destinations};
use switchboard_runtime::net::tls::{ListenerTls, PeerCredentials, PeerName, PeerTls};
use switchboard_runtime::secret_file::SecretFile;
use switchboard_runtime::secrets::ClusterSecrets;

use super::ConfigError;

/// Heading of these settings in `--help`.
pub(super) const HEADING: &str = "Security";

/// Credentials of a process, the same settings for directory nodes and gateways.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = HEADING)]
pub struct SecurityArgs {
    /// Files with the secret that all processes of the cluster share. With it, processes encrypt
    /// their streams and authenticate each other, and services need keys. Each line is a secret:
    /// the first is used, all are accepted
    #[arg(
        long,
        value_name = "FILE,…",
        env = "SWITCHBOARD_CLUSTER_SECRET_FILE",
        value_delimiter = ','
    )]
    pub cluster_secret_file: Vec<PathBuf>,

    /// Certificates (PEM) of the authorities that issue the certificates of processes, instead of
    /// those made from the cluster secret
    #[arg(long, value_name = "FILE", env = "SWITCHBOARD_PEER_CA_FILE", requires_all = ["peer_cert_file", "peer_key_file"])]
    pub peer_ca_file: Option<PathBuf>,

    /// Certificate chain (PEM) of this process for other processes
    #[arg(long, value_name = "FILE", env = "SWITCHBOARD_PEER_CERT_FILE", requires_all = ["peer_ca_file", "peer_key_file"])]
    pub peer_cert_file: Option<PathBuf>,

    /// Private key (PEM) of that certificate
    #[arg(long, value_name = "FILE", env = "SWITCHBOARD_PEER_KEY_FILE", requires_all = ["peer_ca_file", "peer_cert_file"])]
    pub peer_key_file: Option<PathBuf>,

    /// Certificate chains (PEM) of the listeners for clients and services, which speak TLS then.
    /// The host name that a client asks for chooses among several
    #[arg(
        long,
        value_name = "FILE,…",
        env = "SWITCHBOARD_TLS_CERT_FILE",
        value_delimiter = ','
    )]
    pub tls_cert_file: Vec<PathBuf>,

    /// Private keys (PEM) of these certificates, in the same order. By default they are in the same
    /// files
    #[arg(
        long,
        value_name = "FILE,…",
        env = "SWITCHBOARD_TLS_KEY_FILE",
        value_delimiter = ','
    )]
    pub tls_key_file: Vec<PathBuf>,

    /// Routes of the API that need no key: health checks, metrics
    #[arg(
        long,
        value_name = "ROUTES,…",
        env = "SWITCHBOARD_OPEN_ROUTES",
        value_enum,
        value_delimiter = ',',
        default_values_t = [OpenRoutes::Health]
    )]
    pub open_routes: Vec<OpenRoutes>,

    /// File with a key for Prometheus. It opens /metrics and nothing else, also without a majority
    #[arg(long, value_name = "FILE", env = "SWITCHBOARD_METRICS_KEY_FILE")]
    pub metrics_key_file: Option<PathBuf>,

    /// Hosts and networks to which webhooks and deliver_url may lead, such as 10.0.0.0/8 or
    /// *.example.com. By default, all but link-local addresses and the cluster's own listeners, and
    /// for the webhooks of apps only public addresses
    #[arg(
        long,
        value_name = "HOST|NETWORK,…",
        env = "SWITCHBOARD_CALLBACK_ALLOW",
        value_delimiter = ','
    )]
    pub callback_allow: Vec<AllowedDestination>,
}

/// Routes that can be open to everybody.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum OpenRoutes {
    /// /livez and /readyz
    Health,
    /// /metrics
    Metrics,
    /// No route
    None,
}

/// Checked credentials of a process.
#[derive(Debug, Clone)]
pub struct Security {
    /// Shared secrets of the cluster.
    pub secrets: Option<Arc<ClusterSecrets>>,
    /// Credentials for links between processes.
    pub peers: Option<Arc<PeerTls>>,
    /// Certificates of the listeners for clients and services.
    pub listener: Option<Arc<ListenerTls>>,
    /// Rules for keys of services.
    pub access: AccessPolicy,
    /// Keys that open only `/metrics`.
    pub metrics_keys: Reloadable<Vec<KeyHash>>,
    /// Allowed destinations of URLs that callers name.
    pub destinations: Arc<Destinations>,
}

impl Security {
    /// Whether other processes and services are authenticated, so that their listeners may be
    /// reached from other machines.
    pub(super) fn authenticates(&self) -> bool {
        self.peers.is_some()
    }

    /// Adds certificates, keys and destinations to the settings of the API.
    pub(super) fn protect(&self, mut api: ApiLimits) -> ApiLimits {
        api.access = self.access;
        api.metrics_keys = self.metrics_keys.clone();
        api.destinations = Arc::clone(&self.destinations);
        api.listener.tls.clone_from(&self.listener);
        api
    }
}

impl SecurityArgs {
    /// Loads the credentials of the process `name`. With `insecure`, it also accepts processes,
    /// clients and services without any.
    ///
    /// # Errors
    /// The first file that can't be used.
    pub(super) fn load(&self, name: PeerName, insecure: bool) -> Result<Security, ConfigError> {
        let secrets = match &*self.cluster_secret_file {
            [] => None,
            files => Some(Arc::new(named(
                "cluster-secret-file",
                ClusterSecrets::read(files),
            )?)),
        };

        let credentials = match (
            &self.peer_ca_file,
            &self.peer_cert_file,
            &self.peer_key_file,
            &secrets,
        ) {
            (Some(authorities), Some(certificate), Some(key), _) => Some(PeerCredentials::Files {
                authorities: authorities.clone(),
                certificate: certificate.clone(),
                key: key.clone(),
            }),
            (.., secrets) => secrets.clone().map(PeerCredentials::Secret),
        };
        let peers = credentials
            .map(|credentials| PeerTls::load(credentials, name, insecure))
            .transpose();
        let peers = named("peer-cert-file", peers)?.map(Arc::new);

        let keys = match (&peers, insecure) {
            (None, _) => KeyPolicy::Ignored,
            (Some(_), true) => KeyPolicy::Accepted,
            (Some(_), false) => KeyPolicy::Required,
        };
        let is_open = |routes| self.open_routes.contains(&routes);
        let access = AccessPolicy {
            keys,
            open_health: is_open(OpenRoutes::Health),
            open_metrics: is_open(OpenRoutes::Metrics),
        };

        let destinations = match &*self.callback_allow {
            [] => Destinations::default(),
            allowed => Destinations::allowing(allowed.to_vec()),
        };
        let listener = self.listener(insecure, secrets.as_ref())?;
        Ok(Security {
            secrets,
            peers,
            listener,
            access,
            metrics_keys: self.metrics_keys()?,
            destinations: Arc::new(destinations),
        })
    }

    fn metrics_keys(&self) -> Result<Reloadable<Vec<KeyHash>>, ConfigError> {
        let Some(path) = &self.metrics_key_file else {
            return Ok(Vec::new().into());
        };

        let file = SecretFile::of_several(path);
        let read = move || {
            let keys = named("metrics-key-file", file.read())?;
            Ok(keys.iter().map(|key| KeyHash::of(key)).collect())
        };
        Ok(Reloadable::read(vec![path.clone()], read)?)
    }

    fn listener(
        &self,
        insecure: bool,
        secrets: Option<&Arc<ClusterSecrets>>,
    ) -> Result<Option<Arc<ListenerTls>>, ConfigError> {
        let certificates = &self.tls_cert_file;
        let keys = &self.tls_key_file;
        if certificates.is_empty() && keys.is_empty() {
            return Ok(None);
        }
        if !keys.is_empty() && keys.len() != certificates.len() {
            return Err(ConfigError(format!(
                "--tls-cert-file names {} files and --tls-key-file {}: give one key for each certificate, in the same order",
                certificates.len(),
                keys.len()
            )));
        }

        let keys = if keys.is_empty() { certificates } else { keys };
        let files = certificates
            .iter()
            .cloned()
            .zip(keys.iter().cloned())
            .collect();
        let mut listener = named("tls-cert-file", ListenerTls::load(files, insecure))?;
        if let Some(secrets) = secrets {
            listener.share_sessions(Arc::clone(secrets));
        }
        Ok(Some(Arc::new(listener)))
    }
}

fn named<T, E: std::fmt::Display>(flag: &str, loaded: Result<T, E>) -> Result<T, ConfigError> {
    loaded.map_err(|error| ConfigError(format!("--{flag}: {error}")))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        args: SecurityArgs,
    }

    fn load(flags: &[&str], insecure: bool) -> Result<Security, String> {
        let line = Line::try_parse_from(["node"].iter().chain(flags))
            .map_err(|error| error.to_string())?;
        line.args
            .load(PeerName::node(1), insecure)
            .map_err(|error| error.0)
    }

    #[test]
    fn one_secret_secures_a_process_and_insecure_accepts_both_kinds_of_others() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "0123456789abcdef0123456789abcdef\n").unwrap();
        let secret = ["--cluster-secret-file", file.path().to_str().unwrap()];
        let of = |flags: &[&str], insecure| {
            let security = load(flags, insecure).unwrap();
            (security.authenticates(), security.access.keys)
        };
        assert_eq!(of(&[], false), (false, KeyPolicy::Ignored));
        assert_eq!(of(&[], true), (false, KeyPolicy::Ignored));
        assert_eq!(of(&secret, false), (true, KeyPolicy::Required));
        assert_eq!(of(&secret, true), (true, KeyPolicy::Accepted));
        let access = load(&["--open-routes", "none"], false).unwrap().access;
        assert!(!access.open_health && !access.open_metrics);
        let access = load(&[], false).unwrap().access;
        assert!(access.open_health && !access.open_metrics);
    }

    #[test]
    fn what_can_not_be_used_is_named_with_its_setting() {
        for (flags, why) in [
            (
                &["--cluster-secret-file", "missing"][..],
                "--cluster-secret-file: missing can't be read",
            ),
            (
                &["--tls-cert-file", "missing"],
                "--tls-cert-file: missing can't be read",
            ),
            (
                &["--tls-key-file", "a", "--tls-cert-file", "b,c"],
                "one key for each certificate",
            ),
            (&["--peer-cert-file", "a"], "--peer-ca-file"),
            (&["--callback-allow", "http://a/b"], "--callback-allow"),
        ] {
            let refused = load(flags, false).unwrap_err();
            assert!(refused.contains(why), "{refused}");
        }
    }
}
