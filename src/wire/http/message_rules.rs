//! Bodies of requests about message rules and the message store.

use serde::{Deserialize, Serialize};

/// Body of `PUT /v1/message-rules/{name}`. A rule keeps what the body leaves out, and has at least
/// one pattern.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct MessageRuleBody {
    /// Patterns of the topics whose messages are stored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topics: Option<Vec<String>>,
    /// Patterns of the users who have an inbox.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub users: Option<Vec<String>>,
    /// Maximum number of messages in each stream.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub count: Option<u64>,
    /// Maximum age of a message, in seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub age_s: Option<u64>,
    /// Maximum size of the messages in each stream, in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
    /// Seconds after which a message that no client has confirmed causes `inbox.unconfirmed`. The
    /// value is below `age_s`, and 0 turns these events off.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unconfirmed_after_s: Option<u64>,
}

/// Message rule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MessageRuleDetails {
    /// Name of the rule.
    pub name: String,
    /// Patterns of the topics whose messages are stored.
    pub topics: Vec<String>,
    /// Patterns of the users who have an inbox.
    pub users: Vec<String>,
    /// Maximum number of messages in each stream.
    pub count: u32,
    /// Maximum age of a message, in seconds.
    pub age_s: u32,
    /// Maximum size of the messages in each stream, in bytes.
    pub bytes: u32,
    /// Seconds after which an unconfirmed message causes `inbox.unconfirmed`; absent: never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unconfirmed_after_s: Option<u32>,
}

/// Message rules of an app.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MessageRuleList {
    /// Rules, ordered by name.
    pub rules: Vec<MessageRuleDetails>,
    /// Revision that this list shows.
    pub revision: u64,
}

/// Body of `PUT /v1/message-store`.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MessageStoreBody {
    /// Engine that the cluster is to use.
    pub engine: StoreEngine,
    /// Whether the messages of the present store may be given up. They do not move.
    #[serde(default)]
    pub accept_loss: bool,
}

/// Engine of a message store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum StoreEngine {
    /// Database on the disk of every directory node.
    Embedded,
    /// Redis or Valkey.
    Redis,
}

/// Message store of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MessageStoreDetails {
    /// Engine of the store; null until the first rule chooses a store.
    pub engine: Option<StoreEngine>,
    /// ID of the directory node that serves the embedded store, which is the leader; else null.
    pub node: Option<u64>,
}

/// Answer to `POST /v1/message-store/compact`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MessageStoreCompacted {
    /// Length of the largest former file among the nodes, in bytes.
    pub file_bytes_before: u64,
    /// Length of the new file of that node, in bytes.
    pub file_bytes: u64,
}
