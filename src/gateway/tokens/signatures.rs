//! Signatures of tokens. `ring` checks all of them and makes most; keys of elliptic curves may lack
//! their public half, which `ring` needs for signing.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{Algorithm, DecodingKey, DecodingKeyKind, EncodingKey};
use p256::ecdsa::signature::Signer;
use p256::pkcs8::DecodePrivateKey;
use ring::rand::SystemRandom;
use ring::signature::{
    self, ECDSA_P256_SHA256_FIXED, ECDSA_P384_SHA384_FIXED, ED25519, Ed25519KeyPair, RsaEncoding,
    RsaKeyPair, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm,
};
use ring::{error, hmac};

/// Whether the key made this signature, which is in base64.
pub(super) fn verify(
    signature: &str,
    message: &[u8],
    key: &DecodingKey,
    algorithm: Algorithm,
) -> bool {
    let Ok(signature) = URL_SAFE_NO_PAD.decode(signature) else {
        return false;
    };

    let bytes = match key.kind() {
        DecodingKeyKind::SecretOrDer(bytes) => bytes,
        DecodingKeyKind::RsaModulusExponent { n, e } => {
            let key = RsaPublicKeyComponents {
                n: without_zeros(n),
                e: without_zeros(e),
            };
            return rsa(algorithm)
                .is_some_and(|(known, _)| key.verify(known, message, &signature).is_ok());
        }
    };

    if let Some(hash) = hmac_algorithm(algorithm) {
        return hmac::verify(&hmac::Key::new(hash, bytes), message, &signature).is_ok();
    }

    let known: &dyn VerificationAlgorithm = match algorithm {
        Algorithm::ES256 => &ECDSA_P256_SHA256_FIXED,
        Algorithm::ES384 => &ECDSA_P384_SHA384_FIXED,
        Algorithm::EdDSA => &ED25519,
        _ => return false,
    };
    UnparsedPublicKey::new(known, bytes)
        .verify(message, &signature)
        .is_ok()
}

/// Signature in base64; `None` if the key can't sign with this algorithm.
pub(super) fn sign(message: &[u8], key: &EncodingKey, algorithm: Algorithm) -> Option<String> {
    if key.family() != algorithm.family() {
        return None;
    }

    let bytes = key.as_bytes();
    if let Some(hash) = hmac_algorithm(algorithm) {
        return Some(URL_SAFE_NO_PAD.encode(hmac::sign(&hmac::Key::new(hash, bytes), message)));
    }

    let signature = match algorithm {
        Algorithm::ES256 => {
            let signature: p256::ecdsa::Signature = p256::ecdsa::SigningKey::from_pkcs8_der(bytes)
                .ok()?
                .sign(message);
            signature.to_vec()
        }
        Algorithm::ES384 => {
            let signature: p384::ecdsa::Signature = p384::ecdsa::SigningKey::from_pkcs8_der(bytes)
                .ok()?
                .sign(message);
            signature.to_vec()
        }
        Algorithm::EdDSA => Ed25519KeyPair::from_pkcs8_maybe_unchecked(bytes)
            .ok()?
            .sign(message)
            .as_ref()
            .to_vec(),
        _ => sign_rsa(message, bytes, rsa(algorithm)?.1).ok()?,
    };
    Some(URL_SAFE_NO_PAD.encode(signature))
}

fn sign_rsa(
    message: &[u8],
    der: &[u8],
    padding: &'static dyn RsaEncoding,
) -> Result<Vec<u8>, error::Unspecified> {
    let key = RsaKeyPair::from_der(der)?;
    let mut signature = vec![0; key.public().modulus_len()];
    key.sign(padding, &SystemRandom::new(), message, &mut signature)?;
    Ok(signature)
}

fn hmac_algorithm(algorithm: Algorithm) -> Option<hmac::Algorithm> {
    match algorithm {
        Algorithm::HS256 => Some(hmac::HMAC_SHA256),
        Algorithm::HS384 => Some(hmac::HMAC_SHA384),
        Algorithm::HS512 => Some(hmac::HMAC_SHA512),
        _ => None,
    }
}

/// Parameters of RSA for an algorithm: to check signatures, and to make them.
fn rsa(algorithm: Algorithm) -> Option<(&'static RsaParameters, &'static dyn RsaEncoding)> {
    match algorithm {
        Algorithm::RS256 => Some((
            &signature::RSA_PKCS1_2048_8192_SHA256,
            &signature::RSA_PKCS1_SHA256,
        )),
        Algorithm::RS384 => Some((
            &signature::RSA_PKCS1_2048_8192_SHA384,
            &signature::RSA_PKCS1_SHA384,
        )),
        Algorithm::RS512 => Some((
            &signature::RSA_PKCS1_2048_8192_SHA512,
            &signature::RSA_PKCS1_SHA512,
        )),
        Algorithm::PS256 => Some((
            &signature::RSA_PSS_2048_8192_SHA256,
            &signature::RSA_PSS_SHA256,
        )),
        Algorithm::PS384 => Some((
            &signature::RSA_PSS_2048_8192_SHA384,
            &signature::RSA_PSS_SHA384,
        )),
        Algorithm::PS512 => Some((
            &signature::RSA_PSS_2048_8192_SHA512,
            &signature::RSA_PSS_SHA512,
        )),
        _ => None,
    }
}

/// Number without leading zeros, which some issuers add and `ring` refuses.
pub(super) fn without_zeros(number: &[u8]) -> &[u8] {
    &number[number.iter().take_while(|byte| **byte == 0).count()..]
}
