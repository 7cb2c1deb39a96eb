//! Check of the certificates of other servers. Beside the usual chains it accepts a trusted
//! certificate itself, as curl does: `openssl req -x509` marks its certificates as authorities,
//! which the library refuses for a server.

use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, Error, SignatureScheme};

use crate::net::tls::{CertificateFacts, name_covers};

/// Verifier of servers.
#[derive(Debug)]
pub(super) struct ServerVerifier {
    pub(super) chains: Arc<WebPkiServerVerifier>,
    pub(super) trusted: Vec<CertificateDer<'static>>,
}

/// Checks period and names of a trusted certificate. Without alternative names, its common name
/// counts.
fn check_trusted(facts: CertificateFacts, server: &ServerName<'_>, now: UnixTime) -> Result<(), CertificateError> {
    let CertificateFacts { subject, mut hosts, from_s, until_s, .. } = facts;
    if hosts.is_empty() {
        hosts.extend(subject.split(',').filter_map(|part| part.strip_prefix("CN=")).map(str::to_ascii_lowercase));
    }
    if now.as_secs() > until_s {
        Err(CertificateError::Expired)
    } else if now.as_secs() < from_s {
        Err(CertificateError::NotValidYet)
    } else if hosts.iter().any(|name| name_covers(name, &server.to_str())) {
        Ok(())
    } else {
        Err(CertificateError::NotValidForNameContext { expected: server.to_owned(), presented: hosts })
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.chains.verify_server_cert(end_entity, intermediates, server, ocsp, now).or_else(|error| {
            let trusted = self.trusted.iter().find(|trusted| *trusted == end_entity);
            check_trusted(trusted.and_then(|der| CertificateFacts::of(der)).ok_or(error)?, server, now)?;
            Ok(ServerCertVerified::assertion())
        })
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chains.supported_verify_schemes()
    }
}
