//! Interface of a log engine, which keeps records in one order and reports when they are durable.
//!
//! The window, the writer thread, group commit and openraft's traits are above this interface, and
//! the same for every engine. Below are `raft_log_engine` (the `raft-log` crate), `sled_engine`
//! (the `sled` crate) and `memory` for simulations.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use super::record::{DiskLogId, DiskPayload, DiskVote, Owner};
use crate::settings::LogEngine;

/// Single values of a log, as of the last record written.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct LogState {
    pub(super) vote: Option<DiskVote>,
    /// Last entry, or the last purged one if there is no entry.
    pub(super) last: Option<DiskLogId>,
    pub(super) committed: Option<DiskLogId>,
    pub(super) purged: Option<DiskLogId>,
    pub(super) owner: Option<Owner>,
}

impl LogState {
    /// Whether neither a vote nor an entry was ever stored.
    pub(super) fn is_pristine(&self) -> bool {
        self.vote.is_none() && self.last.is_none()
    }
}

/// Record to be written. The caller has checked it against the log state.
#[cfg_attr(feature = "simulation", derive(Clone))]
pub(super) enum Record {
    Owner(Owner),
    Vote(DiskVote),
    /// Entries that follow the last one without a gap.
    Append(Vec<(DiskLogId, DiskPayload)>),
    /// Removes this entry and all after it. There is at least one.
    TruncateFrom(u64),
    /// Removes this entry and all before it. The index may lie beyond the last entry.
    PurgeUpto(DiskLogId),
    Committed(DiskLogId),
}

/// Waits for a flush that has begun. The engine can be read meanwhile.
pub(super) type FlushCompletion = Box<dyn FnOnce() -> io::Result<()> + Send>;

/// Takes the outcome of a flush: the end of the log that it has reached.
pub(super) type AfterFlush = Box<dyn FnOnce(io::Result<u64>) + Send>;

/// Part of a flush that the caller's thread has to do. The engine can be read meanwhile.
pub(super) type FlushRest = Box<dyn FnOnce() + Send>;

/// Entries in order, as they are read.
pub(super) type Entries<'a> = Box<dyn Iterator<Item = io::Result<(DiskLogId, DiskPayload)>> + 'a>;

/// Storage of one log. After an error nothing is retried: the log is dropped and its process ends.
pub(super) trait Engine: Send {
    fn log_state(&self) -> LogState;

    /// Adds a record behind all earlier ones. A durable record implies that every one before it is
    /// durable.
    fn write(&mut self, record: Record) -> io::Result<()>;

    /// Begins to pass everything written on to the system and, with `sync`, to make it survive a
    /// power cut.
    fn flush(&mut self, sync: bool) -> io::Result<FlushCompletion>;

    /// Like [`Self::flush`], with a call for the outcome. An engine with a thread of its own makes
    /// the call there, which saves the caller's thread a sleep.
    fn flush_then(&mut self, sync: bool, then: AfterFlush) -> FlushRest {
        let flushing = self.flush(sync);
        // A flush may write a record of its own, so the end is read after its start.
        let end = self.end();
        Box::new(move || then(flushing.and_then(|wait| wait()).map(|()| end)))
    }

    /// Whether entries of this size can be written, and their flush be begun, without a wait for
    /// the disk. That needs an engine with a thread of its own, and no flush in progress.
    fn takes_at_once(&self, _bytes: usize) -> bool {
        false
    }

    /// Takes a small step of tidying up, for which nobody waits. Returns whether there is more to
    /// do.
    fn tidy(&mut self) -> io::Result<bool> {
        Ok(false)
    }

    /// Entries of a range that were written, durable or not.
    fn read(&self, range: Range<u64>) -> Entries<'_>;

    /// End of the log: a number that grows with every write, and that is found again when the log
    /// is opened.
    fn end(&self) -> u64;

    /// Bytes that the log takes on disk now.
    fn on_disk_bytes(&self) -> u64;
}

/// Problem of a log, for the operator.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RecoveryError {
    /// The log is damaged.
    #[error("{file} is damaged{}: {what}", at(*.offset))]
    Damaged {
        file: PathBuf,
        offset: Option<u64>,
        what: String,
    },
    /// The system refused to read or write.
    #[error("{path}: {source}")]
    Io { path: PathBuf, source: io::Error },
}

fn at(offset: Option<u64>) -> String {
    offset.map_or_else(String::new, |offset| format!(" at byte {offset}"))
}

/// Directory of the log in a data directory. Each engine has its own, so that none ever opens
/// another's.
pub(crate) fn dir_in(data_dir: &Path, kind: LogEngine) -> PathBuf {
    data_dir.join(match kind {
        LogEngine::RaftLog => "log",
        LogEngine::Sled => "log-sled",
        #[cfg(feature = "simulation")]
        LogEngine::Memory => "log-memory",
    })
}
