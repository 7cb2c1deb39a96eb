//! Streams of stored messages: their limits and their store. The directory holds no messages.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// Kind of name that a stream has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum StreamKind {
    /// Messages to a user.
    Inbox,
    /// Messages to a topic.
    Topic,
}

/// Limits of one stream. The oldest messages give way.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    /// Maximum number of messages.
    pub count: u32,
    /// Maximum age of a message, in seconds.
    pub age_s: u32,
    /// Maximum size of all messages, in bytes.
    pub bytes: u32,
}

/// Stream that a rule covers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stream {
    /// Name in the store. It differs between kinds, apps and clusters, and between an app and a
    /// removed one with the same id.
    pub key: Arc<str>,
    /// Limits from the rule.
    pub retention: Retention,
}

/// Store of the cluster, as the leader has recorded it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreChoice {
    /// Directory node with the embedded store.
    pub node: u64,
    /// Whether the cluster uses Redis instead.
    pub is_external: bool,
}
