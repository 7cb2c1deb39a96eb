//! Frames between a process and the node with the embedded message store. Since version 13.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use switchboard_directory::Stream;

pub use crate::frames::STOP_NOTICE;
use crate::store_backup::{Export, ExportPage, Import, ImportCounts};
use crate::store_copy::{CopyRequest, CopyState};
use crate::stored::{Append, Link, Page, Position, Read, StoreError, Usage};
use crate::survey::{Survey, SurveyQuery};
use crate::versions::{STORE_BACKUPS, STORE_MOVES, STORE_SHARES, STORE_USAGE};

/// State of the store's file. A file that does not contain a reported state was rolled back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpoint {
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
    /// Latest checkpoint that the caller has received.
    pub seen: Option<Checkpoint>,
    /// Work for the store.
    pub operation: StoreOperation,
}

/// Work for the embedded store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum StoreOperation {
    /// Exchanges checkpoints, and nothing else.
    Check,
    /// Appends messages in this order.
    Append(Vec<Append>),
    /// Reads a part of a stream.
    Read(Read),
    /// Deletes the messages of a stream.
    Delete(Stream),
    /// Form of `Append` on a stream, with the account of each message. Since version 14.
    AppendFor(Vec<u32>, Vec<Append>),
    /// Takes a step of a survey. Since version 14.
    Survey(SurveyQuery),
    /// Reads a page of all messages. Since version 14.
    Export(Export),
    /// Inserts saved messages. Since version 14.
    Import(Vec<Import>),
    /// Reads the use of the room. Since version 14.
    Usage,
    /// Begins, feeds or reports a copy of the store. Its answer has no valid checkpoint. Since
    /// version 14.
    Copy(CopyRequest),
    /// Finds the first message of a stream since the store was opened. Its answer has no valid
    /// checkpoint. Since version 14.
    FirstAppend {
        /// Key of the stream.
        key: Arc<str>,
        /// Incarnation that has to precede the current one.
        after: u64,
    },
}

impl StoreOperation {
    /// Form for a stream to a node of this version; `None` if that version lacks the operation.
    pub fn sent(self, version: u8) -> Option<Self> {
        match self {
            Self::Append(appends) if version >= STORE_SHARES => Some(Self::AppendFor(
                appends.iter().map(|append| append.account).collect(),
                appends,
            )),
            Self::Survey(_) if version < STORE_SHARES => None,
            Self::Export(_) | Self::Import(_) if version < STORE_BACKUPS => None,
            Self::Usage if version < STORE_USAGE => Some(Self::Check),
            Self::Copy(_) | Self::FirstAppend { .. } if version < STORE_MOVES => None,
            other => Some(other),
        }
    }

    /// Operation as it was before [`Self::sent`].
    pub fn received(self) -> Self {
        let Self::AppendFor(accounts, mut appends) = self else {
            return self;
        };

        for (append, account) in appends.iter_mut().zip(accounts) {
            append.account = account;
        }
        Self::Append(appends)
    }
}

/// Answer to a [`StoreRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreResponse {
    /// Number of the request.
    pub id: u64,
    /// Outcome, with a checkpoint that includes it.
    pub result: Result<(StoreOutcome, Checkpoint), StoreError>,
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
    /// To `Survey`.
    Surveyed(Survey),
    /// To `Export`.
    Exported(ExportPage),
    /// To `Import`.
    Imported(ImportCounts),
    /// To `Usage`.
    Usage(Usage),
    /// To `Copy`.
    Copy(CopyState),
    /// To `FirstAppend`.
    FirstAppend(FirstAppend),
}

/// First message of a stream since the store was opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum FirstAppend {
    /// The stream has got no message.
    None,
    /// The message follows this position.
    After(Position),
    /// The store does not know any more, or was opened more than once.
    Unknown,
}
