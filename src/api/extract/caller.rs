//! Caller of a request, with the rights of its key.

use std::sync::Arc;

use axum::extract::FromRequestParts;
use axum::http::Extensions;
use axum::http::request::Parts;
use switchboard_directory::pattern::Pattern;
use switchboard_directory::{ApiKey, App, ConnectionId, Role, scope};
use switchboard_push::PushRequest;
use switchboard_push::key::name_digest;
use switchboard_wire::http::ErrorCode;

use super::Admitted;
use super::tenant::Tenant;
use crate::Error;

/// Caller of a request. Without a key, it has all rights. Patterns apply to names without their
/// app.
#[derive(Debug, Clone, Default)]
pub(crate) struct Caller {
    key: Option<Arc<ApiKey>>,
    /// Patterns of the key, parsed once per request.
    users: Vec<Pattern>,
    topics: Vec<Pattern>,
    /// App of the key, or the app that the request selects.
    pub(crate) tenant: Tenant,
    /// That app at the admission of the request. A later app can have the same id.
    pub(crate) app: Option<Arc<App>>,
}

impl Caller {
    pub(crate) fn new(key: Arc<ApiKey>) -> Self {
        let parsed =
            |patterns: &[Arc<str>]| patterns.iter().map(|text| Pattern::new(text)).collect();
        Self {
            users: parsed(&key.users),
            topics: parsed(&key.topics),
            tenant: Tenant::of(&key.name),
            app: None,
            key: Some(key),
        }
    }

    /// Caller that the middleware has found.
    pub(crate) fn of(extensions: &Extensions) -> Result<&Self, Error> {
        Admitted::of(extensions).map(|admitted| &admitted.caller)
    }

    /// Whether the key belongs to another app than the default one.
    pub(crate) fn has_key_of_app(&self) -> bool {
        self.key
            .as_ref()
            .is_some_and(|key| scope::app_of(&key.name).is_some())
    }

    /// Whether the caller administers all apps.
    pub(crate) fn may_select_apps(&self) -> bool {
        !self.has_key_of_app() && self.check_role(Role::Admin).is_ok() && self.check_all().is_ok()
    }

    pub(crate) fn key(&self) -> Option<&Arc<ApiKey>> {
        self.key.as_ref()
    }

    /// Push with this caller as its sender, for the shares of the message store.
    pub(crate) fn with_sender(&self, mut push: PushRequest) -> PushRequest {
        push.storage.sender = self.key.as_ref().map_or(0, |key| name_digest(&key.name));
        push
    }

    /// Whether the key is limited to some users.
    pub(crate) fn is_limited_to_users(&self) -> bool {
        !self.users.is_empty()
    }

    /// Checks that the key has a role.
    pub(crate) fn check_role(&self, role: Role) -> Result<(), Error> {
        let Some(key) = &self.key else { return Ok(()) };
        if key.roles.iter().any(|has| has.includes(role)) {
            return Ok(());
        }

        let has: Vec<String> = key.roles.iter().map(ToString::to_string).collect();
        let name = scope::bare(&key.name);
        let why = format!(
            "this request needs the role `{role}`; the key {name:?} has: {}",
            has.join(", ")
        );
        Err(Error::new(ErrorCode::Forbidden, why).with("role", role.to_string()))
    }

    /// Whether the key reaches a user.
    pub(crate) fn reaches_user(&self, user: &str) -> bool {
        self.users.is_empty()
            || self
                .users
                .iter()
                .any(|pattern| pattern.fits(scope::bare(user)))
    }

    /// Checks that the key reaches a user.
    pub(crate) fn check_user(&self, user: &str) -> Result<(), Error> {
        if self.reaches_user(user) {
            return Ok(());
        }
        Err(self.refused(&format!("does not reach the user {:?}", scope::bare(user))))
    }

    /// Checks that the key reaches the user of a connection. The error does not name the user.
    pub(crate) fn check_owner(&self, connection: ConnectionId, user: &str) -> Result<(), Error> {
        let refused = |_| {
            self.refused(&format!(
                "does not reach the user of the connection {connection}"
            ))
        };
        self.check_user(user).map_err(refused)
    }

    /// Checks that the key reaches all users whose ids begin with `prefix`.
    pub(crate) fn check_prefix(&self, prefix: &str) -> Result<(), Error> {
        let prefix = scope::bare(prefix);
        if self.users.is_empty()
            || self
                .users
                .iter()
                .any(|pattern| pattern.fits_all_after(prefix))
        {
            return Ok(());
        }

        Err(self.refused(&format!(
            "does not reach all users with the prefix {prefix:?}"
        )))
    }

    /// Checks that the key may subscribe its users to a topic.
    pub(crate) fn check_topic(&self, topic: &str) -> Result<(), Error> {
        let topic = scope::bare(topic);
        if self.topics.is_empty() || self.topics.iter().any(|pattern| pattern.fits(topic)) {
            return Ok(());
        }
        Err(self.refused(&format!("does not reach the topic {topic:?}")))
    }

    /// Checks that the key reaches the subscribers of a topic. They can be any users, so a key that
    /// is limited to users needs the topic by name.
    pub(crate) fn check_subscribers(&self, topic: &str) -> Result<(), Error> {
        let topic = scope::bare(topic);
        if self.topics.is_empty() && !self.users.is_empty() {
            let why = format!("does not reach the subscribers of {topic:?}, who can be any users");
            return Err(self.refused(&why));
        }
        self.check_topic(topic)
    }

    /// Checks that the key reaches every topic that fits a pattern.
    pub(crate) fn check_topic_pattern(&self, wanted: &Pattern) -> Result<(), Error> {
        if self.topics.is_empty() || self.topics.iter().any(|own| own.includes(wanted)) {
            return Ok(());
        }

        let wanted = wanted.to_string();
        Err(self.refused(&format!("does not reach all topics that fit {wanted:?}")))
    }

    /// Like [`Self::check_subscribers`], for every topic that fits a pattern.
    pub(crate) fn check_pattern_subscribers(&self, wanted: &Pattern) -> Result<(), Error> {
        if self.topics.is_empty() {
            return self.check_subscribers(&wanted.to_string());
        }
        self.check_topic_pattern(wanted)
    }

    /// Checks that the key reaches all users and topics.
    pub(crate) fn check_all(&self) -> Result<(), Error> {
        if self.users.is_empty() && self.topics.is_empty() {
            return Ok(());
        }
        Err(self.refused("does not reach all users and topics, which this request needs"))
    }

    fn refused(&self, why: &str) -> Error {
        let name = self.key.as_ref().map_or("", |key| scope::bare(&key.name));

        let mut limits = Vec::new();
        if let Some(key) = &self.key {
            for (kind, patterns) in ["users", "topics"].into_iter().zip(key.full_patterns()) {
                limits.push(match &*patterns {
                    [] => format!("no {kind}"),
                    patterns => format!("{kind} {}", patterns.join(", ")),
                });
            }
        }
        let limits = limits.join(" and ");

        let message = format!(
            "the key {name:?} {why}; it is limited to {limits}; create a key with further patterns"
        );
        Error::new(ErrorCode::Forbidden, message)
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Caller {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Error> {
        Self::of(&parts.extensions).cloned()
    }
}

#[cfg(test)]
mod tests {
    use switchboard_directory::KeyHash;

    use super::*;

    fn caller(users: &[&str], topics: &[&str]) -> Caller {
        let texts = |patterns: &[&str]| patterns.iter().map(|text| Arc::from(*text)).collect();
        Caller::new(Arc::new(ApiKey {
            name: "k".into(),
            hash: KeyHash::of("k"),
            roles: vec![Role::Read],
            users: texts(users),
            topics: texts(topics),
            rate_per_s: 0,
            until_ms: None,
            created_ms: 0,
        }))
    }

    #[test]
    fn a_key_reaches_what_its_patterns_name() {
        let both = caller(&["acme:*", "bob"], &["room:*"]);
        for (checked, is_allowed) in [
            (both.check_user("acme:1"), true),
            (both.check_user("bob"), true),
            (both.check_user("bobby"), false),
            (both.check_prefix("acme:1"), true),
            (both.check_prefix("acme"), false),
            (both.check_prefix("bob"), false),
            (both.check_subscribers("room:7"), true),
            (both.check_subscribers("hall"), false),
            (both.check_topic("hall"), false),
            (both.check_all(), false),
            (caller(&["bob"], &[]).check_topic("hall"), true),
            (caller(&["bob"], &[]).check_subscribers("hall"), false),
            (caller(&[], &["room:*"]).check_user("anybody"), true),
            (caller(&[], &["room:*"]).check_all(), false),
            (caller(&[], &[]).check_all(), true),
            (Caller::default().check_all(), true),
        ] {
            assert_eq!(checked.is_ok(), is_allowed, "{checked:?}");
        }
    }
}
