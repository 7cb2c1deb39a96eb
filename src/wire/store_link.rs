//! Frames between a process and the embedded message store of a directory node.

mod plain;

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use switchboard_directory::Stream;

use crate::frames::Reserved;
use crate::http::MessageStoreCompacted;
use crate::inbox::{Confirmation, Confirmed, OverdueInbox, OverduePage};
use crate::store_backup::{Import, ImportCounts};
use crate::stored::{Append, AppendedMessage, Link, Page, Position, Read, StoreError, Usage};
use crate::survey::{Survey, SurveyQuery};
pub use plain::PlainPage;

/// Field of the frames that is zero unless the node has the only copy of the store.
type Unused = [u64; 2];

/// Request to the embedded store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreRequest {
    /// Number that the answer repeats.
    pub id: u64,
    unused: Option<Unused>,
    /// Work for the store.
    pub operation: StoreOperation,
}

impl StoreRequest {
    /// Request with this number.
    pub fn new(id: u64, operation: StoreOperation) -> Self {
        Self {
            id,
            unused: None,
            operation,
        }
    }
}

/// Work for the embedded store. Every node answers `Disk`, `Erase` and `ReadSingleCopy`, and only
/// the leader the others.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum StoreOperation {
    /// Asks whether the node serves.
    Check,
    /// Reserved number.
    Reserved1(Reserved),
    /// Plain form of `Read`.
    PlainRead(Read),
    /// Deletes the messages of a stream.
    Delete(Stream),
    /// Plain form of `Append`.
    PlainAppend(#[serde(with = "with_accounts")] Vec<Append>),
    /// Takes a step of a survey.
    Survey(SurveyQuery),
    /// Reserved number.
    Reserved6(Reserved),
    /// Inserts saved messages.
    Import(Vec<Import>),
    /// Reads the use of the room.
    Usage,
    /// Reserved number.
    Reserved9(Reserved),
    /// Asks where a stream stood before a restart. No node knows.
    FirstAppend {
        /// Key of the stream.
        key: Arc<str>,
        /// Number of the restart.
        after: u64,
    },
    /// Reads the free space of the node.
    Disk,
    /// Reads a page of the store that only this node has.
    ReadSingleCopy {
        /// Key after which the page begins.
        after: Bytes,
    },
    /// Removes the records that are due, or else adds an entry without records to the log.
    Pad {
        /// Time since the erasure began, in ms. All rules from before that time apply.
        age_ms: u64,
    },
    /// Rewrites the file of the node and purges its log, or asks whether that is done.
    Erase {
        /// Random id of the erasure.
        id: u64,
    },
    /// Appends messages in this order.
    Append(#[serde(with = "with_all_fields")] Vec<Append>),
    /// Reads a part of a stream.
    Read(Read),
    /// Deletes the message at this position.
    DeleteMessage(Stream, Position),
    /// Confirms messages of inboxes.
    Confirm(Vec<Confirmation>),
    /// Finds inboxes whose timers have run out.
    Overdue {
        /// Maximum number of inboxes.
        count_max: u32,
    },
    /// Lets the timers of these inboxes go on.
    MarkReported(Vec<OverdueInbox>),
}

/// Form of appends on a link: each with its account and its delay.
mod with_all_fields {
    use serde::{Deserialize, Deserializer, Serializer};

    use super::Append;

    pub(super) fn serialize<S: Serializer>(appends: &[Append], to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(
            appends
                .iter()
                .map(|it| (it, it.account, it.unconfirmed_after_s)),
        )
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<Append>, D::Error> {
        let complete = |(append, account, unconfirmed_after_s)| Append {
            account,
            unconfirmed_after_s,
            ..append
        };
        Ok(Vec::deserialize(from)?.into_iter().map(complete).collect())
    }
}

/// Plain form of appends: the list of their accounts, and then the appends.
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
    result: Result<(StoreOutcome, Unused), StoreError>,
}

impl StoreResponse {
    /// Answer to the request with this number.
    pub fn new(id: u64, result: Result<StoreOutcome, StoreError>) -> Self {
        let result = result.map(|outcome| (outcome, Unused::default()));
        Self { id, result }
    }

    /// Outcome of the request.
    ///
    /// # Errors
    /// The reason why there is none.
    pub fn into_result(self) -> Result<StoreOutcome, StoreError> {
        self.result.map(|(outcome, mark)| match outcome {
            StoreOutcome::Checked if mark != Unused::default() => StoreOutcome::CheckedSingleCopy,
            outcome => outcome,
        })
    }
}

/// Outcome of a [`StoreOperation`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum StoreOutcome {
    /// To `Check`.
    Checked,
    /// To `PlainAppend`.
    PlainAppended(Vec<Result<Link, StoreError>>),
    /// To `PlainRead`.
    PlainRead(Result<PlainPage, StoreError>),
    /// To `Delete` and `DeleteMessage`: number of deleted messages.
    Deleted(u64),
    /// To `Survey`.
    Surveyed(Survey),
    /// Reserved number.
    Reserved5(Reserved),
    /// To `Import`.
    Imported(ImportCounts),
    /// To `Usage`.
    Usage(Usage),
    /// Reserved number.
    Reserved8(Reserved),
    /// To `FirstAppend`.
    FirstAppend(FirstAppend),
    /// To `Disk`.
    Disk(DiskSpace),
    /// To `ReadSingleCopy`.
    SingleCopy(SingleCopyPage),
    /// To `Pad`: whether the log has got the entry.
    Padded(bool),
    /// To `Erase`: sizes of the file, once the erasure has ended.
    Erased(Option<MessageStoreCompacted>),
    /// To `Append`: one result for each message.
    Appended(Vec<Result<AppendedMessage, StoreError>>),
    /// To `Read`. The read of a new stream fails if there is no room for its head.
    Read(Result<Page, StoreError>),
    /// To `Confirm`: one state for each inbox, or `None` if it has no such position.
    Confirmed(Vec<Option<Confirmed>>),
    /// To `Overdue`.
    Overdue(OverduePage),
    /// To `MarkReported`.
    Marked,
    /// To `Check`, from a store that is not replicated.
    #[serde(skip)]
    CheckedSingleCopy,
}

/// Place of a stream before a restart.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum FirstAppend {
    /// Reserved number.
    Reserved0(Reserved),
    /// Reserved number.
    Reserved1(Reserved),
    /// The store does not know.
    Unknown,
}

/// Space on the disk of a data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskSpace {
    /// Free bytes, as measured within the last second.
    pub free: u64,
    /// Bytes that the log needs free.
    pub reserve: u64,
}

impl DiskSpace {
    /// Free bytes beyond twice the reserve, which the store leaves to the log.
    pub fn spare(&self) -> i128 {
        i128::from(self.free) - 2 * i128::from(self.reserve)
    }
}

/// Records of a store that only one node has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SingleCopyPage {
    /// Records in the form of writes in the log.
    pub writes: Bytes,
    /// Whether no record follows.
    pub is_last: bool,
}

impl SingleCopyPage {
    /// Only page of a store without records.
    pub const END: Self = Self {
        writes: Bytes::new(),
        is_last: true,
    };
}
