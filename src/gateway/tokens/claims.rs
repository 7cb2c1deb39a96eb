//! Claims of a token, each with its checks. docs/guides/authentication.md lists them.

use std::borrow::Cow;
use std::sync::{Arc, LazyLock};

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use switchboard_api::pattern::{Pattern, escape};
use switchboard_directory::limits::{TEXT_BYTES_MAX, USER_BYTES_MAX, is_optional_name, is_user};
use switchboard_directory::{Handover, Per, Policy, scope};

use super::TokenError;

/// Placeholder for the user id of the token in its rights.
const USER: &str = "{user}";

/// Default name of the claim with the app.
pub(super) const APP_CLAIM: &str = "app";

/// Time in ms since 1970 beyond which the issuer has written milliseconds for seconds: the year
/// 5138.
const TIME_MS_MAX: u64 = 100_000_000_000_000;

/// Maximum number of topics, and of patterns, in one claim.
const LIST_MAX: usize = 256;

/// Connection limit for a token with the policy `multi` and without `max`.
const MAX_DEFAULT: u32 = 16;

/// Shared by all tokens without rights. Most tokens have none, and a gateway has many connections.
static NO_RIGHTS: LazyLock<Arc<TokenRights>> = LazyLock::new(Arc::default);

/// Identity and rights that a token grants its bearer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Grant {
    /// User id.
    pub user: Arc<str>,
    /// `app` as text, if present. Only a gateway knows whether the claim names an app.
    pub app: Option<String>,
    /// `device`, if present.
    pub device: Option<Arc<str>>,
    /// `meta`: a JSON object, shown in lookups.
    pub meta: Option<Arc<str>>,
    /// `exp` as wall clock, in ms since 1970. Only an authorization service may leave it out.
    pub expires_ms: Option<u64>,
    /// `iat`, in ms since 1970, if present.
    pub issued_ms: Option<u64>,
    /// Policy from `policy`, `per`, `handover` and `max`, if the token has one. It overrides that
    /// of the gateway.
    pub policy: Option<Policy>,
    /// Rights to topics and users. Tokens without rights share one value.
    pub rights: Arc<TokenRights>,
    /// Whether the claim `topic` limits the token to the subscription of one topic.
    pub is_for_topic: bool,
}

/// Rights of a token to topics and users.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TokenRights {
    /// `topics`: initial topics of the connection.
    pub topics: Vec<Arc<str>>,
    /// `subscribe`: patterns of topics to which the client may subscribe.
    pub subscribe: Vec<Pattern>,
    /// `publish`: patterns of topics to which the client may publish.
    pub publish: Vec<Pattern>,
    /// `follow`: patterns of users whom the client may follow.
    pub follow: Vec<Pattern>,
    /// `ask_on_subscribe`: whether the authorization service decides about further topics.
    pub asks_on_subscribe: bool,
    /// `presence`: patterns of topics whose subscribers the client may see.
    pub presence: Vec<Pattern>,
}

impl Grant {
    /// Reads a grant from claims. Does not check times and signature.
    ///
    /// # Errors
    /// The first invalid claim.
    pub fn read(claims: Map<String, Value>, user_claim: &str) -> Result<Self, TokenError> {
        let mut claims = Claims(claims);
        let expires_ms = claims.expires_ms()?;
        claims.grant(user_claim, APP_CLAIM, expires_ms)
    }
}

impl TokenRights {
    /// Whether the client may be subscribed to this topic: it is an initial topic, or matches
    /// `subscribe`.
    pub fn may_subscribe(&self, topic: &str) -> bool {
        self.topics.iter().any(|own| **own == *topic)
            || self.subscribe.iter().any(|pattern| pattern.fits(topic))
    }

    /// Whether the client may publish to this topic.
    pub fn may_publish(&self, topic: &str) -> bool {
        self.publish.iter().any(|pattern| pattern.fits(topic))
    }

    /// Whether the client may see the other subscribers of this topic.
    pub fn may_see(&self, topic: &str) -> bool {
        self.presence.iter().any(|pattern| pattern.fits(topic))
    }

    /// Whether the client may see when this user comes online and goes offline.
    pub fn may_follow(&self, user: &str) -> bool {
        self.follow.iter().any(|pattern| pattern.fits(user))
    }
}

/// Claims of a token with a valid signature.
pub(super) struct Claims(pub(super) Map<String, Value>);

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum PolicyWord {
    Multi,
    NewestWins,
    OldestWins,
}

/// String, or list of strings.
#[derive(Deserialize)]
#[serde(untagged)]
enum StringOrList {
    One(String),
    Many(Vec<String>),
}

impl Claims {
    /// Values of a claim that is a string or a list of strings, such as `aud`; `None` if the token
    /// does not have it.
    pub(super) fn names(&self, claim: &str) -> Result<Option<Vec<&str>>, TokenError> {
        match self.0.get(claim) {
            None | Some(Value::Null) => Ok(None),
            Some(Value::String(name)) => Ok(Some(vec![name.as_str()])),
            Some(Value::Array(names)) if names.iter().all(Value::is_string) => {
                Ok(Some(names.iter().filter_map(Value::as_str).collect()))
            }
            Some(_) => Err(wrong(claim, "has to be a string or a list of strings")),
        }
    }

    /// `nbf`, in ms since 1970.
    pub(super) fn not_before_ms(&mut self) -> Result<Option<u64>, TokenError> {
        self.date_ms("nbf")
    }

    /// `exp`, in ms since 1970.
    pub(super) fn expires_ms(&mut self) -> Result<Option<u64>, TokenError> {
        match self.date_ms("exp")? {
            Some(ms) if ms > TIME_MS_MAX => Err(wrong(
                "exp",
                "has to be seconds since 1970, not milliseconds",
            )),
            ms => Ok(ms),
        }
    }

    /// Id of the app in this claim, which is often a number.
    pub(super) fn app(&self, claim: &str) -> Option<String> {
        let app = self.0.get(claim).filter(|app| !app.is_null())?;
        Some(app.as_str().map_or_else(|| app.to_string(), str::to_owned))
    }

    /// Reads the grant, with the user id and the app from the named claims.
    pub(super) fn grant(
        mut self,
        user_claim: &str,
        app_claim: &str,
        expires_ms: Option<u64>,
    ) -> Result<Grant, TokenError> {
        let user = match self.0.remove(user_claim) {
            Some(Value::String(user)) => user,
            // Some issuers have numeric user ids.
            Some(Value::Number(number)) if number.is_u64() => number.to_string(),
            _ => return Err(wrong(user_claim, "has to name the user")),
        };
        if !is_user(&user) {
            let rule = format!("has to be 1 to {USER_BYTES_MAX} bytes without control characters");
            return Err(wrong(user_claim, rule));
        }

        let device: Option<String> = self.take("device", "has to be a string")?;
        if !device.as_deref().is_none_or(is_optional_name) {
            return Err(wrong(
                "device",
                "has to be at most 128 bytes without control characters",
            ));
        }

        let meta: Option<Map<String, Value>> = self.take("meta", "has to be an object")?;
        let meta = meta.map(|meta| Value::Object(meta).to_string());
        if meta.as_deref().map_or(0, str::len) > TEXT_BYTES_MAX {
            return Err(wrong("meta", "has to be at most 4096 bytes of JSON"));
        }

        // An `iat` that is no time counts as missing, and one in milliseconds as such, so that the
        // token escapes no logout.
        let issued_ms = self
            .date_ms("iat")
            .unwrap_or(None)
            .map(|ms| if ms > TIME_MS_MAX { ms / 1000 } else { ms });
        let policy = self.policy()?;
        let app = self.app(app_claim);
        let mut rights = self.rights(app.as_deref(), &user)?;
        let topic: Option<String> = self.take("topic", "has to be the name of one topic")?;
        if let Some(topic) = &topic {
            rights = Arc::new(TokenRights {
                topics: vec![topic.as_str().into()],
                presence: rights.presence.clone(),
                ..TokenRights::default()
            });
        }

        Ok(Grant {
            user: user.into(),
            app,
            device: device.map(Arc::from),
            meta: meta.map(Arc::from),
            expires_ms,
            issued_ms,
            policy,
            rights,
            is_for_topic: topic.is_some(),
        })
    }

    fn policy(&mut self) -> Result<Option<Policy>, TokenError> {
        let word: Option<PolicyWord> =
            self.take("policy", "has to be multi, newest_wins or oldest_wins")?;
        let per: Option<Per> = self.take("per", "has to be user or device")?;
        let handover: Option<Handover> = self.take("handover", "has to be wait or immediate")?;
        let max: Option<u32> = self.take("max", "has to be a number of connections")?;

        if max == Some(0) {
            return Err(wrong("max", "has to be at least 1"));
        }
        if word.is_none() && max.is_none() {
            let alone = per.map(|_| "per").or(handover.map(|_| "handover"));
            return match alone {
                Some(claim) => Err(wrong(claim, "needs the claim `policy` beside it")),
                None => Ok(None),
            };
        }

        let per = per.unwrap_or(Per::User);
        Ok(Some(match word.unwrap_or(PolicyWord::Multi) {
            PolicyWord::Multi => Policy::Multi {
                max: max.unwrap_or(MAX_DEFAULT),
                per,
            },
            PolicyWord::NewestWins => Policy::NewestWins {
                per,
                handover: handover.unwrap_or(Handover::Wait),
            },
            PolicyWord::OldestWins => Policy::OldestWins { per },
        }))
    }

    fn rights(&mut self, app: Option<&str>, user: &str) -> Result<Arc<TokenRights>, TokenError> {
        let topics: Vec<String> = self
            .texts("topics")?
            .iter()
            .map(|topic| topic.replace(USER, user))
            .collect();
        if !topics.iter().all(|topic| scope::is_topic(app, topic)) {
            let max = scope::topic_bytes_max(app);
            return Err(wrong(
                "topics",
                format!("has to name topics of 1 to {max} bytes without control characters"),
            ));
        }

        let subscribe = self.texts("subscribe")?;
        // An issuer may use these claims for something else. Then they grant nothing.
        let publish = self.texts("publish").unwrap_or_default();
        let follow = self.texts("follow").unwrap_or_default();
        let presence = if self.0.get("presence") == Some(&Value::Bool(true)) {
            vec![String::from("*")]
        } else {
            self.texts("presence").unwrap_or_default()
        };

        let rights = TokenRights {
            topics: topics.into_iter().map(Arc::from).collect(),
            subscribe: subscribe
                .iter()
                .map(|text| pattern_of(text, user))
                .collect(),
            publish: publish.iter().map(|text| pattern_of(text, user)).collect(),
            follow: follow.iter().map(|text| pattern_of(text, user)).collect(),
            asks_on_subscribe: self.0.get("ask_on_subscribe") == Some(&Value::Bool(true)),
            presence: presence.iter().map(|text| pattern_of(text, user)).collect(),
        };

        Ok(if rights == TokenRights::default() {
            Arc::clone(&NO_RIGHTS)
        } else {
            Arc::new(rights)
        })
    }

    fn texts(&mut self, claim: &'static str) -> Result<Vec<String>, TokenError> {
        let texts = match self.take(claim, "has to be a string or a list of strings")? {
            None => Vec::new(),
            Some(StringOrList::One(text)) => vec![text],
            Some(StringOrList::Many(texts)) => texts,
        };

        if texts.len() > LIST_MAX {
            return Err(wrong(claim, "has to be a list of at most 256"));
        }
        Ok(texts)
    }

    /// Reads a `NumericDate`: seconds, possibly with a fraction.
    fn date_ms(&mut self, claim: &'static str) -> Result<Option<u64>, TokenError> {
        let seconds: Option<f64> = self.take(claim, "has to be seconds since 1970")?;
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "what is beyond is the end of time"
        )]
        Ok(seconds.map(|seconds| (seconds * 1000.0).round() as u64))
    }

    fn take<T: DeserializeOwned>(
        &mut self,
        claim: &str,
        rule: &'static str,
    ) -> Result<Option<T>, TokenError> {
        let Some(value) = self.0.remove(claim).filter(|value| !value.is_null()) else {
            return Ok(None);
        };
        serde_json::from_value(value)
            .map(Some)
            .map_err(|_| wrong(claim, rule))
    }
}

/// Creates a pattern of a right. The user id in it is plain text. This also holds if an issuer
/// inserted the id without the placeholder and it contains a star.
fn pattern_of(text: &str, user: &str) -> Pattern {
    if user.contains('*') && !text.contains(&escape(user)) {
        return Pattern::with_value(&text.replace(user, USER), USER, user);
    }
    Pattern::with_value(text, USER, user)
}

pub(super) fn wrong(claim: &str, rule: impl Into<Cow<'static, str>>) -> TokenError {
    TokenError::Claim {
        claim: claim.to_owned(),
        rule: rule.into(),
    }
}
