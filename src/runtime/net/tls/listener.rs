//! TLS of the listeners for clients and services: several certificates, chosen by the host name
//! that the client asks for, and read again while the process runs.

use std::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{Error, ServerConfig};

use super::certificate::{Certificate, CertificateError, CertificateFacts, KeyDigest};
use super::tickets::SharedTickets;
use super::{CompactTls, provider};
use crate::lock::Lock;
use crate::net::Stream;
use crate::secrets::ClusterSecrets;

/// Application protocol of the listeners (ALPN). WebSockets begin as HTTP/1.1.
const PROTOCOL: &[u8] = b"http/1.1";

/// Certificates of a listener.
pub struct ListenerTls {
    /// Files with a chain and with its key.
    files: Vec<(PathBuf, PathBuf)>,
    store: Arc<CertificateStore>,
    config: Arc<ServerConfig>,
    /// Secrets for tickets that other processes accept, too.
    secrets: Option<Arc<ClusterSecrets>>,
    accepts_plain: bool,
}

/// Meaning of the first byte of a connection to a listener with certificates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OpeningByte {
    /// TLS begins.
    Tls,
    /// Plain HTTP begins, and is accepted.
    Plain,
    /// Plain HTTP begins, and is refused.
    Refused,
}

impl fmt::Debug for ListenerTls {
    /// Omits the keys.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ListenerTls")
            .field("files", &self.files)
            .finish_non_exhaustive()
    }
}

impl ListenerTls {
    /// Loads certificates. The first is for clients that name no host, or an unknown one. With
    /// `accepts_plain`, connections without TLS are accepted, too.
    ///
    /// # Errors
    /// If a file can't be used, or no client could connect. An expired certificate beside a valid
    /// one, or beside plain connections, is no error.
    pub fn load(
        files: Vec<(PathBuf, PathBuf)>,
        accepts_plain: bool,
    ) -> Result<Self, CertificateError> {
        let certificates = files
            .iter()
            .map(|(chain, key)| Certificate::read(chain, key));
        let certificates = certificates.collect::<Result<Vec<_>, _>>()?;

        let periods = certificates
            .iter()
            .zip(&files)
            .map(|(certificate, (chain, _))| certificate.check_period(chain));
        let mut invalid: Vec<_> = periods.filter_map(Result::err).collect();
        if !accepts_plain && !invalid.is_empty() && invalid.len() == files.len() {
            return Err(invalid.swap_remove(0));
        }

        let store = Arc::new(CertificateStore(Lock::new(certificates.into())));
        let config = Arc::new(configure(Arc::clone(&store)).expect("the settings are constant"));
        Ok(Self {
            files,
            store,
            config,
            secrets: None,
            accepts_plain,
        })
    }

    /// Lets clients resume their sessions at all processes with these secrets and the same
    /// certificate, and not only here.
    pub fn share_sessions(&mut self, secrets: Arc<ClusterSecrets>) {
        self.secrets = Some(secrets);
    }

    /// Reads the files again. Returns whether a certificate has changed. A certificate that can't
    /// be used leaves the former one in place, and the others are renewed all the same. Open
    /// connections are not affected.
    ///
    /// # Errors
    /// If a file can't be used, or a certificate is not valid now.
    pub fn reload(&self) -> Result<bool, CertificateError> {
        let read = |(chain, key): &(PathBuf, PathBuf)| {
            let fresh = Certificate::read(chain, key)?;
            fresh.check_period(chain)?;
            Ok(fresh)
        };
        let fresh: Vec<_> = self.files.iter().map(read).collect();

        let mut certificates = self.store.0.lock();
        let mut first_error = None;
        let mut next = certificates.to_vec();
        let mut has_changed = false;
        for (certificate, fresh) in next.iter_mut().zip(fresh) {
            match fresh {
                Ok(fresh) => {
                    has_changed |= fresh.certified.cert != certificate.certified.cert;
                    *certificate = fresh;
                }
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }

        *certificates = next.into();
        match first_error {
            Some(error) => Err(error),
            None => Ok(has_changed),
        }
    }

    /// Names and validity of all certificates.
    pub fn facts(&self) -> Vec<CertificateFacts> {
        self.store
            .0
            .lock()
            .iter()
            .map(|certificate| certificate.facts.clone())
            .collect()
    }

    /// Names and validity of the certificates that follow these in their chains.
    pub fn issuers(&self) -> Vec<CertificateFacts> {
        let certificates = Arc::clone(&self.store.0.lock());
        certificates.iter().flat_map(Certificate::issuers).collect()
    }

    /// Host name or address for URLs that lead to this listener: the first one without a wildcard.
    pub fn host(&self) -> Option<String> {
        let facts = self.facts();
        let host = facts
            .iter()
            .flat_map(|facts| &facts.hosts)
            .find(|host| !host.contains('*'))?;
        Some(if host.contains(':') {
            format!("[{host}]")
        } else {
            host.clone()
        })
    }

    /// Classifies a connection by its first byte.
    pub fn classify(&self, first: u8) -> OpeningByte {
        if first == super::TLS_RECORD {
            OpeningByte::Tls
        } else if self.accepts_plain {
            OpeningByte::Plain
        } else {
            OpeningByte::Refused
        }
    }

    /// Encrypts a connection whose first byte has been read.
    ///
    /// # Errors
    /// Those of the handshake.
    pub async fn accept(&self, stream: Stream, first: u8) -> io::Result<Stream> {
        CompactTls::accept(self.config_of_handshake(), stream, &[first])
            .await
            .map(Stream::compact)
    }

    /// Shared tickets depend on the certificate that a handshake chooses, and rustls does not tell
    /// its ticketer that choice. So each handshake has a resolver and a ticketer of its own.
    fn config_of_handshake(&self) -> Arc<ServerConfig> {
        let Some(secrets) = &self.secrets else {
            return Arc::clone(&self.config);
        };

        let tickets = Arc::new(SharedTickets::new(Arc::clone(secrets)));
        let resolver = TicketBinder {
            store: Arc::clone(&self.store),
            tickets: Arc::clone(&tickets),
        };

        let mut config = ServerConfig::clone(&self.config);
        config.cert_resolver = Arc::new(resolver);
        config.ticketer = tickets;
        Arc::new(config)
    }
}

fn configure(store: Arc<CertificateStore>) -> Result<ServerConfig, Error> {
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_cert_resolver(store);
    config.alpn_protocols = vec![PROTOCOL.to_vec()];

    // Tickets resume a session without state in this process, so that many clients can come back
    // at once.
    config.ticketer = rustls::crypto::ring::Ticketer::new()?;
    config.send_tls13_tickets = 1;
    Ok(config)
}

struct CertificateStore(Lock<Arc<[Certificate]>>);

impl fmt::Debug for CertificateStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CertificateStore")
    }
}

impl CertificateStore {
    /// Certificate for a client, with the digest of its private key.
    fn choose(&self, hello: &ClientHello<'_>) -> Option<(Arc<CertifiedKey>, KeyDigest)> {
        let certificates = Arc::clone(&self.0.lock());
        let usable = |certificate: &&Certificate| {
            certificate
                .certified
                .key
                .choose_scheme(hello.signature_schemes())
                .is_some()
        };

        let named = hello.server_name().and_then(|host| {
            certificates
                .iter()
                .filter(usable)
                .find(|certificate| certificate.covers(host))
        });

        // Without a usable one, the handshake fails with an error that names the reason.
        let chosen = named
            .or_else(|| certificates.iter().find(usable))
            .or(certificates.first());
        chosen.map(|certificate| (Arc::clone(&certificate.certified), certificate.key_digest))
    }
}

impl ResolvesServerCert for CertificateStore {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.choose(&hello).map(|(certified, _)| certified)
    }
}

/// Resolver of one handshake, which binds the tickets to the chosen certificate. rustls chooses the
/// certificate before it opens a ticket.
#[derive(Debug)]
struct TicketBinder {
    store: Arc<CertificateStore>,
    tickets: Arc<SharedTickets>,
}

impl ResolvesServerCert for TicketBinder {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let (certified, key_digest) = self.store.choose(&hello)?;
        self.tickets.bind(key_digest);
        Some(certified)
    }
}
