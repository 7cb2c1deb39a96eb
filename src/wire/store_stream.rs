//! Frames between a process and the node with the embedded message store. Since version 13.

use serde::{Deserialize, Serialize};
use switchboard_directory::Stream;

use crate::stored::{Append, Link, Page, Read, StoreError};

/// State of the store's file. A file that does not contain a reported state was rolled back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommitMark {
    /// Random id, drawn each time that the file is opened.
    pub incarnation: u64,
    /// Number of commits in that incarnation.
    pub commit: u64,
}

/// Request to the embedded store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreRequest {
    /// Number that the answer repeats.
    pub id: u64,
    /// Latest mark that the caller has received.
    pub seen: Option<CommitMark>,
    /// Work for the store.
    pub operation: StoreOperation,
}

/// Work for the embedded store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum StoreOperation {
    /// Exchanges marks, and nothing else.
    Check,
    /// Appends messages in this order.
    Append(Vec<Append>),
    /// Reads a part of a stream.
    Read(Read),
    /// Deletes the messages of a stream.
    Delete(Stream),
}

/// Answer to a [`StoreRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreResponse {
    /// Number of the request.
    pub id: u64,
    /// Outcome, with a mark that includes it.
    pub result: Result<(StoreOutcome, CommitMark), StoreError>,
}

/// Outcome of a [`StoreOperation`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum StoreOutcome {
    /// To `Check`.
    Checked,
    /// To `Append`: one result for each message.
    Appended(Vec<Result<Link, StoreError>>),
    /// To `Read`. The read of a new stream fails if there is no room for its head.
    Read(Result<Page, StoreError>),
    /// To `Delete`: number of deleted messages.
    Deleted(u64),
}
