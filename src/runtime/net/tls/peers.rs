//! Mutual authentication of the processes of a cluster, with TLS 1.3.
//!
//! Every process shows a certificate that names its role and id ([`PeerName`]). The certificates
//! come from the operator's authority, or from one that each process derives from the cluster
//! secret. Host names play no part: processes connect to whatever address the directory names, and
//! the certificate proves which process answers.
//!
//! Credentials are read again while the process runs. An open stream ends when the secret or
//! authority of its other side is removed.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::{ResolvesClientCert, Resumption};
use rustls::pki_types::CertificateDer;
use rustls::sign::SingleCertAndKey;
use rustls::version::TLS13;
use rustls::{CertificateError as Untrusted, ClientConfig, Error, ServerConfig};
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

use super::certificate::{Certificate, CertificateError, CertificateFacts, chain};
use super::open_streams::OpenStreams;
use super::trust::{Trust, no_host};
use super::{Authority, CertificateOrder, Lifetime, PeerName, provider};
use crate::lock::Lock;
use crate::net::Stream;
use crate::secret_file::SecretFileError;
use crate::secrets::ClusterSecrets;

/// Purpose of the keys from which the authorities are derived.
const PURPOSE: &str = "authority of processes";

/// Source of the certificates.
#[derive(Debug, Clone)]
pub enum PeerCredentials {
    /// Secret that all processes share.
    Secret(Arc<ClusterSecrets>),
    /// Files of the operator's authority.
    Files {
        /// Trusted authorities.
        authorities: PathBuf,
        /// Chain of this process.
        certificate: PathBuf,
        /// Key of this process.
        key: PathBuf,
    },
}

/// Reason why the credentials of this process can't be used.
#[derive(Debug, thiserror::Error)]
pub enum PeerTlsError {
    /// A file can't be used.
    #[error(transparent)]
    Certificate(#[from] CertificateError),
    /// The shared secret can't be used.
    #[error(transparent)]
    Secrets(#[from] SecretFileError),
    /// The certificate is for another process.
    #[error("{} is the certificate of {found}, and this is {wanted}: the certificate needs the URI {}", path.display(), wanted.uri())]
    OtherName {
        /// File with the certificate.
        path: PathBuf,
        /// Names in the certificate.
        found: String,
        /// This process.
        wanted: PeerName,
    },
    /// Other processes would refuse the certificate.
    #[error("other processes would refuse the certificate in {}: {why}", path.display())]
    Untrusted {
        /// File with the certificate.
        path: PathBuf,
        /// Reason.
        why: String,
    },
    /// The authorities can't be used.
    #[error("{}: {why}", path.display())]
    Authorities {
        /// File with the authorities.
        path: PathBuf,
        /// Reason.
        why: String,
    },
}

/// Credentials of this process for streams to and from others.
pub struct PeerTls {
    name: PeerName,
    credentials: PeerCredentials,
    accepts_plain: bool,
    configs: Lock<Arc<Configs>>,
    streams: Lock<OpenStreams>,
}

struct Configs {
    connector: TlsConnector,
    acceptor: TlsAcceptor,
    trust: Trust,
    /// Number of changes since the start of the process.
    version: u64,
    /// Keys or certificates from which this was made, to notice a change.
    sources: Vec<Vec<u8>>,
    own: Certificate,
    authorities: Vec<CertificateDer<'static>>,
}

impl fmt::Debug for PeerTls {
    /// Omits keys and secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PeerTls")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

impl PeerTls {
    /// Loads the credentials of the process `name`. With `accepts_plain`, processes without TLS are
    /// accepted, too.
    ///
    /// # Errors
    /// If a file can't be used, or other processes would refuse the certificate.
    pub fn load(
        credentials: PeerCredentials,
        name: PeerName,
        accepts_plain: bool,
    ) -> Result<Self, PeerTlsError> {
        let configs = Lock::new(Arc::new(configure(&credentials, &name)?));
        Ok(Self {
            name,
            credentials,
            accepts_plain,
            configs,
            streams: Lock::default(),
        })
    }

    /// Reads the credentials again, also the files of a shared secret. Returns whether they have
    /// changed. After an error the former ones stay.
    ///
    /// # Errors
    /// As in [`Self::load`].
    pub fn reload(&self) -> Result<bool, PeerTlsError> {
        if let PeerCredentials::Secret(secrets) = &self.credentials {
            secrets.reload()?;
        }
        let fresh = configure(&self.credentials, &self.name)?;

        let mut configs = self.configs.lock();
        if configs.sources == fresh.sources {
            return Ok(false);
        }

        *configs = Arc::new(Configs {
            version: configs.version + 1,
            ..fresh
        });
        Ok(true)
    }

    /// Number of changes of the credentials. Callers replace their streams after a change, before
    /// [`Self::close_untrusted`] breaks them.
    pub fn version(&self) -> u64 {
        self.configs.lock().version
    }

    /// Closes the streams whose other side was untrusted at the previous call, and still is.
    /// Returns the names of these processes.
    pub fn close_untrusted(&self) -> Vec<PeerName> {
        let configs = Arc::clone(&self.configs.lock());
        // A certificate needs only the usage for the direction of its stream.
        let is_trusted = |chain: &[_], at| {
            let verdicts = configs.trust.check(chain, at);
            verdicts.as_server.is_ok() || verdicts.as_client.is_ok()
        };
        self.streams.lock().review(configs.version, is_trusted)
    }

    /// Whether processes without TLS are accepted.
    pub fn accepts_plain(&self) -> bool {
        self.accepts_plain
    }

    /// Names and validity of the operator's certificate for this process. One that was made from
    /// the shared secret never ends.
    pub fn facts(&self) -> Option<CertificateFacts> {
        self.configs_from_files()
            .map(|configs| configs.own.facts.clone())
    }

    /// Names and validity of the certificates that follow that of [`Self::facts`] in its chain.
    pub fn issuers(&self) -> Vec<CertificateFacts> {
        self.configs_from_files()
            .map(|configs| configs.own.issuers())
            .unwrap_or_default()
    }

    /// Names and validity of the operator's authorities.
    pub fn authorities(&self) -> Vec<CertificateFacts> {
        let Some(configs) = self.configs_from_files() else {
            return Vec::new();
        };
        configs
            .authorities
            .iter()
            .filter_map(|der| CertificateFacts::of(der))
            .collect()
    }

    /// Shared secrets, if the certificates are made from these.
    pub fn secrets(&self) -> Option<&Arc<ClusterSecrets>> {
        match &self.credentials {
            PeerCredentials::Secret(secrets) => Some(secrets),
            PeerCredentials::Files { .. } => None,
        }
    }

    /// Current configuration, if it comes from the operator's files.
    fn configs_from_files(&self) -> Option<Arc<Configs>> {
        self.secrets()
            .is_none()
            .then(|| Arc::clone(&self.configs.lock()))
    }

    /// Encrypts a new connection to another process, and returns its name.
    ///
    /// # Errors
    /// `PermissionDenied` with a sentence if the other side is not trusted; otherwise the error of
    /// the connection.
    pub async fn connect(&self, stream: Stream) -> io::Result<(Stream, PeerName)> {
        let configs = Arc::clone(&self.configs.lock());
        let tls = configs
            .connector
            .connect(no_host(), stream)
            .await
            .map_err(explain)?;
        self.opened(tls.into(), configs.version)
    }

    /// Encrypts a connection that another process has opened, and returns its name. `early` are the
    /// bytes that were read already.
    ///
    /// # Errors
    /// As in [`Self::connect`].
    pub async fn accept(&self, stream: Stream, early: &[u8]) -> io::Result<(Stream, PeerName)> {
        let configs = Arc::clone(&self.configs.lock());
        let mut unread = early;
        let accepting = configs.acceptor.accept_with(stream, |connection| {
            while !unread.is_empty() {
                if let Ok(0) | Err(_) = connection.read_tls(&mut unread) {
                    break;
                }
            }
        });

        self.opened(accepting.await.map_err(explain)?.into(), configs.version)
    }

    fn opened(&self, tls: TlsStream<Stream>, version: u64) -> io::Result<(Stream, PeerName)> {
        let chain = tls.get_ref().1.peer_certificates().unwrap_or_default();
        let name = name_of(chain).ok_or_else(nameless)?;
        let cutoff = self.streams.lock().add(name.clone(), chain, version);
        Ok((Stream::encrypted(tls, cutoff), name))
    }
}

fn name_of(chain: &[CertificateDer<'_>]) -> Option<PeerName> {
    CertificateFacts::of(chain.first()?)?
        .uris
        .iter()
        .find_map(|uri| PeerName::of_uri(uri))
}

fn nameless() -> io::Error {
    let why = "its certificate names no process: it needs a URI such as spiffe://switchboard/gateway/gw-1";
    io::Error::new(io::ErrorKind::PermissionDenied, why)
}

/// Certificates that credentials give at one moment.
struct LoadedCredentials {
    authorities: Vec<CertificateDer<'static>>,
    own: Certificate,
    /// See [`Configs::sources`].
    sources: Vec<Vec<u8>>,
}

/// Derives an authority from each secret. The first one issues the certificate of this process.
fn derive_credentials(secrets: &ClusterSecrets, name: &PeerName) -> LoadedCredentials {
    let keys = secrets.keys(PURPOSE);
    let authorities: Vec<Authority> = keys.iter().map(Authority::derived).collect();

    let order = CertificateOrder {
        hosts: Vec::new(),
        uris: vec![name.uri()],
        lifetime: Lifetime::Unlimited,
    };
    let issued = authorities[0]
        .issue(&order)
        .expect("the URI of a process has only ASCII characters");
    let own =
        Certificate::of(vec![issued.certificate()], issued.key()).expect("it was just issued");

    LoadedCredentials {
        authorities: authorities.iter().map(Authority::certificate).collect(),
        own,
        sources: keys.iter().map(|key| key.to_vec()).collect(),
    }
}

fn load_credentials(
    credentials: &PeerCredentials,
    name: &PeerName,
) -> Result<LoadedCredentials, PeerTlsError> {
    match credentials {
        PeerCredentials::Secret(secrets) => Ok(derive_credentials(secrets, name)),
        PeerCredentials::Files {
            authorities,
            certificate,
            key,
        } => {
            let own = Certificate::read(certificate, key)?;
            check_name(&own, name, certificate)?;

            let authorities = chain(authorities)?;
            let sources = authorities
                .iter()
                .chain(&own.certified.cert)
                .map(|der| der.to_vec())
                .collect();
            Ok(LoadedCredentials {
                authorities,
                own,
                sources,
            })
        }
    }
}

fn configure(credentials: &PeerCredentials, name: &PeerName) -> Result<Configs, PeerTlsError> {
    let LoadedCredentials {
        authorities,
        own,
        sources,
    } = load_credentials(credentials, name)?;

    let refused = |why: Error| PeerTlsError::Authorities {
        path: credentials.authorities(),
        why: why.to_string(),
    };
    let trust = Trust::new(&authorities).map_err(refused)?;
    if let PeerCredentials::Files { certificate, .. } = credentials {
        check_trust(&own, &trust, certificate)?;
    }

    let (connector, acceptor) = tls(&trust, &own).map_err(refused)?;
    Ok(Configs {
        connector,
        acceptor,
        trust,
        version: 0,
        sources,
        own,
        authorities,
    })
}

impl PeerCredentials {
    fn authorities(&self) -> PathBuf {
        match self {
            Self::Secret(_) => PathBuf::from("the cluster secret"),
            Self::Files { authorities, .. } => authorities.clone(),
        }
    }
}

/// Refuses the certificate of another process, which would be refused by all others.
fn check_name(own: &Certificate, wanted: &PeerName, path: &Path) -> Result<(), PeerTlsError> {
    let names: Vec<PeerName> = own
        .facts
        .uris
        .iter()
        .filter_map(|uri| PeerName::of_uri(uri))
        .collect();
    if names.first() == Some(wanted) {
        return Ok(());
    }

    let found = names
        .first()
        .map_or_else(|| String::from("no process"), ToString::to_string);
    Err(PeerTlsError::OtherName {
        path: path.to_owned(),
        found,
        wanted: wanted.clone(),
    })
}

/// Checks the own certificate as other processes do, for both directions of a stream.
fn check_trust(own: &Certificate, trust: &Trust, path: &Path) -> Result<(), PeerTlsError> {
    let refused = |why: String| PeerTlsError::Untrusted {
        path: path.to_owned(),
        why,
    };
    let verdicts = trust.check(&own.certified.cert, own.check_period(path)?);
    let (error, usage) = match (verdicts.as_server, verdicts.as_client) {
        (Err(error), _) => (error, "serverAuth"),
        (Ok(()), Err(error)) => (error, "clientAuth"),
        (Ok(()), Ok(())) => return Ok(()),
    };

    Err(refused(match error {
        Error::InvalidCertificate(Untrusted::UnknownIssuer | Untrusted::BadSignature) => {
            String::from(
                "no authority of --peer-ca-file has issued it, or its file lacks an intermediate certificate",
            )
        }
        Error::InvalidCertificate(
            Untrusted::InvalidPurpose | Untrusted::InvalidPurposeContext { .. },
        ) => {
            format!("it lacks the extended key usage {usage}")
        }
        Error::InvalidCertificate(Untrusted::Expired | Untrusted::ExpiredContext { .. }) => {
            String::from("an intermediate certificate has expired")
        }
        other => format!("it is no valid certificate of a process ({other})"),
    }))
}

fn tls(trust: &Trust, own: &Certificate) -> Result<(TlsConnector, TlsAcceptor), Error> {
    let provider = provider();
    let verifier = Arc::clone(&trust.servers);
    let callers = Arc::clone(&trust.callers);
    let resolver = Arc::new(SingleCertAndKey::from(Arc::clone(&own.certified)));

    let mut client = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_client_cert_resolver(Arc::clone(&resolver) as Arc<dyn ResolvesClientCert>);
    client.enable_sni = false;
    // A resumed connection would not check the certificates again.
    client.resumption = Resumption::disabled();

    let mut server = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&TLS13])?
        .with_client_cert_verifier(callers)
        .with_cert_resolver(resolver);
    server.send_tls13_tickets = 0;

    Ok((
        TlsConnector::from(Arc::new(client)),
        TlsAcceptor::from(Arc::new(server)),
    ))
}

/// Error that helps an operator to find the wrong setting.
fn explain(error: io::Error) -> io::Error {
    let refused = |why: String| io::Error::new(io::ErrorKind::PermissionDenied, why);
    match error
        .get_ref()
        .and_then(|inner| inner.downcast_ref::<Error>())
    {
        Some(Error::InvalidCertificate(why)) => refused(match why {
            Untrusted::UnknownIssuer | Untrusted::BadSignature => String::from(
                "its certificate comes from another cluster secret or authority: give all processes the same \
                 --cluster-secret-file, or the same --peer-ca-file",
            ),
            Untrusted::Expired | Untrusted::ExpiredContext { .. } => {
                String::from("its certificate has expired")
            }
            Untrusted::NotValidYet | Untrusted::NotValidYetContext { .. } => String::from(
                "its certificate is not valid yet, or the clock of this machine is wrong",
            ),
            other => format!("its certificate is not accepted: {other}"),
        }),
        Some(Error::NoCertificatesPresented) => refused(String::from("it showed no certificate")),
        Some(Error::AlertReceived(alert)) => refused(format!(
            "it does not accept the certificate of this process ({alert:?})"
        )),
        Some(invalid @ Error::InvalidMessage(_)) => refused(format!(
            "the TLS handshake failed: {invalid}; processes reach each other at the address of --listen-peer"
        )),
        Some(other) => refused(format!("the TLS handshake failed: {other}")),
        None => error,
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;
    use crate::net::{Listener, connect};

    const SECRETS: [&str; 2] = [
        "first-0123456789abcdef0123456789abcdef",
        "second-0123456789abcdef0123456789abcdef",
    ];

    struct Process {
        tls: PeerTls,
        secret: tempfile::NamedTempFile,
    }

    impl Process {
        fn new(name: PeerName, secret: &str) -> Self {
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(file.path(), secret).unwrap();
            let secrets = ClusterSecrets::read(&[file.path().to_owned()]).unwrap();
            let credentials = PeerCredentials::Secret(Arc::new(secrets));
            Self {
                tls: PeerTls::load(credentials, name, false).unwrap(),
                secret: file,
            }
        }

        fn replace_secret(&self, secret: &str) {
            std::fs::write(self.secret.path(), secret).unwrap();
            assert!(self.tls.reload().unwrap());
        }
    }

    /// Names that the two sides have learnt of each other, or the error of the caller.
    async fn meet(caller: &PeerTls, other: &PeerTls) -> Result<(PeerName, PeerName), String> {
        let listener = Listener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.address().to_string();
        let accept = async {
            let (mut stream, _) = listener.accept().await;
            let mut early = [0; 5];
            stream.read_exact(&mut early).await.unwrap();
            let (mut stream, name) = other.accept(stream, &early).await?;
            stream.write_all(b"hello").await?;
            stream.flush().await?;
            Ok::<_, io::Error>(name)
        };
        let call = async {
            let (stream, name) = caller.connect(connect(&address).await.unwrap()).await?;
            let (mut read, write) = stream.into_split();
            let mut greeting = [0; 5];
            read.read_exact(&mut greeting).await?;
            assert_eq!(&greeting, b"hello");
            read.reunite(write)?;
            Ok::<_, io::Error>(name)
        };
        let (accepted, called) = tokio::join!(accept, call);
        let called = called.map_err(|error| error.to_string())?;
        Ok((accepted.map_err(|error| error.to_string())?, called))
    }

    #[tokio::test]
    async fn processes_with_one_secret_learn_the_names_of_each_other() {
        let node = Process::new(PeerName::node(2), SECRETS[0]);
        let gateway = Process::new(PeerName::gateway("gw-1"), SECRETS[0]);
        assert_eq!(
            meet(&gateway.tls, &node.tls).await,
            Ok((PeerName::gateway("gw-1"), PeerName::node(2)))
        );
        let stranger = Process::new(PeerName::gateway("gw-2"), SECRETS[1]);
        let refused = meet(&stranger.tls, &node.tls).await.unwrap_err();
        assert!(refused.contains("--cluster-secret-file"), "{refused}");
    }

    #[tokio::test]
    async fn a_secret_is_replaced_while_all_processes_reach_each_other() {
        let [a, b] = [1, 2].map(|id| Process::new(PeerName::node(id), SECRETS[0]));
        let both = SECRETS.join("\n");
        let reversed = [SECRETS[1], SECRETS[0]].join("\n");
        for secret in [&*both, &reversed, SECRETS[1]] {
            for changed in [&a, &b] {
                changed.replace_secret(secret);
                meet(&a.tls, &b.tls).await.unwrap();
                meet(&b.tls, &a.tls).await.unwrap();
            }
        }
        assert!(!a.tls.reload().unwrap(), "nothing has changed since");
    }

    #[tokio::test]
    async fn a_stream_ends_at_the_second_review_after_its_secret_was_removed() {
        let [node, thief] = [1, 2].map(|id| Process::new(PeerName::node(id), SECRETS[0]));
        let listener = Listener::bind("127.0.0.1:0").await.unwrap();
        let open = async |caller: &PeerTls| {
            let stream = connect(&listener.address().to_string()).await.unwrap();
            let accept = async { node.tls.accept(listener.accept().await.0, &[]).await };
            let (accepted, called) = tokio::try_join!(accept, caller.connect(stream)).unwrap();
            (accepted.0, called.0)
        };
        let (stolen, _far_end) = open(&thief.tls).await;
        let (mut read, mut write) = stolen.into_split();
        let reader = tokio::spawn(async move { read.read_u8().await });
        node.replace_secret(&SECRETS.join("\n"));
        let honest = Process::new(PeerName::node(3), &[SECRETS[1], SECRETS[0]].join("\n"));
        let (mut trusted, mut caller) = open(&honest.tls).await;
        assert_eq!(
            [node.tls.close_untrusted(), node.tls.close_untrusted()],
            [[], []]
        );

        node.replace_secret(SECRETS[1]);
        assert_eq!(node.tls.close_untrusted(), []);
        assert_eq!(node.tls.close_untrusted(), [PeerName::node(2)]);
        assert_eq!(
            reader.await.unwrap().unwrap_err().kind(),
            io::ErrorKind::ConnectionAborted
        );
        assert!(write.write_all(b"news").await.is_err());
        caller.write_u8(7).await.unwrap();
        caller.flush().await.unwrap();
        assert_eq!(trusted.read_u8().await.unwrap(), 7);
    }

    #[tokio::test]
    async fn an_authority_of_the_operator_names_each_process() {
        let folder = tempfile::tempdir().unwrap();
        let file = |name: &str, text: String| {
            let path = folder.path().join(name);
            std::fs::write(&path, text).unwrap();
            path
        };
        let authority = Authority::create(Lifetime::Unlimited);
        let authorities = file("ca.pem", authority.certificate_pem());
        let credentials = |uri: String| {
            let order = CertificateOrder {
                hosts: Vec::new(),
                uris: vec![uri],
                lifetime: Lifetime::Unlimited,
            };
            let issued = authority.issue(&order).unwrap();
            let certificate = file("own.pem", issued.certificate_pem());
            let key = file("own.key", issued.key_pem());
            PeerCredentials::Files {
                authorities: authorities.clone(),
                certificate,
                key,
            }
        };
        let node = PeerName::node(1);
        let gateway = PeerName::gateway("gw-1");
        let a = PeerTls::load(credentials(node.uri()), node.clone(), false).unwrap();
        let b = PeerTls::load(credentials(gateway.uri()), gateway.clone(), false).unwrap();
        assert_eq!(meet(&b, &a).await, Ok((gateway.clone(), node.clone())));
        let refused = PeerTls::load(credentials(gateway.uri()), node, false)
            .unwrap_err()
            .to_string();
        assert!(
            refused.contains("gateway gw-1") && refused.contains("spiffe://switchboard/node/1"),
            "{refused}"
        );
    }
}
