//! Frame types of all links of the internal protocol.
//!
//! | link | from the caller | to the caller |
//! |---|---|---|
//! | start of every link | [`Hello`] | [`HelloAnswer`] |
//! | control, leases | [`RequestFrame`](super::request::RequestFrame) | [`Reply`] |
//! | watch | [`WatchRequest`], before version 11 [`Stamp`] | [`WatchMessage`] |
//! | the same since version 16 | `watch_frames::WatcherFrame` | `watch_frames::NodeFrame` |
//! | segment of changes | [`SegmentRequest`] | [`SegmentAnswer`] |
//! | link | [`LinkRequest`] | [`LinkAnswer`] |
//! | queries | [`QueryRequest`] | [`QueryAnswer`] |
//! | store | [`StoreRequest`] | [`StoreResponse`] |

use postcard::{Result, take_from_bytes, to_extend};
use serde::de::DeserializeOwned;
use switchboard_runtime::net::framed::Frame;

pub use super::legacy::forms::DeliverFrame;
#[doc(hidden)]
pub use super::legacy::{LinkAnswer, LinkRequest, QueryAnswer, QueryRequest};
use super::peer::{
    Deliver, Delivered, GatewayRequest, GatewayResponse, Hello, HelloAnswer, LEADER_FRAME, Leader,
    Response, Stamp, Term, WatchFrame,
};
use super::segments::{SegmentAnswer, SegmentRequest};
use super::store_link::{StoreRequest, StoreResponse};
use super::watch::{
    ANSWER_FRAME, APPS_FRAME, AppChanges, KEYS_FRAME, KeyChanges, MEMBER_RULES_FRAME,
    MemberRuleChanges, REVOCATIONS_FRAME, RULES_FRAME, Revocations, RuleChanges, WatchAnswer,
    WatchRequest,
};

/// Id of the last answer of a process that stops as planned. The process has answered all requests
/// of the link that it has carried out. From the store since version 14, from gateways since 16.
pub const STOP_NOTICE: u64 = 0;

/// Implements [`Frame`] for types whose frames are their plain postcard form.
macro_rules! plain_frames {
    ($($stream:literal: $($frame:ty),+;)+) => {$($(
        impl Frame for $frame {
            const STREAM: &'static str = $stream;

            fn append_to(&self, bytes: Vec<u8>) -> Result<Vec<u8>> {
                to_extend(self, bytes)
            }

            fn take_from(bytes: &[u8]) -> Result<(Self, &[u8])> {
                take_from_bytes(bytes)
            }
        }
    )+)+};
}

plain_frames! {
    "hello": Hello, HelloAnswer;
    "watch": Stamp, WatchRequest, SegmentRequest, SegmentAnswer;
    "link": Deliver, Delivered;
    "queries": GatewayRequest, GatewayResponse;
    "store": StoreRequest, StoreResponse;
}

/// Reads the contents of an enum's variant.
fn take_as<T: DeserializeOwned, E>(variant: fn(T) -> E, bytes: &[u8]) -> Result<(E, &[u8])> {
    take_from_bytes(bytes).map(|(contents, rest)| (variant(contents), rest))
}

/// Answer of a directory node.
#[derive(Debug, Clone, PartialEq)]
pub struct Reply {
    /// The answer itself.
    pub response: Response,
    /// Term of the node. `None` for releases that do not send it.
    pub term: Option<Term>,
}

impl Frame for Reply {
    const STREAM: &'static str = "control";

    fn append_to(&self, bytes: Vec<u8>) -> Result<Vec<u8>> {
        let bytes = to_extend(&self.response, bytes)?;
        match &self.term {
            Some(term) => to_extend(term, bytes),
            None => Ok(bytes),
        }
    }

    fn take_from(bytes: &[u8]) -> Result<(Self, &[u8])> {
        let (response, rest) = take_from_bytes(bytes)?;
        let (term, rest) = if rest.is_empty() {
            (None, rest)
        } else {
            take_as(Some, rest)?
        };
        Ok((Self { response, term }, rest))
    }
}

/// Frame from a node to a watcher.
#[derive(Debug, Clone, PartialEq)]
pub enum WatchMessage {
    /// Snapshot, change or progress of the directory.
    Directory(WatchFrame),
    /// Elected leader. Since version 4.
    Leader(Leader),
    /// Revoked tokens. Since version 5.
    Revocations(Revocations),
    /// Keys of services. Since version 6.
    Keys(KeyChanges),
    /// Apps. Since version 7.
    Apps(AppChanges),
    /// Answer to a request of the watcher. Since version 11.
    Answer(WatchAnswer),
    /// Message rules and their store. Since version 13.
    Rules(RuleChanges),
    /// Member rules. Since version 15.
    MemberRules(MemberRuleChanges),
}

impl From<WatchFrame> for WatchMessage {
    fn from(frame: WatchFrame) -> Self {
        Self::Directory(frame)
    }
}

impl Frame for WatchMessage {
    const STREAM: &'static str = "watch";

    fn append_to(&self, bytes: Vec<u8>) -> Result<Vec<u8>> {
        match self {
            Self::Directory(frame) => to_extend(frame, bytes),
            Self::Leader(leader) => to_extend(&(LEADER_FRAME, leader), bytes),
            Self::Revocations(revocations) => to_extend(&(REVOCATIONS_FRAME, revocations), bytes),
            Self::Keys(changes) => to_extend(&(KEYS_FRAME, changes), bytes),
            Self::Apps(changes) => to_extend(&(APPS_FRAME, changes), bytes),
            Self::Answer(answer) => to_extend(&(ANSWER_FRAME, answer), bytes),
            Self::Rules(changes) => to_extend(&(RULES_FRAME, changes), bytes),
            Self::MemberRules(changes) => to_extend(&(MEMBER_RULES_FRAME, changes), bytes),
        }
    }

    fn take_from(bytes: &[u8]) -> Result<(Self, &[u8])> {
        match bytes {
            [LEADER_FRAME, leader @ ..] => take_as(Self::Leader, leader),
            [REVOCATIONS_FRAME, revocations @ ..] => take_as(Self::Revocations, revocations),
            [KEYS_FRAME, changes @ ..] => take_as(Self::Keys, changes),
            [APPS_FRAME, changes @ ..] => take_as(Self::Apps, changes),
            [ANSWER_FRAME, answer @ ..] => take_as(Self::Answer, answer),
            [RULES_FRAME, changes @ ..] => take_as(Self::Rules, changes),
            [MEMBER_RULES_FRAME, changes @ ..] => take_as(Self::MemberRules, changes),
            frame => take_as(Self::Directory, frame),
        }
    }
}

/// Frame from a node whose newest version is below 8. Such a node writes the leader as an `Option`,
/// although watchers of its own release read a plain [`Leader`].
#[derive(Debug, Clone, PartialEq)]
pub struct EarlierWatchMessage(pub WatchMessage);

impl Frame for EarlierWatchMessage {
    const STREAM: &'static str = WatchMessage::STREAM;

    fn append_to(&self, bytes: Vec<u8>) -> Result<Vec<u8>> {
        match &self.0 {
            WatchMessage::Leader(leader) => to_extend(&(LEADER_FRAME, Some(leader)), bytes),
            message => message.append_to(bytes),
        }
    }

    fn take_from(bytes: &[u8]) -> Result<(Self, &[u8])> {
        const SOME: u8 = 1;
        let (message, rest) = match bytes {
            [LEADER_FRAME, SOME, leader @ ..] => take_as(WatchMessage::Leader, leader)?,
            message => WatchMessage::take_from(message)?,
        };
        Ok((Self(message), rest))
    }
}
