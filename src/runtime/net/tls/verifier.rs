//! Verifier of servers: a rule for certificates, and the usual check of handshake signatures.

use std::fmt::Debug;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

use super::certificate::name_covers;
use super::{CertificateFacts, provider};

/// Servers that a verifier accepts. A certificate that is checked must be valid now.
#[derive(Debug)]
pub(in crate::net) enum ServerRule {
    /// Processes of the cluster: a trusted authority has issued the certificate, for any host.
    AnyHost,
    /// Other servers: the certificate is for the host. It may be one of these trusted ones itself,
    /// as with curl: `openssl req -x509` marks its certificates as authorities, which the library
    /// refuses for a server.
    Host(Vec<CertificateDer<'static>>),
    /// Every server, for a health check that sends nothing secret.
    Unverified,
}

/// Verifier of servers.
#[derive(Debug)]
pub(in crate::net) struct ServerVerifier {
    roots: Arc<RootCertStore>,
    rule: ServerRule,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerVerifier {
    pub(in crate::net) fn new(roots: Arc<RootCertStore>, rule: ServerRule) -> Arc<Self> {
        Arc::new(Self {
            roots,
            rule,
            algorithms: provider().signature_verification_algorithms,
        })
    }
}

/// Checks period and names of a trusted certificate. Without alternative names, its common name
/// counts.
fn check_trusted(
    facts: CertificateFacts,
    server: &ServerName<'_>,
    now: UnixTime,
) -> Result<(), CertificateError> {
    let CertificateFacts {
        subject,
        mut hosts,
        from_s,
        until_s,
        ..
    } = facts;
    if hosts.is_empty() {
        hosts.extend(
            subject
                .split(',')
                .filter_map(|part| part.strip_prefix("CN="))
                .map(str::to_ascii_lowercase),
        );
    }

    if now.as_secs() > until_s {
        Err(CertificateError::Expired)
    } else if now.as_secs() < from_s {
        Err(CertificateError::NotValidYet)
    } else if hosts.iter().any(|name| name_covers(name, &server.to_str())) {
        Ok(())
    } else {
        Err(CertificateError::NotValidForNameContext {
            expected: server.to_owned(),
            presented: hosts,
        })
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let issued = ParsedCertificate::try_from(end_entity).and_then(|parsed| {
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                &self.roots,
                intermediates,
                now,
                self.algorithms.all,
            )?;
            Ok(parsed)
        });

        match &self.rule {
            ServerRule::Unverified => {}
            ServerRule::AnyHost => {
                issued?;
            }
            ServerRule::Host(trusted) => {
                if let Err(error) =
                    issued.and_then(|parsed| rustls::client::verify_server_name(&parsed, server))
                {
                    let own = trusted.iter().find(|trusted| *trusted == end_entity);
                    let facts = own.and_then(|der| CertificateFacts::of(der)).ok_or(error)?;
                    check_trusted(facts, server, now)?;
                }
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
