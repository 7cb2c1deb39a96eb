//! Confirmations of inboxes, and the search for messages that lack one.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use switchboard_directory::Stream;

use crate::stored::Position;

/// Start of a stream, in place of a position: after the confirmed messages of an inbox.
pub const CONFIRMED: &str = "confirmed";

/// Whether a text that names the start of a stream is [`CONFIRMED`].
pub fn is_confirmed(start: &str) -> bool {
    start.trim().eq_ignore_ascii_case(CONFIRMED)
}

/// Request to confirm all messages of an inbox up to a position.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Confirmation {
    /// Inbox with its limits.
    pub stream: Stream,
    /// Position that the client has reached.
    pub position: Position,
}

/// State of the confirmations of an inbox.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Confirmed {
    /// Position up to which all messages are confirmed.
    pub position: Position,
    /// Number of retained messages after that position.
    pub unconfirmed: u64,
}

/// Some of the inboxes whose timers have run out.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OverduePage {
    /// The inboxes.
    pub inboxes: Vec<OverdueInbox>,
    /// Whether further timers may have run out.
    pub has_more: bool,
}

/// Inbox whose timer has run out.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OverdueInbox {
    /// Key of the stream, with the generation of its store.
    pub key: Arc<str>,
    /// End of the timer on the store's clock, in ms since 1970.
    pub due_ms: u64,
    /// `None` if the messages were deleted, or a longer delay applies by now.
    pub messages: Option<OverdueMessages>,
}

/// Messages of an inbox that were not confirmed in time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct OverdueMessages {
    /// Position of the newest of them.
    pub position: Position,
    /// Number of those that the inbox retains.
    pub count: u64,
}
