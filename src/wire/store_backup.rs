//! Requests that read all messages out of the embedded store, and put saved ones back.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use switchboard_directory::Stream;

use crate::stored::{Entry, Position};

/// Request for one page of all messages of a store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Export {
    /// Generation of the store, the same for all pages.
    pub generation: u32,
    /// Start of the page.
    pub from: ExportCursor,
}

/// Place among all messages: streams in the order of their keys, each from its newest message back.
/// The default is the start.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExportCursor {
    /// Key of a stream, without the generation of the store.
    pub key: Arc<str>,
    /// Largest offset in that stream that is still due.
    pub offset: u64,
}

/// Answer to an [`Export`]. A page may be empty and still have a next one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExportPage {
    /// Keys of streams, without the generation of the store, each with some of its messages.
    pub parts: Vec<(Arc<str>, StreamPart)>,
    /// Start of the next page, if there is one.
    pub next: Option<ExportCursor>,
}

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
