//! Frames between a process and the node with the embedded message store.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use switchboard_directory::Stream;

use crate::frames::Reserved;
use crate::store_backup::{Export, ExportPage, Import, ImportCounts};
use crate::store_copy::{CopyRequest, CopyState};
use crate::stored::{Append, Link, Page, Position, Read, StoreError, Usage};
use crate::survey::{Survey, SurveyQuery};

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
    /// Reserved number.
    Reserved1(Reserved),
    /// Reads a part of a stream.
    Read(Read),
    /// Deletes the messages of a stream.
    Delete(Stream),
    /// Appends messages in this order.
    Append(#[serde(with = "with_accounts")] Vec<Append>),
    /// Takes a step of a survey.
    Survey(SurveyQuery),
    /// Reads a page of all messages.
    Export(Export),
    /// Inserts saved messages.
    Import(Vec<Import>),
    /// Reads the use of the room.
    Usage,
    /// Begins, feeds or reports a copy of the store. Its answer has no valid checkpoint.
    Copy(CopyRequest),
    /// Finds the first message of a stream since the store was opened. Its answer has no valid
    /// checkpoint.
    FirstAppend {
        /// Key of the stream.
        key: Arc<str>,
        /// Incarnation that has to precede the current one.
        after: u64,
    },
}

/// Form of appends on a link: the list of their accounts, and then the appends.
mod with_accounts {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use super::Append;

    pub(super) fn serialize<S: Serializer>(appends: &[Append], to: S) -> Result<S::Ok, S::Error> {
        let accounts: Vec<u32> = appends.iter().map(|append| append.account).collect();
        (accounts, appends).serialize(to)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<Append>, D::Error> {
        let (accounts, mut appends) = <(Vec<u32>, Vec<Append>)>::deserialize(from)?;
        for (append, account) in appends.iter_mut().zip(accounts) {
            append.account = account;
        }
        Ok(appends)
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
