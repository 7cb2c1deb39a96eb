//! Frames of a session stream, which `docs/reference/session-stream.md` describes. The carrier and
//! the registry of the SDK both use these types.
//!
//! Three bodies also belong to HTTP routes: operations, renewals and pushes. The server has its own
//! types for them, with the checks and the schemas of these routes.
//!
//! Payloads stay raw JSON, so no payload can make a frame unreadable.

mod deliveries;
mod queries;
mod results;
mod rooms;
mod session;

use std::borrow::Cow;

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;

pub use deliveries::{Delivery, DeliveryKind, Publisher};
pub use queries::{
    Counts, Query, QueryKind, Subscriber, Subscribers, SubscriptionResult, Subscriptions, Topics,
};
pub use results::{
    BroadcastResult, CallResult, CallResultBody, CallStatus, ConnectionResult, ConnectionResults,
    WRITTEN,
};
pub use rooms::{MemberChange, MemberNotice, WatchRequest};
pub use session::{
    Attach, EndReason, Failure, MemberRules, Operation, OperationResult, Owner, Per, Policy,
    Renewal, SocketFields, SyncRequest, default_lease_ms,
};

/// Version of the protocol.
pub const VERSION: u32 = 2;

/// Path at which a gateway takes streams.
pub const PATH: &str = "/v1/sessions:stream";

/// Most bytes of a message with an array of frames.
pub const ARRAY_BYTES_MAX: usize = 64 << 10;

/// First frame of a carrier.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(tag = "type", rename = "hello")]
pub struct Hello {
    /// Version of the protocol.
    pub version: u32,
    /// Name of the carrier.
    pub gateway: String,
    /// Interval of heartbeats, in ms.
    pub heartbeat_ms: u64,
    /// Largest frame, in bytes.
    pub frame_bytes_max: usize,
    /// Most open pushes of the process.
    pub pushes_max: usize,
    /// Largest payload of a push, in bytes.
    pub push_bytes_max: usize,
    /// Monotonic clock of the carrier, in ms.
    pub clock: Option<u64>,
    /// `false` on a stream without a session.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session: Option<bool>,
}

/// Type of a frame of the carrier.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CarrierFrameType {
    /// Answer to a request.
    Response,
    /// Push, call, notice or release.
    Deliver,
    /// Question about subscribers.
    Query,
    /// News about the members of watched rooms.
    Member,
    /// End of the wait for a result.
    Cancel,
    /// Request to attach elsewhere.
    Move,
    /// Request to close all earlier streams.
    Cutover,
    /// Heartbeat, or a frame of a later version.
    #[serde(other)]
    Other,
}

/// Frame of the carrier, with its body still unread.
#[derive(Debug, Deserialize)]
pub struct CarrierFrame<'a> {
    /// Type of the frame.
    #[serde(rename = "type")]
    pub kind: CarrierFrameType,
    /// Number of a frame that needs a result.
    pub seq: Option<u64>,
    /// Request of a response, or `seq` of a cancelled frame.
    pub re: Option<u64>,
    /// HTTP status of a response.
    pub status: Option<u16>,
    /// Monotonic clock of the carrier in a heartbeat, in ms.
    pub clock: Option<u64>,
    /// Body, whose form depends on the type.
    #[serde(borrow)]
    pub body: Option<&'a RawValue>,
    /// Trace context of a delivery.
    pub traceparent: Option<String>,
    /// Further part of that context.
    pub tracestate: Option<String>,
}

/// Frame of the process.
#[derive(Debug, Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
#[expect(missing_docs, reason = "the manual describes the fields")]
pub enum ProcessFrame<'a> {
    /// First request of a stream.
    Attach { id: u64, body: Attach },
    /// Renewal of the lease, with a batch of operations.
    Sync {
        id: u64,
        clock: u64,
        body: SyncRequest<&'a [Operation]>,
    },
    /// End of the session.
    End {
        id: u64,
        body: crate::http::EndSessionBody,
    },
    /// Push of the process, whose body is a [`PushRequest`].
    Push {
        id: u64,
        #[serde(skip_serializing_if = "Option::is_none")]
        began: Option<u64>,
        body: &'a RawValue,
    },
    /// Start of a watch on the members of a room.
    Watch { id: u64, body: WatchRequest },
    /// End of the watch with this number.
    Unwatch { watch: u64 },
    /// Answer to the frame with this `seq`.
    Result { re: u64, body: &'a RawValue },
    /// Confirmation that the process has read all frames up to `seq`.
    Ack { seq: u64 },
}

/// Receivers of a push of the process.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Receivers {
    /// All connections of a user.
    User(String),
    /// One connection.
    Connection(String),
    /// Subscribers of a topic.
    Topic(String),
    /// Subscribers of several topics.
    Topics(Vec<String>),
    /// The process with this session.
    Session(String),
    /// Every connection; always `true`.
    All(bool),
}

/// Body of a push of the process.
#[derive(Debug, Serialize)]
pub struct PushRequest<'a> {
    /// Receivers.
    #[serde(flatten)]
    pub to: &'a Receivers,
    /// Key that makes a repetition safe.
    pub idempotency_key: Cow<'a, str>,
    /// Message and options. A binary payload follows the frame instead.
    #[serde(flatten)]
    pub push: &'a crate::http::PushBody,
}

/// Splits a binary message into the JSON of its frame and the offset of its payload.
#[must_use]
pub fn split_binary(message: &[u8]) -> Option<(&str, usize)> {
    let (length, rest) = message.split_first_chunk()?;
    let json = rest.get(..u32::from_be_bytes(*length) as usize)?;
    Some((str::from_utf8(json).ok()?, length.len() + json.len()))
}

/// Binary message with a frame and its payload.
///
/// # Panics
/// If the frame has 4 GiB.
#[must_use]
pub fn join_binary(json: &str, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(json.len()).expect("frames have a limit");
    [&length.to_be_bytes(), json.as_bytes(), payload].concat()
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Value of a field that is present, even if it is `null`.
pub(crate) fn present<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    from: D,
) -> Result<Option<T>, D::Error> {
    T::deserialize(from).map(Some)
}
