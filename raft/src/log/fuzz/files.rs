//! Fuzz target for the files of a log: the engine writes them, one is damaged, and the log is
//! opened again.

use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};
use std::thread;

use arbitrary::{Arbitrary, Unstructured};

use super::{Entries, Write, append};
use crate::counters::LogCounters;
use crate::damage::Damage;
use crate::entry::{Vote, log_id};
use crate::log::engine::{Engine, LogState, Record, RecoveryError};
use crate::log::record::{DiskLogId, DiskPayload, DiskVote, Owner};
use crate::log::recovery::chunks;
use crate::log::{load, open_engine};
use crate::settings::{Limits, LogEngine};

/// Maximum number of writes to one log.
const WRITES_MAX: usize = 24;

#[derive(Debug, Arbitrary)]
struct DamagedLog {
    writes: Vec<Write>,
    /// Number of last writes that were not acknowledged.
    unacknowledged: u8,
    /// File that is damaged, counted from the newest.
    file: u8,
    damage: Damage,
}

/// Contents of a log.
#[derive(Debug, PartialEq)]
struct LogContents {
    log_state: LogState,
    entries: Entries,
}

/// Checks that everything acknowledged is found as it was written, or that the log does not open:
/// damage is never passed over. Writes that were not acknowledged may be missing at the end.
pub(crate) fn files(data: &[u8]) {
    let Ok(drawn) = DamagedLog::arbitrary_take_rest(Unstructured::new(data)) else {
        return;
    };

    let scratch = scratch();
    let dir = &scratch.0;
    let writes = &drawn.writes[..drawn.writes.len().min(WRITES_MAX)];
    let after = write(dir, writes);
    let newest = after.len() - 1;
    let acknowledged = newest.saturating_sub(usize::from(drawn.unacknowledged) % 4);

    let mut files = chunks(dir).expect("the directory can be read");
    files.reverse();
    let file = &files[usize::from(drawn.file) % files.len()];
    let mut bytes = fs::read(file).expect("the file can be read");
    let original = bytes.clone();
    drawn.damage.apply(&mut bytes);
    fs::write(file, &bytes).expect("the file can be written");

    match reopen(dir, Some(after[acknowledged].0)) {
        Ok(found) => {
            let known = after[acknowledged..].iter().any(|(_, held)| *held == found);
            assert!(known, "{:?} was passed over: {found:?}", drawn.damage);
        }
        Err(refused) => assert!(bytes != original, "an undamaged log is refused: {refused}"),
    }
}

/// Writes a log. Returns its end and contents after each write.
fn write(dir: &Path, writes: &[Write]) -> Vec<(u64, LogContents)> {
    let mut log = open(dir, None).expect("an empty directory opens");
    let put = |log: &mut dyn Engine, record| log.write(record).expect("the disk takes it");
    put(log.as_mut(), Record::Owner(Owner { id: 1, nonce: 7 }));

    let mut after = vec![(log.end(), held(log.as_ref()))];
    for write in writes {
        let Some(record) = record(write, &after[after.len() - 1].1.log_state) else {
            continue;
        };
        put(log.as_mut(), record);
        let flushing = log.flush(true).expect("the disk takes it");
        flushing().expect("the disk takes it");
        after.push((log.end(), held(log.as_ref())));
    }

    let flushing = log.flush(true).expect("the disk takes it");
    flushing().expect("the disk takes it");
    after
}

/// Record for a write, if a user of the log would write it in this state.
fn record(write: &Write, log_state: &LogState) -> Option<Record> {
    let last = log_state.last.map(|last| last.index);
    let purged = log_state.purged.map(|purged| purged.index);
    let next = last.map_or(0, |last| last + 1);
    let back = |back: u8| {
        last?
            .checked_sub(u64::from(back) % 8)
            .filter(|index| Some(*index) > purged)
    };
    let is_open = |index: &u64| log_state.committed.is_none_or(|id| id.index < *index);
    let entry = |bytes: Vec<u8>| {
        let mut entries = Entries::new();
        append(7, next, bytes, &mut entries);
        Record::Append(entries.into())
    };

    match write {
        Write::Vote { term, committed } => {
            let leader_id = log_id((*term).into(), 0).leader_id;
            let vote = DiskVote::from(&Vote {
                leader_id,
                committed: *committed,
            });
            log_state
                .vote
                .is_none_or(|former| former <= vote)
                .then_some(Record::Vote(vote))
        }
        Write::Append { bytes, .. } => Some(entry(bytes.clone())),
        Write::Fill { byte, count } => Some(entry(vec![*byte; usize::from(*count) % 1024])),
        // Committed entries are never taken back nor committed again, and only committed ones are
        // purged.
        Write::Truncate { back: count } => back(*count).filter(is_open).map(Record::TruncateFrom),
        Write::Commit { back: count } => back(*count)
            .filter(is_open)
            .map(|index| Record::Committed(id(index))),
        Write::Purge { back: count } => {
            let committed = log_state.committed.map(|id| id.index);
            back(*count)
                .filter(|index| Some(*index) <= committed)
                .map(|index| Record::PurgeUpto(id(index)))
        }
    }
}

fn id(index: u64) -> DiskLogId {
    DiskLogId::from(&log_id(7, index))
}

fn held(log: &dyn Engine) -> LogContents {
    let entries: Result<Vec<(DiskLogId, DiskPayload)>, _> = log.read(0..u64::MAX).collect();
    LogContents {
        log_state: log.log_state(),
        entries: entries.expect("what is written is read").into(),
    }
}

fn open(dir: &Path, durable: Option<u64>) -> Result<Box<dyn Engine>, RecoveryError> {
    let limits = Limits {
        log_chunk_bytes: 1024,
        ..Limits::default()
    };
    open_engine(
        LogEngine::RaftLog,
        dir,
        durable,
        &limits,
        &LogCounters::default(),
    )
}

/// Opens a log as a starting member does.
fn reopen(dir: &Path, durable: Option<u64>) -> Result<LogContents, Box<dyn Error>> {
    let log = open(dir, durable)?;
    load(log.as_ref(), Limits::default().log_cache_bytes)?;
    Ok(held(log.as_ref()))
}

/// Empty directory of this thread, in memory if possible.
fn scratch() -> Scratch {
    let memory = PathBuf::from("/dev/shm");
    let base = if memory.is_dir() {
        memory
    } else {
        std::env::temp_dir()
    };

    let dir = base.join(format!(
        "switchboard-fuzz-{}-{:?}",
        std::process::id(),
        thread::current().id()
    ));
    fs::create_dir_all(&dir).expect("there is space for a scratch directory");
    Scratch(dir)
}

/// Directory that is removed on drop.
struct Scratch(PathBuf);

impl Drop for Scratch {
    fn drop(&mut self) {
        drop(fs::remove_dir_all(&self.0));
    }
}
