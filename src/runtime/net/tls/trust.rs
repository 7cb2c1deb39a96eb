//! Checks of the certificates of other processes against the trusted authorities.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

use super::provider;

/// Verifiers for both directions of a stream.
pub(super) struct Trust {
    pub(super) servers: Arc<dyn ServerCertVerifier>,
    pub(super) callers: Arc<dyn ClientCertVerifier>,
}

impl Trust {
    pub(super) fn new(authorities: &[CertificateDer<'static>]) -> Result<Self, Error> {
        let mut roots = RootCertStore::empty();
        for authority in authorities {
            roots.add(authority.clone())?;
        }
        let (roots, provider) = (Arc::new(roots), provider());
        // Hints would tell strangers the names of the authorities.
        let callers = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider))
            .clear_root_hint_subjects()
            .build()
            .map_err(|error| Error::General(error.to_string()))?;
        Ok(Self { servers: Arc::new(PeerVerifier { roots, provider }), callers })
    }

    /// Verdicts on a chain at a time: as that of a server, and as that of a caller.
    pub(super) fn check(&self, chain: &[CertificateDer<'static>], at: UnixTime) -> [Result<(), Error>; 2] {
        let (first, rest) = chain.split_first().expect("a chain has a certificate");
        let as_server = self.servers.verify_server_cert(first, rest, &no_host(), &[], at);
        [as_server.map(drop), self.callers.verify_client_cert(first, rest, at).map(drop)]
    }
}

/// Name that connections ask for. It is not sent, and no certificate has it.
pub(super) fn no_host() -> ServerName<'static> {
    ServerName::try_from("process.switchboard.invalid").expect("the text is a host name")
}

/// Check of the certificate of a process that this one connects to: issued by a trusted authority
/// and valid now, for any host name.
#[derive(Debug)]
struct PeerVerifier {
    roots: Arc<RootCertStore>,
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for PeerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let certificate = ParsedCertificate::try_from(end_entity)?;
        let algorithms = self.provider.signature_verification_algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&certificate, &self.roots, intermediates, now, algorithms)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.provider.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.provider.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}
