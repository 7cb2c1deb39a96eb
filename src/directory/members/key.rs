//! Names of a membership in the indexes of its app.

use crate::scope::Membership;

/// Text between a topic and a user. It sorts before every character of a name.
pub(super) const SEPARATOR: &str = "\u{1f}";

/// Topic, user and the topic again, so that one allocation has both orders.
#[derive(Debug)]
pub(super) struct MemberKey {
    text: String,
    topic_bytes: usize,
}

impl MemberKey {
    pub(super) fn new(topic: &str, user: &str) -> Self {
        Self {
            text: [topic, user, topic].join(SEPARATOR),
            topic_bytes: topic.len(),
        }
    }

    pub(super) fn of(member: &Membership<'_>) -> Self {
        Self::new(member.channel, member.user)
    }

    pub(super) fn from_user_first(name: &str) -> Self {
        let (user, topic) = split(name);
        Self::new(topic, user)
    }

    pub(super) fn topic(&self) -> &str {
        &self.text[..self.topic_bytes]
    }

    pub(super) fn user(&self) -> &str {
        &self.topic_first()[self.prefix_bytes()..]
    }

    /// Start of [`Self::topic_first`] that all members of the topic share.
    pub(super) fn topic_prefix(&self) -> &str {
        &self.text[..self.prefix_bytes()]
    }

    pub(super) fn topic_first(&self) -> &str {
        &self.text[..self.text.len() - self.prefix_bytes()]
    }

    pub(super) fn user_first(&self) -> &str {
        &self.text[self.prefix_bytes()..]
    }

    fn prefix_bytes(&self) -> usize {
        self.topic_bytes + SEPARATOR.len()
    }
}

/// Both parts of a name in an index.
pub(super) fn split(name: &str) -> (&str, &str) {
    name.split_once(SEPARATOR).unwrap_or((name, ""))
}
