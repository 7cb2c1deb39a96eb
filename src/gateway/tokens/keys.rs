//! Keys that check tokens. The kind of a key determines its algorithms.

use std::convert::Infallible;
use std::fmt;
use std::str::FromStr;

use jsonwebtoken::jwk::{AlgorithmParameters, EllipticCurve, Jwk, KeyOperations, PublicKeyUse};
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, DecodingKeyKind};
use p256::pkcs8::der::asn1::UintRef;
use p256::pkcs8::der::{Reader, SliceReader};
use serde::Deserialize;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use switchboard_runtime::net::read_text;
use switchboard_runtime::secret_file::{
    SECRET_BYTES_MIN, SecretFile, SecretFileError, without_comment,
};

use super::signatures::without_zeros;

/// Maximum number of keys in a set. A token without a key id is checked with every suitable key, so
/// this bounds the work for it.
const KEYS_MAX: usize = 32;

/// Length of an RSA modulus, in bytes: the minimum of RFC 7518 §3.3, and the maximum of the
/// library.
const MODULUS_BYTES: std::ops::RangeInclusive<usize> = 256..=512;

/// Length of an Ed25519 key, in bytes.
const ED25519_BYTES: usize = 32;

/// Name of the algorithm of Ed25519 keys since RFC 9864. The older name `EdDSA` is equivalent for
/// them.
const ED25519: &str = "Ed25519";

/// Start of the input for the fingerprint of a secret. HMAC hashes a long secret without it.
const FINGERPRINT_LABEL: &str = "switchboard fingerprint\0";

/// Algorithms of an RSA key, the usual one first.
pub(super) const RSA_ALGORITHMS: [Algorithm; 6] = [
    Algorithm::RS256,
    Algorithm::RS384,
    Algorithm::RS512,
    Algorithm::PS256,
    Algorithm::PS384,
    Algorithm::PS512,
];

/// Algorithm with this name.
pub(super) fn algorithm_named(name: &str) -> Option<Algorithm> {
    if name == ED25519 {
        Some(Algorithm::EdDSA)
    } else {
        name.parse().ok()
    }
}

/// Whether an algorithm signs with a shared secret.
pub(super) fn is_symmetric(algorithm: Algorithm) -> bool {
    matches!(
        algorithm,
        Algorithm::HS256 | Algorithm::HS384 | Algorithm::HS512
    )
}

/// Reason why a key can't check tokens.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// The secret is short enough to be guessed.
    #[error(
        "the secret has {0} bytes; at least {SECRET_BYTES_MIN} are needed, or it can be guessed from any token"
    )]
    ShortSecret(usize),
    /// The secret is a public key or certificate, which anybody may know.
    #[error(
        "it is a public key or a certificate in PEM, which everybody may know, and no shared secret; its setting is \
         --client-token-public-key-file, or --key-file of `token verify`"
    )]
    PublicPem,
    /// The secret is a JSON Web Key, which anybody may know.
    #[error(
        "it is a JSON Web Key and no shared secret; the setting of a file with a key set is --client-token-jwks-file, or \
         --jwks-file of `token verify`"
    )]
    Jwk,
    /// The key is private, and a public one is needed.
    #[error(
        "it holds a private key; tokens are checked with the public one (`openssl pkey -in FILE -pubout`)"
    )]
    Private,
    /// The text is not PEM, or the key has an unsupported type.
    #[error("it holds no public key in PEM that is RSA, P-256, P-384 or Ed25519")]
    Pem,
    /// The RSA key is too short or too long.
    #[error("it is an RSA key of {0} bits; 2048 to 4096 are taken")]
    RsaBits(usize),
    /// The text is not a key set.
    #[error("it is no JSON Web Key Set: {0}")]
    Jwks(String),
    /// A key of a file is meant for signatures, and can't check any.
    #[error(
        "its key {0} can't check tokens: RSA of 2048 to 4096 bits, P-256, P-384, Ed25519 and secrets of {SECRET_BYTES_MIN} bytes can; correct or remove it"
    )]
    Unusable(usize),
    /// A file in PEM has a line that belongs to no usable key.
    #[error(
        "line {0} begins no public key in PEM that is RSA, P-256, P-384 or Ed25519; remove the block or text there. Only the first block may be a certificate, and a comment begins with #"
    )]
    PemLine(usize),
    /// A file gives no secrets.
    #[error("{0}")]
    File(String),
    /// The set has too many keys.
    #[error("it has {0} keys; at most {KEYS_MAX} are taken")]
    TooMany(usize),
}

/// Secret from a flag or a variable, without the white space around it. It is never displayed.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    /// Text of the secret.
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl FromStr for Secret {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<Self, Infallible> {
        Ok(Self(text.trim().to_owned()))
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(hidden)")
    }
}

/// Key with its algorithms.
#[derive(Debug, Clone)]
pub(super) struct Key {
    /// `kid`.
    id: Option<String>,
    pub(super) algorithms: Vec<Algorithm>,
    pub(super) key: DecodingKey,
}

/// Set of keys that check tokens.
#[derive(Debug, Clone, Default)]
pub struct KeySet(Vec<Key>);

impl KeySet {
    /// Creates the keys for all secrets of a file.
    ///
    /// # Errors
    /// If the file has no secret, an unfit line, or a public key.
    pub fn of_file(file: &SecretFile) -> Result<Self, KeyError> {
        let unread = |error: SecretFileError| KeyError::File(error.to_string());
        let text = read_text(file.path()).map_err(|error| unread(error.into()))?;
        check_not_public(text.as_bytes())?;

        let mut keys = Self::default();
        for secret in file.parse(&text).map_err(unread)? {
            keys.add(Self::shared(&secret)?);
        }

        if keys.is_empty() {
            let path = file.path().to_owned();
            return Err(unread(SecretFileError::Empty { path }));
        }
        Ok(keys)
    }

    /// Creates the keys for a secret. An issuer that reads it from a file may sign with the end of
    /// its line.
    ///
    /// # Errors
    /// If the secret is too short, or a public key.
    pub fn shared(secret: &str) -> Result<Self, KeyError> {
        let mut keys = Self::default();
        for end in ["", "\n", "\r\n"] {
            keys.add(Self::secret([secret, end].concat().as_bytes())?);
        }
        Ok(keys)
    }

    /// Creates a key from a secret that is shared with the issuer, for HS256, HS384 and HS512.
    ///
    /// # Errors
    /// If the secret is too short, or a public key.
    pub fn secret(secret: &[u8]) -> Result<Self, KeyError> {
        check_not_public(secret)?;
        if secret.len() < SECRET_BYTES_MIN {
            return Err(KeyError::ShortSecret(secret.len()));
        }

        let algorithms = vec![Algorithm::HS256, Algorithm::HS384, Algorithm::HS512];
        Ok(Self(vec![Key {
            id: None,
            algorithms,
            key: DecodingKey::from_secret(secret),
        }]))
    }

    /// Reads public keys in PEM (`PUBLIC KEY` or `RSA PUBLIC KEY`). Their types determine the
    /// algorithms.
    ///
    /// # Errors
    /// If the text has anything but such keys and comments. The first block may be a certificate.
    pub fn public_pem(pem: &[u8]) -> Result<Self, KeyError> {
        let text = String::from_utf8_lossy(pem);
        if text.contains("PRIVATE KEY") {
            return Err(KeyError::Private);
        }

        let mut keys = Self::default();
        let numbered = (1..).zip(text.lines().map(without_comment));
        let mut lines = numbered.filter(|(_, line)| !line.is_empty());
        while let Some((number, begin)) = lines.next() {
            let mut block = vec![begin];
            for (_, line) in lines.by_ref() {
                block.push(line);
                if line.starts_with("-----") {
                    break;
                }
            }

            // Further certificates may be those of authorities, which must not sign tokens.
            let is_key = begin.starts_with("-----BEGIN ")
                && (keys.is_empty() || begin.contains("PUBLIC KEY"));
            match Self::first_in_pem(block.join("\n").as_bytes()) {
                Ok(key) if is_key => keys.add(key),
                Err(why @ KeyError::RsaBits(_)) => return Err(why),
                _ => return Err(KeyError::PemLine(number)),
            }
        }

        match keys.len() {
            0 => Err(KeyError::Pem),
            1..=KEYS_MAX => Ok(keys),
            count => Err(KeyError::TooMany(count)),
        }
    }

    fn first_in_pem(pem: &[u8]) -> Result<Self, KeyError> {
        let key = DecodingKey::from_rsa_pem(pem)
            .or_else(|_| DecodingKey::from_ec_pem(pem))
            .or_else(|_| DecodingKey::from_ed_pem(pem))
            .ok()
            .and_then(with_rsa_numbers)
            .ok_or(KeyError::Pem)?;
        let algorithms = algorithms_of(&key).unwrap_or(Err(KeyError::Pem))?;

        Ok(Self(vec![Key {
            id: None,
            algorithms,
            key,
        }]))
    }

    /// Reads a JSON Web Key Set, which may be empty, and skips keys with another purpose. In a
    /// published set it also skips unusable keys, and secrets, which are none there.
    ///
    /// # Errors
    /// If the text is not a key set, or `is_file` and has an unusable key.
    pub fn jwks(text: &[u8], is_file: bool) -> Result<Self, KeyError> {
        #[derive(Deserialize)]
        struct Set {
            keys: Vec<Value>,
        }

        let set: Set =
            serde_json::from_slice(text).map_err(|error| KeyError::Jwks(error.to_string()))?;
        if set.keys.len() > KEYS_MAX {
            return Err(KeyError::TooMany(set.keys.len()));
        }

        let mut keys = Vec::new();
        for (number, mut key) in (1..).zip(set.keys) {
            if key.get("alg").is_some_and(|name| name == ED25519) {
                key["alg"] = json!("EdDSA");
            }

            let jwk = serde_json::from_value::<Jwk>(key).ok();
            if jwk.as_ref().is_some_and(has_other_purpose) {
                continue;
            }
            match jwk.and_then(|jwk| Key::new(&jwk, is_file)) {
                Some(key) => keys.push(key),
                None if is_file => return Err(KeyError::Unusable(number)),
                None => {}
            }
        }
        Ok(Self(keys))
    }

    /// Whether a key has this id.
    pub(super) fn has_id(&self, id: &str) -> bool {
        self.0.iter().any(|key| key.id.as_deref() == Some(id))
    }

    /// Adds the keys of another set.
    pub fn add(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    /// Short hashes of the shared secrets. They help no more to guess a secret than a token does.
    pub fn fingerprints(&self) -> Vec<u32> {
        let of_key = |Key { key, .. }: &Key| {
            let DecodingKeyKind::SecretOrDer(secret) = key.kind() else {
                return None;
            };
            let hash = Sha256::new_with_prefix(FINGERPRINT_LABEL).chain_update(secret);
            let first = *hash.finalize().first_chunk()?;
            (key.family() == AlgorithmFamily::Hmac).then(|| u32::from_be_bytes(first))
        };
        self.0.iter().filter_map(of_key).collect()
    }

    /// Whether the set is empty.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Number of keys.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Keys that may have signed a token with this header: those with the id from the header, and
    /// those without an id.
    pub(super) fn for_header<'a>(&'a self, id: Option<&'a str>) -> impl Iterator<Item = &'a Key> {
        self.0
            .iter()
            .filter(move |key| match (id, key.id.as_deref()) {
                (Some(asked), Some(own)) => asked == own,
                _ => true,
            })
    }
}

/// Whether a key is meant for something else than signatures.
fn has_other_purpose(jwk: &Jwk) -> bool {
    // Some issuers publish the operation of the private half.
    let is_for_signatures = |operation: &KeyOperations| {
        matches!(operation, KeyOperations::Verify | KeyOperations::Sign)
    };
    let operations = jwk.common.key_operations.as_deref().unwrap_or_default();
    let purpose = jwk.common.public_key_use.as_ref();

    purpose.is_some_and(|purpose| *purpose != PublicKeyUse::Signature)
        || (!operations.is_empty() && !operations.iter().any(is_for_signatures))
}

impl Key {
    /// Reads a key; `None` if it can check no tokens.
    fn new(jwk: &Jwk, may_be_secret: bool) -> Option<Self> {
        match &jwk.algorithm {
            AlgorithmParameters::OctetKey(_) if !may_be_secret => return None,
            AlgorithmParameters::OctetKeyPair(parameters)
                if parameters.curve != EllipticCurve::Ed25519 =>
            {
                return None;
            }
            _ => {}
        }

        let key = DecodingKey::from_jwk(jwk).ok()?;
        let mut algorithms = algorithms_of(&key)?.ok()?;

        // A key with `alg` is used only with this algorithm.
        if let Some(meant) = jwk.common.key_algorithm {
            let meant = Algorithm::try_from(meant).ok()?;
            algorithms.retain(|algorithm| *algorithm == meant);
        }
        if algorithms.is_empty() {
            return None;
        }

        Some(Self {
            id: jwk.common.key_id.clone(),
            algorithms,
            key,
        })
    }
}

/// Refuses public keys as a secret: everybody who knows the key could sign tokens.
fn check_not_public(secret: &[u8]) -> Result<(), KeyError> {
    let Ok(text) = std::str::from_utf8(secret) else {
        return Ok(());
    };

    let is_pem = ["PUBLIC KEY-----", "CERTIFICATE-----"]
        .iter()
        .any(|kind| text.contains(kind));
    let is_jwk = || {
        let read = serde_json::from_str::<Value>(text);
        read.is_ok_and(|json| json.get("kty").is_some() || json.get("keys").is_some())
    };

    if is_pem {
        return Err(KeyError::PublicPem);
    }
    if text.trim_start().starts_with('{') && is_jwk() {
        return Err(KeyError::Jwk);
    }
    Ok(())
}

/// Algorithms that a key can check. `None` if it has an unknown type, or is a point outside its
/// curve.
fn algorithms_of(key: &DecodingKey) -> Option<Result<Vec<Algorithm>, KeyError>> {
    let bytes = match key.kind() {
        DecodingKeyKind::RsaModulusExponent { n, .. } => {
            let modulus = without_zeros(n).len();
            if !MODULUS_BYTES.contains(&modulus) {
                return Some(Err(KeyError::RsaBits(modulus * 8)));
            }
            return Some(Ok(RSA_ALGORITHMS.to_vec()));
        }
        DecodingKeyKind::SecretOrDer(bytes) => bytes,
    };

    match key.family() {
        AlgorithmFamily::Hmac if bytes.len() < SECRET_BYTES_MIN => {
            Some(Err(KeyError::ShortSecret(bytes.len())))
        }
        AlgorithmFamily::Hmac => Some(Ok(vec![
            Algorithm::HS256,
            Algorithm::HS384,
            Algorithm::HS512,
        ])),
        AlgorithmFamily::Ec if p256::PublicKey::from_sec1_bytes(bytes).is_ok() => {
            Some(Ok(vec![Algorithm::ES256]))
        }
        AlgorithmFamily::Ec if p384::PublicKey::from_sec1_bytes(bytes).is_ok() => {
            Some(Ok(vec![Algorithm::ES384]))
        }
        AlgorithmFamily::Ed if bytes.len() == ED25519_BYTES => Some(Ok(vec![Algorithm::EdDSA])),
        _ => None,
    }
}

/// Gives an RSA key from a file the form of one from a key set: modulus and exponent.
fn with_rsa_numbers(key: DecodingKey) -> Option<DecodingKey> {
    if key.family() != AlgorithmFamily::Rsa {
        return Some(key);
    }

    let mut reader = SliceReader::new(key.try_get_as_bytes().ok()?).ok()?;
    let numbers = reader.sequence(|numbers| {
        let modulus: UintRef<'_> = numbers.decode()?;
        let exponent: UintRef<'_> = numbers.decode()?;
        Ok(DecodingKey::from_rsa_raw_components(
            modulus.as_bytes(),
            exponent.as_bytes(),
        ))
    });
    numbers.ok()
}
