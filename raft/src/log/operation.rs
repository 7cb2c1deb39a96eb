//! Operations that wait in the queue of the log's writer.

use std::io;

use openraft::storage::IOFlushed;
use tokio::sync::oneshot;

use super::record::{DiskLogId, DiskPayload, DiskVote};
use crate::entry::TypeConfig;

/// Sender for the outcome of one operation.
pub(super) type OutcomeSender = oneshot::Sender<io::Result<()>>;

pub(super) enum Operation {
    Vote(DiskVote, OutcomeSender),
    Append(NewEntries, IOFlushed<TypeConfig>),
    TruncateAfter(Option<DiskLogId>, OutcomeSender),
    Purge(DiskLogId),
    Committed(DiskLogId),
    /// Makes all earlier operations durable.
    Sync(OutcomeSender),
    /// Closes the engine. Dropping every sender does the same.
    Close,
    /// Stalls the disk until the other end is dropped.
    #[cfg(test)]
    Stall(std::sync::mpsc::Receiver<()>),
}

/// Entries to append.
pub(super) struct NewEntries {
    /// Commit mark that precedes them, and shares their write.
    pub(super) committed: Option<DiskLogId>,
    pub(super) records: Vec<(DiskLogId, DiskPayload)>,
    pub(super) bytes: usize,
}
