//! Messages to connections of one gateway, and their results.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use switchboard_directory::{ConnectionId, Revision};

use super::receipt::{Ack, ReplyError, TargetStatus};

/// Message for connections of one gateway.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deliver {
    /// Number of the delivery, chosen by the sender, unique on this link.
    pub id: u64,
    /// Message to deliver.
    pub message: Arc<Message>,
    /// Receivers of the message.
    pub targets: Targets,
    /// Revision at which the targets were resolved. For named connections, the gateway first
    /// applies at least this revision. For a broadcast, the revision decides which gateway serves a
    /// client that has moved in the meantime.
    pub resolved: Revision,
}

/// Receivers of a message within one gateway.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Targets {
    /// Named connections.
    Each(Vec<ConnectionId>),
    /// All subscribers of the message's topic, or all clients if it has none.
    Many(BroadcastFilter),
    /// Detached clients of these connections, if they are on one of these devices; without devices,
    /// on any.
    Away(Vec<Arc<str>>, Vec<ConnectionId>),
}

/// Filter and rate of a broadcast.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BroadcastFilter {
    /// Only these devices; empty: all.
    pub devices: Vec<Arc<str>>,
    /// Excluded connections.
    pub except: Vec<ConnectionId>,
    /// Connections per second, with an answer before the end; 0: as fast as possible.
    pub rate_per_s: u32,
}

/// Prefix of the ids of messages with an idempotency key; other ids do not have it. A gateway
/// writes such a message once per connection, however often it arrives.
pub const KEYED_PREFIX: &str = "m-k-";

/// Message, encoded once for all receivers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    /// Id, `m-…`.
    pub id: Arc<str>,
    /// Topic, if the message was pushed to one.
    pub topic: Option<Arc<str>>,
    /// Name of the message for the receiving program.
    pub event: Option<Arc<str>>,
    /// Payload.
    pub data: Payload,
    /// Condition for the answer to the sender.
    pub ack: Ack,
    /// Maximum time until the gateway answers, in ms.
    pub timeout_ms: u32,
    /// Maximum time in the replay buffer of a detached client, in ms; 0: none.
    pub keep_ms: u32,
}

/// Payload of a message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Payload {
    /// JSON text, passed on unchanged.
    Json(Bytes),
    /// Binary data as base64 text, passed on unchanged.
    Base64(Bytes),
}

impl Payload {
    /// Length of the text, in bytes.
    pub fn bytes(&self) -> usize {
        let (Self::Json(text) | Self::Base64(text)) = self;
        text.len()
    }
}

/// Answer to the [`Deliver`] with the same id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delivered {
    /// Number of the delivery.
    pub id: u64,
    /// Result of the delivery.
    pub delivery: Delivery,
}

/// Result of a message at one gateway.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Delivery {
    /// For named connections: one status for each, in order.
    Each(Vec<TargetStatus>),
    /// For a broadcast.
    Many(BroadcastResult),
    /// For detached clients: one result for each, in order.
    Away(Vec<DetachedStatus>),
    /// The gateway has the maximum number of rate-limited messages. Nothing was written.
    Busy,
    /// Like `Each`, with answers of clients. Since version 5.
    Replied {
        /// One status for each named connection, in order.
        statuses: Vec<TargetStatus>,
        /// Answers, each with the index of its connection: any JSON, as text.
        replies: Vec<(u32, Arc<str>)>,
    },
}

impl Delivery {
    /// Removes the answers, for a process that does not know this variant.
    #[must_use]
    pub fn without_replies(self) -> Self {
        match self {
            Self::Replied { statuses, .. } => Self::Each(statuses),
            other => other,
        }
    }
}

/// Result of a message at one gateway, with the facts that the released [`Delivery`] has no place
/// for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeliveryReport {
    /// Statuses and replies.
    pub delivery: Delivery,
    /// Acknowledgements that lack their reply.
    pub reply_errors: ReplyErrors,
}

impl From<Delivery> for DeliveryReport {
    fn from(delivery: Delivery) -> Self {
        Self { delivery, reply_errors: ReplyErrors::default() }
    }
}

/// Acknowledgements of one message that lack their reply.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplyErrors {
    /// Number of connections. A broadcast lists only some of them.
    pub count: u64,
    /// Reasons, each with the index of its status in the [`Delivery`].
    pub listed: Vec<(u32, ReplyError)>,
}

impl ReplyErrors {
    /// Adds the connection whose status has this index.
    pub fn add(&mut self, index: u32, error: ReplyError) {
        self.count += 1;
        self.listed.push((index, error));
    }
}

/// Result of a message to a detached client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum DetachedStatus {
    /// The client is detached, and gets the message if it resumes in time.
    Away,
    /// The client has already resumed with this connection. The message was not stored.
    Moved(ConnectionId),
    /// The client is unknown, or its replay buffer is full.
    Unknown,
}

/// Maximum single results of a broadcast, for each gateway and in the answer to the service.
pub const RESULTS_MAX: usize = 100;

/// Result of a broadcast at one gateway.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BroadcastResult {
    /// Connections that got the message. For a rate-limited message: connections that will get it.
    pub delivered: u64,
    /// Existing connections that did not get the message.
    pub failed: u64,
    /// Existing connections that were excluded.
    pub excepted: u64,
    /// Detached clients that get the message if they resume in time.
    pub queued: u64,
    /// Results of at most [`RESULTS_MAX`] connections, failures first.
    pub results: Vec<(ConnectionId, TargetStatus)>,
}
