//! Certificate authorities of a test, and the certificates that they issue.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair, KeyUsagePurpose, SanType, date_time_ymd,
};
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::TlsAcceptor;

use crate::tls;

/// Lifetime of a certificate without another one.
const LIFETIME: Duration = Duration::from_secs(30 * 86_400);

/// Private certificate authority.
#[derive(Debug)]
pub struct Authority {
    issuer: CertifiedIssuer<'static, KeyPair>,
    /// Certificates from this authority up to its root, without the root, in PEM.
    chain: String,
}

impl Authority {
    /// Creates a root authority with this common name.
    pub fn new(name: &str) -> Self {
        let issuer = CertifiedIssuer::self_signed(of_authority(name), new_key());
        Self {
            issuer: issuer.expect("the parameters are complete"),
            chain: String::new(),
        }
    }

    /// Creates an authority whose own certificate is issued by this one.
    pub fn intermediate(&self, name: &str) -> Self {
        let issuer = CertifiedIssuer::signed_by(of_authority(name), new_key(), &self.issuer);
        let issuer = issuer.expect("the parameters are complete");
        let chain = issuer.pem() + &self.chain;
        Self { issuer, chain }
    }

    /// Certificate of the authority itself, in PEM.
    pub fn pem(&self) -> String {
        self.issuer.pem()
    }

    /// Issues a certificate for these host names, IP addresses and URIs, valid now and for some
    /// weeks.
    pub fn issue(&self, names: &[impl AsRef<str>]) -> Certificate {
        let now = SystemTime::now();
        self.issue_for(names, now - LIFETIME..now + LIFETIME)
    }

    /// Issues a certificate like [`Self::issue`], valid for this period.
    pub fn issue_for(&self, names: &[impl AsRef<str>], period: Range<SystemTime>) -> Certificate {
        let names = names.iter().map(|name| name.as_ref().to_owned());
        let (uris, hosts): (Vec<String>, Vec<String>) =
            names.partition(|name| name.contains("://"));
        let mut params = CertificateParams::new(hosts).expect("tests name valid hosts");
        let uris = uris
            .into_iter()
            .map(|uri| SanType::URI(uri.try_into().expect("tests name valid URIs")));
        params.subject_alt_names.extend(uris);
        params
            .distinguished_name
            .push(DnType::CommonName, "of a test");
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        let since_epoch =
            |time: SystemTime| time.duration_since(UNIX_EPOCH).expect("the clock is right");
        params.not_before = date_time_ymd(1970, 1, 1) + since_epoch(period.start);
        params.not_after = date_time_ymd(1970, 1, 1) + since_epoch(period.end);
        let key = new_key();
        let certificate = params
            .signed_by(&key, &self.issuer)
            .expect("the parameters are complete");
        Certificate {
            chain: certificate.pem() + &self.chain,
            key: key.serialize_pem(),
        }
    }
}

/// Parameters with all extensions that strict clients demand, such as Python.
fn of_authority(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params
}

fn new_key() -> KeyPair {
    KeyPair::generate().expect("the system has random numbers")
}

/// Certificate with its private key, both in PEM.
#[derive(Debug, Clone)]
pub struct Certificate {
    /// The certificate itself, followed by those of the authorities below the root.
    pub chain: String,
    /// Private key.
    pub key: String,
}

impl Certificate {
    /// Reads a certificate and its key from files in PEM.
    ///
    /// # Errors
    /// When a file can't be read.
    pub fn read(chain: &Path, key: &Path) -> io::Result<Self> {
        Ok(Self {
            chain: std::fs::read_to_string(chain)?,
            key: std::fs::read_to_string(key)?,
        })
    }

    /// Replaces both files, each at once: the key first, because servers watch for a new
    /// certificate.
    ///
    /// # Errors
    /// When a file can't be written.
    pub fn write(&self, chain: &Path, key: &Path) -> io::Result<()> {
        for (path, text) in [(key, &self.key), (chain, &self.chain)] {
            let new = path.with_extension("new");
            std::fs::write(&new, text)?;
            std::fs::rename(&new, path)?;
        }
        Ok(())
    }

    /// Server side of TLS with this certificate, without certificates of clients.
    pub fn acceptor(&self) -> TlsAcceptor {
        let versions = ServerConfig::builder_with_provider(tls::provider())
            .with_safe_default_protocol_versions();
        let config = versions
            .expect("the provider has both versions")
            .with_no_client_auth();
        let (chain, key) = self.der();
        TlsAcceptor::from(Arc::new(
            config
                .with_single_cert(chain, key)
                .expect("the key belongs to the certificate"),
        ))
    }

    /// Certificates and key in binary form.
    pub(crate) fn der(&self) -> (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>) {
        let chain: Result<Vec<_>, _> =
            CertificateDer::pem_slice_iter(self.chain.as_bytes()).collect();
        let key = PrivateKeyDer::from_pem_slice(self.key.as_bytes());
        (
            chain.expect("certificates in PEM"),
            key.expect("a private key in PEM"),
        )
    }
}
