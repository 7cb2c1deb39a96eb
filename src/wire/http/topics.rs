//! Bodies about topics and subscriptions.

use serde::{Deserialize, Serialize};

/// Topic in a list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TopicCount {
    /// Name of the topic.
    pub topic: String,
    /// Number of subscribers, see [`TopicBody::at_least`].
    pub connections: u64,
    /// Number of gateways with subscribers.
    pub gateways: u64,
}

/// Answer to `GET /v1/topics`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TopicList {
    /// Topics with the most subscribers first, then by name.
    pub topics: Vec<TopicCount>,
    /// Whether any of the numbers may be too low, see [`TopicBody::at_least`].
    pub at_least: bool,
    /// Revision that the answer shows.
    pub revision: u64,
}

/// Answer to `GET /v1/topics/{topic}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TopicBody {
    /// Requested topic.
    pub topic: String,
    /// Number of subscribers.
    pub connections: u64,
    /// Names of the gateways with subscribers, in order.
    pub gateways: Vec<String>,
    /// Whether there may be more subscribers: a gateway that can't be asked counts as one, because
    /// it has at least one.
    pub at_least: bool,
    /// Revision that the answer shows.
    pub revision: u64,
}

/// Answer to `GET /v1/topics/{topic}/members`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TopicMembers {
    /// Subscribers, as far as gateways can be asked.
    pub members: Vec<TopicMember>,
    /// Cursor of the next page; null on the last.
    pub next_cursor: Option<String>,
    /// Gateways that have subscribers and can't name them, in order.
    pub unknown: Vec<String>,
    /// Revision that the answer shows.
    pub revision: u64,
}

/// Subscriber of a topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TopicMember {
    /// User id.
    pub user: String,
    /// Id of the connection.
    pub connection: String,
}

/// Body of `POST /v1/users/{user}/subscribe` and `unsubscribe`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SubscribeBody {
    /// Names of the topics.
    pub topics: Vec<String>,
}

/// Answer to `POST /v1/users/{user}/subscribe` and `unsubscribe`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SubscribeAnswer {
    /// Number of the user's connections for which the request is in effect.
    pub connections: u64,
    /// Connections that refused the change.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refused: Vec<SubscribeRefused>,
    /// Gateways of the user's connections that did not answer. It is unknown whether they made the
    /// change.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unanswered: Vec<String>,
    /// Revision that shows the change.
    pub revision: u64,
}

/// Refused change for one connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SubscribeRefused {
    /// Id of the connection.
    pub connection: String,
    /// Error code for programs, as in the error frame of a client.
    pub code: String,
    /// Error message for people.
    pub message: String,
    /// Whether a later attempt may succeed.
    pub temporary: bool,
}
