//! TLS connections of the client: trusted authorities, and clear errors for invalid certificates.
//!
//! The client trusts the authorities of the system (or of `SSL_CERT_FILE` and `SSL_CERT_DIR`), and
//! those that the operator names. They are loaded with the first TLS connection, once per process,
//! so processes that only use plain HTTP save the cost.

use std::error::Error;
use std::io;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use axum::http::Uri;
use axum::http::uri::Scheme;
use hyper_rustls::{HttpsConnector, MaybeHttpsStream};
use hyper_util::rt::TokioIo;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::sign::SingleCertAndKey;
use rustls::{CertificateError, ClientConfig, RootCertStore};
use switchboard_deadline::Deadline;
use tokio::sync::OnceCell;
use tokio_rustls::TlsConnector;

use super::destinations::ForbiddenDestination;
use super::dialer::{Dialer, TcpConnector};
use crate::net;
use crate::net::tls::{ServerRule, ServerVerifier, certificates, client_provider};
use crate::threads;

/// Longest wait for the TLS handshake after connecting: two round trips of a slow network and the
/// computation of a busy server.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// Application protocol of the connections (ALPN).
const PROTOCOL: &[u8] = b"http/1.1";

/// Further trusted authorities, besides those of the system.
#[derive(Debug, Clone, Default)]
pub struct Authorities(Vec<CertificateDer<'static>>);

/// Reason why a file gives no authorities.
#[derive(Debug, thiserror::Error)]
pub enum AuthoritiesError {
    /// The file can't be read.
    #[error("{} can't be read: {why}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// Reason.
        why: String,
    },
    /// The file contains no certificates.
    #[error("{} holds no certificate in PEM (BEGIN CERTIFICATE) or DER", path.display())]
    Empty {
        /// The file.
        path: PathBuf,
    },
    /// One of the certificates is invalid.
    #[error("certificate {nth} in {} can't be used: {why}", path.display())]
    Certificate {
        /// The file.
        path: PathBuf,
        /// Position of the certificate, from 1.
        nth: usize,
        /// Reason.
        why: String,
    },
}

impl Authorities {
    /// Reads certificates in PEM or DER from a file.
    ///
    /// # Errors
    /// If the file contains no certificate, or an invalid one: an operator who names a file relies
    /// on all of it.
    pub fn read(path: &Path) -> Result<Self, AuthoritiesError> {
        let unreadable = |why: String| AuthoritiesError::Read {
            path: path.to_owned(),
            why,
        };
        let bytes = std::fs::read(path).map_err(|error| unreadable(error.to_string()))?;
        let certificates = certificates(&bytes).map_err(|error| unreadable(error.to_string()))?;
        if certificates.is_empty() {
            return Err(AuthoritiesError::Empty {
                path: path.to_owned(),
            });
        }

        for (position, certificate) in certificates.iter().enumerate() {
            RootCertStore::empty()
                .add(certificate.clone())
                .map_err(|error| AuthoritiesError::Certificate {
                    path: path.to_owned(),
                    nth: position + 1,
                    why: error.to_string(),
                })?;
        }
        Ok(Self(certificates))
    }

    /// Makes all clients of this process trust these authorities. Call this once, before creating
    /// any client.
    pub fn trust(self) {
        // A second call has no effect, because connections may rely on the first.
        let _ = PROCESS_TLS.set(Arc::new(Tls::trusting(self)));
    }
}

static PROCESS_TLS: OnceLock<Arc<Tls>> = OnceLock::new();

/// TLS configuration.
#[derive(Debug, Default)]
pub(super) struct Tls {
    authorities: Authorities,
    config: OnceCell<Arc<ClientConfig>>,
}

impl Tls {
    /// Configuration that all clients of this process share.
    pub(super) fn of_process() -> Arc<Self> {
        Arc::clone(PROCESS_TLS.get_or_init(Arc::default))
    }

    pub(super) fn trusting(authorities: Authorities) -> Self {
        Self {
            authorities,
            config: OnceCell::new(),
        }
    }

    /// Returns the configuration. The first call loads the authorities of the system.
    async fn config(&self) -> io::Result<Arc<ClientConfig>> {
        let read = || async {
            let authorities = self.authorities.clone();
            threads::run_blocking(move || configure(authorities))
                .await
                .map_err(io::Error::other)?
        };
        self.config.get_or_try_init(read).await.map(Arc::clone)
    }
}

fn configure(Authorities(named): Authorities) -> io::Result<Arc<ClientConfig>> {
    let system = rustls_native_certs::load_native_certs();
    let mut roots = RootCertStore::empty();
    // System stores contain some unreadable certificates, which are skipped.
    let trusted = [system.certs, named].concat();
    roots.add_parsable_certificates(trusted.iter().cloned());
    if roots.is_empty() {
        let why = system
            .errors
            .first()
            .map(|error| format!(" ({error})"))
            .unwrap_or_default();
        return Err(io::Error::other(format!(
            "no authority is trusted here, so no certificate can be checked{why}; install the certificates of the system \
             (ca-certificates), or name some with --ca-file"
        )));
    }

    with_verifier(ServerVerifier::new(
        Arc::new(roots),
        ServerRule::Host(trusted),
    ))
}

fn with_verifier(verifier: Arc<ServerVerifier>) -> io::Result<Arc<ClientConfig>> {
    let versions = ClientConfig::builder_with_provider(client_provider())
        .with_safe_default_protocol_versions();
    let builder = versions
        .map_err(io::Error::other)?
        .dangerous()
        .with_custom_certificate_verifier(verifier);

    let mut config = builder.with_no_client_auth();
    config.alpn_protocols = vec![PROTOCOL.to_vec()];
    Ok(Arc::new(config))
}

/// Opens an encrypted connection to `address` (`host:port`) for another protocol than HTTP. It
/// trusts the same authorities as the HTTP clients of this process, and presents `own` if the
/// server asks for a certificate.
///
/// # Errors
/// When the server is not reached, or its certificate is not valid for `host`.
pub async fn connect_encrypted(
    address: &str,
    host: &str,
    own: Option<&net::tls::Certificate>,
) -> io::Result<net::Stream> {
    let name = ServerName::try_from(host.to_owned());
    let name = name.map_err(|_| io::Error::other(format!("{host:?} is no host name")))?;

    let mut config = ClientConfig::clone(&*Tls::of_process().config().await?);
    config.alpn_protocols.clear();
    if let Some(own) = own {
        config.client_auth_cert_resolver =
            Arc::new(SingleCertAndKey::from(Arc::clone(&own.certified)));
    }

    connect_with(Arc::new(config), address, name).await
}

/// Opens an encrypted connection to `address` (`host:port`), and accepts any certificate. Anybody
/// may be at the other end, so the caller must send nothing secret.
///
/// # Errors
/// When the server is not reached, or speaks no TLS.
pub async fn connect_unverified(address: &str) -> io::Result<net::Stream> {
    let no_roots = Arc::new(RootCertStore::empty());
    let config = with_verifier(ServerVerifier::new(no_roots, ServerRule::Unverified))?;

    // With an IP address as its name, the server presents its default certificate.
    let name = ServerName::from(std::net::Ipv4Addr::LOCALHOST);
    connect_with(config, address, name).await
}

async fn connect_with(
    config: Arc<ClientConfig>,
    address: &str,
    name: ServerName<'static>,
) -> io::Result<net::Stream> {
    let plain = net::connect(address).await?;
    let handshake = TlsConnector::from(config).connect(name, plain);
    match Deadline::after(HANDSHAKE_TIMEOUT).limit(handshake).await {
        Ok(Ok(encrypted)) => Ok(net::Stream::encrypted(encrypted, Arc::default())),
        Ok(Err(error)) => Err(io::Error::other(explain(&error))),
        Err(_) => Err(io::Error::other("the TLS handshake took too long")),
    }
}

/// Connector that encrypts for `https` URLs.
#[derive(Debug, Clone)]
pub(super) struct Connector {
    tls: Arc<Tls>,
    tcp: TcpConnector,
}

impl Connector {
    /// Creates a connector that opens connections in this way.
    pub(super) fn new(tls: Arc<Tls>, dialer: Dialer) -> Self {
        Self {
            tls,
            tcp: TcpConnector(dialer),
        }
    }

    /// The same connector without public addresses.
    pub(super) fn private(&self) -> Self {
        Self::new(Arc::clone(&self.tls), self.tcp.0.private())
    }
}

impl tower_service::Service<Uri> for Connector {
    type Response = MaybeHttpsStream<TokioIo<net::Stream>>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let Self { tls, mut tcp } = self.clone();
        Box::pin(async move {
            if uri.scheme() != Some(&Scheme::HTTPS) {
                return tcp.call(uri).await.map(MaybeHttpsStream::Http);
            }

            let mut encrypted = HttpsConnector::from((tcp, tls.config().await?));
            match Deadline::after(net::CONNECT_TIMEOUT + HANDSHAKE_TIMEOUT)
                .limit(encrypted.call(uri))
                .await
            {
                Ok(connected) => {
                    connected.map_err(|error| match cause_of::<ForbiddenDestination>(&*error) {
                        Some(forbidden) => io::Error::other(forbidden.clone()),
                        None => io::Error::other(explain(&*error)),
                    })
                }
                Err(_) => Err(io::Error::other("the TLS handshake took too long")),
            }
        })
    }
}

/// Error text that helps an operator to fix the problem.
fn explain(error: &(dyn Error + 'static)) -> String {
    use rustls::Error as Tls;
    match cause_of(error) {
        Some(Tls::InvalidCertificate(why)) => explain_certificate(why),
        Some(Tls::InvalidMessage(_)) => String::from("it does not speak TLS; is it plain http://?"),
        Some(Tls::AlertReceived(alert)) => format!("it refused the TLS handshake: {alert:?}"),
        Some(other) => format!("the TLS handshake failed: {other}"),
        None => error.to_string(),
    }
}

/// Finds an error of this type inside its wrappers.
pub(super) fn cause_of<'a, T: Error + 'static>(
    mut error: &'a (dyn Error + 'static),
) -> Option<&'a T> {
    loop {
        if let Some(found) = error.downcast_ref() {
            return Some(found);
        }
        error = match error.downcast_ref::<io::Error>() {
            Some(error) => error.get_ref()?,
            None => error.source()?,
        };
    }
}

fn explain_certificate(why: &CertificateError) -> String {
    match why {
        CertificateError::UnknownIssuer => String::from(
            "its certificate has an untrusted issuer; a private authority is trusted with --ca-file",
        ),
        CertificateError::NotValidForNameContext {
            expected,
            presented,
        } => {
            let names = if presented.is_empty() {
                String::from("nobody")
            } else {
                presented.join(", ")
            };
            format!(
                "its certificate is not for {}, but for {names}",
                expected.to_str()
            )
        }
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
            String::from("its certificate has expired")
        }
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            String::from("its certificate is not valid yet, or the clock of this machine is wrong")
        }
        CertificateError::BadSignature => {
            String::from("its certificate was not signed by the authority that it names")
        }
        other => format!("its certificate is not taken: {other}"),
    }
}
