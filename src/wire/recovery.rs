//! Answers of a client's old gateway to its new one. They travel [tagged](crate::tagged).

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use switchboard_directory::Revision;

use crate::ask::TopicDecisions;
use crate::client::{PushTail, tagged_tails};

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
    /// Earlier messages that the client has received by now. Some of them may still be on their way
    /// a second time. This does not matter if the client resumes at another gateway.
    #[serde(skip)]
    pub before: Vec<Arc<PushTail>>,
}

/// State of a client that follows it to its next connection.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClientState {
    /// Whether a push for the client is missing in its replay.
    pub has_missed: bool,
    /// Decisions about its topics.
    pub decisions: TopicDecisions,
}
