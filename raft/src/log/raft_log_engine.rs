//! Log engine on the `raft-log` crate: files of a limited size, with each record appended to the
//! newest.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::sync_channel;
use std::time::Duration;

use raft_log::api::raft_log_writer::RaftLogWriter;
use raft_log::codeq::Span;
use raft_log::{RaftLog, Segment};

use super::engine::{
    AfterFlush, Engine, Entries, FlushCompletion, FlushRest, LogState, Record, RecoveryError,
};
use super::raft_log_types::{FlushCallback, RaftLogTypes};
use super::record::{DiskLogId, DiskPayload};
use super::recovery;
use crate::counters::LogCounters;
use crate::settings::Limits;

/// Upper bound for the bytes that the records of a small append add to its entries.
const RECORDS_BYTES_MAX: usize = 64 << 10;

pub(super) struct RaftLogEngine {
    log: RaftLog<RaftLogTypes>,
    /// Offset behind the last record, counted over all files that ever existed.
    end: u64,
    /// Offset of the newest file.
    file_start: u64,
    file_bytes_max: usize,
    newest: RecentEntries,
}

/// Entries that can't be read from a file yet: those of the newest file, which `raft-log` never
/// reads, and those of full files until a flush has passed them on.
///
/// `raft-log` has a cache of its own for them, but decides by log ids what may leave that cache:
/// everything that is not above the last entry of the file before. After a truncation into that
/// file, new entries may well have lower ids, and would then be found nowhere. The bytes of an
/// entry are shared with that cache and with the window.
#[derive(Default)]
struct RecentEntries {
    /// In the order of their indices.
    entries: VecDeque<(DiskLogId, DiskPayload)>,
    /// Entries below this index are in full files.
    full_below: u64,
    /// Entries below this index were in full files when the last flush began. Flushes are awaited
    /// one by one.
    flushing_below: u64,
}

impl RecentEntries {
    /// Number of entries below an index.
    fn position(&self, index: u64) -> usize {
        self.entries.partition_point(|(id, _)| id.index < index)
    }

    fn truncate_from(&mut self, index: u64) {
        self.entries.truncate(self.position(index));
        self.full_below = self.full_below.min(index);
        self.flushing_below = self.flushing_below.min(index);
    }

    fn file_is_full(&mut self) {
        if let Some((last, _)) = self.entries.back() {
            self.full_below = last.index + 1;
        }
    }

    fn flush(&mut self) {
        self.entries.drain(..self.position(self.flushing_below));
        self.flushing_below = self.full_below;
    }
}

impl RaftLogEngine {
    pub(super) fn open(
        dir: &Path,
        durable: Option<u64>,
        limits: &Limits,
        counters: &LogCounters,
    ) -> Result<RaftLogEngine, RecoveryError> {
        let fail = |source| RecoveryError::Io {
            path: dir.to_owned(),
            source,
        };
        let damaged = |what: String| RecoveryError::Damaged {
            file: dir.to_owned(),
            offset: None,
            what,
        };

        let found = recovery::prepare(dir, durable)?;
        counters.cut(found.cut);

        let log = open(dir, limits.log_chunk_bytes).map_err(|e| match e.kind() {
            io::ErrorKind::WouldBlock => fail(e),
            _ => damaged(e.to_string()),
        })?;
        let newest = RecentEntries {
            entries: found.newest,
            ..RecentEntries::default()
        };
        Ok(RaftLogEngine {
            file_start: log.stat().open_chunk.global_start,
            file_bytes_max: limits.log_chunk_bytes,
            log,
            end: found.end,
            newest,
        })
    }
}

impl Engine for RaftLogEngine {
    fn log_state(&self) -> LogState {
        let state = self.log.log_state();
        LogState {
            vote: state.vote().copied(),
            last: state.last().copied(),
            committed: state.committed().copied(),
            purged: state.purged().copied(),
            owner: state.user_data,
        }
    }

    fn write(&mut self, record: Record) -> io::Result<()> {
        let written = match record {
            Record::Owner(owner) => self.log.save_user_data(Some(owner))?,
            Record::Vote(vote) => self.log.save_vote(vote)?,
            Record::Append(entries) => return self.append(entries),
            Record::TruncateFrom(index) => {
                self.newest.truncate_from(index);
                self.log.truncate(index)?
            }
            Record::PurgeUpto(upto) => self.log.purge(upto)?,
            Record::Committed(id) => self.log.commit(id)?,
        };
        self.wrote(&written);
        Ok(())
    }

    fn flush(&mut self, sync: bool) -> io::Result<FlushCompletion> {
        let (to, flushed) = sync_channel(1);
        let rest = self.flush_then(sync, Box::new(move |outcome| drop(to.send(outcome))));
        rest();

        Ok(Box::new(move || {
            flushed.recv().expect("every flush has an outcome")?;
            Ok(())
        }))
    }

    /// Purged files are removed only after a sync, so that no restart finds a gap.
    fn flush_then(&mut self, sync: bool, then: AfterFlush) -> FlushRest {
        #[cfg(test)]
        let sync = sync && !super::tests::power_cut::without_sync();
        self.newest.flush();

        let callback = FlushCallback {
            then: Some(then),
            end: self.end,
        };
        // This fails only if the thread has ended, which this callback or the next one reports.
        if let Err(error) = self.log.flush(sync, Some(callback)) {
            tracing::error!(%error, "the log's flush thread has ended");
        }
        Box::new(|| ())
    }

    /// Records only go to a buffer, except for the one that fills a file and so creates the next.
    fn takes_at_once(&self, bytes: usize) -> bool {
        let in_file = self.end - self.file_start;
        in_file + ((bytes + RECORDS_BYTES_MAX) as u64) < self.file_bytes_max as u64
    }

    fn read(&self, range: Range<u64>) -> Entries<'_> {
        let purged = self
            .log
            .log_state()
            .purged()
            .map_or(0, |purged| purged.index + 1);
        let start = range.start.max(purged);
        let end = range.end.max(start);

        // The entries in memory are the end of the log, without a gap.
        let in_memory = self
            .newest
            .entries
            .front()
            .map_or(end, |(first, _)| first.index)
            .clamp(start, end);
        let newest = self
            .newest
            .entries
            .range(self.newest.position(in_memory)..self.newest.position(end));
        let in_files = self.log.read(start, in_memory);
        Box::new(in_files.chain(newest.cloned().map(Ok)))
    }

    fn end(&self) -> u64 {
        self.end
    }

    fn on_disk_bytes(&self) -> u64 {
        self.log.on_disk_size()
    }
}

impl RaftLogEngine {
    fn append(&mut self, entries: Vec<(DiskLogId, DiskPayload)>) -> io::Result<()> {
        for (id, payload) in entries {
            let written = self.log.append([(id, payload.clone())])?;
            self.newest.entries.push_back((id, payload));
            self.wrote(&written);
        }
        Ok(())
    }

    /// Counts a record. If its segment does not begin at the known end, a new file has begun, and
    /// the segment is the first one of that file.
    fn wrote(&mut self, written: &Segment) {
        if written.offset != self.end {
            self.newest.file_is_full();
            self.file_start = written.offset;
        }
        self.end = written.end().0;
    }
}

/// Opens the engine on prepared files.
fn open(dir: &Path, chunk_bytes: usize) -> io::Result<RaftLog<RaftLogTypes>> {
    let dir = dir
        .to_str()
        .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "the path is not UTF-8"))?;

    let mut config = raft_log::Config::new(dir);
    config.wal.chunk_max_size = Some(chunk_bytes);
    // The writer gathers records, and flushes them together.
    config.wal.flush_batch_wait = Some(Duration::ZERO);
    // The default reserves 64 MiB for every file that is replayed.
    config.wal.read_buffer_size = Some(1024 * 1024);
    // `recovery` has cut torn writes already, so whatever the engine can't read now is damage.
    config.wal.truncate_incomplete_record = Some(false);
    // The window is the cache. The engine keeps the entries of its newest file in any case.
    config.log_cache_max_items = Some(0);
    config.log_cache_capacity = Some(0);

    RaftLog::open(Arc::new(config))
}
