//! Log engine on the `sled` crate: a tree of entries by index, and the state of the log as one
//! value.
//!
//! sled appends every change of its pages to one file, `db`. A start follows that file for as long
//! as it can read it, so it finds a state that existed once. That state may be an older one,
//! because sled takes damage for a torn write. It may also lack changes in the middle, because sled
//! skips what it can't read of a full segment. sled reports neither. Three measures make every such
//! loss visible:
//!
//! - Every entry has the checksum of the one before it (`stored`), so none can be missing or of
//!   another time.
//! - The log state has the checksum of the last entry, and a number that grows with every write:
//!   the end of this log.
//! - The end mark has the newest number that was durable. The log state must not be older.
//!
//! Three more make the log durable:
//!
//! - `flush` of sled 0.34 starts to write data, but syncs neither the length of the file nor the
//!   cache of the disk. So `fdatasync` follows.
//! - sled never syncs its values outside of `db` ("blobs"). So no value or page is long enough to
//!   become one.
//! - sled overwrites freed space as soon as newer data was written, before that data is durable. So
//!   there is never more than half a segment between two syncs.

mod errors;
mod stored;

use std::fs::File;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tracing::warn;

use super::engine::{Engine, Entries, FlushCompletion, LogState, Record, RecoveryError};
use super::record::{DiskLogId, DiskPayload};
use crate::counters::LogCounters;
use crate::settings::Limits;
use errors::{call_sled, damaged, recovery_error};
use stored::{ChainEnd, Reader, StoredLogState, key};

/// Size of the segments in sled's file, unless the settings ask for smaller log files. Space is
/// reused by whole segments.
const SEGMENT_BYTES_MAX: usize = 4 * 1024 * 1024;
const SEGMENT_BYTES_MIN: usize = 16 * 1024;
/// Number of parts that fill a segment. A page holds up to 18 parts, and must stay below a quarter
/// of a segment to be kept in `db`.
const PARTS_PER_SEGMENT: usize = 128;
/// Rough upper limit of the ratio between the bytes that sled writes and the bytes that it was
/// given, because it writes pages again and again.
const AMPLIFICATION: usize = 8;
/// Keys removed in one step. That takes a few milliseconds, and commits wait no longer.
const TIDY_KEYS: usize = 256;
/// Memory for sled's pages. The window is the cache; this one is for the pages that are being
/// changed.
const PAGE_CACHE_BYTES: u64 = 32 * 1024 * 1024;
/// Attempts to open the file. sled releases its lock on a thread of its own, a moment after the
/// file was closed. Five seconds are plenty.
const UNLOCKED_AFTER_ATTEMPTS: usize = 1000;
const BETWEEN_ATTEMPTS: Duration = Duration::from_millis(5);

const MARKS: &[u8] = b"marks";

pub(super) struct SledEngine {
    db: sled::Db,
    /// Entries by index, split into parts.
    entries: sled::Tree,
    /// One value in a tree of its own, because every flush writes it, together with the page that
    /// it is on.
    log_state: sled::Tree,
    /// File of sled, needed to sync it.
    file: Arc<File>,
    state: StoredLogState,
    /// Whether the state in memory is newer than the one in the tree.
    changed: bool,
    /// Whether purged entries may still be in the tree.
    untidy: bool,
    part_bytes: usize,
    /// Bytes written since the last sync, and the number at which the next sync is due.
    unsynced: usize,
    unsynced_max: usize,
}

/// Amount that one step has removed from the tree.
struct Removal {
    keys: usize,
    bytes: u64,
}

impl SledEngine {
    pub(super) fn open(
        dir: &Path,
        durable: Option<u64>,
        limits: &Limits,
        counters: &LogCounters,
    ) -> Result<SledEngine, RecoveryError> {
        let fail = |source| RecoveryError::Io {
            path: dir.to_owned(),
            source,
        };
        if durable.is_some() {
            check_files_exist(dir)?;
        }

        let segment_bytes = limits
            .log_chunk_bytes
            .next_power_of_two()
            .clamp(SEGMENT_BYTES_MIN, SEGMENT_BYTES_MAX);
        let db = open(dir, segment_bytes).map_err(|e| recovery_error(dir, e))?;

        let log_state = call_sled(|| db.open_tree(MARKS)).map_err(|e| recovery_error(dir, e))?;
        let state = match call_sled(|| log_state.get(MARKS)).map_err(|e| recovery_error(dir, e))? {
            Some(value) => StoredLogState::decode(&value).map_err(|e| recovery_error(dir, e))?,
            None if durable.is_none() => StoredLogState::default(),
            None => {
                return Err(recovery_error(
                    dir,
                    damaged("the marks of the log are gone".to_owned()),
                ));
            }
        };
        if Some(state.sequence) < durable {
            let what = format!(
                "write {} was durable, but {} is the newest found",
                durable.unwrap_or(0),
                state.sequence
            );
            return Err(recovery_error(dir, damaged(what)));
        }

        // From now on this node vouches for what it found, which after a kill may be in memory
        // only.
        let file = File::options()
            .read(true)
            .write(true)
            .open(dir.join("db"))
            .map_err(fail)?;
        file.sync_all().map_err(fail)?;
        for path in [&dir.join("conf"), dir] {
            File::open(path)
                .and_then(|opened| opened.sync_all())
                .map_err(fail)?;
        }

        let mut tree = SledEngine {
            entries: (*db).clone(),
            db,
            log_state,
            file: Arc::new(file),
            untidy: state.log_state.purged.is_some(),
            state,
            changed: false,
            part_bytes: segment_bytes / PARTS_PER_SEGMENT,
            unsynced: 0,
            unsynced_max: segment_bytes / 2 / AMPLIFICATION,
        };

        let cut = tree
            .remove_from(next_index(tree.state.log_state.last))
            .map_err(|e| recovery_error(dir, e))?;
        // Reads the purged entries that are still there, so that damage in them ends the start and
        // not a later commit.
        while tree.tidy().map_err(|e| recovery_error(dir, e))? {}
        if cut > 0 {
            warn!(dir = %dir.display(), bytes = cut, "cut a torn write off the log");
            counters.cut(cut);
        }
        Ok(tree)
    }

    fn append(&mut self, entries: Vec<(DiskLogId, DiskPayload)>) -> io::Result<()> {
        for (id, payload) in entries {
            let (bytes, sum) = stored::encode(self.state.chain, id, &payload)?;
            for (part, value) in bytes.chunks(self.part_bytes).enumerate() {
                call_sled(|| self.entries.insert(key(id.index, part), value))?;
                self.wrote(value.len())?;
            }
            self.state.chain = sum;
            self.state.log_state.last = Some(id);
        }
        Ok(())
    }

    fn truncate_from(&mut self, index: u64) -> io::Result<()> {
        let purged = self.state.log_state.purged;
        if index == next_index(purged) {
            self.state.log_state.last = purged;
            self.state.chain = 0;
        } else {
            let mut reader = Reader::new(&self.entries, index - 1..index, None);
            let last = reader
                .next()
                .unwrap_or_else(|| Err(stored::missing(index - 1)))?;
            self.state.log_state.last = Some(last.id);
            self.state.chain = last.sum;
        }

        // The log state comes first, before the entries go and others take their places: entries
        // beyond the last one do not count.
        self.save_log_state()?;
        self.remove_from(index)?;
        Ok(())
    }

    fn purge_upto(&mut self, upto: DiskLogId) -> io::Result<()> {
        let log_state = &mut self.state.log_state;
        log_state.purged = Some(upto);
        if log_state.last.is_none_or(|last| last.index <= upto.index) {
            log_state.last = Some(upto);
            self.state.chain = 0;
        }

        self.untidy = true;
        // The log state comes first, before any entry goes, so that no restart finds a gap.
        self.save_log_state()
    }

    fn save_log_state(&mut self) -> io::Result<()> {
        self.state.sequence += 1;
        let value = self.state.encode()?;
        call_sled(|| self.log_state.insert(MARKS, value.as_slice()))?;
        self.changed = false;
        self.wrote(value.len())
    }

    /// Removes every entry from `index` on. Returns the number of bytes that they had.
    fn remove_from(&mut self, index: u64) -> io::Result<u64> {
        let mut removed = 0;
        loop {
            let step = self.remove_some(index..u64::MAX)?;
            removed += step.bytes;
            if step.keys < TIDY_KEYS {
                return Ok(removed);
            }
        }
    }

    /// Removes the first keys of a range.
    fn remove_some(&mut self, range: Range<u64>) -> io::Result<Removal> {
        let range = key(range.start, 0)..key(range.end, 0);
        let keys = call_sled(|| {
            self.entries
                .range(range)
                .keys()
                .take(TIDY_KEYS)
                .collect::<sled::Result<Vec<_>>>()
        })?;

        let mut bytes = 0;
        for key in &keys {
            let removed = call_sled(|| self.entries.remove(key))?.map_or(0, |value| value.len());
            bytes += removed as u64;
            self.wrote(removed)?;
        }
        Ok(Removal {
            keys: keys.len(),
            bytes,
        })
    }

    /// Counts written bytes, and syncs when as many are unsynced as may be lost at once.
    fn wrote(&mut self, bytes: usize) -> io::Result<()> {
        self.unsynced += stored::KEY_BYTES + bytes;
        if self.unsynced >= self.unsynced_max {
            call_sled(|| self.db.flush())?;
            sync_data(&self.file)?;
            self.unsynced = 0;
        }
        Ok(())
    }
}

impl Engine for SledEngine {
    fn log_state(&self) -> LogState {
        self.state.log_state
    }

    fn write(&mut self, record: Record) -> io::Result<()> {
        self.changed = true;
        match record {
            Record::Owner(owner) => self.state.log_state.owner = Some(owner),
            Record::Vote(vote) => self.state.log_state.vote = Some(vote),
            Record::Committed(id) => self.state.log_state.committed = Some(id),
            Record::Append(entries) => self.append(entries)?,
            Record::TruncateFrom(index) => self.truncate_from(index)?,
            Record::PurgeUpto(upto) => self.purge_upto(upto)?,
        }
        Ok(())
    }

    /// Without `sync` there is nothing to do, because the next sync includes everything written.
    fn flush(&mut self, sync: bool) -> io::Result<FlushCompletion> {
        if !sync {
            return Ok(Box::new(|| Ok(())));
        }

        if self.changed {
            self.save_log_state()?;
        }
        self.unsynced = 0;

        let db = self.db.clone();
        let file = self.file.clone();
        Ok(Box::new(move || {
            call_sled(|| db.flush())?;
            sync_data(&file)
        }))
    }

    fn tidy(&mut self) -> io::Result<bool> {
        if self.untidy {
            let step = self.remove_some(0..next_index(self.state.log_state.purged))?;
            self.untidy = step.keys == TIDY_KEYS;
        }
        Ok(self.untidy)
    }

    fn read(&self, range: Range<u64>) -> Entries<'_> {
        let log_state = &self.state.log_state;
        let start = range.start.max(next_index(log_state.purged));
        let end = range.end.min(next_index(log_state.last));
        let last = log_state.last.map(|last| ChainEnd {
            index: last.index,
            sum: self.state.chain,
        });

        let reader = Reader::new(&self.entries, start..end, last);
        Box::new(reader.map(|item| item.map(|entry| (entry.id, entry.payload))))
    }

    fn end(&self) -> u64 {
        self.state.sequence
    }

    fn on_disk_bytes(&self) -> u64 {
        self.file.metadata().map_or(0, |found| found.len())
    }
}

/// Syncs what sled's own flush leaves out.
fn sync_data(file: &File) -> io::Result<()> {
    #[cfg(test)]
    if super::tests::power_cut::without_sync() {
        return Ok(());
    }
    file.sync_data()
}

fn next_index(id: Option<DiskLogId>) -> u64 {
    id.map_or(0, |id| id.index + 1)
}

/// Refuses a log with missing files, before sled creates new ones in their place.
fn check_files_exist(dir: &Path) -> Result<(), RecoveryError> {
    for name in ["conf", "db"] {
        let file = dir.join(name);
        let found = match std::fs::metadata(&file) {
            Ok(found) => found.len(),
            Err(e) if e.kind() == io::ErrorKind::NotFound => 0,
            Err(source) => return Err(RecoveryError::Io { path: file, source }),
        };
        if found == 0 {
            return Err(RecoveryError::Damaged {
                file,
                offset: None,
                what: "it is gone or empty".to_owned(),
            });
        }
    }
    Ok(())
}

fn open(dir: &Path, segment_bytes: usize) -> io::Result<sled::Db> {
    let config = sled::Config::new()
        .path(dir)
        .segment_size(segment_bytes)
        .cache_capacity(PAGE_CACHE_BYTES)
        // The log's writer thread flushes.
        .flush_every_ms(None);

    let mut attempts = 0;
    loop {
        attempts += 1;
        match call_sled(|| config.open()) {
            // The directory belongs to this process alone, so an earlier instance of this log still
            // holds the lock.
            Err(e)
                if e.kind() == io::ErrorKind::WouldBlock && attempts < UNLOCKED_AFTER_ATTEMPTS =>
            {
                std::thread::park_timeout(BETWEEN_ATTEMPTS);
            }
            opened => return opened,
        }
    }
}
