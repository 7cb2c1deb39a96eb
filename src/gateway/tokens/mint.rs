//! Creation of tokens, for operators and tests. Services use the JWT library of their language.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{Algorithm, AlgorithmFamily, EncodingKey, Header};
use serde::Serialize;
use serde_json::{Map, Value};

use super::keys::{KeyError, KeySet, algorithm_named};
use super::signatures::sign;

/// Reason why no token can be created.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MintError {
    /// The secret is unusable.
    #[error(transparent)]
    Secret(#[from] KeyError),
    /// The text is not a supported private key.
    #[error(
        "it holds no private key in PEM that is RSA, P-256, P-384 or Ed25519, as PKCS#8 (`openssl pkcs8 -topk8 -nocrypt`)"
    )]
    Pem,
    /// The algorithm does not fit the key.
    #[error("{0} can't be signed with that key")]
    Algorithm(String),
    /// The algorithm is unknown.
    #[error(
        "there is no algorithm {0}; there are HS256, HS384, HS512, RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384 \
         and EdDSA"
    )]
    UnknownAlgorithm(String),
}

/// Creator of tokens with one key.
#[derive(Debug, Clone)]
pub struct Minter {
    key: EncodingKey,
    header: Header,
}

impl Minter {
    /// Signs with a shared secret; the default algorithm is HS256.
    ///
    /// # Errors
    /// If the secret is too short for gateways, or the algorithm is not one for secrets.
    pub fn secret(secret: &[u8], algorithm: Option<&str>) -> Result<Self, MintError> {
        KeySet::secret(secret)?;
        Self::new(EncodingKey::from_secret(secret), algorithm)
    }

    /// Signs with a private key in PEM. The default algorithm is RS256, ES256, ES384 or EdDSA,
    /// depending on the key.
    ///
    /// # Errors
    /// If the key is not supported, or the algorithm does not fit it.
    pub fn private_pem(pem: &[u8], algorithm: Option<&str>) -> Result<Self, MintError> {
        let key = EncodingKey::from_ec_pem(pem)
            .or_else(|_| EncodingKey::from_ed_pem(pem))
            .or_else(|_| EncodingKey::from_rsa_pem(pem))
            .map_err(|_| MintError::Pem)?;
        Self::new(key, algorithm)
    }

    fn new(key: EncodingKey, algorithm: Option<&str>) -> Result<Self, MintError> {
        let possible: &[Algorithm] = match key.family() {
            AlgorithmFamily::Hmac => &[Algorithm::HS256, Algorithm::HS384, Algorithm::HS512],
            AlgorithmFamily::Rsa => &super::keys::RSA_ALGORITHMS,
            AlgorithmFamily::Ec => &[Algorithm::ES256, Algorithm::ES384],
            AlgorithmFamily::Ed => &[Algorithm::EdDSA],
        };
        let asked = match algorithm {
            Some(name) => vec![
                algorithm_in_any_case(name)
                    .ok_or_else(|| MintError::UnknownAlgorithm(name.to_owned()))?,
            ],
            None => possible.to_vec(),
        };

        // Only a signature shows whether the algorithm fits the curve.
        let fits = |algorithm: &Algorithm| {
            possible.contains(algorithm) && sign(b"", &key, *algorithm).is_some()
        };
        let Some(algorithm) = asked.into_iter().find(fits) else {
            return Err(
                algorithm.map_or(MintError::Pem, |name| MintError::Algorithm(name.to_owned()))
            );
        };

        Ok(Self {
            key,
            header: Header::new(algorithm),
        })
    }

    /// Sets the key id in the header of the tokens.
    #[must_use]
    pub fn key_id(mut self, id: Option<String>) -> Self {
        self.header.kid = id;
        self
    }

    /// Name of the algorithm.
    pub fn algorithm(&self) -> String {
        format!("{:?}", self.header.alg)
    }

    /// Creates a token with these claims.
    pub fn mint(&self, claims: &Map<String, Value>) -> String {
        let signed = format!("{}.{}", part(&self.header), part(claims));
        let signature = sign(signed.as_bytes(), &self.key, self.header.alg);
        format!(
            "{signed}.{}",
            signature.expect("a key that signed once signs again")
        )
    }
}

/// Encodes the header or the claims of a token.
fn part(content: &impl Serialize) -> String {
    URL_SAFE_NO_PAD.encode(serde_json::to_vec(content).expect("headers and claims are plain data"))
}

/// Algorithm by a name that a person has typed. The header of a token needs the exact name.
fn algorithm_in_any_case(name: &str) -> Option<Algorithm> {
    match name.to_ascii_uppercase().as_str() {
        "EDDSA" | "ED25519" => Some(Algorithm::EdDSA),
        upper => algorithm_named(upper),
    }
}
