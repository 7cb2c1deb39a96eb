//! Load of the application's state, while the member stores entries and votes.

use std::io::{self, Read};
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use switchboard_deadline::Deadline;
use tokio::time::Instant;
use tracing::info;

use super::backlog::{Backlog, Step};
use super::{Progress, apply_entry, panicked};
use crate::blocking;
use crate::entry::Entry;
use crate::log::LogReader;
use crate::machine::{StateMachine, sync_files};
use crate::snapshot::SnapshotFile;
use crate::tasks::Tasks;

/// Interval of the log lines with the progress.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// Reason why a load has failed.
pub(crate) enum LoadError {
    /// The file of the snapshot is damaged, or can't be read.
    File(io::Error),
    /// The application refuses the snapshot, or an entry can't be applied.
    State(io::Error),
}

/// Task that works off the backlog.
#[derive(Clone)]
pub(crate) struct Loader {
    pub(crate) machine: Arc<dyn StateMachine>,
    pub(crate) log: LogReader,
    pub(crate) backlog: Arc<Backlog>,
    pub(crate) progress: Arc<Progress>,
    pub(crate) tasks: Tasks,
}

/// Abandons the backlog when the loader ends.
struct AbandonOnDrop<'a>(&'a Backlog);

impl Drop for AbandonOnDrop<'_> {
    fn drop(&mut self) {
        self.0.abandon();
    }
}

impl Loader {
    /// Runs one load after the other, until one fails.
    pub(crate) async fn run(self) -> LoadError {
        let _abandon = AbandonOnDrop(&self.backlog);
        loop {
            self.backlog.filled().await;
            if let Err(error) = self.load_and_report().await {
                return error;
            }
        }
    }

    async fn load_and_report(&self) -> Result<(), LoadError> {
        let began = Instant::now();
        let mut load = pin!(self.load());
        while let Some(progress) = self.backlog.loading() {
            info!(%progress, "loading the state");
            if let Ok(loaded) = Deadline::after(REPORT_INTERVAL).limit(&mut load).await {
                loaded?;
                break;
            }
        }

        info!(index = self.progress.index(), took = ?began.elapsed(), "the state is loaded");
        Ok(())
    }

    async fn load(&self) -> Result<(), LoadError> {
        #[cfg(feature = "simulation")]
        match self.machine.load_time() {
            Duration::ZERO => {}
            time => tokio::time::sleep(time).await,
        }

        while let Some(step) = self.backlog.next_step(self.progress.last_applied()) {
            let outcome = match step {
                Step::Restore(snapshot) => self.restore(snapshot).await,
                Step::Replay(range) => self.replay(range).await.map_err(LoadError::State),
            };

            // A member that leads must be able to use its files at once.
            let outcome = match outcome {
                Ok(()) => sync_files(&*self.machine).await.map_err(LoadError::State),
                failed => failed,
            };

            if self.tasks.is_stopped() {
                // An interrupted step is no failure, and this task is about to be dropped.
                std::future::pending::<()>().await;
            }
            // A newer snapshot interrupts a restore, and purges the entries of a replay.
            if !self.backlog.is_replaced() {
                outcome?;
            }
        }
        Ok(())
    }

    async fn restore(&self, snapshot: SnapshotFile) -> Result<(), LoadError> {
        let loader = self.clone();
        let restored = blocking::run(move || loader.restore_blocking(&snapshot)).await;
        restored.map_err(|e| LoadError::State(e.into()))?
    }

    fn restore_blocking(&self, snapshot: &SnapshotFile) -> Result<(), LoadError> {
        let bytes = ObservedFile {
            file: snapshot.bytes(),
            loader: self,
        };
        let restore = AssertUnwindSafe(|| snapshot.load(bytes, &*self.machine));

        if let Err(error) = catch_unwind(restore).unwrap_or_else(|_| Err(panicked())) {
            // Damage needs another remedy than a state that this release can't read.
            if !self.is_interrupted() {
                snapshot.verify_stored().map_err(LoadError::File)?;
            }
            return Err(LoadError::State(error));
        }

        self.progress.publish(snapshot.head.meta.last_log_id);
        Ok(())
    }

    /// Applies the first entries of a range.
    async fn replay(&self, range: Range<u64>) -> io::Result<()> {
        let entries = self.log.first_entries(range.clone()).await?;
        let Some(last) = entries.last().map(|entry| entry.log_id) else {
            return Err(io::Error::other(format!(
                "the log lacks entry {}",
                range.start
            )));
        };
        if last.index + 1 == range.end {
            self.backlog.close_near_end();
        }

        let loader = self.clone();
        blocking::run(move || loader.apply_blocking(&entries)).await??;
        self.log.write_commit_mark();
        self.progress.publish(Some(last));
        Ok(())
    }

    fn apply_blocking(&self, entries: &[Entry]) -> io::Result<()> {
        for entry in entries {
            self.check_interruption()?;
            apply_entry(&*self.machine, entry, None)?;
            self.progress.advance(entry.log_id.index);
            self.backlog.record(|loading| loading.entries_applied += 1);
        }
        Ok(())
    }

    fn is_interrupted(&self) -> bool {
        self.tasks.is_stopped() || self.backlog.is_replaced()
    }

    fn check_interruption(&self) -> io::Result<()> {
        if self.is_interrupted() {
            return Err(io::Error::other("the load was given up"));
        }
        Ok(())
    }
}

/// Reader of a snapshot that records the progress, and fails when the load is interrupted.
struct ObservedFile<'a, R> {
    file: R,
    loader: &'a Loader,
}

impl<R: Read> Read for ObservedFile<'_, R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.loader.check_interruption()?;

        let read = self.file.read(into)?;
        self.loader
            .backlog
            .record(|loading| loading.snapshot_read += read as u64);
        Ok(read)
    }
}
