//! Requests that put the messages of a backup of messages into the embedded store.

use serde::{Deserialize, Serialize};
use switchboard_directory::Stream;

use crate::stored::{Entry, Position};

/// Some messages of one stream. Backups have this form on disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamPart {
    /// Head of the stream when the part was read.
    pub head: Position,
    /// Messages, the newest first.
    pub entries: Vec<Entry>,
}

/// Saved messages for a stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Import {
    /// Stream with its present limits.
    pub stream: Stream,
    /// Messages with their original links.
    pub part: StreamPart,
}

/// Numbers of imported messages, by their results.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportCounts {
    /// Messages that were inserted.
    pub restored: u64,
    /// Messages that their stream had already.
    pub present: u64,
    /// Messages beyond the age, count or size of their stream.
    pub expired: u64,
    /// Messages whose offset another message has.
    pub conflicting: u64,
    /// Messages for which the store had no room.
    pub without_room: u64,
    /// Reason of the first of these.
    pub room_error: Option<String>,
}
