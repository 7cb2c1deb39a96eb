//! Writer thread, which owns the log engine. Callers hand over their operations and go on. Nothing
//! else ever waits for the disk, so heartbeats don't either.
//!
//! Operations that arrive during one fsync go into the next: group commit without an artificial
//! wait. The order of the queue is the order on disk, so a durable entry implies that every vote,
//! truncation and entry before it is durable too. After the first error nothing is retried on these
//! files: every later caller gets an error, and the process must end.

use std::io;
use std::mem::ManuallyDrop;
use std::sync::Arc;
use std::time::Instant;

use openraft::storage::IOFlushed;
use tokio::sync::mpsc::error::TryRecvError;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::oneshot;
use tracing::error;

use super::end::DurableEnd;
use super::engine::{Engine, FlushCompletion, Record};
use super::record::{DiskLogId, DiskPayload, DiskVote};
use super::shared_log::SharedLog;
use crate::disk::failure::of_disk;
use crate::entry::TypeConfig;

/// Maximum number of operations in one flush, so that no flush grows without bound.
const BATCH_OPERATIONS_MAX: usize = 4096;
/// Maximum number of bytes in one flush, for the same reason.
const BATCH_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Sender for the outcome of one operation.
type OutcomeSender = oneshot::Sender<io::Result<()>>;

pub(super) enum Operation {
    Vote(DiskVote, OutcomeSender),
    Append(Vec<(DiskLogId, DiskPayload)>, usize, IOFlushed<TypeConfig>),
    TruncateAfter(Option<DiskLogId>, OutcomeSender),
    Purge(DiskLogId),
    Committed(DiskLogId),
    /// Closes the engine. Dropping every sender does the same.
    Close,
    /// Stalls the disk until the other end is dropped.
    #[cfg(test)]
    Stall(std::sync::mpsc::Receiver<()>),
}

/// Caller that waits until a batch is on disk.
enum FlushWaiter {
    Caller(OutcomeSender),
    Append(IOFlushed<TypeConfig>),
}

impl FlushWaiter {
    fn answer(self, outcome: &io::Result<()>) {
        let outcome = outcome.as_ref().map_err(|e| io::Error::new(e.kind(), e.to_string())).copied();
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
    durable: DurableEnd,
    closed: oneshot::Sender<()>,
) -> io::Result<UnboundedSender<Operation>> {
    let (operations, queue) = unbounded_channel();
    let writer = Writer { shared: shared.clone(), durable, queue, written: 0 };
    #[cfg(feature = "simulation")]
    if crate::blocking::is_simulated() {
        tokio::spawn(async move {
            writer.run_simulated().await;
            close(&shared, closed);
        });
        return Ok(operations);
    }
    std::thread::Builder::new().name("raft-log".to_owned()).spawn(move || {
        writer.run();
        close(&shared, closed);
    })?;
    Ok(operations)
}

fn close(shared: &SharedLog, closed: oneshot::Sender<()>) {
    let engine = shared.engine.lock().expect("the engine's lock is never poisoned").take();
    if shared.counters.failure().is_some() {
        // Closing would repeat the failed sync, so the process ends without it.
        let _left = ManuallyDrop::new(engine);
    } else {
        // Closing syncs the rest, and releases the lock of the directory.
        drop(engine);
    }
    let _ = closed.send(());
}

struct Writer {
    shared: Arc<SharedLog>,
    durable: DurableEnd,
    queue: UnboundedReceiver<Operation>,
    /// The engine has every entry below this index.
    written: u64,
}

#[derive(Default)]
struct Batch {
    waiting: Vec<FlushWaiter>,
    operations: usize,
    bytes: usize,
    entries: u64,
    must_sync: bool,
    close: bool,
}

/// A batch that was written, and whose flush is in progress.
struct BatchFlush {
    flushing: FlushCompletion,
    end: u64,
    on_disk: u64,
    at: Instant,
    /// The same moment by the clock of other waits, which may be simulated.
    waited_since: tokio::time::Instant,
}

impl Writer {
    fn run(mut self) {
        loop {
            let first = match self.next() {
                Ok(Some(first)) => first,
                Ok(None) => return,
                Err(e) => return self.end(&e),
            };
            let mut batch = Batch::default();
            let begun = self.begin(first, &mut batch);
            let outcome = begun.and_then(|begun| self.finish(begun, &batch));
            match self.settle(&outcome, batch) {
                Ok(true) => {}
                Ok(false) => return,
                Err(e) => return self.end(&e),
            }
        }
    }

    /// As `run`, but as a task, on a disk that takes simulated time.
    #[cfg(feature = "simulation")]
    async fn run_simulated(mut self) {
        let disk = super::memory::Disk::below(&self.shared.dir);
        while let Some(first) = self.queue.recv().await {
            let mut batch = Batch::default();
            let begun = self.begin(first, &mut batch);
            disk.work().await;
            let outcome = begun.and_then(|begun| self.finish(begun, &batch));
            match self.settle(&outcome, batch) {
                Ok(true) => {}
                Ok(false) => return,
                Err(e) => {
                    self.fail(&e);
                    while let Some(operation) = self.queue.recv().await {
                        if !refuse(operation, &e) {
                            return;
                        }
                    }
                    return;
                }
            }
        }
    }

    /// Reports the outcome of a batch to everyone who waits for it. Returns whether to go on. An
    /// error ends this log.
    fn settle(&self, outcome: &io::Result<()>, batch: Batch) -> io::Result<bool> {
        if let Err(e) = outcome {
            error!(dir = %self.shared.dir.display(), error = %e, "the log can't be written; this node must end");
            self.shared.counters.fail(&of_disk(&self.shared.dir, e));
        }
        for waiting in batch.waiting {
            waiting.answer(outcome);
        }
        if batch.close {
            return Ok(false);
        }
        match outcome {
            Err(e) => Err(io::Error::new(e.kind(), e.to_string())),
            // Also under load, so that the work left for `tidy` does not grow.
            Ok(()) => self.tidy().map(|_| true),
        }
    }

    /// Next operation; `None` when there will be none. The engine tidies up in small steps in the
    /// meantime.
    fn next(&mut self) -> io::Result<Option<Operation>> {
        loop {
            match self.queue.try_recv() {
                Ok(operation) => return Ok(Some(operation)),
                Err(TryRecvError::Disconnected) => return Ok(None),
                Err(TryRecvError::Empty) if self.tidy()? => {}
                Err(TryRecvError::Empty) => return Ok(self.queue.blocking_recv()),
            }
        }
    }

    /// Takes one step of tidying. Returns whether there is more to do.
    fn tidy(&self) -> io::Result<bool> {
        let mut engine = self.shared.engine.lock().expect("the engine's lock is never poisoned");
        engine.as_mut().map_or(Ok(false), |log| log.tidy())
    }

    /// Ends this log after an error, which answers every further operation.
    fn end(mut self, error: &io::Error) {
        self.fail(error);
        while self.queue.blocking_recv().is_some_and(|operation| refuse(operation, error)) {}
    }

    fn fail(&self, error: &io::Error) {
        error!(%error, "the log can't be written; this node must end");
        self.shared.counters.fail(error);
    }

    /// Writes the operations that have arrived, and begins to flush them.
    fn begin(&mut self, first: Operation, batch: &mut Batch) -> io::Result<BatchFlush> {
        let shared = self.shared.clone();
        // Entries wait here until there is space for them. No lock is held meanwhile.
        let room = match &first {
            Operation::Append(_, bytes, _) => shared.space.wait_for_log_room(*bytes as u64),
            _ => shared.space.log_room(),
        };
        let mut engine = shared.engine.lock().expect("the engine's lock is never poisoned");
        let Some(log) = engine.as_mut() else {
            return Err(io::Error::other("the log is closed"));
        };
        let mut next = Some(first);
        let mut failed = Ok(());
        while let Some(operation) = next {
            // After an error the rest of the batch is only collected, so that everyone gets an
            // answer.
            let written = self.write_one(log.as_mut(), operation, batch);
            failed = failed.and(written);
            let bytes_max = (BATCH_BYTES_MAX as u64).min(room);
            let full = batch.operations >= BATCH_OPERATIONS_MAX || batch.bytes as u64 >= bytes_max || batch.close;
            next = if full { None } else { self.queue.try_recv().ok() };
        }
        failed?;
        let (at, waited_since) = (Instant::now(), tokio::time::Instant::now());
        let flushing = log.flush(batch.must_sync)?;
        Ok(BatchFlush { flushing, end: log.end(), on_disk: log.on_disk_bytes(), at, waited_since })
    }

    /// Waits until a batch is flushed. Readers of old entries may use the engine while the disk
    /// works.
    fn finish(&mut self, begun: BatchFlush, batch: &Batch) -> io::Result<()> {
        (begun.flushing)()?;
        if batch.must_sync {
            self.durable.reached(begun.end)?;
            self.shared.counters.flush.measured(begun.waited_since.elapsed());
            self.shared.counters.synced(begun.at.elapsed(), batch.entries, begun.on_disk);
        }
        self.shared.window().written_below(self.written);
        Ok(())
    }

    fn write_one(&mut self, log: &mut dyn Engine, operation: Operation, batch: &mut Batch) -> io::Result<()> {
        batch.operations += 1;
        match operation {
            Operation::Vote(vote, to) => {
                batch.waiting.push(FlushWaiter::Caller(to));
                batch.must_sync = true;
                log.write(Record::Vote(vote))?;
            }
            Operation::Append(entries, bytes, callback) => {
                batch.waiting.push(FlushWaiter::Append(callback));
                batch.must_sync = true;
                batch.bytes += bytes;
                batch.entries += entries.len() as u64;
                let next = entries.last().map(|(id, _)| id.index + 1);
                log.write(Record::Append(entries))?;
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
            Operation::Committed(id) => {
                // This mark only shortens a restart. It must not run ahead of the entries.
                let log_state = log.log_state();
                if Some(id) <= log_state.last && Some(id) > log_state.committed {
                    log.write(Record::Committed(id))?;
                }
            }
            Operation::Close => {
                batch.must_sync = true;
                batch.close = true;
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
    let failed = Err(io::Error::new(error.kind(), error.to_string()));
    match operation {
        Operation::Vote(_, to) | Operation::TruncateAfter(_, to) => FlushWaiter::Caller(to).answer(&failed),
        Operation::Append(_, _, callback) => FlushWaiter::Append(callback).answer(&failed),
        Operation::Close => return false,
        #[cfg(test)]
        Operation::Stall(_) => {}
        Operation::Purge(_) | Operation::Committed(_) => {}
    }
    true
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
    let leftover = log_state.last.is_some_and(|last| last.index <= upto.index && last > upto);
    if leftover {
        truncate_after(log, log_state.committed.max(log_state.purged))?;
    }
    if Some(upto.index) > log_state.purged.map(|purged| purged.index) {
        log.write(Record::PurgeUpto(upto))?;
    }
    Ok(())
}
