//! Subjects of events.

use std::sync::Arc;

use super::outcome::Event;

impl Event {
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
