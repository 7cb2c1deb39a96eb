//! Checks of the certificates of other processes against the trusted authorities.

use std::sync::Arc;

use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::{Error, RootCertStore};

use super::provider;
use super::verifier::{ServerRule, ServerVerifier};

/// Verifiers for both directions of a stream.
pub(super) struct Trust {
    pub(super) servers: Arc<dyn ServerCertVerifier>,
    pub(super) callers: Arc<dyn ClientCertVerifier>,
}

/// Results of the checks of one chain.
pub(super) struct Verdicts {
    pub(super) as_server: Result<(), Error>,
    pub(super) as_client: Result<(), Error>,
}

impl Trust {
    pub(super) fn new(authorities: &[CertificateDer<'static>]) -> Result<Self, Error> {
        let mut roots = RootCertStore::empty();
        for authority in authorities {
            roots.add(authority.clone())?;
        }
        let roots = Arc::new(roots);

        // Hints would tell strangers the names of the authorities.
        let callers = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), provider())
            .clear_root_hint_subjects()
            .build()
            .map_err(|error| Error::General(error.to_string()))?;
        Ok(Self {
            servers: ServerVerifier::new(roots, ServerRule::AnyHost),
            callers,
        })
    }

    /// Checks a chain at a time, for both directions of a stream.
    pub(super) fn check(&self, chain: &[CertificateDer<'static>], at: UnixTime) -> Verdicts {
        let (first, rest) = chain.split_first().expect("a chain has a certificate");
        let as_server = self
            .servers
            .verify_server_cert(first, rest, &no_host(), &[], at);
        let as_client = self.callers.verify_client_cert(first, rest, at);

        Verdicts {
            as_server: as_server.map(drop),
            as_client: as_client.map(drop),
        }
    }
}

/// Name that connections ask for. It is not sent, and no certificate has it.
pub(super) fn no_host() -> ServerName<'static> {
    ServerName::try_from("process.switchboard.invalid").expect("the text is a host name")
}
