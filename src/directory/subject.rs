//! Subjects of events.

use std::sync::Arc;

use super::outcome::Event;
use super::scope::{self, Membership};

impl Event {
    /// Topic whose sessions or members the event changes, if it concerns a single topic.
    pub fn topic(&self) -> Option<Arc<str>> {
        let (Self::TopicJoined { topic, .. } | Self::TopicLeft { topic, .. }) = self else {
            return None;
        };

        match Membership::of(topic) {
            Some(member) => Some(scope::scoped(member.app, member.channel)),
            None => Some(Arc::clone(topic)),
        }
    }

    /// User whose connections the event changes, if it concerns a single user.
    pub fn user(&self) -> Option<&Arc<str>> {
        match self {
            Self::Opened { connection, .. } => Some(&connection.user),
            Self::Closed { user, .. } | Self::MetaChanged { user, .. } => Some(user),
            Self::SessionOpened { .. }
            | Self::SessionEnded { .. }
            | Self::ReleaseAsked { .. }
            | Self::TopicJoined { .. }
            | Self::TopicLeft { .. }
            | Self::Drained { .. }
            | Self::Attached { .. } => None,
        }
    }
}
