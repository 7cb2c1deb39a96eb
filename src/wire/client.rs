//! JSON frames of client WebSockets, one object in each text frame.

mod push;

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use switchboard_directory::scope;

pub(crate) use self::push::tagged_tails;
pub use self::push::{DROPPED_EVENT, PushHead, PushTail, call_frame, push_frame};
pub use super::raw_value::RawValueEq;
use super::session_stream::present;

/// WebSocket subprotocol, used also for clients that request none.
pub const SUBPROTOCOL: &str = "switchboard.v1";

/// Warning about the first of these topics that looks like a pattern. Tokens, keys and rules have
/// patterns, but in a subscription or a push `*` is an ordinary character.
pub fn pattern_warning(topics: &[impl AsRef<str>]) -> Option<String> {
    let topic = topics.iter().find(|topic| topic.as_ref().contains('*'))?;
    Some(format!(
        "the topic `{}` is a plain name, not a pattern: `*` matches no other topic, so name each topic in full",
        scope::bare(topic.as_ref())
    ))
}

/// Frame from the server. Pushes are assembled from parts that many connections share, see
/// [`push_frame`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum ServerFrame {
    /// First frame after an upgrade without credentials. The client answers with `connect`.
    Hello {
        /// Interval of server pings, in ms.
        heartbeat_ms: u64,
        /// The connection ends after a silence of the interval and this time, in ms.
        timeout_ms: u64,
        /// Maximum size of a client frame, in bytes.
        frame_bytes_max: u64,
    },
    /// The registration is committed; the user is reachable.
    Welcome {
        /// Id of the connection.
        connection: String,
        /// Epoch of the gateway's session.
        epoch: u64,
        /// Revision at which the connection was granted.
        granted: u64,
        /// User of the connection.
        user: String,
        /// Name of the gateway.
        gateway: String,
        /// Revision of the directory that contains the registration.
        revision: u64,
        /// Resume token. After a lost connection the client shows it to get the missed messages.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        resume: Option<String>,
        /// Whether the client has resumed: the missed messages follow, and `seq` continues.
        resumed: bool,
        /// As in `hello`.
        heartbeat_ms: u64,
        /// As in `hello`.
        timeout_ms: u64,
        /// Whether a push for the client will not arrive.
        missed: bool,
        /// Limit of the client's frames.
        frames_per_s: u32,
        /// Time for which a page that closes with 4210 stays a member, in ms.
        reload_ms: u64,
        /// Limit of an answer, in bytes. Present if the client gets calls.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        answer_bytes_max: Option<usize>,
    },
    /// The gateway opened a new session: the socket stays, and the connection gets a new id.
    Rebound {
        /// The new id.
        connection: String,
        /// The new epoch.
        epoch: u64,
        /// Revision at which the connection was granted.
        granted: u64,
        /// Revision of the directory that contains the new id.
        revision: u64,
    },
    /// The client has to answer with `pong`.
    Ping,
    /// A request has succeeded.
    Ok {
        /// `id` of the request.
        re: Box<RawValueEq>,
        /// Revision that contains the effect of the request.
        revision: u64,
        /// For `send`: answer of the upstream.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        data: Option<Box<RawValueEq>>,
    },
    /// Subscribers of a topic: first all of them, then the changes. For large topics only their
    /// number.
    Presence {
        /// Name of the topic.
        topic: String,
        /// All subscribers, by connection.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        state: Option<Members>,
        /// New subscribers since the last frame.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        joins: Option<Members>,
        /// Former subscribers since the last frame.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        leaves: Option<Members>,
        /// Number of subscribers, if they are too many for a list.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        count: Option<u64>,
        /// Revision of the directory that the gateway had seen.
        revision: u64,
    },
    /// States of the followed users: first all of them, then each change.
    Users {
        /// Users who are connected.
        online: Vec<String>,
        /// Users who are not connected.
        offline: Vec<String>,
        /// Revision of the directory that the gateway had seen.
        revision: u64,
    },
    /// A request or frame was refused.
    Error {
        /// `id` of the request, if it had one.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        re: Option<Box<RawValueEq>>,
        /// Error code for programs.
        code: String,
        /// Error message for people.
        message: String,
        /// Whether a later attempt may succeed.
        temporary: bool,
    },
    /// Last frame before the server closes the connection.
    Goodbye {
        /// Close code of the close frame that follows.
        code: u16,
        /// Reason of the close code, or the reason of the service that disconnected the client.
        reason: String,
        /// Explanation for people, if the reason is not enough.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        message: Option<String>,
        /// Whether the client should reconnect.
        reconnect: bool,
        /// Time to wait before reconnecting, in ms.
        after_ms: u64,
        /// URL of another gateway for the reconnect, if any.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        redirect: Option<String>,
    },
}

impl ServerFrame {
    /// Serializes the frame.
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("every frame has a JSON form")
    }
}

/// Subscribers of a topic, by connection.
pub type Members = BTreeMap<String, PresenceMember>;

/// Subscriber of a topic, as shown to others.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PresenceMember {
    /// User of the connection.
    pub user: String,
    /// Device of the connection.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub device: String,
    /// Metadata: a JSON object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub meta: Option<Arc<RawValueEq>>,
}

/// Frame from a client. Unknown fields are ignored. Raw fields are checked by the frame types that
/// use them, so a wrong one spoils no other frame.
#[derive(Debug, Deserialize)]
pub struct ClientFrame<'a> {
    /// Type of the frame.
    #[serde(rename = "type")]
    pub kind: std::borrow::Cow<'a, str>,
    /// Id of the request, which answers repeat as `re`.
    #[serde(borrow, default)]
    pub id: Option<&'a RawValue>,
    /// In `ack`: the client has received every push up to this number.
    #[serde(default)]
    pub seq: Option<u64>,
    /// In `ack`: position up to which the client confirms its inbox.
    #[serde(borrow, default)]
    pub inbox: Option<&'a RawValue>,
    /// In `connect`: device.
    #[serde(default)]
    pub device: Option<String>,
    /// In `connect`: user, if no client authentication is configured.
    #[serde(default)]
    pub user: Option<String>,
    /// In `connect` and `refresh`: token.
    #[serde(default)]
    pub token: Option<String>,
    /// In `connect`: topics for the new connection.
    #[serde(default)]
    pub topics: Option<Vec<String>>,
    /// In `follow` and `unfollow`: users.
    #[serde(default)]
    pub users: Option<Vec<String>>,
    /// In `subscribe`: whether the client gets the other subscribers, too.
    #[serde(default)]
    pub presence: bool,
    /// In `send`: name of the message, a string.
    #[serde(borrow, default)]
    pub event: Option<&'a RawValue>,
    /// In `send`: payload. In `ack`: answer to the message. Any JSON.
    #[serde(borrow, default)]
    pub data: Option<&'a RawValue>,
    /// In `connect`: metadata of the connection.
    #[serde(borrow, default)]
    pub meta: Option<&'a RawValue>,
    /// In `connect`: position to resume from.
    #[serde(default)]
    pub resume: Option<ResumeFrom>,
    /// In `connect`: wanted interval of pings, in ms.
    #[serde(borrow, default)]
    pub heartbeat_ms: Option<&'a RawValue>,
    /// In `connect`: whether the client wants the frames `subscribed` and `unsubscribed`.
    #[serde(borrow, default)]
    pub topic_events: Option<&'a RawValue>,
    /// In `connect`: whether the client answers calls.
    #[serde(borrow, default)]
    pub calls: Option<&'a RawValue>,
    /// In `connect`: whether the connection follows all of its streams.
    #[serde(borrow, default)]
    pub recover: Option<&'a RawValue>,
    /// In `connect` and `subscribe`: whether the client has had these streams before.
    #[serde(borrow, default)]
    pub returning: Option<&'a RawValue>,
    /// In `connect`: position in the inbox, or `confirmed`.
    #[serde(borrow, default)]
    pub inbox_since: Option<&'a RawValue>,
    /// In `connect`: number of earlier messages of the inbox.
    #[serde(borrow, default)]
    pub inbox_last: Option<&'a RawValue>,
    /// In `connect` and `subscribe`: positions in topics. Also `null` asks for their streams.
    #[serde(borrow, default, deserialize_with = "present")]
    pub since: Option<&'a RawValue>,
    /// In `connect` and `subscribe`: number of earlier messages of each topic, or `null`.
    #[serde(borrow, default, deserialize_with = "present")]
    pub last: Option<&'a RawValue>,
    /// In `send`: trace context.
    #[serde(borrow, default)]
    pub traceparent: Option<&'a RawValue>,
    /// In `send`: further part of that context.
    #[serde(borrow, default)]
    pub tracestate: Option<&'a RawValue>,
    /// In `ack`: reasons for lacking replies, by `seq`.
    #[serde(borrow, default)]
    pub errors: Option<&'a RawValue>,
}

/// Position of a client before it lost its connection.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct ResumeFrom {
    /// Resume token from its last `welcome`.
    pub token: String,
    /// `seq` of the last push that it has; 0: none.
    #[serde(default)]
    pub seq: u64,
}
