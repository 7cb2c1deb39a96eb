//! Certificate authority of a cluster, and the certificates that it issues.
//!
//! All keys are ECDSA keys on the curve P-256, which every TLS library accepts. x509-cert builds
//! the certificates, because rcgen can't name an issuer that has an attribute twice.

use std::fmt;
use std::net::IpAddr;
use std::path::Path;
use std::str::FromStr;
use std::time::Duration;

use p256::SecretKey;
use p256::ecdsa::{DerSignature, SigningKey};
use p256::pkcs8::{DecodePrivateKey, EncodePrivateKey};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use x509_cert::builder::{Builder, CertificateBuilder, Profile};
use x509_cert::der::asn1::{Ia5String, OctetString, UtcTime};
use x509_cert::der::oid::db::rfc5280::{ID_KP_CLIENT_AUTH, ID_KP_SERVER_AUTH};
use x509_cert::der::pem::LineEnding;
use x509_cert::der::{DecodePem, Encode, EncodePem};
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{ExtendedKeyUsage, SubjectAltName};
use x509_cert::name::Name;
use x509_cert::serial_number::SerialNumber;
use x509_cert::spki::SubjectPublicKeyInfoOwned;
use x509_cert::time::{Time, Validity};

use crate::net::{TextFileError, read_text};
use crate::secrets::DerivedKey;
use crate::{clock, random};

/// Subject of every authority.
const AUTHORITY: &str = "CN=Switchboard cluster authority";

/// Subject of every other certificate. The alternative names say whose it is.
const PROCESS: &str = "CN=Switchboard";

/// Validity before the present time, for machines whose clocks are behind.
const CLOCK_SLACK: Duration = Duration::from_secs(3600);

/// Certificate authority with its key.
pub struct Authority {
    certificate: x509_cert::Certificate,
    key: SigningKey,
}

/// Period in which a certificate is valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lifetime {
    /// At every time, also for machines without a correct clock.
    Unlimited,
    /// From now on for this time.
    Of(Duration),
}

/// Certificate to issue.
#[derive(Debug, Clone)]
pub struct CertificateOrder {
    /// Host names and IP addresses.
    pub hosts: Vec<String>,
    /// URIs, such as the name of a process.
    pub uris: Vec<String>,
    /// Period of validity.
    pub lifetime: Lifetime,
}

/// New certificate with its key.
pub struct IssuedCertificate {
    certificate: x509_cert::Certificate,
    key: SecretKey,
}

/// Reason why there is no certificate.
#[derive(Debug, thiserror::Error)]
pub enum AuthorityError {
    /// A file can't be read.
    #[error(transparent)]
    Read(#[from] TextFileError),
    /// The files contain no authority of `switchboard cert`.
    #[error("{0}")]
    Unusable(String),
    /// A name can't be part of a certificate.
    #[error(
        "{0:?} can't be part of a certificate: a host name has ASCII letters, digits, hyphens and dots"
    )]
    Name(String),
}

impl fmt::Debug for Authority {
    /// Omits the key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Authority")
    }
}

impl fmt::Debug for IssuedCertificate {
    /// Omits the key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("IssuedCertificate")
    }
}

impl Authority {
    /// Derives the authority from a key. Every process that has the key gets the same authority.
    pub fn derived(key: &DerivedKey) -> Self {
        Self::of_key(AUTHORITY, &key_from_number(*key), Lifetime::Unlimited)
    }

    /// Creates an authority with a random key.
    pub fn create(lifetime: Lifetime) -> Self {
        Self::of_key(AUTHORITY, &random_key(), lifetime)
    }

    fn of_key(subject: &str, key: &SecretKey, lifetime: Lifetime) -> Self {
        let key = SigningKey::from(key);
        let public = SubjectPublicKeyInfoOwned::from_key(*key.verifying_key())
            .expect("the key has a public part");
        let subject = Name::from_str(subject).expect("the constant is a name");

        let builder = CertificateBuilder::new(
            Profile::Root,
            serial(),
            validity(lifetime),
            subject,
            public,
            &key,
        )
        .expect(SIGNS);
        let certificate = builder.build::<DerSignature>().expect(SIGNS);
        Self { certificate, key }
    }

    /// Reads an authority from two files in PEM.
    ///
    /// # Errors
    /// If a file can't be read, or has another content.
    pub fn read(certificate: &Path, key: &Path) -> Result<Self, AuthorityError> {
        let unusable =
            |path: &Path, why: &str| AuthorityError::Unusable(format!("{}: {why}", path.display()));
        let text = read_text(certificate)?;
        let read = x509_cert::Certificate::from_pem(text.trim())
            .map_err(|_| unusable(certificate, "no certificate"))?;
        let signer = SecretKey::from_pkcs8_pem(read_text(key)?.trim())
            .map_err(|_| unusable(key, "no key of `switchboard cert init`"))?;
        let signer = SigningKey::from(signer);

        let public = SubjectPublicKeyInfoOwned::from_key(*signer.verifying_key())
            .expect("the key has a public part");
        if public != read.tbs_certificate.subject_public_key_info {
            return Err(unusable(
                key,
                "this key does not belong to the certificate of the authority",
            ));
        }

        Ok(Self {
            certificate: read,
            key: signer,
        })
    }

    /// Issues a certificate for servers and clients.
    ///
    /// # Errors
    /// If a name can't be part of a certificate.
    pub fn issue(&self, order: &CertificateOrder) -> Result<IssuedCertificate, AuthorityError> {
        let names: Result<Vec<GeneralName>, _> =
            order.hosts.iter().map(|host| host_name(host)).collect();
        let mut names = names?;
        for uri in &order.uris {
            let text = Ia5String::new(uri).map_err(|_| AuthorityError::Name(uri.clone()))?;
            names.push(GeneralName::UniformResourceIdentifier(text));
        }

        let key = random_key();
        let public = SubjectPublicKeyInfoOwned::from_key(*SigningKey::from(&key).verifying_key());
        let profile = Profile::Leaf {
            issuer: self.certificate.tbs_certificate.subject.clone(),
            enable_key_agreement: false,
            enable_key_encipherment: false,
        };
        let subject = Name::from_str(PROCESS).expect("the constant is a name");

        let mut builder = CertificateBuilder::new(
            profile,
            serial(),
            validity(order.lifetime),
            subject,
            public.expect("the key has a public part"),
            &self.key,
        )
        .expect(SIGNS);
        builder.add_extension(&SubjectAltName(names)).expect(SIGNS);
        let usages = ExtendedKeyUsage(vec![ID_KP_SERVER_AUTH, ID_KP_CLIENT_AUTH]);
        builder.add_extension(&usages).expect(SIGNS);

        Ok(IssuedCertificate {
            certificate: builder.build::<DerSignature>().expect(SIGNS),
            key,
        })
    }

    /// Certificate of the authority, which others trust.
    pub fn certificate(&self) -> CertificateDer<'static> {
        der(&self.certificate)
    }

    /// The same as PEM.
    pub fn certificate_pem(&self) -> String {
        self.certificate.to_pem(LineEnding::LF).expect(ENCODES)
    }

    /// Key of the authority as PEM.
    pub fn key_pem(&self) -> String {
        key_pem(&SecretKey::from(self.key.as_nonzero_scalar()))
    }
}

/// Reason to believe that building a certificate succeeds.
const SIGNS: &str = "a certificate of these few fields can be built and signed";

/// Reason to believe that encoding succeeds.
const ENCODES: &str = "what was built or read has a DER form";

impl IssuedCertificate {
    /// Certificate for TLS.
    pub fn certificate(&self) -> CertificateDer<'static> {
        der(&self.certificate)
    }

    /// Key for TLS.
    pub fn key(&self) -> PrivateKeyDer<'static> {
        let key = self.key.to_pkcs8_der().expect(ENCODES);
        PrivatePkcs8KeyDer::from(key.as_bytes().to_vec()).into()
    }

    /// Certificate as PEM.
    pub fn certificate_pem(&self) -> String {
        self.certificate.to_pem(LineEnding::LF).expect(ENCODES)
    }

    /// Key as PEM.
    pub fn key_pem(&self) -> String {
        key_pem(&self.key)
    }
}

fn der(certificate: &x509_cert::Certificate) -> CertificateDer<'static> {
    certificate.to_der().expect(ENCODES).into()
}

fn key_pem(key: &SecretKey) -> String {
    key.to_pkcs8_pem(LineEnding::LF).expect(ENCODES).to_string()
}

fn host_name(host: &str) -> Result<GeneralName, AuthorityError> {
    if let Ok(address) = host.parse::<IpAddr>() {
        let bytes = match address {
            IpAddr::V4(address) => address.octets().to_vec(),
            IpAddr::V6(address) => address.octets().to_vec(),
        };
        return Ok(GeneralName::IpAddress(
            OctetString::new(bytes).expect("an address is short"),
        ));
    }

    let is_part = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '.' | '_' | '*');
    if !host.is_empty()
        && host.chars().all(is_part)
        && let Ok(name) = Ia5String::new(host)
    {
        return Ok(GeneralName::DnsName(name));
    }
    Err(AuthorityError::Name(host.to_owned()))
}

fn validity(lifetime: Lifetime) -> Validity {
    let time = |since_1970: Duration| {
        // Certificates write years up to 2049 with two digits.
        let short = UtcTime::from_unix_duration(since_1970).map(Time::UtcTime);
        short.unwrap_or(Time::INFINITY)
    };
    match lifetime {
        Lifetime::Unlimited => Validity {
            not_before: time(Duration::ZERO),
            not_after: Time::INFINITY,
        },
        Lifetime::Of(lifetime) => {
            let now = Duration::from_millis(clock::wall_ms());
            Validity {
                not_before: time(now.saturating_sub(CLOCK_SLACK)),
                not_after: time(now + lifetime),
            }
        }
    }
}

/// Random serial number. It begins with a bit that keeps the number positive and its length fixed.
fn serial() -> SerialNumber {
    let mut bytes: [u8; 16] = *random::secret()
        .first_chunk()
        .expect("a serial number is shorter than a secret");
    bytes[0] = bytes[0] & 0x3f | 0x40;
    SerialNumber::new(&bytes).expect("16 bytes are no more than 20")
}

fn random_key() -> SecretKey {
    key_from_number(random::secret())
}

/// Key with this number. One number in 2^32 is beyond the order of the curve; the next one that is
/// not takes its place.
fn key_from_number(mut number: DerivedKey) -> SecretKey {
    loop {
        match SecretKey::from_slice(&number) {
            Ok(key) => return key,
            Err(_) => number[0] = number[0].wrapping_add(1),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::certificate::{Certificate, CertificateFacts};
    use super::*;

    fn order(hosts: &[&str], uris: &[&str]) -> CertificateOrder {
        let owned = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect();
        CertificateOrder {
            hosts: owned(hosts),
            uris: owned(uris),
            lifetime: Lifetime::Of(Duration::from_secs(3600)),
        }
    }

    #[test]
    fn the_same_key_gives_the_same_authority_everywhere() {
        let one = Authority::derived(&[7; 32]);
        let same = Authority::derived(&[7; 32]);
        let other = Authority::derived(&[8; 32]);
        let public = |authority: &Authority| {
            authority
                .certificate
                .tbs_certificate
                .subject_public_key_info
                .clone()
        };
        assert_eq!(public(&one), public(&same));
        assert_ne!(public(&one), public(&other));
        assert!(
            Authority::derived(&[0xff; 32])
                .key_pem()
                .contains("PRIVATE KEY"),
            "a number beyond the curve"
        );
    }

    #[test]
    fn an_issued_certificate_has_its_names_and_works_from_files() {
        let folder = tempfile::tempdir().unwrap();
        let file = |name: &str, text: String| {
            let path = folder.path().join(name);
            std::fs::write(&path, text).unwrap();
            path
        };
        let created = Authority::create(Lifetime::Of(Duration::from_secs(7200)));
        let files = [
            file("ca.pem", created.certificate_pem()),
            file("ca.key", created.key_pem()),
        ];
        let read = Authority::read(&files[0], &files[1]).unwrap();
        let issued = read.issue(&order(
            &["Chat.example.com", "*.example.org", "10.0.0.1", "::1"],
            &["spiffe://x/node/1"],
        ));
        let issued = issued.unwrap();
        let paths = [
            file("a.pem", issued.certificate_pem()),
            file("a.key", issued.key_pem()),
        ];
        let certificate = Certificate::read(&paths[0], &paths[1]).unwrap();
        let CertificateFacts {
            hosts,
            uris,
            from_s,
            until_s,
            ..
        } = &certificate.facts;
        assert_eq!(
            *hosts,
            ["chat.example.com", "*.example.org", "10.0.0.1", "::1"]
        );
        assert_eq!(*uris, ["spiffe://x/node/1"]);
        let now_s = clock::wall_ms() / 1000;
        assert!(
            (now_s..=now_s + 3600).contains(until_s) && *from_s < now_s,
            "{from_s} to {until_s}"
        );
        for (host, covered) in [
            ("CHAT.example.com.", true),
            ("a.example.org", true),
            ("a.b.example.org", false),
            ("example.org", false),
        ] {
            assert_eq!(certificate.covers(host), covered, "{host}");
        }
        let refused = Certificate::read(&paths[0], &files[1])
            .unwrap_err()
            .to_string();
        assert!(refused.contains("can't be used together"), "{refused}");
        let refused = Authority::read(&files[0], &paths[1])
            .unwrap_err()
            .to_string();
        assert!(refused.contains("does not belong"), "{refused}");
    }

    #[test]
    fn a_host_name_has_no_characters_of_another_language() {
        let authority = Authority::derived(&[7; 32]);
        for host in ["", "büro.example", "a b", "a,b"] {
            assert!(
                matches!(
                    authority.issue(&order(&[host], &[])),
                    Err(AuthorityError::Name(_))
                ),
                "{host}"
            );
        }
    }

    #[test]
    fn an_authority_of_the_operator_keeps_its_name_in_what_it_issues() {
        let subject = "CN=Chat,DC=example,DC=org";
        let issued = Authority::of_key(subject, &random_key(), Lifetime::Unlimited)
            .issue(&order(&["a"], &[]));
        assert_eq!(
            issued
                .unwrap()
                .certificate
                .tbs_certificate
                .issuer
                .to_string(),
            subject
        );
    }
}
