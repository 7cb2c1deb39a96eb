//! Names of users, topics and keys inside an app.
//!
//! The directory stores a name of the default app as it is, and any other name behind the id of its
//! app. The separator is a control character, which no valid name contains. So two apps never share
//! a stored name, provided that every name from outside is checked before it gets its scope.

use std::sync::Arc;

use super::limits::{CHANNEL_BYTES_MAX, NAME_BYTES_MAX, TEXT_BYTES_MAX, is_app_id, is_user};

/// Character before and after the id of an app.
const SEPARATOR: char = '\u{1f}';

/// First character of the topic that stands for a [`Membership`].
const MEMBERSHIP: char = '\u{1e}';

/// `info` of a membership of a rule. No JSON text ends with this control character.
const RULE_MARKER: &str = "\u{1e}";

/// Topic that every goim client subscribes to, so that they can be counted.
pub const GOIM_CLIENTS_TOPIC: &str = "goim-clients";

/// Stored form of a name of an app. With an empty name, this is the prefix of all its names.
pub fn scoped(app: &str, name: &str) -> Arc<str> {
    format!("{SEPARATOR}{app}{SEPARATOR}{name}").into()
}

/// App and name in a stored name. The app is `None` for the default app.
pub fn split(stored: &str) -> (Option<&str>, &str) {
    match stored
        .strip_prefix(SEPARATOR)
        .and_then(|rest| rest.split_once(SEPARATOR))
    {
        Some((app, name)) => (Some(app), name),
        None => (None, stored),
    }
}

/// Stored name without its app.
pub fn bare(stored: &str) -> &str {
    split(stored).1
}

/// App of a stored name; `None` for the default app.
pub fn app_of(stored: &str) -> Option<&str> {
    split(stored).0
}

/// App with an id that is empty for the default app.
pub(super) fn app_with_id(id: &str) -> Option<&str> {
    (!id.is_empty()).then_some(id)
}

/// Stored form of a checked name of an app, or with `None` of the default app.
pub fn stored(app: Option<&str>, name: &str) -> Arc<str> {
    app.map_or_else(|| name.into(), |app| scoped(app, name))
}

/// Whether a stored name belongs to the app of a stored prefix, and begins with the prefix.
pub fn has_prefix(stored: &str, prefix: &str) -> bool {
    stored.starts_with(prefix) && app_of(stored) == app_of(prefix)
}

/// Text that sorts right before the stored names of an app. Those of the default app come last.
pub fn lower_bound(app: Option<&str>) -> Arc<str> {
    app.map_or_else(
        || String::from_iter([SEPARATOR, char::MAX]).into(),
        |app| scoped(app, ""),
    )
}

/// Text that follows all stored names of an app, and precedes those of later apps. The space is the
/// character after the separator.
pub(super) fn upper_bound(app: &str) -> Arc<str> {
    format!("{SEPARATOR}{app} ").into()
}

/// Maximum length of a topic in an app, in bytes.
pub fn topic_bytes_max(app: Option<&str>) -> usize {
    if app.is_some() {
        CHANNEL_BYTES_MAX
    } else {
        NAME_BYTES_MAX
    }
}

/// Whether a name from outside is a valid topic in an app.
pub fn is_topic(app: Option<&str>, name: &str) -> bool {
    name.len() <= topic_bytes_max(app) && is_user(name)
}

/// Whether a stored topic serves the cluster itself: all clients of an app, all of its goim
/// clients, or a membership.
pub(super) fn is_internal_topic(stored: &str) -> bool {
    stored.starts_with(MEMBERSHIP) || matches!(bare(stored), "" | GOIM_CLIENTS_TOPIC)
}

/// Whether a stored name has a valid app, if any, and a name that `is_valid` accepts.
pub(super) fn is_valid(stored: &str, is_valid: impl Fn(&str) -> bool) -> bool {
    let (app, name) = split(stored);
    app.is_none_or(is_app_id) && is_valid(name)
}

/// Whether a text is a valid topic or membership of an app.
pub(super) fn is_app_topic(stored: &str) -> bool {
    let is_channel = |name: &str| name.len() <= CHANNEL_BYTES_MAX && is_user(name);
    if let Some(member) = Membership::of(stored) {
        return is_app_id(member.app)
            && is_channel(member.channel)
            && is_user(member.user)
            && member.info.len() <= TEXT_BYTES_MAX;
    }

    let (app, name) = split(stored);
    app.is_some_and(is_app_id) && is_channel(name)
}

/// Whether a name is meant as a membership of a rule, valid or not.
pub fn has_rule_marker(name: &str) -> bool {
    name.starts_with(MEMBERSHIP) && name.ends_with(RULE_MARKER)
}

/// Whether the fields of a membership of a rule are valid.
pub(super) fn is_member(app: &str, topic: &str, user: &str) -> bool {
    let app = app_with_id(app);
    app.is_none_or(is_app_id) && is_topic(app, topic) && is_user(user)
}

/// User in a presence channel, or in a topic with a member rule.
///
/// A session joins and leaves a membership like a topic, so that batches, watches and a new session
/// carry both alike. Lists of topics and feeds show no memberships.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Membership<'a> {
    /// Id of the app; empty for the default app.
    pub app: &'a str,
    /// Name of the channel.
    pub channel: &'a str,
    /// User id.
    pub user: &'a str,
    /// JSON text that other members see, or the marker of a rule.
    pub info: &'a str,
}

impl<'a> Membership<'a> {
    /// Membership that a topic stands for, if any.
    pub fn of(topic: &'a str) -> Option<Self> {
        let mut parts = topic.strip_prefix(MEMBERSHIP)?.splitn(4, SEPARATOR);
        Some(Self {
            app: parts.next()?,
            channel: parts.next()?,
            user: parts.next()?,
            info: parts.next()?,
        })
    }

    /// Membership of a user, with or without its app, in a topic that a member rule covers.
    pub fn of_rule(stored_topic: &'a str, user: &'a str) -> Self {
        let (app, channel) = split(stored_topic);
        Self {
            app: app.unwrap_or_default(),
            channel,
            user: bare(user),
            info: RULE_MARKER,
        }
    }

    /// Whether the membership comes from a member rule, and not from a presence channel.
    pub fn is_of_rule(&self) -> bool {
        self.info == RULE_MARKER
    }

    /// Stored name of the topic of which the user is a member.
    pub fn stored_topic(&self) -> Arc<str> {
        stored(app_with_id(self.app), self.channel)
    }

    /// Topic that stands for the membership.
    pub fn topic(&self) -> Arc<str> {
        (Self::prefix(&[self.app, self.channel, self.user]) + self.info).into()
    }

    /// Prefix of the topics of all memberships with these first fields.
    pub(super) fn prefix(fields: &[&str]) -> String {
        let field_bytes: usize = fields.iter().map(|field| field.len() + 1).sum();
        let mut prefix = String::with_capacity(1 + field_bytes + RULE_MARKER.len());

        prefix.push(MEMBERSHIP);
        for field in fields {
            prefix.push_str(field);
            prefix.push(SEPARATOR);
        }
        prefix
    }
}
