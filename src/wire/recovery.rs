//! Answers of a client's old gateway to its new one. They travel [tagged](crate::tagged).

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use switchboard_directory::Revision;

use crate::client::{PushTail, tagged_tails};
use crate::delivery::ClientReply;
use crate::receipt::TargetStatus;
use crate::tagged::is_default;

/// Topics with which a client may resume.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ResumeOffer {
    /// Topics of the old connection.
    pub topics: Vec<Arc<str>>,
    /// Those of them whose subscribers are shown to the client.
    pub with_presence: Vec<Arc<str>>,
    /// Decisions about the topics so far.
    pub decisions: TopicDecisions,
    /// Topics whose decisions also allow presence.
    #[serde(skip_serializing_if = "is_default")]
    pub authorized_presence: Vec<Arc<str>>,
}

/// Messages that a client missed while it was detached.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Missed {
    /// Whether the list is complete. If not, the client starts without replay, and the list has
    /// only the messages to this client alone.
    pub complete: bool,
    /// Missed messages, in order.
    #[serde(with = "tagged_tails")]
    pub tails: Vec<Arc<PushTail>>,
    /// Senders that knew this revision have sent the client every broadcast.
    pub since: Revision,
    /// Broadcasts from senders with a revision older than this one came through an even earlier
    /// gateway; see [`ResumeTarget::known_at`](crate::peer::ResumeTarget::known_at).
    pub known_at: Revision,
    /// Digests of the ids of earlier messages, the newest first. Some of them may still be on their
    /// way a second time.
    #[serde(skip_serializing_if = "is_default")]
    pub before: Vec<u64>,
}

/// State of a client that follows it to its next connection.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClientState {
    /// Whether a push for the client is missing in its replay.
    pub has_missed: bool,
    /// Decisions about its topics.
    pub decisions: TopicDecisions,
    /// Its messages with an idempotency key that may still be repeated.
    #[serde(skip_serializing_if = "is_default")]
    pub keyed: Vec<KeyedMessage>,
}

/// Message with an idempotency key, and its result at one connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyedMessage {
    /// Digest of its id.
    pub id: [u8; 16],
    /// Digest of its body, if the gateway still has it.
    pub body: Option<u64>,
    /// Time for which a repetition still counts as one, in ms.
    pub left_ms: u32,
    /// Status; `Timeout` for a message that was sent and has no result.
    pub status: TargetStatus,
    /// Answer of the client.
    #[serde(default, skip_serializing_if = "is_default")]
    pub reply: Option<ClientReply>,
}

/// Decisions about the topics of one client, by topic.
pub type TopicDecisions = BTreeMap<Arc<str>, TopicDecision>;

/// Decision about one topic of a client, beside the rights of its token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum TopicDecision {
    /// A service has subscribed the client.
    Subscribed,
    /// A service has unsubscribed the client.
    Unsubscribed,
    /// A further token or the authorization service has allowed the subscription.
    Authorized,
}
