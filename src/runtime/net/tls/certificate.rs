//! Certificate files of operators: a chain and its private key, and their validation.

use std::fmt;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ring::digest::{self, Digest};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::sign::CertifiedKey;
use x509_cert::der::Decode;
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;

use super::encodings::{self, PemError};
use super::provider;
use crate::clock;
use crate::net::{TextFileError, read_bytes};

/// Time before its start from which a process uses a certificate, because the clock of its issuer
/// may be ahead.
const EARLY_S: u64 = 300;

/// Certificate chain with its private key.
#[derive(Clone)]
pub struct Certificate {
    /// Chain and key for TLS.
    pub(in crate::net) certified: Arc<CertifiedKey>,
    /// Digest of the private key, for session tickets.
    pub(super) key_digest: KeyDigest,
    /// Names and validity.
    pub facts: CertificateFacts,
}

/// Digest of a private key: a secret that only the holders of that key know.
#[derive(Clone, Copy)]
pub(super) struct KeyDigest(Digest);

impl KeyDigest {
    pub(super) fn of(key: &[u8]) -> Self {
        Self(digest::digest(&digest::SHA256, key))
    }

    pub(super) fn bytes(&self) -> &[u8] {
        self.0.as_ref()
    }
}

impl fmt::Debug for KeyDigest {
    /// Omits the digest.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("KeyDigest")
    }
}

/// Names and validity of a certificate.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CertificateFacts {
    /// Subject, such as `CN=chat.example.com`.
    pub subject: String,
    /// Issuer.
    pub issuer: String,
    /// Host names in lower case, perhaps with a wildcard, and IP addresses.
    pub hosts: Vec<String>,
    /// URIs.
    pub uris: Vec<String>,
    /// Start of the validity, in seconds since 1970.
    pub from_s: u64,
    /// End of the validity, in seconds since 1970.
    pub until_s: u64,
}

/// Reason why a certificate can't be used.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    /// A file can't be read.
    #[error(transparent)]
    Read(#[from] TextFileError),
    /// The file contains no certificate.
    #[error("{} holds no certificate in PEM (BEGIN CERTIFICATE) or DER", path.display())]
    NoCertificate {
        /// The file.
        path: PathBuf,
    },
    /// The file is damaged.
    #[error("{} can't be read: {why}", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// Reason.
        why: PemError,
    },
    /// The certificate is outside its period of validity.
    #[error("the certificate in {} {why}", path.display())]
    Period {
        /// The file.
        path: PathBuf,
        /// End of the sentence.
        why: String,
    },
    /// The file contains no private key.
    #[error("{} holds no private key in PEM (BEGIN PRIVATE KEY) or DER without a password", path.display())]
    NoKey {
        /// The file.
        path: PathBuf,
    },
    /// Certificate and key can't be used, or do not belong together.
    #[error("the certificate in {} and the key in {} can't be used together: {why}", certificate.display(), key.display())]
    Unusable {
        /// File with the certificate.
        certificate: PathBuf,
        /// File with the key.
        key: PathBuf,
        /// Reason.
        why: KeyPairError,
    },
}

/// Reason why a chain and a private key can't be used together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum KeyPairError {
    /// The type or size of the key is not supported.
    #[error("the key is none of RSA with 2048 to 4096 bits, P-256, P-384 and Ed25519")]
    UnsupportedKey,
    /// No certificate of the chain is for this key.
    #[error("the key belongs to another certificate")]
    OtherKey,
    /// The TLS library can read no certificate of the chain.
    #[error("the certificate is damaged, or is not of X.509 version 3")]
    UnsupportedCertificate,
    /// Names and validity of the certificate can't be read.
    #[error("the certificate is damaged")]
    DamagedCertificate,
}

impl fmt::Debug for Certificate {
    /// Omits the key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Certificate")
            .field("facts", &self.facts)
            .finish_non_exhaustive()
    }
}

impl Certificate {
    /// Reads a chain in any order, and its key. Both may be in one file.
    ///
    /// # Errors
    /// If a file can't be read, or certificate and key do not belong together.
    pub fn read(certificate: &Path, key: &Path) -> Result<Self, CertificateError> {
        let chain = chain(certificate)?;
        let private =
            encodings::private_key(&read_bytes(key)?).map_err(|why| CertificateError::Damaged {
                path: key.to_owned(),
                why,
            })?;
        let private = private.ok_or_else(|| CertificateError::NoKey {
            path: key.to_owned(),
        })?;

        Self::of(chain, private).map_err(|why| CertificateError::Unusable {
            certificate: certificate.to_owned(),
            key: key.to_owned(),
            why,
        })
    }

    /// Joins a chain and its key.
    pub(super) fn of(
        mut chain: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
    ) -> Result<Self, KeyPairError> {
        let key_digest = KeyDigest::of(key.secret_der());
        let key = provider().key_provider.load_private_key(key);
        let key = key.map_err(|_| KeyPairError::UnsupportedKey)?;

        let check = |der: &CertificateDer<'static>| {
            CertifiedKey::new(vec![der.clone()], Arc::clone(&key)).keys_match()
        };
        let Some(own) = chain.iter().position(|der| check(der).is_ok()) else {
            let is_other_key = chain
                .iter()
                .any(|der| matches!(check(der), Err(rustls::Error::InconsistentKeys(_))));
            return Err(if is_other_key {
                KeyPairError::OtherKey
            } else {
                KeyPairError::UnsupportedCertificate
            });
        };

        let own = chain.remove(own);
        let facts = CertificateFacts::of(&own).ok_or(KeyPairError::DamagedCertificate)?;
        Ok(Self {
            certified: Arc::new(CertifiedKey::new(ordered(own, chain), key)),
            key_digest,
            facts,
        })
    }

    /// Checks that the certificate of this file is valid now, and returns the time for which that
    /// holds.
    pub(super) fn check_period(&self, path: &Path) -> Result<UnixTime, CertificateError> {
        let CertificateFacts {
            from_s, until_s, ..
        } = self.facts;
        let now_s = clock::wall_ms() / 1000;
        let date = |s: u64| clock::rfc3339(s.saturating_mul(1000));
        let invalid = |why| CertificateError::Period {
            path: path.to_owned(),
            why,
        };

        if until_s < now_s {
            return Err(invalid(format!("has expired at {}", date(until_s))));
        }
        if from_s > now_s + EARLY_S {
            return Err(invalid(format!(
                "is not valid before {}, or the clock of this machine is wrong",
                date(from_s)
            )));
        }

        let valid_at = Duration::from_secs(now_s.max(from_s));
        Ok(UnixTime::since_unix_epoch(valid_at))
    }

    /// Names and validity of the other certificates in the chain.
    pub(super) fn issuers(&self) -> Vec<CertificateFacts> {
        self.certified
            .cert
            .iter()
            .skip(1)
            .filter_map(|der| CertificateFacts::of(der))
            .collect()
    }

    /// Whether the certificate is valid for this host name.
    pub fn covers(&self, host: &str) -> bool {
        self.facts.hosts.iter().any(|name| name_covers(name, host))
    }
}

/// Whether a name in a certificate, in lower case, stands for a host.
pub(in crate::net) fn name_covers(name: &str, host: &str) -> bool {
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    match name.strip_prefix("*.") {
        // A wildcard stands for exactly one label.
        Some(parent) => host
            .split_once('.')
            .is_some_and(|(label, rest)| !label.is_empty() && rest == parent),
        None => name == host,
    }
}

/// Chain in which each certificate is followed by that of its issuer, as TLS 1.2 requires.
/// Certificates outside this path come last.
fn ordered(
    own: CertificateDer<'static>,
    mut rest: Vec<CertificateDer<'static>>,
) -> Vec<CertificateDer<'static>> {
    let mut chain = vec![own];
    while let Some(CertificateFacts { issuer, .. }) =
        chain.last().and_then(|last| CertificateFacts::of(last))
    {
        rest.retain(|der| !chain.contains(der));
        let is_issuer = |der: &CertificateDer<'_>| {
            CertificateFacts::of(der).is_some_and(|it| it.subject == issuer)
        };
        let Some(next) = rest.iter().position(is_issuer) else {
            break;
        };
        chain.push(rest.remove(next));
    }

    chain.extend(rest);
    chain
}

/// Reads all certificates of a file.
pub(super) fn chain(path: &Path) -> Result<Vec<CertificateDer<'static>>, CertificateError> {
    match encodings::certificates(&read_bytes(path)?) {
        Ok(chain) if chain.is_empty() => Err(CertificateError::NoCertificate {
            path: path.to_owned(),
        }),
        Ok(chain) => Ok(chain),
        Err(why) => Err(CertificateError::Damaged {
            path: path.to_owned(),
            why,
        }),
    }
}

impl CertificateFacts {
    /// Reads names and validity; `None` if this is no certificate.
    pub fn of(der: &[u8]) -> Option<Self> {
        let certificate = x509_cert::Certificate::from_der(der).ok()?;
        let tbs = certificate.tbs_certificate;
        let mut facts = Self {
            subject: tbs.subject.to_string(),
            issuer: tbs.issuer.to_string(),
            from_s: tbs.validity.not_before.to_unix_duration().as_secs(),
            until_s: tbs.validity.not_after.to_unix_duration().as_secs(),
            ..Self::default()
        };

        let names = tbs
            .get::<SubjectAltName>()
            .ok()?
            .map(|(_, SubjectAltName(names))| names);
        for name in names.unwrap_or_default() {
            match name {
                GeneralName::DnsName(host) => facts.hosts.push(host.as_str().to_ascii_lowercase()),
                GeneralName::UniformResourceIdentifier(uri) => {
                    facts.uris.push(uri.as_str().to_owned())
                }
                GeneralName::IpAddress(bytes) => {
                    if let Some(address) = ip_address(bytes.as_bytes()) {
                        facts.hosts.push(address.to_string());
                    }
                }
                _ => {}
            }
        }
        Some(facts)
    }

    /// First name for people: a host, a URI or the subject.
    pub fn name(&self) -> &str {
        self.hosts
            .first()
            .or(self.uris.first())
            .unwrap_or(&self.subject)
    }
}

/// Reads names and validity of the first certificate in a file's bytes; `None` if there is none.
///
/// # Errors
/// If the file is in PEM, and damaged.
pub fn read_facts(file: impl AsRef<[u8]>) -> Result<Option<CertificateFacts>, PemError> {
    let certificates = encodings::certificates(file.as_ref())?;
    Ok(certificates
        .first()
        .and_then(|der| CertificateFacts::of(der)))
}

fn ip_address(bytes: &[u8]) -> Option<IpAddr> {
    if let Ok(v4) = <[u8; 4]>::try_from(bytes) {
        return Some(v4.into());
    }
    <[u8; 16]>::try_from(bytes).ok().map(IpAddr::from)
}
