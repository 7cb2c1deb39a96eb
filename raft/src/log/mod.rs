//! Log of one member: votes, entries, and the committed and purged positions, in one
//! ordered, durable stream.
//!
//! [`LogStore`] implements openraft's `RaftLogStorage` once, for all engines. The newest entries
//! are in memory (`window`), and a thread of its own writes (`writer`). Below are two engines
//! (`engine`): `raft_log_engine` uses the `raft-log` crate, after `recovery` has decided what a
//! torn write is, and `sled_engine` uses the `sled` crate. A third engine, `memory`, serves
//! simulations.
//!
//! The *commit mark* tells a restart which entries it can apply without a leader, and nothing waits
//! for it. After changes of connections and topics it is written with the next entry or after 100
//! ms, and after all other changes at once.

mod end_mark;
mod engine;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod fuzz;
#[cfg(feature = "simulation")]
pub(crate) mod memory;
mod operation;
mod raft_log_engine;
mod raft_log_types;
mod record;
mod recovery;
mod shared_log;
mod sled_engine;
#[cfg(test)]
mod tests;
mod window;
mod writer;

use std::fmt::Debug;
use std::fs::File;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::{Stream, stream};
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use openraft::{OptionalSend, alias};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::blocking;
use crate::counters::LogCounters;
use crate::disk::failure::contradiction;
use crate::disk::space::SpaceMonitor;
use crate::entry::{Entry, LogId, TypeConfig, Vote};
use crate::settings::{Limits, LogEngine};
use end_mark::EndMark;
use engine::{Engine, Record};
pub(crate) use engine::{RecoveryError, dir_in};
use operation::{NewEntries, Operation};
#[cfg(test)]
pub(crate) use record::{DiskLogId, DiskVote};
pub(crate) use record::{DiskPayload, Owner};
use shared_log::SharedLog;
use window::{Window, cost};
use writer::WriterHandle;

/// Size limit for a log that was created and never used. Such a log is far smaller, with either
/// engine.
const CREATION_BYTES_MAX: u64 = 64 * 1024;

/// Log storage that openraft drives.
pub(crate) struct LogStore {
    shared: Arc<SharedLog>,
    operations: UnboundedSender<Operation>,
    writer: WriterHandle,
}

/// Reader of the log. Any number of readers may exist beside the store.
#[derive(Clone)]
pub(crate) struct LogReader {
    shared: Arc<SharedLog>,
}

/// Handle that closes the log.
pub(crate) struct LogCloser {
    operations: UnboundedSender<Operation>,
    closed: oneshot::Receiver<()>,
}

impl LogCloser {
    /// Syncs and closes the log, and releases its directory. Must be called after openraft has
    /// stopped.
    pub(crate) async fn close(self) {
        // If the thread has ended already, the other end of `closed` is gone, too.
        let _ = self.operations.send(Operation::Close);
        let _ = self.closed.await;
    }

    /// As `close`, off the async workers.
    pub(crate) fn close_blocking(self) {
        let _ = self.operations.send(Operation::Close);
        let _ = self.closed.blocking_recv();
    }

    /// Stalls the disk until the returned sender is dropped.
    #[cfg(test)]
    pub(crate) fn stall(&self) -> std::sync::mpsc::Sender<()> {
        let (to, until) = std::sync::mpsc::channel();
        self.operations.send(Operation::Stall(until)).unwrap();
        to
    }
}

/// A log that was opened.
pub(crate) struct OpenedLog {
    pub(crate) store: LogStore,
    pub(crate) closer: LogCloser,
    /// Whether neither a vote nor an entry was ever stored.
    pub(crate) pristine: bool,
}

/// Log to open, with what it shares with the rest of the replica.
pub(crate) struct LogOptions<'a> {
    pub(crate) data_dir: &'a Path,
    pub(crate) engine: LogEngine,
    pub(crate) owner: Owner,
    /// Whether to create the log. Then there must be none yet, or one that a crash left behind
    /// before anything was stored in it. Otherwise there must be a log.
    pub(crate) create: bool,
    pub(crate) limits: &'a Limits,
    pub(crate) counters: Arc<LogCounters>,
    pub(crate) space: Arc<SpaceMonitor>,
}

/// Opens the log of a data directory.
pub(crate) fn open(options: LogOptions<'_>) -> Result<OpenedLog, RecoveryError> {
    let LogOptions {
        data_dir,
        engine,
        owner,
        create,
        limits,
        ..
    } = options;
    let dir = &dir_in(data_dir, engine);
    let fail = |source| RecoveryError::Io {
        path: dir.clone(),
        source,
    };
    let damaged = |what: String| RecoveryError::Damaged {
        file: dir.clone(),
        offset: None,
        what,
    };

    // The end mark is created last. If it is missing while a log is created, nothing was promised
    // yet.
    let anew = create && !end_mark::path_in(dir).try_exists().map_err(fail)?;
    let (mark, durable) = if anew {
        clear(dir)?;
        (None, None)
    } else {
        let (mark, end) = EndMark::open(dir)?;
        (Some(mark), Some(end))
    };
    let mut log = open_engine(engine, dir, durable, limits, &options.counters)?;
    let mark = match mark {
        Some(mark) => mark,
        None => create_in(data_dir, dir, log.as_mut(), owner).map_err(fail)?,
    };

    let found = log.log_state();
    match found.owner {
        Some(found) if found == owner => {}
        // The log was created completely, but its directory was not: the identity, which is written
        // last, is another one now.
        Some(_) if create && found.is_pristine() => {
            drop((log, mark));
            clear(dir)?;
            return open(options);
        }
        Some(found) => {
            return Err(damaged(format!(
                "the log belongs to node {} with another identity",
                found.id
            )));
        }
        None => {
            return Err(damaged(
                "the log does not say whom it belongs to".to_owned(),
            ));
        }
    }

    let window = load(log.as_ref(), limits.log_cache_bytes).map_err(|e| damaged(e.to_string()))?;
    options.counters.on_disk(log.on_disk_bytes());

    let (operations, queue) = unbounded_channel();
    let shared = Arc::new(SharedLog {
        dir: dir.to_owned(),
        window: Mutex::new(window),
        engine: Mutex::new(Some(log)),
        operations: operations.downgrade(),
        counters: options.counters,
        space: options.space,
        read_bytes_max: limits.append_bytes_max,
    });
    let (to, closed) = oneshot::channel();
    let writer = writer::spawn(shared.clone(), queue, mark, to).map_err(fail)?;

    let closer = LogCloser {
        operations: operations.clone(),
        closed,
    };
    Ok(OpenedLog {
        store: LogStore {
            shared,
            operations,
            writer,
        },
        closer,
        pristine: found.is_pristine(),
    })
}

/// Opens the log of an engine in `dir`. Its files must exist and reach at least as far as they were
/// `durable`. With `None` there are none yet.
fn open_engine(
    engine: LogEngine,
    dir: &Path,
    durable: Option<u64>,
    limits: &Limits,
    counters: &LogCounters,
) -> Result<Box<dyn Engine>, RecoveryError> {
    Ok(match engine {
        LogEngine::RaftLog => Box::new(raft_log_engine::RaftLogEngine::open(
            dir, durable, limits, counters,
        )?),
        LogEngine::Sled => Box::new(sled_engine::SledEngine::open(
            dir, durable, limits, counters,
        )?),
        #[cfg(feature = "simulation")]
        LogEngine::Memory => Box::new(memory::MemoryEngine::open(dir, durable)?),
    })
}

/// Removes the leftovers of an interrupted creation.
fn clear(dir: &Path) -> Result<(), RecoveryError> {
    let fail = |source| RecoveryError::Io {
        path: dir.to_owned(),
        source,
    };
    let bytes = bytes_below(dir).map_err(fail)?;
    if bytes > CREATION_BYTES_MAX {
        let what = format!(
            "it holds {bytes} bytes of a log, but neither an identity nor the mark of its end"
        );
        return Err(RecoveryError::Damaged {
            file: dir.to_owned(),
            offset: None,
            what,
        });
    }

    std::fs::remove_dir_all(dir)
        .and_then(|()| std::fs::create_dir(dir))
        .map_err(fail)
}

fn bytes_below(dir: &Path) -> io::Result<u64> {
    let mut bytes = 0;
    for found in std::fs::read_dir(dir)? {
        let found = found?;
        let metadata = found.metadata()?;
        bytes += if metadata.is_dir() {
            bytes_below(&found.path())?
        } else {
            metadata.len()
        };
    }
    Ok(bytes)
}

/// Completes a new log: writes its owner and then its end mark, each durable before the next.
fn create_in(
    data_dir: &Path,
    dir: &Path,
    log: &mut dyn Engine,
    owner: Owner,
) -> io::Result<EndMark> {
    log.write(Record::Owner(owner))?;
    let wait_for_flush = log.flush(true)?;
    wait_for_flush()?;

    let mark = EndMark::create(dir, log.end())?;
    File::open(data_dir)?.sync_all()?;
    Ok(mark)
}

/// Damage that shows when all entries of a log are read.
#[derive(Debug, thiserror::Error)]
enum LoadError {
    #[error(transparent)]
    Unreadable(#[from] io::Error),
    #[error("entry {missing} is missing; the one after the gap is {found}")]
    Gap { missing: u64, found: u64 },
    #[error("the entries end at {found:?}, but the log's own mark is {last:?}")]
    WrongEnd {
        found: Option<LogId>,
        last: Option<LogId>,
    },
    #[error("entries up to {last:?} are there, but {committed:?} was committed")]
    CommittedMissing {
        last: Option<LogId>,
        committed: Option<LogId>,
    },
}

/// Reads every entry once, so that a missing or damaged one is found now and not when it is needed.
fn load(log: &dyn Engine, cache_bytes: usize) -> Result<Window, LoadError> {
    let log_state = log.log_state();
    let mut window = Window::new(cache_bytes);
    window.vote = log_state.vote.as_ref().map(Vote::from);
    window.committed = log_state.committed.as_ref().map(LogId::from);
    let purged = log_state.purged.as_ref().map(LogId::from);
    if let Some(purged) = purged {
        window.purge(purged);
    }

    let mut next = purged.map_or(0, |id| id.index + 1);
    for item in log.read(0..u64::MAX) {
        let (id, payload) = item?;
        if id.index != next {
            return Err(LoadError::Gap {
                missing: next,
                found: id.index,
            });
        }

        let entry = payload.entry(LogId::from(&id))?;
        window.push(entry);
        next = id.index + 1;
        window.written_below(next);
    }

    let last = log_state.last.as_ref().map(LogId::from);
    if window.last != last {
        return Err(LoadError::WrongEnd {
            found: window.last,
            last,
        });
    }
    if window.committed > last {
        return Err(LoadError::CommittedMissing {
            last,
            committed: window.committed,
        });
    }
    Ok(window)
}

fn bounds(range: impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start + 1,
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(end) => end.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

impl LogReader {
    /// Latest vote that openraft saved, whether it is on disk yet or not.
    pub(crate) fn vote(&self) -> Option<Vote> {
        self.shared.window().vote
    }

    /// Latest vote and the time when openraft saved it; `None` if that was before the start.
    pub(crate) fn last_vote(&self) -> Option<(Vote, Instant)> {
        let window = self.shared.window();
        window.vote.zip(window.voted)
    }

    /// Writes the commit mark. Otherwise it waits for the next entry, so that an entry takes one
    /// pass through the threads of the log, and not two.
    pub(crate) fn write_commit_mark(&self) {
        self.shared.write_commit_mark();
    }

    /// Waits until the files of all purged entries are removed.
    pub(crate) async fn await_removals(&self) -> io::Result<()> {
        let closed = || io::Error::other("the log is closed");
        // An engine removes files after the flush of their purge, and before the next one.
        for _ in 0..2 {
            let (to, done) = oneshot::channel();
            let operations = self.shared.operations.upgrade().ok_or_else(closed)?;
            operations.send(Operation::Sync(to)).map_err(|_| closed())?;
            done.await.map_err(|_| closed())??;
        }
        Ok(())
    }

    /// Recent duration of a flush.
    pub(crate) fn flush_delay(&self) -> Duration {
        self.shared.counters.flush.estimate()
    }

    /// Whether any entry is known as committed.
    pub(crate) fn has_committed(&self) -> bool {
        self.shared.window().committed.is_some()
    }

    /// Id of the entry with this index, if the log holds it or has purged it last.
    pub(crate) async fn id_at(&self, index: u64) -> io::Result<Option<LogId>> {
        let entries = self.first_entries(index..index + 1).await?;
        let purged = self.shared.window().purged.filter(|id| id.index == index);
        Ok(entries.first().map(|entry| entry.log_id).or(purged))
    }

    /// First entries of a range, as many as fit one append. Nothing if the first one is purged.
    pub(crate) async fn first_entries(&self, range: Range<u64>) -> io::Result<Vec<Entry>> {
        let start = range.start;
        let entries = self.read(range, self.shared.read_bytes_max).await?;
        let first = entries.first().map(|first| first.log_id.index);
        if first != Some(start) {
            return Ok(Vec::new());
        }
        Ok(entries)
    }

    /// Entries of a range that the log holds: all of them, or a first part with at least one entry
    /// and about `bytes_max` bytes.
    async fn read(&self, range: Range<u64>, bytes_max: usize) -> io::Result<Vec<Entry>> {
        let part = self.shared.window().part(range, bytes_max);
        if part.on_disk.is_empty() {
            return Ok(part.entries);
        }

        let shared = self.shared.clone();
        let on_disk = part.on_disk.clone();
        let read = blocking::run(move || shared.read_engine(on_disk, bytes_max));
        let mut entries = read.await.map_err(io::Error::other)??;

        // Entries may have been purged meanwhile, which removes them at the start. A gap is never
        // passed on.
        let joins = entries
            .last()
            .is_none_or(|last| last.log_id.index + 1 == part.on_disk.end);
        if joins && (bytes_max == usize::MAX || entries.is_empty()) {
            entries.extend(part.entries);
        }
        Ok(entries)
    }
}

impl RaftLogReader<TypeConfig> for LogReader {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        self.read(bounds(range), usize::MAX).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.shared.window().vote)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.first_entries(start..end).await
    }

    /// Reads in steps, so that a long range is never in memory as a whole.
    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = io::Result<Entry>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let reader = self.clone();
        let start = (bounds(range), Vec::new().into_iter());
        stream::unfold(start, move |(mut range, mut step)| {
            let reader = reader.clone();
            async move {
                if step.len() == 0 && !range.is_empty() {
                    match reader
                        .read(range.clone(), reader.shared.read_bytes_max)
                        .await
                    {
                        Ok(entries) => step = entries.into_iter(),
                        Err(e) => return Some((Err(e), (0..0, Vec::new().into_iter()))),
                    }
                }

                let entry: Entry = step.next()?;
                range.start = entry.log_id.index + 1;
                Some((Ok(entry), (range, step)))
            }
        })
    }
}

impl LogStore {
    pub(crate) fn reader(&self) -> LogReader {
        LogReader {
            shared: self.shared.clone(),
        }
    }

    fn submit(&self, operation: Operation) -> io::Result<()> {
        self.shared.write_commit_mark();
        let Some(operation) = self.writer.try_write(operation) else {
            return Ok(());
        };
        self.operations
            .send(operation)
            .map_err(|_| io::Error::other("the log is closed"))
    }

    /// Hands over an operation and waits until it is durable.
    async fn complete(
        &self,
        operation: impl FnOnce(oneshot::Sender<io::Result<()>>) -> Operation,
    ) -> io::Result<()> {
        let (to, done) = oneshot::channel();
        self.submit(operation(to))?;
        done.await
            .map_err(|_| io::Error::other("the log's thread ended"))?
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogReader;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let window = self.shared.window();
        Ok(LogState {
            last_purged_log_id: window.purged,
            last_log_id: window.last,
        })
    }

    async fn get_log_reader(&mut self) -> LogReader {
        self.reader()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        {
            let mut window = self.shared.window();
            window.vote = Some(*vote);
            window.voted = Some(Instant::now());
        }
        self.complete(|to| Operation::Vote(vote.into(), to)).await
    }

    async fn save_committed(
        &mut self,
        committed: Option<alias::LogIdOf<TypeConfig>>,
    ) -> io::Result<()> {
        let Some(committed) = committed else {
            return Ok(());
        };

        // A node that starts without a leader must know the members that it has applied.
        if self.shared.window().commit(committed) {
            self.shared.write_commit_mark();
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.shared.window().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        let bytes = entries.iter().map(cost).sum();
        let records = entries
            .iter()
            .map(|entry| ((&entry.log_id).into(), DiskPayload::of(entry)))
            .collect();

        let committed = {
            let mut window = self.shared.window();
            for entry in entries {
                window.push(entry);
            }
            window.unwritten_mark.take()
        };

        let entries = NewEntries {
            committed,
            records,
            bytes,
        };
        self.submit(Operation::Append(entries, callback))
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        if self.shared.window().commits_after(last) {
            return Err(contradiction());
        }

        self.shared.window().truncate_after(last);
        // Truncations are rare, and this one must be durable at once: an installed snapshot may
        // follow, which is another file. If the snapshot survived a power cut and the truncation
        // did not, they would contradict each other.
        self.complete(|to| Operation::TruncateAfter(last.as_ref().map(Into::into), to))
            .await
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        self.shared.window().purge(upto);
        self.submit(Operation::Purge((&upto).into()))
    }
}
