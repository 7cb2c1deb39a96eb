//! Writer thread, which owns the log engine. Callers hand over their operations and go on. Nothing
//! else ever waits for the disk, so heartbeats don't either.
//!
//! The engine `raft-log` writes on a thread of its own. While the log is idle, the caller passes a
//! small append straight to that thread: see [`WriterHandle`].
//!
//! Operations that arrive during one fsync go into the next: group commit without an artificial
//! wait. The order of the queue is the order on disk, so a durable entry implies that every vote,
//! truncation and entry before it is durable too. After the first error nothing is retried on these
//! files: every later caller gets an error, and the process must end.

use std::io;
use std::mem::ManuallyDrop;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::Instant;

use openraft::storage::IOFlushed;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::oneshot;
use tracing::error;

use super::end_mark::EndMark;
use super::engine::{Engine, FlushRest, Record};
use super::operation::{NewEntries, Operation, OutcomeSender};
use super::record::DiskLogId;
use super::shared_log::SharedLog;
use crate::disk::failure::disk_failure;
use crate::entry::TypeConfig;

/// Maximum number of operations in one flush, so that no flush grows without bound.
const BATCH_OPERATIONS_MAX: usize = 4096;
/// Maximum number of bytes in one flush, for the same reason.
const BATCH_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Maximum bytes of an append that its caller writes. They take microseconds to encode.
const AT_ONCE_BYTES_MAX: usize = 16 * 1024;

/// Caller that waits until a batch is on disk.
enum FlushWaiter {
    Caller(OutcomeSender),
    Append(IOFlushed<TypeConfig>),
}

impl FlushWaiter {
    fn answer(self, outcome: &io::Result<()>) {
        let outcome = outcome.as_ref().map_err(copy_error).copied();
        match self {
            // A caller that has gone belonged to a replica that is shutting down.
            FlushWaiter::Caller(to) => {
                let _ = to.send(outcome);
            }
            FlushWaiter::Append(callback) => callback.io_completed(outcome),
        }
    }
}

/// Starts the thread. It ends after `Operation::Close`, or when the last sender is dropped. Then it
/// closes the engine and notifies `closed`.
pub(super) fn spawn(
    shared: Arc<SharedLog>,
    queue: UnboundedReceiver<Operation>,
    end_mark: EndMark,
    closed: oneshot::Sender<()>,
) -> io::Result<WriterHandle> {
    // The first flush finds the end mark as if an earlier one had returned it.
    let (ended_sender, ended) = sync_channel(1);
    let initial = EndedFlush {
        end_mark,
        outcome: Ok(()),
    };
    ended_sender.send(initial).expect("the receiver is here");
    let writer = Writer {
        shared: shared.clone(),
        queue,
        ended_sender,
        ended,
        latest: None,
        failure: None,
        written: 0,
    };

    #[cfg(feature = "simulation")]
    if crate::blocking::is_simulated() {
        tokio::spawn(async move {
            writer.run_simulated().await;
            close(&shared, closed);
        });
        return Ok(WriterHandle(Weak::new()));
    }

    let writer = Arc::new(Mutex::new(writer));
    let handle = WriterHandle(Arc::downgrade(&writer));
    thread::Builder::new()
        .name("raft-log".to_owned())
        .spawn(move || {
            run(&writer);
            drop(writer);
            close(&shared, closed);
        })?;
    Ok(handle)
}

/// Access to the writer while its thread sleeps.
pub(super) struct WriterHandle(Weak<Mutex<Writer>>);

impl WriterHandle {
    /// Writes an append on this thread, if that needs no wait. Otherwise returns the operation.
    pub(super) fn try_write(&self, operation: Operation) -> Option<Operation> {
        let Some(writer) = self.0.upgrade() else {
            return Some(operation);
        };
        let Ok(mut writer) = writer.try_lock() else {
            return Some(operation);
        };
        writer.try_begin(operation)
    }
}

/// Waker of the writer's thread.
struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Work of the thread. It takes operations from the queue only under the lock, so that no caller
/// overtakes one.
fn run(writer: &Mutex<Writer>) {
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    let lock = || -> MutexGuard<'_, Writer> {
        writer.lock().expect("the writer's lock is never poisoned")
    };

    while lock().write_queued(&waker).is_pending() {
        thread::park();
    }

    let mut writer = lock();
    // A failure is reported already.
    let _ = writer.last_flush();
    writer.failure = Some(io::Error::other("the log is closed"));
}

fn close(shared: &SharedLog, closed: oneshot::Sender<()>) {
    let engine = shared
        .engine
        .lock()
        .expect("the engine's lock is never poisoned")
        .take();
    if shared.counters.failure().is_some() {
        // Closing would repeat the failed sync, so the process ends without it.
        let _left = ManuallyDrop::new(engine);
    } else {
        // Closing syncs the rest, and releases the lock of the directory.
        drop(engine);
    }

    let _ = closed.send(());
}

/// End mark of the log, with the outcome of the flush that has had it.
struct EndedFlush {
    end_mark: EndMark,
    outcome: io::Result<()>,
}

/// A flush that has begun.
struct StartedFlush {
    rest: FlushRest,
    /// Whether more operations may follow.
    goes_on: bool,
}

struct Writer {
    shared: Arc<SharedLog>,
    queue: UnboundedReceiver<Operation>,
    /// Each flush takes the end mark and returns it here, so the next one begins after it.
    ended_sender: SyncSender<EndedFlush>,
    ended: Receiver<EndedFlush>,
    /// The latest flush, if it was taken from that channel already.
    latest: Option<EndedFlush>,
    /// Error that has ended this log, and answers every further operation.
    failure: Option<io::Error>,
    /// The engine has every entry below this index.
    written: u64,
}

#[derive(Default)]
struct WriteBatch {
    waiting: Vec<FlushWaiter>,
    operations: usize,
    bytes: usize,
    entries: u64,
    must_sync: bool,
    close: bool,
}

/// A batch that was written, and whose flush is in progress.
struct BatchFlush {
    shared: Arc<SharedLog>,
    batch: WriteBatch,
    end_mark: EndMark,
    on_disk: u64,
    written: u64,
    at: Instant,
    /// The same moment by the clock of other waits, which may be simulated.
    waited_since: tokio::time::Instant,
}

impl BatchFlush {
    /// Records the outcome, and reports it to everyone who waits for it.
    fn settle(mut self, flushed: io::Result<u64>) -> EndedFlush {
        let outcome = flushed.and_then(|end| self.record(end));
        if let Err(e) = &outcome {
            fail(&self.shared, e);
        }
        self.shared.counters.end_step();

        for waiting in self.batch.waiting {
            waiting.answer(&outcome);
        }
        EndedFlush {
            end_mark: self.end_mark,
            outcome,
        }
    }

    fn record(&mut self, end: u64) -> io::Result<()> {
        if self.batch.must_sync {
            let counters = &self.shared.counters;
            if let Some(failure) = counters.failure() {
                return Err(io::Error::other(failure.to_owned()));
            }
            // A flush also succeeds if its file was deleted.
            self.end_mark.check_place()?;

            self.end_mark.reached(end)?;
            counters.flush.measured(self.waited_since.elapsed());
            counters.synced(self.at.elapsed(), self.batch.entries, self.on_disk);
        }
        self.shared.window().written_below(self.written);
        Ok(())
    }
}

fn fail(shared: &SharedLog, error: &io::Error) {
    error!(dir = %shared.dir.display(), %error, "the log can't be written; this node must end");
    shared.counters.fail(&disk_failure(&shared.dir, error));
}

fn copy_error(error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), error.to_string())
}

impl Writer {
    /// Writes operations until none waits. The engine then tidies up in small steps. `Ready` when
    /// there will be no more operations.
    fn write_queued(&mut self, waker: &Waker) -> Poll<()> {
        loop {
            let first = match self.queue.poll_recv(&mut Context::from_waker(waker)) {
                Poll::Ready(Some(first)) => first,
                Poll::Ready(None) => return Poll::Ready(()),
                Poll::Pending if self.tidy() => continue,
                Poll::Pending => return Poll::Pending,
            };

            let StartedFlush { rest, goes_on } = self.begin(first);
            rest();
            if !goes_on {
                return Poll::Ready(());
            }
            // Also under load, so that the work left for `tidy` does not grow.
            self.tidy();
        }
    }

    /// As [`run`], but as a task, on a disk that takes simulated time.
    #[cfg(feature = "simulation")]
    async fn run_simulated(mut self) {
        let disk = super::memory::Disk::below(&self.shared.dir);
        while let Some(first) = self.queue.recv().await {
            let StartedFlush { rest, goes_on } = self.begin(first);
            disk.work().await;
            rest();
            if !goes_on {
                return;
            }
        }
    }

    /// Takes one step of tidying, unless the log has failed. Returns whether there is more to do.
    fn tidy(&mut self) -> bool {
        let mut engine = self
            .shared
            .engine
            .lock()
            .expect("the engine's lock is never poisoned");
        let Some(log) = engine.as_mut() else {
            return false;
        };
        if self.shared.counters.failure().is_some() {
            return false;
        }

        self.shared.counters.begin_step();
        let tidied = log.tidy();
        self.shared.counters.end_step();

        match tidied {
            Ok(has_more) => has_more,
            Err(error) => {
                fail(&self.shared, &error);
                self.failure = Some(error);
                false
            }
        }
    }

    /// Waits for the end of the latest flush, and takes the end mark from it.
    fn last_flush(&mut self) -> io::Result<EndMark> {
        if let Some(error) = &self.failure {
            return Err(copy_error(error));
        }

        let EndedFlush { end_mark, outcome } = self
            .latest
            .take()
            .unwrap_or_else(|| self.ended.recv().expect("the writer has a sender itself"));
        self.failure = outcome.as_ref().err().map(copy_error);
        outcome.map(|()| end_mark)
    }

    /// Whether no operation waits, and the latest flush has succeeded.
    fn is_idle(&mut self) -> bool {
        if self.latest.is_none() {
            self.latest = self.ended.try_recv().ok();
        }

        let has_flushed = |latest: &EndedFlush| latest.outcome.is_ok();
        self.queue.is_empty()
            && self.failure.is_none()
            && self.latest.as_ref().is_some_and(has_flushed)
    }

    /// Like [`Self::begin`], for one small append and without any wait. Otherwise returns the
    /// operation.
    fn try_begin(&mut self, operation: Operation) -> Option<Operation> {
        let Operation::Append(NewEntries { bytes, .. }, _) = operation else {
            return Some(operation);
        };
        if bytes > AT_ONCE_BYTES_MAX || !self.is_idle() {
            return Some(operation);
        }

        // A reader of old entries holds the engine while it waits for the disk.
        let shared = self.shared.clone();
        let Ok(mut engine) = shared.engine.try_lock() else {
            return Some(operation);
        };
        let Some(log) = engine.as_mut().filter(|log| log.takes_at_once(bytes)) else {
            return Some(operation);
        };
        if shared.space.log_room() < bytes as u64 {
            return Some(operation);
        }

        let end_mark = self.last_flush().expect("the latest flush has succeeded");
        shared.counters.begin_step();
        // Without room, the batch takes no further operation.
        let StartedFlush { rest, .. } = self.write_batch(log.as_mut(), operation, 0, end_mark);
        rest();
        None
    }

    /// Writes the operations that have arrived, and begins to flush them.
    fn begin(&mut self, first: Operation) -> StartedFlush {
        let end_mark = match self.last_flush() {
            Ok(end_mark) => end_mark,
            Err(error) => {
                return StartedFlush {
                    rest: Box::new(|| ()),
                    goes_on: refuse(first, &error),
                };
            }
        };

        let shared = self.shared.clone();
        shared.counters.begin_step();

        // Entries wait here until there is space for them. No lock is held meanwhile.
        let room = match &first {
            Operation::Append(entries, _) => shared.space.wait_for_log_room(entries.bytes as u64),
            _ => shared.space.log_room(),
        };

        let mut engine = shared
            .engine
            .lock()
            .expect("the engine's lock is never poisoned");
        let log = engine
            .as_mut()
            .expect("the engine is closed after the writer has ended");
        self.write_batch(log.as_mut(), first, room, end_mark)
    }

    /// Writes `first`, and further operations up to `room` bytes, and begins to flush them.
    fn write_batch(
        &mut self,
        log: &mut dyn Engine,
        first: Operation,
        room: u64,
        end_mark: EndMark,
    ) -> StartedFlush {
        let mut batch = WriteBatch::default();
        let mut next = Some(first);
        let mut outcome = Ok(());
        while let Some(operation) = next {
            // After an error the rest of the batch is only collected, so that everyone gets an
            // answer.
            let written = self.write_one(log, operation, &mut batch);
            outcome = outcome.and(written);

            let bytes_max = (BATCH_BYTES_MAX as u64).min(room);
            let full = batch.operations >= BATCH_OPERATIONS_MAX
                || batch.bytes as u64 >= bytes_max
                || batch.close;
            next = if full {
                None
            } else {
                self.queue.try_recv().ok()
            };
        }

        let must_sync = batch.must_sync;
        let goes_on = !batch.close;
        let flush = BatchFlush {
            shared: self.shared.clone(),
            batch,
            end_mark,
            at: Instant::now(),
            waited_since: tokio::time::Instant::now(),
            on_disk: log.on_disk_bytes(),
            written: self.written,
        };

        let ended = self.ended_sender.clone();
        // The writer waits for this flush before it ends.
        let settle = move |flushed| drop(ended.send(flush.settle(flushed)));
        let rest = match outcome {
            Ok(()) => log.flush_then(must_sync, Box::new(settle)),
            Err(error) => Box::new(move || settle(Err(error))),
        };
        StartedFlush { rest, goes_on }
    }

    fn write_one(
        &mut self,
        log: &mut dyn Engine,
        operation: Operation,
        batch: &mut WriteBatch,
    ) -> io::Result<()> {
        batch.operations += 1;
        match operation {
            Operation::Vote(vote, to) => {
                batch.waiting.push(FlushWaiter::Caller(to));
                batch.must_sync = true;
                log.write(Record::Vote(vote))?;
            }
            Operation::Append(entries, callback) => {
                batch.waiting.push(FlushWaiter::Append(callback));
                batch.must_sync = true;
                batch.bytes += entries.bytes;
                batch.entries += entries.records.len() as u64;

                let next = entries.records.last().map(|(id, _)| id.index + 1);
                mark_committed(log, entries.committed)?;
                log.write(Record::Append(entries.records))?;
                self.written = next.unwrap_or(self.written);
            }
            Operation::TruncateAfter(keep, to) => {
                batch.waiting.push(FlushWaiter::Caller(to));
                batch.must_sync = true;
                truncate_after(log, keep)?;
                self.written = self.written.min(keep.map_or(0, |id| id.index + 1));
            }
            Operation::Purge(upto) => {
                // The engine removes files only after a sync, so that no restart finds a gap.
                batch.must_sync = true;
                purge(log, upto)?;
                self.written = self.written.max(upto.index + 1);
            }
            Operation::Committed(id) => mark_committed(log, Some(id))?,
            Operation::Sync(to) => {
                batch.waiting.push(FlushWaiter::Caller(to));
                batch.must_sync = true;
            }
            Operation::Close => {
                batch.must_sync = true;
                batch.close = true;
                let committed = self.shared.window().unwritten_mark.take();
                mark_committed(log, committed)?;
            }
            #[cfg(test)]
            Operation::Stall(until) => {
                let _ = until.recv();
            }
        }
        Ok(())
    }
}

/// Answers an operation with the error that ended the log. Returns whether there may be more.
fn refuse(operation: Operation, error: &io::Error) -> bool {
    let failed = Err(copy_error(error));
    match operation {
        Operation::Vote(_, to) | Operation::TruncateAfter(_, to) | Operation::Sync(to) => {
            FlushWaiter::Caller(to).answer(&failed)
        }
        Operation::Append(_, callback) => FlushWaiter::Append(callback).answer(&failed),
        Operation::Close => return false,
        #[cfg(test)]
        Operation::Stall(_) => {}
        Operation::Purge(_) | Operation::Committed(_) => {}
    }
    true
}

/// Writes the commit mark, up to which a restart applies entries. It must not run ahead of them.
fn mark_committed(log: &mut dyn Engine, mark: Option<DiskLogId>) -> io::Result<()> {
    let log_state = log.log_state();
    if let Some(id) = mark
        && mark <= log_state.last
        && mark > log_state.committed
    {
        log.write(Record::Committed(id))?;
    }
    Ok(())
}

fn next_index(id: Option<DiskLogId>) -> u64 {
    id.map_or(0, |id| id.index + 1)
}

fn truncate_after(log: &mut dyn Engine, keep: Option<DiskLogId>) -> io::Result<()> {
    let log_state = log.log_state();
    let next = next_index(keep).max(next_index(log_state.purged));
    if next < next_index(log_state.last) {
        log.write(Record::TruncateFrom(next))?;
    }
    Ok(())
}

/// Purges up to and including `upto`, which may lie beyond the last entry after an installed
/// snapshot. If the last entry is then of a later term than `upto`, uncommitted entries are left
/// over from a leader that never got a majority, and go too.
fn purge(log: &mut dyn Engine, upto: DiskLogId) -> io::Result<()> {
    let log_state = log.log_state();
    let leftover = log_state
        .last
        .is_some_and(|last| last.index <= upto.index && last > upto);
    if leftover {
        truncate_after(log, log_state.committed.max(log_state.purged))?;
    }

    if Some(upto.index) > log_state.purged.map(|purged| purged.index) {
        log.write(Record::PurgeUpto(upto))?;
    }
    Ok(())
}
