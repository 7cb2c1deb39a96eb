//! Messages to connections of one gateway, and their results.
//!
//! These types travel [tagged](crate::tagged). A new field needs a default that means what senders
//! without the field mean, and no new version of the protocol.

use std::borrow::Cow;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use switchboard_directory::{AttachmentId, ConnectionId, Revision};

use crate::cutoff::{self, RemoteClock};
use crate::frames::STOP_NOTICE;
pub use crate::message_id::MessageId;
use crate::receipt::{Ack, ReplyError, TargetStatus};
use crate::session_stream::Publisher;
use crate::stored::Link;
use crate::tagged::{FRAME_BYTES_MAX, is_default, shared};
use crate::trace::Trace;

/// List with one entry for each push or connection. A list of one needs no allocation.
pub type SmallList<T> = SmallVec<[T; 1]>;

/// Maximum receipts of a broadcast, for each gateway and in the answer to the service.
pub const RESULTS_MAX: usize = 100;

/// Maximum connections of one delivery, so that several deliveries fit into a frame.
pub const CONNECTIONS_MAX: usize = 50_000;

/// Prefix of the ids of messages with an idempotency key, by which a `deliver_url` knows them.
pub const KEYED_PREFIX: &str = "m-k-";

/// Most bytes of an answer beside the texts of replies, for each result and for each receipt.
const RESULT_OVERHEAD: usize = 100;

/// Message, shared by all of its receivers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Message {
    /// Id, as clients and services see it.
    pub id: MessageId,
    /// Topic, if the message was pushed to one.
    #[serde(skip_serializing_if = "is_default")]
    pub topic: Option<Arc<str>>,
    /// Name of the message for the receiving program.
    #[serde(skip_serializing_if = "is_default")]
    pub event: Option<Arc<str>>,
    /// Payload.
    pub data: Payload,
    /// Condition for the answer to the sender.
    #[serde(skip_serializing_if = "is_default")]
    pub ack: Ack,
    /// Maximum time until the gateway answers, in ms.
    pub timeout_ms: u32,
    /// Maximum time in the replay buffer of a detached client, in ms; 0: none.
    #[serde(skip_serializing_if = "is_default")]
    pub keep_ms: u32,
    /// Whether the id stands for an idempotency key. A gateway writes such a message once per
    /// connection, however often it arrives.
    #[serde(skip_serializing_if = "is_default")]
    pub is_keyed: bool,
    /// Place of a stored message in its stream.
    #[serde(skip_serializing_if = "is_default")]
    pub link: Option<Link>,
    /// Time at which the store took the message, in ms since 1970.
    #[serde(skip_serializing_if = "is_default")]
    pub stored_ms: Option<u64>,
    /// User who has published the message, in our protocol or in Pusher's.
    #[serde(skip_serializing_if = "is_default")]
    pub sender: Option<Arc<str>>,
    /// Connection that has published the message.
    #[serde(skip_serializing_if = "is_default")]
    pub sender_connection: Option<ConnectionId>,
    /// Whether the message is dropped, without a notice, for a client that is away or behind.
    #[serde(skip_serializing_if = "is_default")]
    pub is_volatile: bool,
    /// Kind of sender of an event of the Pusher protocol.
    #[serde(skip_serializing_if = "is_default")]
    pub pusher_origin: Option<PusherOrigin>,
    /// Place among the messages of a sender that relies on their order.
    #[serde(skip_serializing_if = "is_default")]
    pub order: Option<Order>,
}

/// Place of a message among those of its sender. It travels as a pair, which costs less than names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "(u64, u64)", into = "(u64, u64)")]
pub struct Order {
    /// Random id of the sender.
    pub sender: u64,
    /// Number that grows with the messages. Neighbours may share one.
    pub number: u64,
}

impl From<(u64, u64)> for Order {
    fn from((sender, number): (u64, u64)) -> Self {
        Self { sender, number }
    }
}

impl From<Order> for (u64, u64) {
    fn from(order: Order) -> Self {
        (order.sender, order.number)
    }
}

impl Order {
    /// Whether the same sender has sent `other` later.
    pub fn precedes(self, other: Self) -> bool {
        self.sender == other.sender && self.number < other.number
    }
}

/// Kind of sender of an event of the Pusher protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum PusherOrigin {
    /// A service has triggered the event.
    Service,
    /// The event is a client event.
    Client,
}

impl Message {
    /// The same message with a payload [as text](Payload::as_text).
    pub fn as_text(self: &Arc<Self>) -> Arc<Self> {
        if !matches!(self.data, Payload::Binary(_)) {
            return Arc::clone(self);
        }

        Arc::new(Self {
            data: self.data.as_text(),
            ..Self::clone(self)
        })
    }

    /// Client that has published the message; `None` for a message of a service.
    pub fn publisher(&self) -> Option<Publisher> {
        Some(Publisher {
            connection: self.sender_connection?.to_string(),
            user: self.sender.as_deref()?.to_owned(),
        })
    }
}

/// Payload of a message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Payload {
    /// JSON text, passed on unchanged.
    Json(Bytes),
    /// Binary data as base64 text, passed on unchanged.
    Base64(Bytes),
    /// Binary data as it is, and never in a store: see [`Self::as_text`].
    Binary(Bytes),
}

impl Default for Payload {
    fn default() -> Self {
        Self::Json(Bytes::from_static(b"null"))
    }
}

impl Payload {
    /// Length of the text, in bytes. Binary data counts as its base64.
    pub fn bytes(&self) -> usize {
        match self {
            Self::Json(text) | Self::Base64(text) => text.len(),
            Self::Binary(binary) => Self::base64_bytes(binary),
        }
    }

    /// Length of binary data in base64.
    pub fn base64_bytes(binary: &[u8]) -> usize {
        binary.len().div_ceil(3) * 4
    }

    /// JSON, or binary data in base64.
    pub fn text(&self) -> Cow<'_, str> {
        match self {
            // The strict check is several times faster than the lossy one.
            Self::Json(text) | Self::Base64(text) => {
                str::from_utf8(text).map_or_else(|_| String::from_utf8_lossy(text), Into::into)
            }
            Self::Binary(binary) => STANDARD.encode(binary).into(),
        }
    }

    /// Binary data in base64; `None` for JSON.
    pub fn base64(&self) -> Option<Cow<'_, str>> {
        (!matches!(self, Self::Json(_))).then(|| self.text())
    }

    /// Binary data as it is; `None` for JSON, and for invalid base64.
    pub fn binary(&self) -> Option<Bytes> {
        match self {
            Self::Json(_) => None,
            Self::Base64(text) => STANDARD.decode(text).ok().map(Into::into),
            Self::Binary(binary) => Some(binary.clone()),
        }
    }

    /// The same payload in a form that stores know.
    #[must_use]
    pub fn as_text(&self) -> Self {
        match self {
            Self::Binary(binary) => Self::Base64(STANDARD.encode(binary).into()),
            text => text.clone(),
        }
    }

    /// Copy in memory of its own. A payload may be a part of a much larger request.
    #[must_use]
    pub fn copied(&self) -> Self {
        match self {
            Self::Json(text) => Self::Json(Bytes::copy_from_slice(text)),
            Self::Base64(text) => Self::Base64(Bytes::copy_from_slice(text)),
            Self::Binary(binary) => Self::Binary(Bytes::copy_from_slice(binary)),
        }
    }
}

/// Frame with all that one request has for a gateway. Each connection gets its messages in this
/// order. Different frames have an order only if their messages have the same sender.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DeliveryBatch {
    /// Number of the frame, chosen by the sender, unique on this link.
    pub id: u64,
    /// Messages with their recipients.
    pub deliveries: SmallList<Delivery>,
    /// Trace context of the request.
    #[serde(skip_serializing_if = "is_default")]
    pub trace: Option<Arc<Trace>>,
    /// Session stream that has the recipients. Without one they are the gateway's own clients.
    #[serde(skip_serializing_if = "is_default")]
    pub stream: Option<AttachmentId>,
    /// With `stream`: whether the process must close its former streams first.
    #[serde(skip_serializing_if = "is_default")]
    pub is_cutover: bool,
    /// With a sender: id that this link shares with the links before and after it. Such a frame is
    /// dropped if a later one of them has brought one already.
    #[serde(skip_serializing_if = "is_default")]
    pub route: u64,
    /// Whether the sender takes [early results](BatchResults::early).
    #[serde(skip_serializing_if = "is_default")]
    pub takes_early_results: bool,
    /// Only in a heartbeat, which needs no answer: the monotonic clock of the sender, in ms.
    #[serde(skip_serializing_if = "is_default")]
    pub clock_ms: Option<u64>,
}

impl DeliveryBatch {
    /// Creates the heartbeat of a link. No request has its id.
    pub fn heartbeat(clock_ms: u64) -> Self {
        Self {
            id: u64::MAX,
            clock_ms: Some(clock_ms),
            ..Self::default()
        }
    }

    /// Converts the cutoffs of the broadcasts from the clock of their sender to the local one.
    pub fn localize_cutoffs(&mut self, sender: &RemoteClock) {
        for delivery in &mut self.deliveries {
            if let Recipients::Broadcast(filter) = &mut delivery.to
                && let Some(remote_ms) = filter.cutoff_ms
            {
                Arc::make_mut(filter).cutoff_ms = sender.local(remote_ms).map(cutoff::rounded);
            }
        }
    }

    /// Sender of the messages, if it relies on the order of its frames.
    pub fn sender(&self) -> Option<u64> {
        Some(self.deliveries.first()?.message.order?.sender)
    }
}

/// Message with its recipients at one gateway.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delivery {
    /// Message to deliver.
    #[serde(deserialize_with = "shared")]
    pub message: Arc<Message>,
    /// Recipients of the message.
    pub to: Recipients,
    /// Revision at which the recipients were resolved. A gateway that does not know a named
    /// connection first applies this revision. For a broadcast, the revision decides which gateway
    /// serves a client that has moved in the meantime.
    pub resolved: Revision,
    /// Latest grant of the named connections. Only custom gateways get it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub granted: Revision,
}

/// Recipients of a message within one gateway.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Recipients {
    /// Named connections.
    Connections(SmallList<ConnectionId>),
    /// All subscribers of the message's topic, or all clients if it has none.
    Broadcast(Arc<BroadcastFilter>),
    /// Clients that have lost their sockets.
    Detached(Box<DetachedRecipients>),
}

impl Delivery {
    /// Connections that the result has one receipt for each of, in order. A broadcast names none.
    pub fn connections(&self) -> &[ConnectionId] {
        match &self.to {
            Recipients::Connections(connections) => connections,
            Recipients::Detached(detached) => &detached.connections,
            Recipients::Broadcast(_) => &[],
        }
    }

    /// Whether only the gateway knows the recipients.
    pub fn is_broadcast(&self) -> bool {
        matches!(self.to, Recipients::Broadcast(_))
    }
}

/// Filter and rate of a broadcast.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BroadcastFilter {
    /// Only these devices; empty: all.
    pub devices: Arc<[Arc<str>]>,
    /// Excluded connections.
    pub except: Arc<[ConnectionId]>,
    /// Connections per second, with an answer before the end; 0: as fast as possible.
    pub rate_per_s: u32,
    /// Earlier topics of a list, whose subscribers have got their copy.
    #[serde(skip_serializing_if = "is_default")]
    pub except_topics: Vec<Arc<str>>,
    /// Id that clients get, if the copy for a later topic of a list has an id of its own.
    #[serde(skip_serializing_if = "is_default")]
    pub id_of_list: Option<MessageId>,
    /// Only on a session stream: further topics after that of the message, if it has one.
    #[serde(skip_serializing_if = "is_default")]
    pub more_topics: Vec<Arc<str>>,
    /// Only on a session stream: whether the message is for the process, and not for its clients.
    #[serde(skip_serializing_if = "is_default")]
    pub is_for_process: bool,
    /// [Cutoff](crate::cutoff), by the clock of the process that holds the filter.
    #[serde(skip_serializing_if = "is_default")]
    pub cutoff_ms: Option<u64>,
}

/// Detached clients that a message is for.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DetachedRecipients {
    /// Former connections of the clients.
    pub connections: Vec<ConnectionId>,
    /// Only clients on these devices; empty: all.
    pub devices: Arc<[Arc<str>]>,
    /// Whether the message waits for them. Otherwise they learn that they have missed a push, and
    /// the message comes without its payload.
    pub may_wait: bool,
}

/// Answer to the [`DeliveryBatch`] with the same id.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BatchResults {
    /// Number of the frame.
    pub id: u64,
    /// One result for each delivery, in order.
    pub results: SmallList<DeliveryResult>,
    /// Results that do not wait for slower ones. A further answer follows, and the last one has all
    /// `results`.
    #[serde(skip_serializing_if = "is_default")]
    pub early: Option<EarlyResults>,
}

impl BatchResults {
    /// Creates the last answer to a frame. Replies that exceed a frame, which would end the link,
    /// become errors.
    pub fn last(id: u64, mut results: SmallList<DeliveryResult>) -> Self {
        let entries: usize = results.iter().map(|result| 2 + result.receipts.len()).sum();
        let mut room = FRAME_BYTES_MAX.saturating_sub(entries * RESULT_OVERHEAD);

        for receipt in results.iter_mut().flat_map(|result| &mut result.receipts) {
            let Some(Ok(reply)) = &receipt.reply else {
                continue;
            };
            match room.checked_sub(reply.len()) {
                Some(rest) => room = rest,
                None => receipt.reply = Some(Err(ReplyError::TooLarge)),
            }
        }

        Self {
            id,
            results,
            early: None,
        }
    }

    /// Creates an answer that precedes the last one to its frame.
    pub fn early(id: u64, results: EarlyResults) -> Self {
        Self {
            id,
            results: SmallList::new(),
            early: Some(results),
        }
    }

    /// Creates the last frame of a gateway that stops.
    pub fn stop_notice() -> Self {
        Self::last(STOP_NOTICE, SmallList::new())
    }
}

/// Results of some deliveries of a frame, each with the index of its delivery.
pub type EarlyResults = Vec<(usize, DeliveryResult)>;

/// Result of a message at one gateway, whatever its recipients and its way.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DeliveryResult {
    /// One receipt for each of [`Delivery::connections`]. A broadcast has at most [`RESULTS_MAX`],
    /// failures first.
    pub receipts: SmallList<Receipt>,
    /// Totals of a broadcast.
    #[serde(skip_serializing_if = "is_default")]
    pub totals: Option<Box<BroadcastTotals>>,
    /// Reason why there are neither receipts nor totals.
    #[serde(skip_serializing_if = "is_default")]
    pub failure: Option<DeliveryFailure>,
}

/// Reason why a gateway has no result for any recipient.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeliveryFailure {
    /// The idempotency key was used with another body. Nothing was written.
    KeyReused,
    /// The gateway has the maximum number of broadcasts with a rate, or a session stream has no
    /// credit. Nothing was written.
    Busy,
    /// The gateway can't be reached. Nothing was written.
    NotSent,
    /// A session stream, or the link to its carrier, has broken. The process may have the message.
    StreamLost,
    /// The message is in a session stream, and needs a notice only if that stream is lost.
    StreamLate,
    /// The gateway may have written the message.
    #[serde(other)]
    NoAnswer,
}

impl From<DeliveryFailure> for DeliveryResult {
    fn from(failure: DeliveryFailure) -> Self {
        Self {
            failure: Some(failure),
            ..Self::default()
        }
    }
}

impl From<BroadcastTotals> for DeliveryResult {
    fn from(totals: BroadcastTotals) -> Self {
        Self {
            totals: Some(Box::new(totals)),
            ..Self::default()
        }
    }
}

impl FromIterator<Receipt> for DeliveryResult {
    fn from_iter<I: IntoIterator<Item = Receipt>>(receipts: I) -> Self {
        Self {
            receipts: receipts.into_iter().collect(),
            totals: None,
            failure: None,
        }
    }
}

/// Answer of a client as JSON text, or the reason why it is lacking.
pub type ClientReply = Result<Arc<str>, ReplyError>;

/// Result of a message for one connection, from its outbox to the service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    /// The connection.
    pub id: ConnectionId,
    /// Status of the message. A detached client has `Queued` if its gateway has kept the message or
    /// noted the miss, and otherwise `Gone`.
    pub status: TargetStatus,
    /// Answer of the client; `None` if it has none to give.
    #[serde(default, skip_serializing_if = "is_default")]
    pub reply: Option<ClientReply>,
    /// Connection with which a detached client has resumed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub moved_to: Option<ConnectionId>,
    /// Name of the gateway, which the sender adds.
    #[serde(skip)]
    pub gateway: Arc<str>,
}

impl Receipt {
    /// Creates a receipt with nothing but a status.
    pub fn new(id: ConnectionId, status: TargetStatus) -> Self {
        Self {
            id,
            status,
            reply: None,
            moved_to: None,
            gateway: Arc::default(),
        }
    }

    /// Whether the socket or the client has got the message.
    pub fn has_arrived(&self) -> bool {
        matches!(self.status, TargetStatus::Written | TargetStatus::Acked)
    }
}

/// Totals of a broadcast, at one gateway or at all.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BroadcastTotals {
    /// Connections that got the message. With a rate: connections that will get it.
    pub delivered: u64,
    /// Connections that did not get the message. A gateway that gave no answer counts as one.
    pub failed: u64,
    /// Existing connections that were excluded.
    pub excepted: u64,
    /// Detached clients that get the message if they resume in time.
    pub queued: u64,
    /// Connections that have acknowledged the message, and whose reply is lacking.
    pub reply_errors: u64,
    /// Names of the gateways that gave no answer, sorted.
    #[serde(skip)]
    pub unanswered: Vec<Arc<str>>,
    /// For a push to the processes behind topics: the sessions that have the message, or may have.
    #[serde(skip)]
    pub sessions: Vec<switchboard_directory::Epoch>,
}

/// Last event of a cache channel.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CachedEvent {
    /// Message of the event.
    pub message: Arc<Message>,
    /// Wall clock of its sender, in ms since 1970. Of different copies the newest counts.
    pub at_ms: u64,
}
