//! TLS client that trusts only the authorities of its test.

use std::io;
use std::sync::Arc;

use rustls::client::Resumption;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{
    ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    SupportedProtocolVersion, version,
};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::Certificate;

/// Both versions of TLS that are in use.
static VERSIONS: [&SupportedProtocolVersion; 2] = [&version::TLS13, &version::TLS12];

/// Cryptography of all TLS connections of the kit.
pub(crate) fn provider() -> Arc<CryptoProvider> {
    #[expect(
        deprecated,
        reason = "the provider that is advised takes minutes to build"
    )]
    let mut provider = rustls::crypto::ring::default_provider();
    // Browsers begin with this group, too. Another one costs a round trip.
    provider
        .kx_groups
        .sort_by_key(|group| group.name() != rustls::NamedGroup::X25519);
    Arc::new(provider)
}

/// TLS client. Every connection has a full handshake, unless the client is [`Self::resuming`].
#[derive(Debug, Clone)]
pub struct TlsClient {
    /// Trusted authorities; `None` if every server is trusted.
    trusted: Option<RootCertStore>,
    certificate: Option<Certificate>,
    versions: &'static [&'static SupportedProtocolVersion],
    config: Arc<ClientConfig>,
}

impl TlsClient {
    /// Creates a client that trusts the authorities in this PEM text.
    pub fn trusting(authorities: &str) -> Self {
        let mut roots = RootCertStore::empty();
        for certificate in CertificateDer::pem_slice_iter(authorities.as_bytes()) {
            roots
                .add(certificate.expect("certificates in PEM"))
                .expect("authorities of tests are valid");
        }
        Self::new(Some(roots), None, &VERSIONS)
    }

    /// Creates a client that trusts every server, for tests of what a server refuses.
    pub fn trusting_anyone() -> Self {
        Self::new(None, None, &VERSIONS)
    }

    /// Presents this certificate to servers that request one.
    #[must_use]
    pub fn with_certificate(self, certificate: Certificate) -> Self {
        Self::new(self.trusted, Some(certificate), self.versions)
    }

    /// Speaks only the older version, 1.2.
    #[must_use]
    pub fn with_tls12(self) -> Self {
        Self::new(self.trusted, self.certificate, &VERSIONS[1..])
    }

    /// Speaks only the current version, 1.3.
    #[must_use]
    pub fn with_tls13(self) -> Self {
        Self::new(self.trusted, self.certificate, &VERSIONS[..1])
    }

    /// Keeps the tickets of servers, and resumes with them. Clones share the tickets.
    #[must_use]
    pub fn resuming(mut self) -> Self {
        Arc::make_mut(&mut self.config).resumption = Resumption::default();
        self
    }

    fn new(
        trusted: Option<RootCertStore>,
        certificate: Option<Certificate>,
        versions: &'static [&'static SupportedProtocolVersion],
    ) -> Self {
        let config =
            ClientConfig::builder_with_provider(provider()).with_protocol_versions(versions);
        let config = config.expect("the provider has both versions");
        let config = match &trusted {
            Some(roots) => config.with_root_certificates(roots.clone()),
            None => config
                .dangerous()
                .with_custom_certificate_verifier(Arc::new(TrustAnyone(provider()))),
        };
        let mut config = match &certificate {
            Some(certificate) => {
                let (chain, key) = certificate.der();
                config
                    .with_client_auth_cert(chain, key)
                    .expect("the key belongs to the certificate")
            }
            None => config.with_no_client_auth(),
        };
        config.resumption = Resumption::disabled();
        Self {
            trusted,
            certificate,
            versions,
            config: Arc::new(config),
        }
    }

    /// Configuration for other clients.
    pub fn config(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.config)
    }

    /// Connects to `address` (`host:port`), and completes the handshake with a server of this
    /// name.
    ///
    /// # Errors
    /// When there is no connection, or one side refuses the other. With TLS 1.3, a server that
    /// refuses the client may do so only after the handshake.
    pub async fn connect(&self, address: &str, name: &str) -> io::Result<TlsStream<TcpStream>> {
        let tcp = TcpStream::connect(address).await?;
        tcp.set_nodelay(true)?;
        self.handshake(tcp, name).await
    }

    /// Completes the handshake on an open connection, as [`Self::connect`].
    ///
    /// # Errors
    /// As [`Self::connect`].
    pub async fn handshake(&self, tcp: TcpStream, name: &str) -> io::Result<TlsStream<TcpStream>> {
        let name = ServerName::try_from(name.to_owned()).map_err(io::Error::other)?;
        TlsConnector::from(self.config()).connect(name, tcp).await
    }
}

/// Verifier that accepts every certificate.
#[derive(Debug)]
struct TrustAnyone(Arc<CryptoProvider>);

impl ServerCertVerifier for TrustAnyone {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;
    use crate::Authority;

    /// Serves one connection with this certificate, and returns what the client got from it.
    async fn greeted(
        client: &TlsClient,
        certificate: &Certificate,
        name: &str,
    ) -> io::Result<String> {
        let server = TcpListener::bind("127.0.0.1:0").await?;
        let (address, acceptor) = (server.local_addr()?.to_string(), certificate.acceptor());
        let serve = async {
            let (stream, _) = server.accept().await?;
            let mut stream = acceptor.accept(stream).await?;
            stream.write_all(b"hello").await?;
            stream.shutdown().await
        };
        let read = async {
            let mut text = String::new();
            client
                .connect(&address, name)
                .await?
                .read_to_string(&mut text)
                .await?;
            Ok(text)
        };
        let (_, text) = tokio::join!(serve, read);
        text
    }

    #[tokio::test]
    async fn a_client_trusts_the_chain_of_its_authority_alone() {
        let root = Authority::new("root");
        let certificate = root
            .intermediate("below")
            .issue(&["chat.test", "127.0.0.1"]);
        let client = TlsClient::trusting(&root.pem());
        for client in [
            client.clone(),
            client.clone().with_tls12(),
            client.clone().with_tls13(),
        ] {
            assert_eq!(
                greeted(&client, &certificate, "chat.test")
                    .await
                    .expect("it is trusted"),
                "hello"
            );
        }
        assert_eq!(
            greeted(&client, &certificate, "127.0.0.1")
                .await
                .expect("it is trusted"),
            "hello"
        );
        greeted(&client, &certificate, "other.test")
            .await
            .expect_err("the certificate has other names");
        let now = SystemTime::now();
        let expired = root.issue_for(
            &["chat.test"],
            now - Duration::from_secs(60)..now - Duration::from_secs(30),
        );
        greeted(&client, &expired, "chat.test")
            .await
            .expect_err("the certificate has expired");
        let stranger = TlsClient::trusting(&Authority::new("root").pem());
        greeted(&stranger, &certificate, "chat.test")
            .await
            .expect_err("another authority has the same name");
        let anyone = TlsClient::trusting_anyone();
        assert_eq!(
            greeted(&anyone, &expired, "other.test")
                .await
                .expect("it trusts everybody"),
            "hello"
        );
    }
}
