//! Verifier of tokens: checks format, key, signature, issuer, audience and validity period, then
//! reads the grant.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::Algorithm;
use serde::Deserialize;
use serde::de::IgnoredAny;
use switchboard_runtime::clock;
use switchboard_runtime::file_changes::Reloadable;
use switchboard_runtime::net::LogThrottle;

use super::Grant;
use super::claims::{APP_CLAIM, Claims, wrong};
use super::jwks::{JwksCache, JwksSource};
use super::keys::{Key, KeySet, algorithm_named, is_symmetric};
use super::signatures::verify;

/// Maximum length of a token, in bytes. One of Entra ID with 200 groups takes 12 KiB.
pub const TOKEN_BYTES_MAX: usize = 16 << 10;

/// Maximum time until a token expires, in ms. A logout is remembered for as long, so no token
/// outlasts one.
pub const TOKEN_LIFE_MS_MAX: u64 = switchboard_api::LOGOUT_KEPT_MS;

/// Value of the audience setting that accepts tokens for any audience.
pub const ANY_AUDIENCE: &str = "*";

/// Maximum time until a token becomes valid, beyond the leeway, for which its bearer is asked to
/// come back. Clocks of issuers are rarely further ahead.
const SOON_MS: u64 = 30_000;

/// Settings of a verifier.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Secrets and public keys.
    pub keys: Reloadable<KeySet>,
    /// Source of keys that can change.
    pub jwks: Option<JwksSource>,
    /// Accepted audiences. If there are none, a token must not name any audience.
    pub audience: Vec<String>,
    /// Accepted issuers; empty: all.
    pub issuer: Vec<String>,
    /// Claim with the user id.
    pub user_claim: String,
    /// Claim with the id of the app.
    pub app_claim: String,
    /// Tolerated difference between the clocks of the issuer and this process.
    pub leeway: Duration,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            keys: KeySet::default().into(),
            jwks: None,
            audience: Vec::new(),
            issuer: Vec::new(),
            user_claim: String::from("sub"),
            app_claim: String::from(APP_CLAIM),
            leeway: Duration::from_secs(5),
        }
    }
}

/// Checks tokens.
#[derive(Debug)]
pub struct Verifier {
    settings: Settings,
    jwks: Option<JwksCache>,
    /// Limits the log line about tokens with an audience when none is configured.
    no_audience: LogThrottle,
}

/// Reason why a token is refused. The message is for the client, and never contains a part of the
/// token.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// The token exceeds the maximum length.
    #[error("the token is longer than {TOKEN_BYTES_MAX} bytes")]
    TooLarge,
    /// The token is not a JWT.
    #[error("the token is no JWT")]
    Malformed,
    /// The token is not signed, or with an algorithm that no key allows.
    #[error("the token is not signed with an algorithm that the keys of this gateway are for")]
    Algorithm,
    /// The token names an unknown key.
    #[error("the token names a key that this gateway does not know")]
    UnknownKey,
    /// The token names an unknown key, and the key set has not been read since.
    #[error("the token names a key that this gateway has not looked up yet; try again")]
    KeyPending,
    /// The token is for one topic, and was shown for a connection.
    #[error(
        "a token with the claim `topic` works only in a `subscribe` frame; connect and refresh with a token without that claim"
    )]
    ForTopic,
    /// The signature is wrong.
    #[error("the signature of the token is wrong")]
    Signature,
    /// The signature of a token that names an app is wrong.
    #[error(
        "the signature of the token is wrong: it is made neither with a key of this gateway, nor with a secret of at least 32 bytes of the app that it names"
    )]
    NotOfApp,
    /// The token has expired.
    #[error("the token has expired")]
    Expired,
    /// The token is not valid yet.
    #[error("the token is not valid yet")]
    NotYetValid,
    /// The token becomes valid in a moment, probably because clocks differ.
    #[error("the token is not valid yet, but in a few seconds; try again")]
    ValidSoon,
    /// The token is for another audience.
    #[error("the token is for another audience")]
    Audience,
    /// The token names an audience, and none is configured on this gateway.
    #[error(
        "the token is for another audience: it names one (`aud`), and this gateway has none; its operator can set \
         --client-token-audience"
    )]
    NoAudience,
    /// The token is from another issuer.
    #[error("the token is from another issuer")]
    Issuer,
    /// A claim is missing or invalid.
    #[error("the claim `{claim}` of the token {rule}")]
    Claim {
        /// Name of the claim.
        claim: String,
        /// Expected value.
        rule: Cow<'static, str>,
    },
    /// The token belongs to another user than the client claims.
    #[error("the token is another user's")]
    OtherUser,
    /// The client sent no token.
    #[error(
        "a token is needed: as `Authorization: Bearer`, as ?token=, as the subprotocol bearer.TOKEN, or in the `connect` frame"
    )]
    Missing,
    /// No client authentication is configured.
    #[error(
        "no client authentication is configured on this gateway, so it can't check a token; connect with ?user="
    )]
    NotConfigured,
    /// The user was logged out since the token was issued.
    #[error(
        "the token was revoked: the user has to sign in again and get a new one, whose claim `iat` is later than the logout; write it with a fraction of the second"
    )]
    Revoked,
    /// The key set is not loaded yet.
    #[error("the gateway has no keys to check the token with yet; try again")]
    NoKeys,
}

impl TokenError {
    /// Value of the label `reason` in metrics.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::TooLarge => "too_large",
            Self::Malformed => "malformed",
            Self::Algorithm => "algorithm",
            Self::UnknownKey | Self::KeyPending => "unknown_key",
            Self::Signature | Self::NotOfApp => "signature",
            Self::Expired => "expired",
            Self::NotYetValid | Self::ValidSoon => "not_yet_valid",
            Self::Audience | Self::NoAudience => "audience",
            Self::Issuer => "issuer",
            Self::Claim { .. } | Self::ForTopic => "claim",
            Self::OtherUser => "other_user",
            Self::Missing => "missing",
            Self::NotConfigured => "not_configured",
            Self::Revoked => "revoked",
            Self::NoKeys => "no_keys",
        }
    }

    /// Whether the same token may be accepted later.
    pub fn is_temporary(&self) -> bool {
        matches!(self, Self::NoKeys | Self::KeyPending | Self::ValidSoon)
    }

    /// Whether no key has signed the token, so that another key may have.
    pub(crate) fn is_about_keys(&self) -> bool {
        matches!(
            self,
            Self::Algorithm | Self::Signature | Self::UnknownKey | Self::KeyPending | Self::NoKeys
        )
    }
}

/// Header fields that are needed to choose a key.
#[derive(Deserialize)]
struct TokenHeader {
    alg: String,
    #[serde(default)]
    kid: Option<String>,
    /// Extensions that the verifier must understand. None is supported.
    #[serde(default)]
    crit: Option<IgnoredAny>,
}

impl Verifier {
    /// Creates a verifier; `process` is its label in metrics. Keys from `jwks` are available once
    /// [`Self::keep_keys`] runs.
    pub fn new(settings: Settings, process: &Arc<str>) -> Self {
        let jwks = settings
            .jwks
            .clone()
            .map(|source| JwksCache::new(source, process));
        Self {
            settings,
            jwks,
            no_audience: LogThrottle::default(),
        }
    }

    /// Sets the minimum pause between two reads of the key set.
    #[cfg(test)]
    pub(super) fn pausing(mut self, pause_min: Duration) -> Self {
        self.jwks = self.jwks.map(|jwks| jwks.pausing(pause_min));
        self
    }

    /// Keeps the key set up to date. Returns at once if there is only a fixed one.
    pub async fn keep_keys(&self) {
        if let Some(jwks) = &self.jwks {
            jwks.keep().await;
        }
    }

    /// Checks a token. An unknown key causes a read of the key set, and is final only after that.
    ///
    /// # Errors
    /// If the token is refused.
    pub async fn verify(&self, token: &str) -> Result<Grant, TokenError> {
        let checked = self.check(token, clock::wall_ms());
        let (Err(TokenError::KeyPending | TokenError::NoKeys), Some(jwks)) = (&checked, &self.jwks)
        else {
            return checked;
        };

        let is_settled = jwks.look_up(token).await;
        match self.check(token, clock::wall_ms()) {
            Err(TokenError::KeyPending) if is_settled => Err(TokenError::UnknownKey),
            checked => checked,
        }
    }

    /// Checks a token at the given time with the current keys.
    pub(super) fn check(&self, token: &str, now_ms: u64) -> Result<Grant, TokenError> {
        let (head, algorithm) = head(token)?;
        let kid = head.kid.as_deref();

        let changing = self.jwks.as_ref().and_then(JwksCache::keys);
        let own = self.settings.keys.current();
        let sets = [Some(&*own), changing.as_deref()];
        let keys = sets
            .into_iter()
            .flatten()
            .flat_map(|keys| keys.for_header(kid));

        let may_get_key = self
            .jwks
            .as_ref()
            .is_some_and(|jwks| jwks.may_have(algorithm));
        let claims = match signed_claims(token, algorithm, keys) {
            Ok(claims) => claims,
            Err(refused) if !may_get_key || !refused.is_about_keys() => return Err(refused),
            Err(refused) => {
                return Err(match (changing, kid) {
                    (None, _) => TokenError::NoKeys,
                    (Some(keys), Some(kid)) if !keys.has_id(kid) => TokenError::KeyPending,
                    (Some(keys), None) if keys.is_empty() => TokenError::KeyPending,
                    (Some(_), _) => refused,
                });
            }
        };

        self.check_issuer(&claims)?;
        self.check_audience(&claims)?;
        self.grant(claims, now_ms)
    }

    /// App whose secret may have signed a token. Nothing is verified yet.
    pub(crate) fn claimed_app(&self, token: &str) -> Option<String> {
        let (_, algorithm) = head(token).ok()?;
        if !is_symmetric(algorithm) {
            return None;
        }

        let (signed, _) = token.rsplit_once('.')?;
        payload(signed).ok()?.app(&self.settings.app_claim)
    }

    /// Checks a token with the keys of its [claimed app](Self::claimed_app). These sign for nobody
    /// else, so the token needs neither an issuer nor an audience.
    pub(crate) fn verify_for_app(&self, token: &str, keys: &KeySet) -> Result<Grant, TokenError> {
        let (_, algorithm) = head(token)?;
        let claims = signed_claims(token, algorithm, keys.for_header(None))?;

        if claims.names("aud")?.is_some() {
            self.check_audience(&claims)?;
        }
        self.grant(claims, clock::wall_ms())
    }

    /// Checks that the token is from a configured issuer.
    fn check_issuer(&self, claims: &Claims) -> Result<(), TokenError> {
        let known = &self.settings.issuer;
        if known.is_empty() {
            return Ok(());
        }

        match claims.names("iss")? {
            Some(named) if is_any_of(&named, known) => Ok(()),
            Some(_) => Err(TokenError::Issuer),
            None => Err(wrong("iss", "is missing")),
        }
    }

    /// Checks that the token is for this gateway. RFC 7519 §4.1.3 requires this refusal of tokens
    /// whose `aud` does not name the receiver, which includes receivers without a configured name.
    fn check_audience(&self, claims: &Claims) -> Result<(), TokenError> {
        let own = &self.settings.audience;
        if own.iter().any(|name| name == ANY_AUDIENCE) {
            return Ok(());
        }

        let named = claims.names("aud")?;
        if own.is_empty() {
            if named.is_none_or(|named| named.is_empty()) {
                return Ok(());
            }
            if self.no_audience.is_due() {
                tracing::warn!(
                    "a token was refused because it is for an audience (`aud`) and none is \
                     configured; give the value that your tokens have with \
                     --client-token-audience, such as the id of the project or the application"
                );
            }
            return Err(TokenError::NoAudience);
        }

        // Clerk and Keycloak name the application in `azp`.
        if claims
            .names("azp")?
            .is_some_and(|named| is_any_of(&named, own))
        {
            return Ok(());
        }

        // Access tokens of Amazon Cognito have the id of the application in `client_id` instead.
        let named = match named {
            Some(named) => Some(named),
            None => claims.names("client_id")?,
        };
        match named {
            Some(named) if is_any_of(&named, own) => Ok(()),
            Some(_) => Err(TokenError::Audience),
            None => Err(wrong("aud", "is missing")),
        }
    }

    /// Checks the remaining claims at the given time, and reads the grant.
    fn grant(&self, mut claims: Claims, now_ms: u64) -> Result<Grant, TokenError> {
        let leeway_ms = clock::millis(self.settings.leeway);
        let early_ms = claims
            .not_before_ms()?
            .unwrap_or(0)
            .saturating_sub(now_ms.saturating_add(leeway_ms));
        if early_ms > 0 {
            return Err(if early_ms <= SOON_MS {
                TokenError::ValidSoon
            } else {
                TokenError::NotYetValid
            });
        }

        let Some(exp_ms) = claims.expires_ms()? else {
            return Err(wrong(
                "exp",
                "is missing; give the end of the token in seconds since 1970",
            ));
        };
        if exp_ms.saturating_sub(now_ms) > TOKEN_LIFE_MS_MAX + leeway_ms {
            return Err(wrong("exp", "has to be at most 400 days ahead"));
        }

        // A client that connects within the leeway gets all of it, and is not disconnected at once.
        let expires_ms = if now_ms < exp_ms {
            exp_ms
        } else {
            exp_ms + leeway_ms
        };
        if expires_ms <= now_ms {
            return Err(TokenError::Expired);
        }

        claims.grant(
            &self.settings.user_claim,
            &self.settings.app_claim,
            Some(expires_ms),
        )
    }
}

fn is_any_of(named: &[&str], known: &[String]) -> bool {
    named
        .iter()
        .any(|name| known.iter().any(|known| known == name))
}

/// Claims of a token, if one of these keys has signed it.
fn signed_claims<'a>(
    token: &str,
    algorithm: Algorithm,
    keys: impl Iterator<Item = &'a Key>,
) -> Result<Claims, TokenError> {
    let (signed, signature) = token.rsplit_once('.').ok_or(TokenError::Malformed)?;

    let mut refused = TokenError::UnknownKey;
    for Key {
        algorithms, key, ..
    } in keys
    {
        if algorithms.contains(&algorithm) {
            if verify(signature, signed.as_bytes(), key, algorithm) {
                return payload(signed);
            }
            refused = TokenError::Signature;
        } else if refused == TokenError::UnknownKey {
            refused = TokenError::Algorithm;
        }
    }
    Err(refused)
}

/// Claims in the signed part of a token.
fn payload(signed: &str) -> Result<Claims, TokenError> {
    let (_, claims) = signed.split_once('.').ok_or(TokenError::Malformed)?;
    let claims = URL_SAFE_NO_PAD
        .decode(claims)
        .map_err(|_| TokenError::Malformed)?;
    serde_json::from_slice(&claims)
        .map(Claims)
        .map_err(|_| TokenError::Malformed)
}

fn head(token: &str) -> Result<(TokenHeader, Algorithm), TokenError> {
    if token.len() > TOKEN_BYTES_MAX {
        return Err(TokenError::TooLarge);
    }
    let mut parts = token.split('.');
    let (Some(head), Some(_), Some(_), None) =
        (parts.next(), parts.next(), parts.next(), parts.next())
    else {
        return Err(TokenError::Malformed);
    };

    let head = URL_SAFE_NO_PAD
        .decode(head)
        .map_err(|_| TokenError::Malformed)?;
    let head: TokenHeader = serde_json::from_slice(&head).map_err(|_| TokenError::Malformed)?;
    match algorithm_named(&head.alg) {
        Some(algorithm) if head.crit.is_none() => Ok((head, algorithm)),
        _ => Err(TokenError::Algorithm),
    }
}
