//! Signatures of requests to services of the operator, in the format of
//! [Standard Webhooks](https://www.standardwebhooks.com), which libraries in many languages verify.
//!
//! A secret with the prefix `whsec_` is one key, encoded in base64. Any other secret can be read in
//! two ways: as the key itself, as in the documented verification code, or as base64, as in most
//! libraries. [`SignedPosts`] finds out which reading a receiver uses. [`SigningKeys`] are the keys
//! of both readings, in a short form for storage.

use std::fmt;
use std::future::Future;
use std::sync::OnceLock;
use std::time::Duration;

use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use base64::Engine;
use base64::alphabet;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use hmac::{Hmac, Mac};
use sha2::{Digest, Sha256};
use switchboard_deadline::Deadline;

/// Prefix of a secret that is encoded in base64.
const ENCODED_PREFIX: &str = "whsec_";

/// Base64 with or without padding, as libraries decode it.
const LENIENT: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true),
);

/// Longest key that HMAC-SHA-256 uses as it is, in bytes. It uses the hash of a longer key.
const KEY_BYTES_MAX: usize = 64;

/// Separator of two keys in the text of [`SigningKeys`].
const SEPARATOR: char = '.';

/// Unique id of a message, the same for every attempt.
const ID: HeaderName = HeaderName::from_static("webhook-id");
/// Time of this attempt, in seconds since 1970.
const TIMESTAMP: HeaderName = HeaderName::from_static("webhook-timestamp");
/// `v1,` and the signature of id, time and body. Spaces separate several signatures.
const SIGNATURE: HeaderName = HeaderName::from_static("webhook-signature");

type Key = Hmac<Sha256>;

/// New secret in the form that all libraries read alike.
pub fn random_secret() -> String {
    format!(
        "{ENCODED_PREFIX}{}",
        STANDARD.encode(crate::random::secret())
    )
}

/// Keys of a secret. They sign like the secret, and are short however long the secret is.
#[derive(Clone, PartialEq, Eq)]
pub struct SigningKeys {
    key: Vec<u8>,
    /// Key that libraries decode from a secret without the prefix.
    decoded: Option<Vec<u8>>,
}

impl fmt::Debug for SigningKeys {
    /// Omits the keys.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SigningKeys")
    }
}

impl SigningKeys {
    /// Keys of a secret: `whsec_` and base64, or any other text.
    ///
    /// # Errors
    /// When the text after `whsec_` is not base64.
    pub fn of(secret: &str) -> Result<Self, BadSecret> {
        if let Some(encoded) = secret.strip_prefix(ENCODED_PREFIX) {
            let bytes = LENIENT.decode(encoded).map_err(|_| BadSecret)?;
            return Ok(Self {
                key: shortened(bytes),
                decoded: None,
            });
        }

        // Libraries skip characters outside the alphabet, or refuse the secret.
        let digits: Vec<u8> = secret
            .bytes()
            .filter(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'/'))
            .collect();
        let decoded = LENIENT
            .decode(digits)
            .ok()
            .filter(|bytes| !bytes.is_empty());

        Ok(Self {
            key: shortened(secret.as_bytes().to_vec()),
            decoded: decoded.map(shortened),
        })
    }

    /// Text for storage, of at most 151 characters. It is as secret as the secret itself.
    #[must_use]
    pub fn to_text(&self) -> String {
        let mut text = STANDARD_NO_PAD.encode(&self.key);
        if let Some(decoded) = &self.decoded {
            text.push(SEPARATOR);
            STANDARD_NO_PAD.encode_string(decoded, &mut text);
        }
        text
    }

    /// Reads a text of [`Self::to_text`]; `None` if it is another one.
    #[must_use]
    pub fn from_text(text: &str) -> Option<Self> {
        let (key, decoded) = match text.split_once(SEPARATOR) {
            Some((key, decoded)) => (key, Some(STANDARD_NO_PAD.decode(decoded).ok()?)),
            None => (text, None),
        };
        Some(Self {
            key: STANDARD_NO_PAD.decode(key).ok()?,
            decoded,
        })
    }
}

/// Key that gives the same signatures, and is short.
fn shortened(key: Vec<u8>) -> Vec<u8> {
    if key.len() > KEY_BYTES_MAX {
        Sha256::digest(&key).to_vec()
    } else {
        key
    }
}

/// Signer of requests with one secret.
#[derive(Clone)]
pub struct Signer {
    key: Key,
    /// Key that libraries decode from a secret without the prefix.
    decoded: Option<Key>,
}

impl fmt::Debug for Signer {
    /// Omits the secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Signer")
    }
}

/// The secret has the prefix `whsec_`, but the rest is not base64.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("what follows whsec_ in the secret is not base64")]
pub struct BadSecret;

impl Signer {
    /// Creates a signer from a secret: `whsec_` and base64, or any other text.
    ///
    /// # Errors
    /// When the text after `whsec_` is not base64.
    pub fn new(secret: &str) -> Result<Self, BadSecret> {
        SigningKeys::of(secret).map(|keys| Self::with(&keys))
    }

    /// Creates a signer from the keys of a secret.
    #[must_use]
    pub fn with(keys: &SigningKeys) -> Self {
        Self {
            key: key(&keys.key),
            decoded: keys.decoded.as_deref().map(key),
        }
    }

    /// Headers of a request. `id` is that of the message and the same for every attempt; `now_s` is
    /// the time of this attempt, in seconds since 1970.
    #[must_use]
    pub fn sign(&self, id: &str, now_s: u64, body: &[u8]) -> HeaderMap {
        headers(id, now_s, signature(&self.key, id, now_s, body))
    }

    /// Like [`Self::sign`], with a signature for each reading of the secret; `None` if there is
    /// only one reading.
    fn sign_for_libraries(&self, id: &str, now_s: u64, body: &[u8]) -> Option<HeaderMap> {
        let decoded = signature(self.decoded.as_ref()?, id, now_s, body);
        let literal = signature(&self.key, id, now_s, body);
        Some(headers(id, now_s, format!("{literal} {decoded}")))
    }
}

fn key(bytes: &[u8]) -> Key {
    Key::new_from_slice(bytes).expect("a key of any length will do")
}

fn signature(key: &Key, id: &str, now_s: u64, body: &[u8]) -> String {
    let mut mac = key.clone();
    let time = now_s.to_string();
    for part in [id.as_bytes(), b".", time.as_bytes(), b".", body] {
        mac.update(part);
    }
    format!("v1,{}", STANDARD.encode(mac.finalize().into_bytes()))
}

fn headers(id: &str, now_s: u64, signature: String) -> HeaderMap {
    let text = |value: String| {
        HeaderValue::try_from(value).expect("ids, numbers and base64 are header values")
    };
    HeaderMap::from_iter([
        (ID, text(id.to_owned())),
        (TIMESTAMP, HeaderValue::from(now_s)),
        (SIGNATURE, text(signature)),
    ])
}

/// Signed requests to one receiver, which may read the secret in either way.
///
/// The first request has one signature, that of the documented verification code, because that code
/// compares the whole header. If the receiver refuses this request and has not accepted any other,
/// it gets the request again with the signatures of both readings. The form of the first accepted
/// request stays.
#[derive(Debug)]
pub struct SignedPosts {
    signer: Signer,
    /// Whether the receiver needs both signatures. Set by the first accepted request.
    wants_both: OnceLock<bool>,
}

impl SignedPosts {
    /// Creates the state for a receiver that has not got any request yet.
    #[must_use]
    pub fn new(signer: Signer) -> Self {
        Self {
            signer,
            wants_both: OnceLock::new(),
        }
    }

    /// Sends a request with `send`, which gets the signature headers and the time left of `within`.
    /// `status` returns the status of an answer.
    ///
    /// # Errors
    /// Those of `send`.
    pub async fn post<T, E, F: Future<Output = Result<T, E>>>(
        &self,
        (id, now_s, body): (&str, u64, &[u8]),
        within: Duration,
        send: impl Fn(HeaderMap, Duration) -> F,
        status: impl Fn(&T) -> StatusCode,
    ) -> Result<T, E> {
        let deadline = Deadline::after(within);
        let both = || self.signer.sign_for_libraries(id, now_s, body);
        if self.wants_both.get() == Some(&true)
            && let Some(headers) = both()
        {
            return send(headers, within).await;
        }

        let answer = send(self.signer.sign(id, now_s, body), within).await?;
        if status(&answer).is_success() {
            self.wants_both.get_or_init(|| false);
        } else if self.wants_both.get().is_none()
            && may_mean_bad_signature(status(&answer))
            && let Some(headers) = both()
            && let Ok(taken) = send(headers, deadline.left()).await
            && status(&taken).is_success()
        {
            self.wants_both.get_or_init(|| true);
            return Ok(taken);
        }
        Ok(answer)
    }
}

/// Whether a wrong signature may be the reason for this status.
fn may_mean_bad_signature(status: StatusCode) -> bool {
    matches!(
        status,
        StatusCode::BAD_REQUEST | StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN
    )
}

#[cfg(test)]
mod tests {
    use std::future::ready;
    use std::sync::Mutex;

    use super::*;

    const KEY: &str = "MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";
    /// Signature that libraries compute for [`SENT`] with [`KEY`].
    const EXPECTED: &str = "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=";
    const SENT: (&str, u64, &[u8]) = (
        "msg_p5jXN8AQM9LWM0D4loKWxJek",
        1_614_265_330,
        br#"{"test": 2432232314}"#,
    );

    #[test]
    fn a_signature_is_what_the_libraries_of_others_expect() {
        let signer = Signer::new(&format!("{ENCODED_PREFIX}{KEY}")).unwrap();
        let headers = signer.sign(SENT.0, SENT.1, SENT.2);
        assert_eq!(headers[ID], "msg_p5jXN8AQM9LWM0D4loKWxJek");
        assert_eq!(headers[TIMESTAMP], "1614265330");
        assert_eq!(headers[SIGNATURE], EXPECTED);
        assert!(
            signer.sign_for_libraries(SENT.0, SENT.1, SENT.2).is_none(),
            "everybody reads it in one way"
        );
    }

    #[test]
    fn a_secret_without_prefix_has_a_signature_for_each_reading() {
        let signer = Signer::new(KEY).unwrap();
        let documented = signer.sign(SENT.0, SENT.1, SENT.2)[SIGNATURE].clone();
        let both = &signer.sign_for_libraries(SENT.0, SENT.1, SENT.2).unwrap()[SIGNATURE];
        assert_eq!(
            both,
            &format!("{} {EXPECTED}", documented.to_str().unwrap())
        );
        assert_eq!(
            Signer::new("ä").unwrap().sign_for_libraries("a", 1, b"x"),
            None,
            "libraries read no key in it"
        );
    }

    #[test]
    fn a_secret_is_any_text_and_never_shown() {
        let one = Signer::new("one").unwrap();
        let other = Signer::new("other").unwrap();
        assert_ne!(
            one.sign("a", 1, b"x")[SIGNATURE],
            other.sign("a", 1, b"x")[SIGNATURE]
        );
        assert_eq!(format!("{one:?}"), "Signer");
        assert_eq!(Signer::new("whsec_%").unwrap_err(), BadSecret);
        let padded = Signer::new("whsec_YQ==").unwrap();
        let bare = Signer::new("whsec_YQ").unwrap();
        assert_eq!(padded.sign("a", 1, b"x"), bare.sign("a", 1, b"x"));
    }

    #[test]
    fn stored_keys_are_short_and_sign_like_their_secret() {
        let long = |character: &str, times: usize| character.repeat(times);
        let encoded = |bytes: usize| format!("{ENCODED_PREFIX}{}", STANDARD.encode(vec![7; bytes]));
        let plain = [
            long("k", 1),
            KEY.into(),
            long("k", 64),
            long("k", 65),
            long("k", 88),
            long("k", 256),
            long("ä", 128),
        ];
        for secret in plain.into_iter().chain([24, 64, 65, 186].map(encoded)) {
            let text = SigningKeys::of(&secret).unwrap().to_text();
            assert!(text.len() <= 151, "{secret}: {text}");
            let signer = Signer::new(&secret).unwrap();
            let stored = Signer::with(&SigningKeys::from_text(&text).unwrap());
            assert_eq!(
                signer.sign(SENT.0, SENT.1, SENT.2),
                stored.sign(SENT.0, SENT.1, SENT.2),
                "{secret}"
            );
            let both =
                [signer, stored].map(|signer| signer.sign_for_libraries(SENT.0, SENT.1, SENT.2));
            assert_eq!(both[0], both[1], "{secret}");
            // HMAC of the whole secret, computed without the detour.
            let whole = match secret.strip_prefix(ENCODED_PREFIX) {
                Some(encoded) => STANDARD.decode(encoded).unwrap(),
                None => secret.clone().into_bytes(),
            };
            let expected = signature(&key(&whole), SENT.0, SENT.1, SENT.2);
            assert_eq!(
                Signer::new(&secret).unwrap().sign(SENT.0, SENT.1, SENT.2)[SIGNATURE],
                expected,
                "{secret}"
            );
        }
        assert_eq!(
            (SigningKeys::from_text("%"), SigningKeys::from_text("YQ.%")),
            (None, None)
        );
        assert_eq!(
            format!("{:?}", SigningKeys::of(KEY).unwrap()),
            "SigningKeys"
        );
    }

    /// Number of signatures in each request to a receiver, and the status of the last answer.
    async fn sent(
        posts: &SignedPosts,
        requests: usize,
        takes: impl Fn(&str) -> u16,
    ) -> (Vec<usize>, u16) {
        let seen = Mutex::new(Vec::new());
        let mut last = 0;
        for _ in 0..requests {
            let send = |headers: HeaderMap, _| {
                let signatures = headers[SIGNATURE].to_str().unwrap();
                seen.lock().unwrap().push(signatures.split(' ').count());
                ready(Ok::<_, ()>(
                    StatusCode::from_u16(takes(signatures)).unwrap(),
                ))
            };
            last = posts
                .post(SENT, Duration::from_secs(5), send, |status| *status)
                .await
                .unwrap()
                .as_u16();
        }
        (seen.into_inner().unwrap(), last)
    }

    #[tokio::test]
    async fn a_receiver_gets_the_signature_that_it_checks() {
        let posts = || SignedPosts::new(Signer::new(KEY).unwrap());
        let library = |signatures: &str| {
            if signatures.split(' ').any(|one| one == EXPECTED) {
                200
            } else {
                401
            }
        };
        assert_eq!(sent(&posts(), 3, library).await, (vec![1, 2, 2, 2], 200));
        let documented = Signer::new(KEY).unwrap().sign(SENT.0, SENT.1, SENT.2)[SIGNATURE].clone();
        let whole_header = |signatures: &str| if documented == signatures { 204 } else { 400 };
        let known = posts();
        assert_eq!(sent(&known, 2, whole_header).await, (vec![1, 1], 204));
        assert_eq!(
            sent(&known, 2, |_| 403).await,
            (vec![1, 1], 403),
            "it means what it says"
        );
        assert_eq!(
            sent(&posts(), 2, |_| 500).await,
            (vec![1, 1], 500),
            "that is not about a signature"
        );
        assert_eq!(sent(&posts(), 1, |_| 401).await, (vec![1, 2], 401));
    }
}
