//! Names of users, topics and keys inside an app.
//!
//! The directory stores a name of the default app as it is, and any other name behind the id of its
//! app. The separator is a control character, which no valid name contains. So two apps never share
//! a stored name, provided that every name from outside is checked before it gets its scope.

use std::sync::Arc;

use super::limits::{CHANNEL_BYTES_MAX, TEXT_BYTES_MAX, is_app_id, is_user};

/// Character before and after the id of an app.
const SEPARATOR: char = '\u{1f}';

/// First character of the topic that stands for a [`Membership`].
const MEMBERSHIP: char = '\u{1e}';

/// Stored form of a name of an app. With an empty name, this is the prefix of all its names.
pub fn scoped(app: &str, name: &str) -> Arc<str> {
    format!("{SEPARATOR}{app}{SEPARATOR}{name}").into()
}

/// App and name in a stored name. The app is `None` for the default app.
pub fn split(stored: &str) -> (Option<&str>, &str) {
    match stored.strip_prefix(SEPARATOR).and_then(|rest| rest.split_once(SEPARATOR)) {
        Some((app, name)) => (Some(app), name),
        None => (None, stored),
    }
}

/// Stored name without its app.
pub fn bare(stored: &str) -> &str {
    split(stored).1
}

/// Whether a stored name has a valid app, if any, and a name that `is_valid` accepts.
pub(super) fn is_valid(stored: &str, is_valid: impl Fn(&str) -> bool) -> bool {
    let (app, name) = split(stored);
    app.is_none_or(is_app_id) && is_valid(name)
}

/// Whether a text is a valid topic or membership of an app.
pub(super) fn is_app_topic(stored: &str) -> bool {
    let is_channel = |name: &str| name.len() <= CHANNEL_BYTES_MAX && is_user(name);
    match (Membership::of(stored), split(stored)) {
        (Some(Membership { app, channel, user, info }), _) => {
            is_app_id(app) && is_channel(channel) && is_user(user) && info.len() <= TEXT_BYTES_MAX
        }
        (None, (app, name)) => app.is_some_and(is_app_id) && is_channel(name),
    }
}

/// User in a presence channel.
///
/// A session joins and leaves a membership like a topic, so that batches, watches and a new session
/// carry both alike. Lists of topics and feeds show no memberships.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Membership<'a> {
    /// Id of the app.
    pub app: &'a str,
    /// Name of the channel.
    pub channel: &'a str,
    /// User id.
    pub user: &'a str,
    /// JSON text that other members see.
    pub info: &'a str,
}

impl<'a> Membership<'a> {
    /// Membership that a topic stands for, if any.
    pub fn of(topic: &'a str) -> Option<Self> {
        let mut parts = topic.strip_prefix(MEMBERSHIP)?.splitn(4, SEPARATOR);
        Some(Self { app: parts.next()?, channel: parts.next()?, user: parts.next()?, info: parts.next()? })
    }

    /// Topic that stands for the membership.
    pub fn topic(&self) -> Arc<str> {
        (Self::prefix(&[self.app, self.channel, self.user]) + self.info).into()
    }

    /// Prefix of the topics of all memberships with these first fields.
    pub(super) fn prefix(fields: &[&str]) -> String {
        let mut prefix = String::from(MEMBERSHIP);
        for field in fields {
            prefix.push_str(field);
            prefix.push(SEPARATOR);
        }
        prefix
    }
}
