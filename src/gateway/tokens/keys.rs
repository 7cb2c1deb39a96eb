//! Keys that check tokens. The kind of a key determines its algorithms.

use std::convert::Infallible;
use std::fmt;
use std::path::Path;
use std::str::FromStr;

use jsonwebtoken::jwk::{AlgorithmParameters, EllipticCurve, Jwk, KeyOperations, PublicKeyUse};
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, DecodingKeyKind};
use p256::pkcs8::der::asn1::UintRef;
use p256::pkcs8::der::{Reader, SliceReader};
use serde::Deserialize;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use switchboard_runtime::net::{decode_text, read_bytes};
use switchboard_runtime::secret_file::{SecretFileError, without_filler};

use super::signatures::without_zeros;

/// Maximum number of keys in a set. A token without a key id is checked with every suitable key, so
/// this bounds the work for it.
const KEYS_MAX: usize = 32;

/// Minimum length of a shared secret, in bytes. RFC 7518 §3.2 requires it for HS256, because a
/// shorter secret can be guessed from any token.
const SECRET_BYTES_MIN: usize = 32;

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
    /// The set has no usable key.
    #[error(
        "of the {0} keys in it none can check tokens: RSA, P-256, P-384 and Ed25519 keys can, and secrets in files"
    )]
    NoneUsable(usize),
    /// The set has too many keys.
    #[error("it has {0} keys; at most {KEYS_MAX} are taken")]
    TooMany(usize),
}

/// Secret that is shared with the issuer of the tokens. It is never displayed.
///
/// A line end, spaces, quotation marks, comments or a byte-order mark can get into a secret file by
/// accident. The issuer may sign with them or without them, and nothing shows which. So a secret
/// has several readings, and a gateway accepts all of them. In a file with one secret on each line,
/// as during a change, each line is a reading, too.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(Vec<Vec<u8>>);

impl Secret {
    /// Reads a secret from a file, without the line end.
    ///
    /// # Errors
    /// If the file can't be read, or has only comments.
    pub fn read(path: &Path) -> Result<Self, SecretFileError> {
        let mut secret = Self::new(&read_bytes(path)?);
        if let Ok(text) = std::str::from_utf8(secret.as_bytes()) {
            let rest = without_filler(text).ok_or_else(|| SecretFileError::OnlyFiller {
                path: path.to_owned(),
            })?;
            let lines = separate_secrets(&rest).into_iter();
            let readings = [rest.as_str()].into_iter().chain(lines);
            for reading in readings.flat_map(|text| Self::new(text.as_bytes()).0) {
                if !secret.0.contains(&reading) {
                    secret.0.push(reading);
                }
            }
        }
        Ok(secret)
    }

    fn new(bytes: &[u8]) -> Self {
        // A secret can be any bytes. Only a byte-order mark shows that they are text.
        let mut line =
            decode_text(bytes).map_or_else(|_| bytes.to_vec(), |text| text.as_bytes().to_vec());
        for end in [b'\n', b'\r'] {
            line.pop_if(|last| *last == end);
        }

        let bare = line.trim_ascii();
        let quoted = [b'"', b'\'']
            .iter()
            .find_map(|quote| bare.strip_prefix(&[*quote])?.strip_suffix(&[*quote]));

        let mut readings = vec![line.clone()];
        for reading in [quoted.unwrap_or(bare), bytes] {
            if !readings.iter().any(|known| known == reading) {
                readings.push(reading.to_vec());
            }
        }
        Self(readings)
    }

    /// Bytes of the secret, without the line end.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0[0]
    }
}

/// Lines of a text, if each can be a secret by itself. A heading or a label, which others can
/// guess, must never become one.
fn separate_secrets(text: &str) -> Vec<&str> {
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    let lines: Vec<&str> = lines.collect();

    let is_secret = |line: &&str| {
        let is_label = line.starts_with("-----") || line.ends_with(':');
        line.len() >= SECRET_BYTES_MIN && !line.contains(char::is_whitespace) && !is_label
    };
    if lines.len() <= KEYS_MAX && lines.iter().all(is_secret) {
        lines
    } else {
        Vec::new()
    }
}

impl FromStr for Secret {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<Self, Infallible> {
        Ok(Self::new(text.as_bytes()))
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
    /// Creates keys for all readings of a shared secret.
    ///
    /// # Errors
    /// If the secret is too short, or a public key.
    pub fn shared(secret: &Secret) -> Result<Self, KeyError> {
        let mut keys = Self::secret(secret.as_bytes())?;
        for reading in &secret.0[1..] {
            if let Ok(other) = Self::secret(reading) {
                keys.add(other);
            }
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
    /// If the text begins with anything else.
    pub fn public_pem(pem: &[u8]) -> Result<Self, KeyError> {
        if pem.windows(11).any(|part| part == b"PRIVATE KEY") {
            return Err(KeyError::Private);
        }
        let mut keys = Self::first_in_pem(pem)?;

        // Further certificates are those of authorities, which must not sign tokens.
        let text = String::from_utf8_lossy(pem);
        let blocks = text.match_indices("-----BEGIN ").map(|(at, _)| &text[at..]);
        let is_key = |block: &&str| {
            block
                .lines()
                .next()
                .is_some_and(|it| it.contains("PUBLIC KEY"))
        };
        for block in blocks.skip(1).filter(is_key).take(KEYS_MAX) {
            match Self::first_in_pem(block.as_bytes()) {
                Ok(further) => keys.add(further),
                Err(why) => tracing::warn!(%why, "a further public key in a file is left out"),
            }
        }
        Ok(keys)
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

    /// Reads a JSON Web Key Set. Skips keys with another purpose or an unknown type. Also skips
    /// secrets, unless the set `may_hold_secrets`: a published key is no secret.
    ///
    /// # Errors
    /// If the text is not a key set, or has no usable key.
    pub fn jwks(text: &[u8], may_hold_secrets: bool) -> Result<Self, KeyError> {
        #[derive(Deserialize)]
        struct Set {
            keys: Vec<Value>,
        }

        let set: Set =
            serde_json::from_slice(text).map_err(|error| KeyError::Jwks(error.to_string()))?;
        if set.keys.len() > KEYS_MAX {
            return Err(KeyError::TooMany(set.keys.len()));
        }

        let count = set.keys.len();
        let read = set.keys.into_iter().filter_map(|mut key| {
            if key.get("alg").is_some_and(|name| name == ED25519) {
                key["alg"] = json!("EdDSA");
            }
            serde_json::from_value::<Jwk>(key).ok()
        });
        let usable: Vec<Key> = read
            .filter_map(|jwk| Key::new(&jwk, may_hold_secrets)?.ok())
            .collect();

        if usable.is_empty() {
            Err(KeyError::NoneUsable(count))
        } else {
            Ok(Self(usable))
        }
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

impl Key {
    /// Reads a key that can check signatures. `None` if it has another purpose or an unknown type.
    fn new(jwk: &Jwk, may_be_secret: bool) -> Option<Result<Self, KeyError>> {
        if let Some(purpose) = &jwk.common.public_key_use
            && *purpose != PublicKeyUse::Signature
        {
            return None;
        }

        // Some issuers publish the operation of the private half.
        let is_for_signatures = |operation: &KeyOperations| {
            matches!(operation, KeyOperations::Verify | KeyOperations::Sign)
        };
        if let Some(operations) = &jwk.common.key_operations
            && !operations.is_empty()
            && !operations.iter().any(is_for_signatures)
        {
            return None;
        }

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
        let mut algorithms = match algorithms_of(&key)? {
            Ok(algorithms) => algorithms,
            Err(unusable) => return Some(Err(unusable)),
        };

        // A key with `alg` is used only with this algorithm.
        if let Some(meant) = jwk.common.key_algorithm {
            let meant = Algorithm::try_from(meant).ok()?;
            algorithms.retain(|algorithm| *algorithm == meant);
        }
        if algorithms.is_empty() {
            return None;
        }

        Some(Ok(Self {
            id: jwk.common.key_id.clone(),
            algorithms,
            key,
        }))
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
