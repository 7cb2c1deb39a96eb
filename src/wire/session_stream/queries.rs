//! Bodies of `query` frames, and of their results.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::is_default;

/// Kind of a query.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum QueryKind {
    /// Number of subscribers of some topics; the result is [`Counts`].
    Counts,
    /// Page of the subscribers of a topic; the result is [`Subscribers`].
    Members,
    /// Largest topics; the result is [`Topics`].
    Topics,
    /// Request to subscribe connections; the result is [`Subscriptions`].
    Subscribe,
    /// Request to unsubscribe connections, with the same result.
    Unsubscribe,
    /// Query of a later version.
    #[default]
    #[serde(other)]
    Other,
}

/// Body of a query of any kind. Each kind has only some of the fields.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Query {
    /// Kind.
    pub query: QueryKind,
    /// Topic whose subscribers are listed.
    #[serde(skip_serializing_if = "is_default")]
    pub topic: Option<String>,
    /// Topics to count, to subscribe to, or to leave.
    #[serde(skip_serializing_if = "is_default")]
    pub topics: Option<Vec<String>>,
    /// Whether only the subscribers of topics count that the process does not join.
    #[serde(skip_serializing_if = "is_default")]
    pub unlisted: bool,
    /// Connections to change, or whose topics are listed.
    #[serde(skip_serializing_if = "is_default")]
    pub connections: Option<Vec<String>>,
    /// Start of the names of the listed topics.
    #[serde(skip_serializing_if = "is_default")]
    pub prefix: Option<String>,
    /// Most elements of a list.
    #[serde(skip_serializing_if = "is_default")]
    pub limit: Option<usize>,
    /// Serial after which a page begins.
    #[serde(skip_serializing_if = "is_default")]
    pub after: Option<u64>,
    /// Version of the subscribers for whose change the query waits.
    #[serde(skip_serializing_if = "is_default")]
    pub known: Option<u64>,
    /// Longest wait, in ms.
    #[serde(skip_serializing_if = "is_default")]
    pub timeout_ms: Option<u32>,
}

/// Numbers of subscribers.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Counts {
    /// One number for each topic of the query.
    pub counts: Vec<u32>,
}

/// Largest topics of a process.
#[derive(Debug, Serialize, Deserialize)]
pub struct Topics<'a> {
    /// Names of topics, with their numbers of subscribers.
    pub topics: Vec<(Cow<'a, str>, u32)>,
}

/// Page of the subscribers of a topic.
#[derive(Debug, Serialize, Deserialize)]
pub struct Subscribers<'a> {
    /// Subscribers on this page.
    pub members: Vec<Subscriber<'a>>,
    /// Whether more follow.
    pub more: bool,
    /// Number of all subscribers.
    pub count: u32,
    /// Number that changes with the subscribers.
    pub version: u64,
}

/// Socket in a page of subscribers.
#[derive(Debug, Serialize, Deserialize)]
pub struct Subscriber<'a> {
    /// Serial of the socket.
    pub serial: u64,
    /// Its user.
    pub user: Cow<'a, str>,
    /// Its device.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub device: Option<Cow<'a, str>>,
    /// Its metadata.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub meta: Option<Cow<'a, RawValue>>,
}

/// Outcome of a change of subscriptions.
#[derive(Debug, Serialize, Deserialize)]
pub struct Subscriptions {
    /// One element for each connection of the query.
    pub results: Vec<SubscriptionResult>,
    /// Revision of the latest `sync`.
    pub revision: u64,
}

/// Outcome of a change of subscriptions at one connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SubscriptionResult {
    /// The change is made.
    Done,
    /// The process has no such connection.
    Gone,
    /// The directory has refused a topic, or has not confirmed it in time.
    Refused,
}
