//! Requests to a gateway about its own connections and their topics, which no other process knows.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use switchboard_directory::{AttachmentId, ConnectionId, Revision, Serial};

use super::call::{Call, CallOutcome};
use super::delivery::CachedEvent;
use super::detached::{DetachedAnswer, DetachedAsk};
use super::frames::STOP_NOTICE;
use super::recovery::{ClientState, Missed, ResumeOffer};
use super::tagged::is_default;

/// Proof that a client received the resume token of a connection.
pub type Proof = [u8; 16];

/// Request to a gateway. Answers may come in any order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GatewayRequest {
    /// Number of the request, chosen by the caller, unique on this stream.
    pub id: u64,
    /// Contents of the request.
    pub ask: GatewayAsk,
}

/// Contents of a request to a gateway.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum GatewayAsk {
    /// Lists the topics with the most subscribers.
    Most {
        /// Prefix of the topics.
        prefix: String,
        /// Maximum number of topics.
        limit: u32,
    },
    /// Counts the subscribers of these topics.
    Counts(Vec<Arc<str>>),
    /// Lists the subscribers of a topic.
    Members {
        /// Name of the topic.
        topic: Arc<str>,
        /// Starts after this serial.
        after: Option<Serial>,
        /// Maximum number of subscribers.
        limit: u32,
    },
    /// Subscribes connections to topics, or unsubscribes them.
    Subscribe {
        /// Connections of this gateway.
        connections: Vec<ConnectionId>,
        /// Names of the topics.
        topics: Vec<Arc<str>>,
        /// `true` subscribes, `false` unsubscribes.
        begins: bool,
        /// Time limit of the gateway, in ms.
        timeout_ms: u32,
    },
    /// Lists the subscribers of a topic as soon as they differ from the list that the caller has.
    Presence {
        /// Name of the topic.
        topic: Arc<str>,
        /// Version of the caller's list, or its cursor.
        known: Option<u64>,
        /// Time after which the gateway answers without a change, in ms.
        timeout_ms: u32,
    },
    /// Asks whether the client of an old connection may resume elsewhere.
    Resumable {
        /// Serial of the old connection.
        serial: Serial,
        /// Proof from the resume token.
        proof: Proof,
        /// User of the client.
        user: Arc<str>,
        /// Whether the old connection must be closed first, because the policy allows no other
        /// beside it.
        stops: bool,
    },
    /// Fetches the messages that the client missed. This ends the old connection, and works once.
    Resume {
        /// Serial of the old connection.
        serial: Serial,
        /// Proof from the resume token.
        proof: Proof,
        /// User of the client.
        user: Arc<str>,
        /// `seq` of the last push that the client has.
        seq: u64,
        /// New connection of the client.
        onward: ResumeTarget,
    },
    /// Reports broadcasts that came too late to the old gateway of a client that has resumed here.
    /// If this gateway did not get them either, the client starts without replay.
    LateBroadcasts {
        /// Serial of the new connection.
        serial: Serial,
        /// User of the client.
        user: Arc<str>,
        /// Revision that shows the client here. Senders with this revision or a newer one send its
        /// broadcasts here.
        known_at: Revision,
        /// Ids of the late broadcasts.
        messages: Vec<Arc<str>>,
    },
    /// Pings the client of a connection.
    Probe(ConnectionId),
    /// Reads the results of the pushes that the gateway took.
    PushStats,
    /// Counts the subscribers of each topic among these connections. Answered with `Most`.
    TopicsOf(Vec<ConnectionId>),
    /// Passes on frames that a client with an event stream has posted.
    Post(ClientPost),
    /// Query about the detached clients of the gateway.
    Detached(DetachedAsk),
    /// Reads why pushes that the gateway took were unavailable.
    PushOutages,
    /// Reads or replaces the last event of a cache channel.
    LastEvent {
        /// Topic of the channel.
        topic: Arc<str>,
        /// New event; `None` reads the stored one.
        store: Option<CachedEvent>,
    },
    /// Writes a call to a client, and waits for its answer. The call ends with its link.
    Call(Call),
    /// Gives up the call of the request with this number. Both requests are answered with `Noted`.
    CancelCall(u64),
    /// Passes a query on to the process behind a session stream of the gateway.
    Carried(AttachmentId, Box<GatewayAsk>),
    /// Only in `Carried`: tells the process of missed pushes. Answered with `Noted`.
    Missed(MissedPushes),
    /// Lists the session streams of the gateway.
    Streams,
    /// Reads the version and the state of the gateway.
    Report,
    /// Reads the code with which a former connection was closed.
    CloseCode(Serial),
    /// Only in `Carried`: counts the subscribers of those of these topics that the process does not
    /// join. Answered with `Counts`.
    UnlistedCounts(Vec<Arc<str>>),
}

/// Clients of a custom gateway that may have missed pushes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissedPushes {
    /// Ids of their connections.
    pub connections: BTreeSet<String>,
    /// Topics that they subscribe to, without their app.
    pub topics: BTreeSet<String>,
    /// Whether all clients are meant.
    pub all: bool,
}

/// Frames that a client has posted for its event stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientPost {
    /// Key from the secret of the stream.
    pub key: Proof,
    /// Number of the first frame, from 1; 0 if the post has no place in the order.
    pub first: u64,
    /// Frames, in order.
    pub frames: Vec<String>,
    /// Code with which the client closes the connection after the frames.
    pub close: Option<u16>,
}

/// Result of a [`ClientPost`]. Only `Taken` has an effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum PostOutcome {
    /// The gateway has all frames of the post.
    Taken {
        /// Number of the next frame.
        next: u64,
    },
    /// Earlier frames are missing.
    Early {
        /// Number of the first missing frame.
        next: u64,
    },
    /// A frame exceeds the limit.
    TooLarge {
        /// Limit, in bytes.
        frame_bytes_max: u64,
    },
    /// Too many frames wait.
    Full,
    /// No open stream has this key.
    Gone,
}

/// New connection of a client that resumes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResumeTarget {
    /// Id of the connection.
    pub connection: ConnectionId,
    /// Name of its gateway.
    pub gateway: Arc<str>,
    /// Revision that shows this connection and its topics. Senders with this revision or a newer
    /// one send to the new gateway. Broadcasts from senders with an older revision belong to the
    /// old gateway.
    pub known_at: Revision,
}

/// Maximum subscribers that presence lists. Above this, clients get only their number.
pub const PRESENCE_MEMBERS_MAX: usize = 1000;

/// Maximum metadata of a subscriber in presence lists, in bytes: a name, a picture, a state. Every
/// viewer of a topic gets the metadata of all subscribers.
pub const PRESENCE_META_BYTES_MAX: usize = 512;

/// Answer to the [`GatewayRequest`] with the same id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GatewayResponse {
    /// Number of the request.
    pub id: u64,
    /// Contents of the answer.
    pub answer: GatewayAnswer,
}

impl GatewayResponse {
    /// Last frame of a gateway that stops.
    pub const STOP_NOTICE: Self = Self {
        id: STOP_NOTICE,
        answer: GatewayAnswer::Noted,
    };
}

/// Contents of a gateway's answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum GatewayAnswer {
    /// To `Most`: topics with their numbers of subscribers, the largest first.
    Most(Vec<(Arc<str>, u64)>),
    /// To `Counts`: one number for each topic, in order.
    Counts(Vec<u64>),
    /// To `Members`.
    Members {
        /// Subscribers, ordered by serial.
        members: Vec<Member>,
        /// Whether more subscribers follow.
        more: bool,
    },
    /// To `Subscribe`: one result for each connection, in order.
    Subscribed(Vec<Subscribed>),
    /// To `LateBroadcasts` and `CancelCall`: the request was handled.
    Noted,
    /// To `Probe`: whether the client has responded.
    Probed(bool),
    /// To `PushStats`.
    PushStats(super::http::PushStats),
    /// To `Post`.
    Posted(PostOutcome),
    /// To `Detached`.
    Detached(DetachedAnswer),
    /// To `PushOutages`.
    PushOutages(Vec<super::http::PushOutage>),
    /// To `Resumable`. `None`: the client can't resume.
    Offer(Option<ResumeOffer>),
    /// To `Resume`: the missed messages, and the final state of the client.
    HandOver(Missed, ClientState),
    /// To `LastEvent`: the event that was read, if any.
    LastEvent(Option<CachedEvent>),
    /// To `Call`.
    Called(CallOutcome),
    /// To `Carried`: the gateway has no such stream, or the process has not answered.
    Unanswered,
    /// To `Presence`.
    Subscribers {
        /// Version of the list. A new version means that the list may have changed.
        version: u64,
        /// Number of subscribers.
        count: u64,
        /// All subscribers, or an empty list if there are more than [`PRESENCE_MEMBERS_MAX`].
        /// `None`: the caller has the current list.
        members: Option<Vec<Subscriber>>,
        /// With this list, `members` has only the new and changed subscribers, and these have left.
        #[serde(default, skip_serializing_if = "is_default")]
        left: Option<Vec<ConnectionId>>,
        /// Value for `known` in the next query, if the caller takes changes in place of a list.
        #[serde(default, skip_serializing_if = "is_default")]
        cursor: Option<u64>,
    },
    /// To `Streams`.
    Streams(super::stream_report::CarrierReport),
    /// To `Report`.
    Report {
        /// Version of the program.
        version: String,
        /// State of the gateway.
        report: Box<super::process_report::ProcessReport>,
    },
    /// To `CloseCode`: 1006 for a socket that broke. `None`: the gateway has forgotten it.
    CloseCode(Option<u16>),
}

/// Subscriber of a topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Id of the connection.
    pub id: ConnectionId,
    /// User of the connection.
    pub user: Arc<str>,
    /// Device; may be empty.
    pub device: Arc<str>,
    /// In answers to `Presence`: metadata, a JSON object, if it has at most
    /// [`PRESENCE_META_BYTES_MAX`].
    pub meta: Option<Arc<str>>,
}

/// Subscriber of a topic, with all that presence shows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subscriber {
    /// Connection, with its metadata.
    pub member: Member,
    /// JSON text that the client has set, of at most [`PRESENCE_META_BYTES_MAX`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub status: Option<Arc<str>>,
    /// Earlier connection that this one has resumed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub replaces: Option<ConnectionId>,
}

impl From<Member> for Subscriber {
    fn from(member: Member) -> Self {
        Self {
            member,
            status: None,
            replaces: None,
        }
    }
}

/// Result of changed subscriptions for one connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Subscribed {
    /// The change is in effect since this revision.
    At(Revision),
    /// The gateway has no such connection.
    Gone,
    /// The change was refused, and nothing has changed.
    Refused {
        /// Error code for programs.
        code: String,
        /// Error message for people.
        why: String,
        /// Whether a later attempt may succeed.
        temporary: bool,
    },
}
