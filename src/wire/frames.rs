//! Frame types of all links of the internal protocol.
//!
//! | link | from the caller | to the caller |
//! |---|---|---|
//! | start of every link | [`Hello`] | [`HelloAnswer`] |
//! | control, leases | [`RequestFrame`](super::request::RequestFrame) | [`Reply`] |
//! | watch | [`WatcherFrame`] | [`WatchMessage`] |
//! | segment of changes | [`SegmentRequest`] | [`SegmentAnswer`] |
//! | deliveries | [`DeliveryBatch`] | [`BatchResults`] |
//! | queries | [`GatewayRequest`] | [`GatewayResponse`] |
//! | store | [`StoreRequest`] | [`StoreResponse`] |

use postcard::{Result, take_from_bytes, to_extend};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use switchboard_runtime::net::framed::Frame;

use super::delivery::{BatchResults, DeliveryBatch};
use super::pages::{PackedPage, PageRequest};
use super::peer::{
    GatewayRequest, GatewayResponse, Hello, HelloAnswer, Leader, Response, Term, WatchFrame,
};
use super::segments::{SegmentAnswer, SegmentRequest};
use super::store_link::{StoreRequest, StoreResponse};
use super::tagged;
use super::watch::{
    AppChanges, KeyChanges, LastSeenAnswer, LastSeenRequest, MemberRuleChanges, Revocations,
    RuleChanges, WatchAnswer, WatchRequest,
};

/// Id of the last answer of a process that stops as planned. The process has answered all requests
/// of the link that it has carried out.
pub const STOP_NOTICE: u64 = 0;

/// Content of a variant that only holds its number, because postcard numbers variants by their
/// position. No value has this type, so such a frame is neither written nor read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reserved {}

/// Implements [`Frame`] for types that have the same pair of functions to write and to read them.
macro_rules! frames {
    ($append:path, $take:path; $($stream:literal: $($frame:ty),+;)+) => {$($(
        impl Frame for $frame {
            const STREAM: &'static str = $stream;

            fn append_to(&self, bytes: Vec<u8>) -> Result<Vec<u8>> {
                $append(self, bytes)
            }

            fn take_from(bytes: &[u8]) -> Result<(Self, &[u8])> {
                $take(bytes)
            }
        }
    )+)+};
}

frames! {
    to_extend, take_from_bytes;
    "hello": Hello, HelloAnswer;
    "control": Reply;
    "watch": SegmentRequest, SegmentAnswer;
    "store": StoreRequest, StoreResponse;
}

frames! {
    tagged::append, tagged::take;
    "link": DeliveryBatch, BatchResults;
    "queries": GatewayRequest, GatewayResponse;
}

/// Answer of a directory node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Reply {
    /// The answer itself.
    pub response: Response,
    /// Term of the node.
    pub term: Term,
}

// First bytes of the frames of a watch. No variant of `WatchFrame` or `WatchRequest` has such a
// number, so those two need no marker.
const LEADER: u8 = 127;
const REVOCATIONS: u8 = 126;
const KEYS: u8 = 125;
const APPS: u8 = 124;
const ANSWER: u8 = 123;
const RULES: u8 = 122;
const MEMBER_RULES: u8 = 121;
const PAGE: u8 = 120;
const LAST_SEEN: u8 = 119;
const WEBHOOKS_PAUSED: u8 = 118;

/// Frame from a node to a watcher.
#[derive(Debug, Clone, PartialEq)]
pub enum WatchMessage {
    /// Snapshot, change or progress of the directory.
    Directory(WatchFrame),
    /// Elected leader.
    Leader(Leader),
    /// Revoked tokens.
    Revocations(Revocations),
    /// Keys of services.
    Keys(KeyChanges),
    /// Apps.
    Apps(AppChanges),
    /// Answer to a request of the watcher.
    Answer(WatchAnswer),
    /// Message rules and their store.
    Rules(RuleChanges),
    /// Member rules.
    MemberRules(MemberRuleChanges),
    /// Page of a load.
    Page(PackedPage),
    /// Answer to a stamp with users.
    LastSeen(LastSeenAnswer),
    /// Whether the webhooks of apps are paused. A watch begins without a pause, and learns of one
    /// before the apps.
    WebhooksPaused(bool),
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
            Self::Leader(leader) => to_extend(&(LEADER, leader), bytes),
            Self::Revocations(revocations) => to_extend(&(REVOCATIONS, revocations), bytes),
            Self::Keys(changes) => to_extend(&(KEYS, changes), bytes),
            Self::Apps(changes) => to_extend(&(APPS, changes), bytes),
            Self::Answer(answer) => to_extend(&(ANSWER, answer), bytes),
            Self::Rules(changes) => to_extend(&(RULES, changes), bytes),
            Self::MemberRules(changes) => to_extend(&(MEMBER_RULES, changes), bytes),
            Self::Page(page) => to_extend(&(PAGE, page), bytes),
            Self::LastSeen(answer) => to_extend(&(LAST_SEEN, answer), bytes),
            Self::WebhooksPaused(is_paused) => to_extend(&(WEBHOOKS_PAUSED, is_paused), bytes),
        }
    }

    fn take_from(bytes: &[u8]) -> Result<(Self, &[u8])> {
        match bytes {
            [LEADER, leader @ ..] => take_as(Self::Leader, leader),
            [REVOCATIONS, revocations @ ..] => take_as(Self::Revocations, revocations),
            [KEYS, changes @ ..] => take_as(Self::Keys, changes),
            [APPS, changes @ ..] => take_as(Self::Apps, changes),
            [ANSWER, answer @ ..] => take_as(Self::Answer, answer),
            [RULES, changes @ ..] => take_as(Self::Rules, changes),
            [MEMBER_RULES, changes @ ..] => take_as(Self::MemberRules, changes),
            [PAGE, page @ ..] => take_as(Self::Page, page),
            [LAST_SEEN, answer @ ..] => take_as(Self::LastSeen, answer),
            [WEBHOOKS_PAUSED, is_paused @ ..] => take_as(Self::WebhooksPaused, is_paused),
            frame => take_as(Self::Directory, frame),
        }
    }
}

/// Frame from a watcher to its node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WatcherFrame {
    /// Stamp, lookup or change of the filter.
    Request(WatchRequest),
    /// Request for pages of a load.
    Page(PageRequest),
    /// Stamp with users who are offline.
    LastSeen(LastSeenRequest),
}

impl From<WatchRequest> for WatcherFrame {
    fn from(request: WatchRequest) -> Self {
        Self::Request(request)
    }
}

impl Frame for WatcherFrame {
    const STREAM: &'static str = WatchMessage::STREAM;

    fn append_to(&self, bytes: Vec<u8>) -> Result<Vec<u8>> {
        match self {
            Self::Request(request) => to_extend(request, bytes),
            Self::Page(request) => to_extend(&(PAGE, request), bytes),
            Self::LastSeen(request) => to_extend(&(LAST_SEEN, request), bytes),
        }
    }

    fn take_from(bytes: &[u8]) -> Result<(Self, &[u8])> {
        match bytes {
            [PAGE, request @ ..] => take_as(Self::Page, request),
            [LAST_SEEN, request @ ..] => take_as(Self::LastSeen, request),
            request => take_as(Self::Request, request),
        }
    }
}

/// Reads the contents of an enum's variant.
fn take_as<T: DeserializeOwned, E>(variant: fn(T) -> E, bytes: &[u8]) -> Result<(E, &[u8])> {
    take_from_bytes(bytes).map(|(contents, rest)| (variant(contents), rest))
}
