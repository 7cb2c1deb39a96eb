//! Construction of a client: addresses, key, trusted authorities.

use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::{self, PemObject};
use rustls::{ClientConfig, RootCertStore};

use super::connections::system_lookup;
use super::endpoint::Endpoint;
use super::requests::Apis;
use super::{Client, Error, Transport, lookup_query};

/// Default of [`ClientBuilder::wait_at_most`]. A change of the leader takes a fraction of it.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// Longest time for which a process keeps a push while the message store restarts.
const STORE_WAIT: Duration = Duration::from_secs(15);

/// Settings of a [`Client`].
#[derive(Clone)]
pub struct ClientBuilder {
    addresses: Vec<String>,
    key: Option<String>,
    app: Option<String>,
    authorities: Vec<u8>,
    within: Option<Duration>,
    transport: Option<Transport>,
}

impl std::fmt::Debug for ClientBuilder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ClientBuilder")
            .field("addresses", &self.addresses.len())
            .finish_non_exhaustive()
    }
}

impl ClientBuilder {
    pub(super) fn new(addresses: &str) -> Self {
        Self {
            addresses: Vec::new(),
            key: None,
            app: None,
            authorities: Vec::new(),
            within: None,
            transport: None,
        }
        .or(addresses)
    }

    /// Adds another process of the same cluster. Requests go to the process that answered last, and
    /// to the others if it does not answer.
    #[must_use]
    pub fn or(mut self, addresses: &str) -> Self {
        let named = addresses
            .split(',')
            .map(str::trim)
            .filter(|address| !address.is_empty());
        self.addresses.extend(named.map(str::to_owned));
        self
    }

    /// Sets the key of this service. A cluster with a secret or certificates requires one.
    #[must_use]
    pub fn key(mut self, key: impl Into<String>) -> Self {
        self.key = Some(key.into());
        self
    }

    /// Selects the app of all requests. A key of an app needs no selection, and other keys need the
    /// role `admin` for one.
    #[must_use]
    pub fn app(mut self, id: impl Into<String>) -> Self {
        self.app = Some(id.into());
        self
    }

    /// Trusts the authorities in this PEM text, besides those of the system.
    #[must_use]
    pub fn authorities(mut self, pem: impl AsRef<[u8]>) -> Self {
        self.authorities.extend_from_slice(pem.as_ref());
        self.authorities.push(b'\n');
        self
    }

    /// Sets the maximum wait for an answer of each process; default 5 s. Pushes wait for their
    /// receivers in addition. Without this setting, a push that may be stored also waits 15 s for a
    /// message store that restarts.
    #[must_use]
    pub fn wait_at_most(mut self, within: Duration) -> Self {
        self.within = Some(within);
        self
    }

    /// Leaves the connections to the program, with its authorities and its proxy.
    #[doc(hidden)]
    #[must_use]
    pub fn transport(mut self, transport: Transport) -> Self {
        self.transport = Some(transport);
        self
    }

    /// Creates the client. It connects on the first request.
    ///
    /// # Errors
    /// If an address, the key, the app or an authority can't be used.
    pub fn build(self) -> Result<Client, Error> {
        let read = |address: &String| {
            Endpoint::read(address, self.key.as_deref())?.in_app(self.app.as_deref())
        };
        let endpoints: Vec<Endpoint> = self
            .addresses
            .iter()
            .map(read)
            .collect::<Result<_, _>>()
            .map_err(Error::argument)?;
        if endpoints.is_empty() {
            return Err(Error::argument(
                "name at least one address of an API, such as http://host:port",
            ));
        }

        let within = self.within.unwrap_or(ANSWER_TIMEOUT);
        let store_wait = if self.within.is_some() {
            Duration::ZERO
        } else {
            STORE_WAIT
        };
        if within.is_zero() {
            return Err(Error::argument("the maximum wait for an answer is zero"));
        }

        let apis = if let Some(transport) = &self.transport {
            Apis::through(endpoints, transport)
        } else {
            let is_encrypted = endpoints.iter().any(Endpoint::is_encrypted);
            let tls = tls(&self.authorities, is_encrypted)
                .map_err(|error| Error::argument(error.to_string()))?;
            Apis::new(endpoints, &tls, system_lookup)
        };

        Ok(Client {
            apis: Arc::new(apis),
            within,
            store_wait,
            freshness: Vec::new(),
            lookup_query: lookup_query(&[], within),
        })
    }
}

/// Reason why there is no TLS configuration.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TlsError {
    #[error("an authority can't be used: {0}")]
    Pem(#[from] pem::Error),
    #[error("an authority can't be used: {0}")]
    Certificate(#[source] rustls::Error),
    #[error("the text with authorities has no certificate in PEM (BEGIN CERTIFICATE)")]
    NoCertificate,
    #[error(
        "no authority is trusted here, so no certificate can be checked; install those of the \
         system (ca-certificates), or name some"
    )]
    NoAuthority,
    #[error(transparent)]
    Versions(rustls::Error),
}

/// TLS configuration. Without an `https` address, the authorities of the system are not loaded.
pub(crate) fn tls(named: &[u8], is_encrypted: bool) -> Result<Arc<ClientConfig>, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(named) {
        roots.add(certificate?).map_err(TlsError::Certificate)?;
    }
    if roots.is_empty() && !named.is_empty() {
        return Err(TlsError::NoCertificate);
    }

    if is_encrypted {
        // System stores contain some unreadable certificates, which are skipped.
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        if roots.is_empty() {
            return Err(TlsError::NoAuthority);
        }
    }

    #[expect(
        deprecated,
        reason = "the provider that is advised takes minutes to build"
    )]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let versions =
        ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = versions
        .map_err(TlsError::Versions)?
        .with_root_certificates(roots)
        .with_no_client_auth();
    Ok(Arc::new(config))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_that_can_not_work_are_refused_at_once() {
        let refusal =
            |builder: ClientBuilder| builder.build().expect_err("it can't work").to_string();
        assert!(refusal(Client::builder(" , ")).contains("at least one"));
        assert!(refusal(Client::builder("ftp://host")).contains("http://host:port"));
        assert!(
            refusal(Client::builder("http://host").authorities("no PEM"))
                .contains("BEGIN CERTIFICATE")
        );
        assert!(refusal(Client::builder("http://host").key("two\nlines")).contains("one line"));
        assert!(
            refusal(Client::builder("http://host").wait_at_most(Duration::ZERO)).contains("zero")
        );
    }
}
