//! Receiver of a push, by which the bridge orders messages.

use std::fmt;
use std::sync::Arc;

/// Receiver of a push.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Receiver {
    /// All connections of a user.
    User(Arc<str>),
    /// All subscribers of a topic.
    Topic(Arc<str>),
    /// All clients.
    Everybody,
}

impl fmt::Display for Receiver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::User(user) => write!(f, "user {user:?}"),
            Self::Topic(topic) => write!(f, "topic {topic:?}"),
            Self::Everybody => f.write_str("everybody"),
        }
    }
}

/// Receiver with the path of its request.
pub(crate) struct Destination {
    pub(crate) receiver: Receiver,
    pub(crate) path: String,
}

/// Requests for one message, which share their body.
pub(crate) struct Requests {
    pub(crate) destinations: Vec<Destination>,
    pub(crate) body: Vec<u8>,
}
