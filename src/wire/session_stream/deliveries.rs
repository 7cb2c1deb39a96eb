//! Bodies of `deliver` frames. A `deliver_url` gets the same fields.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::{is_default, present};
use crate::receipt::Ack;

/// Kind of a delivery. That of a push is the field with its receivers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DeliveryKind {
    /// Push to named connections.
    Connections,
    /// Broadcast to one topic.
    Topic,
    /// Broadcast to several topics.
    Topics,
    /// Broadcast to all clients.
    All,
    /// Message to the process itself.
    Session,
    /// Call to one connection.
    Call,
    /// Notice of missed pushes.
    Missed,
    /// Request to release a connection.
    Release,
    /// Kind of a later version.
    #[serde(other)]
    Other,
}

/// Verified sender of a message that a client has published.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Publisher {
    /// User of the client.
    pub user: String,
    /// Connection of the client.
    pub connection: String,
}

/// Body of a delivery of any kind. Each kind has only some of the fields. A carrier borrows them
/// from its message, and a process reads its own copies.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Delivery<'a> {
    /// Kind. A `deliver_url` does not get it.
    #[serde(skip_serializing_if = "is_default")]
    pub kind: Option<DeliveryKind>,
    /// Whether the message may come again with the same id.
    #[serde(skip_serializing_if = "is_default")]
    pub keyed: bool,
    /// Id of a message or a call.
    pub id: Cow<'a, str>,
    /// Receivers of a push or a notice.
    #[serde(skip_serializing_if = "is_default")]
    pub connections: Vec<String>,
    /// Connection of a call or a release.
    #[serde(skip_serializing_if = "is_default")]
    pub connection: String,
    /// Topic of a broadcast.
    #[serde(skip_serializing_if = "is_default")]
    pub topic: Option<Cow<'a, str>>,
    /// Topics of a broadcast or a notice.
    #[serde(skip_serializing_if = "is_default")]
    pub topics: Vec<Cow<'a, str>>,
    /// Session of a message to the process itself.
    #[serde(skip_serializing_if = "is_default")]
    pub session: Option<String>,
    /// Whether a broadcast or a notice is for all clients.
    #[serde(skip_serializing_if = "is_default")]
    pub all: bool,
    /// Only these devices get a broadcast; empty: all.
    #[serde(skip_serializing_if = "is_default")]
    pub devices: Vec<Cow<'a, str>>,
    /// Connections that a broadcast leaves out.
    #[serde(skip_serializing_if = "is_default")]
    pub except: Vec<String>,
    /// Topics whose subscribers a broadcast leaves out.
    #[serde(skip_serializing_if = "is_default")]
    pub except_topics: Vec<Cow<'a, str>>,
    /// Connections that a broadcast should reach in a second; 0: all at once.
    #[serde(skip_serializing_if = "is_default")]
    pub rate_per_s: u32,
    /// Time after which a new subscriber does not get a broadcast, by the `clock` of the carrier.
    #[serde(skip_serializing_if = "is_default")]
    pub cutoff: Option<u64>,
    /// Name of the message or call.
    #[serde(skip_serializing_if = "is_default")]
    pub event: Option<Cow<'a, str>>,
    /// Sender of a published message.
    #[serde(skip_serializing_if = "is_default")]
    pub from: Option<Publisher>,
    /// Whether the message may be dropped without a notice.
    #[serde(skip_serializing_if = "is_default")]
    pub volatile: bool,
    /// Payload in JSON.
    #[serde(deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub data: Option<Cow<'a, RawValue>>,
    /// Binary payload in base64.
    #[serde(skip_serializing_if = "is_default")]
    pub data_b64: Option<Cow<'a, str>>,
    /// Revision of the grant that the sender has seen.
    #[serde(skip_serializing_if = "is_default")]
    pub granted: Option<u64>,
    /// Condition for which the sender waits.
    #[serde(skip_serializing_if = "is_default")]
    pub ack: Ack,
    /// Time for the result, in ms, unless it is the usual one.
    #[serde(skip_serializing_if = "is_default")]
    pub timeout_ms: Option<u32>,
    /// Close code of a release, which a carrier writes as a `ReleaseRequest`.
    #[serde(skip_serializing)]
    pub code: u16,
    /// Reason of a release, which can exceed a close frame.
    #[serde(skip_serializing)]
    pub reason: Option<String>,
}

impl Delivery<'_> {
    /// Kind of a push, as its receivers show it.
    #[must_use]
    pub fn kind_of_push(&self) -> DeliveryKind {
        if !self.topics.is_empty() {
            DeliveryKind::Topics
        } else if self.topic.is_some() {
            DeliveryKind::Topic
        } else if self.all {
            DeliveryKind::All
        } else if self.session.is_some() && self.connections.is_empty() {
            DeliveryKind::Session
        } else {
            DeliveryKind::Connections
        }
    }
}
