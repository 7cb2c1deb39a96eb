//! State machine that openraft drives: passes committed entries on to the application.
//!
//! openraft would stop storing entries and votes while a large state is restored. So a snapshot,
//! and the entries behind it, only go to the `backlog` here, and the `loader` brings the
//! application up to them. openraft then counts more as applied than the application has.
//! [`Progress`] has the true position, and reads and leadership rely on that one alone.

mod backlog;
mod builder;
mod loader;
mod progress;

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, LogIdOptionExt, OptionalSend, alias};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::time::Instant;
use tracing::error;

use crate::blocking;
use crate::counters::ReplicaCounters;
use crate::disk::failure::{disk_failure, is_disk_error};
use crate::entry::{Entry, LogId, SnapshotMeta, StoredMembership, TypeConfig};
use crate::log::LogReader;
use crate::machine::StateMachine;
use crate::member_history::MemberHistory;
use crate::snapshot::{Head, SnapshotFile, Snapshots};
pub(crate) use backlog::Backlog;
use builder::Builder;
pub(crate) use loader::{LoadError, Loader};
pub(crate) use progress::Progress;

/// Handle of openraft, which drives an [`Applier`].
pub(crate) type OpenRaft = openraft::Raft<TypeConfig, Applier>;

type Snapshot = alias::SnapshotOf<TypeConfig, SnapshotFile>;

/// Size above which an entry is applied apart from the other tasks of this thread. Handing those
/// over costs some microseconds.
const LARGE_ENTRY_BYTES: usize = 8 << 10;

/// Time for entries after which the other tasks of this thread get their turn.
const TURN_MAX: Duration = Duration::from_millis(2);

/// Applies entries, takes snapshots and installs them.
pub(crate) struct Applier {
    cluster: String,
    machine: Arc<dyn StateMachine>,
    snapshots: Arc<Snapshots>,
    progress: Arc<Progress>,
    counters: Arc<ReplicaCounters>,
    backlog: Arc<Backlog>,
    /// Last entry that openraft has handed over.
    applied: Option<LogId>,
    membership: StoredMembership,
    history: MemberHistory,
    /// Whether every entry must be the next one. openraft's test suite skips indices.
    checks_order: bool,
    /// Log that writes its commit mark when the machine needs it.
    log: Option<LogReader>,
}

impl Applier {
    /// An applier without state. openraft then restores the snapshot and applies the entries after
    /// it.
    pub(crate) fn new(
        cluster: String,
        machine: Arc<dyn StateMachine>,
        snapshots: Arc<Snapshots>,
        progress: Arc<Progress>,
        counters: Arc<ReplicaCounters>,
    ) -> Applier {
        Applier {
            cluster,
            machine,
            snapshots,
            progress,
            counters,
            backlog: Arc::default(),
            applied: None,
            membership: StoredMembership::default(),
            history: MemberHistory::default(),
            checks_order: true,
            log: None,
        }
    }

    pub(crate) fn with_log(self, log: LogReader, backlog: Arc<Backlog>) -> Applier {
        Applier {
            log: Some(log),
            backlog,
            ..self
        }
    }

    #[cfg(test)]
    pub(crate) fn in_any_order(self) -> Applier {
        Applier {
            checks_order: false,
            ..self
        }
    }

    /// Moves past the next entry, and records its membership, if it has one.
    fn accept(&mut self, entry: &Entry) -> io::Result<()> {
        let id = entry.log_id;
        if self.checks_order && id.index != self.applied.next_index() {
            return Err(self.out_of_order("an entry", Some(id)));
        }

        if let EntryPayload::Membership(members) = &entry.payload {
            self.history.note(members.nodes());
            self.membership = StoredMembership::new(Some(id), members.clone());
            self.progress
                .record_membership(&self.history, &self.membership);
        }
        self.applied = Some(id);
        Ok(())
    }

    /// Applies an entry on this thread. A large entry takes milliseconds, so the thread first hands
    /// over its other tasks. One of its duties may be to wait for I/O on behalf of all threads.
    fn apply_here(&self, entry: &Entry, reply: Option<&mut Vec<u8>>) -> io::Result<()> {
        let large = match &entry.payload {
            EntryPayload::Normal(data) => data.0.len() > LARGE_ENTRY_BYTES,
            EntryPayload::Blank | EntryPayload::Membership(_) => false,
        };
        // `block_in_place` panics on a runtime with a single thread.
        let may_block = Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread;
        let apply = || apply_entry(&*self.machine, entry, reply);
        if large && may_block {
            tokio::task::block_in_place(apply)?;
        } else {
            apply()?;
        }

        if let Some(log) = &self.log
            && self.machine.needs_commit_mark()
        {
            log.write_commit_mark();
        }
        self.progress.advance(entry.log_id.index);
        Ok(())
    }

    /// Prepares a snapshot of the current state; `None` if the machine panicked.
    fn freeze(&self) -> Option<Builder> {
        let Ok(frozen) = catch_unwind(AssertUnwindSafe(|| self.machine.freeze())) else {
            // openraft only learns that there is no builder. So the owner learns directly that the
            // replica must end.
            self.counters.log.fail(&panicked());
            return None;
        };

        Some(Builder {
            head: Head {
                cluster: self.cluster.clone(),
                meta: SnapshotMeta {
                    last_log_id: self.applied,
                    last_membership: self.membership.clone(),
                },
                history: self.history.clone(),
            },
            machine: self.machine.clone(),
            frozen: Mutex::new(Some(frozen)),
            snapshots: self.snapshots.clone(),
            counters: self.counters.clone(),
        })
    }

    /// Error that ends the replica before its state skips entries or goes back.
    fn out_of_order(&self, what: &str, id: Option<LogId>) -> io::Error {
        let error = io::Error::other(format!(
            "{what} with the index {:?} arrived out of order, after {:?}. Start this node again; it resumes from the \
             contents of its files",
            id.index(),
            self.applied.index()
        ));
        self.counters.log.fail(&error);
        error
    }

    /// Returns the error. If the disk is to blame, the replica must end.
    fn fail(&self, error: io::Error) -> io::Error {
        snapshot_error(&self.counters, &self.snapshots, error)
    }
}

/// Returns the error of a snapshot. If the disk is to blame, the replica must end.
pub(crate) fn snapshot_error(
    counters: &ReplicaCounters,
    snapshots: &Snapshots,
    error: io::Error,
) -> io::Error {
    if is_disk_error(&error) {
        let error = disk_failure(&snapshots.dir, &error);
        error!(%error, "a snapshot can't be written; this node must end");
        counters.log.fail(&error);
    }
    error
}

/// Applies an entry, and turns a panic of the machine into an error.
fn apply_entry(
    machine: &dyn StateMachine,
    entry: &Entry,
    reply: Option<&mut Vec<u8>>,
) -> io::Result<()> {
    let index = entry.log_id.index;
    let apply = || match &entry.payload {
        EntryPayload::Normal(data) => machine.apply(index, &data.0, reply),
        EntryPayload::Blank | EntryPayload::Membership(_) => {
            machine.applied(index);
            Ok(())
        }
    };
    catch_unwind(AssertUnwindSafe(apply)).map_err(|_| panicked())?
}

fn panicked() -> io::Error {
    io::Error::other("the state machine panicked; its state can't be trusted")
}

impl RaftStateMachine<TypeConfig> for Applier {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let mut turn = Instant::now();
        while let Some((entry, responder)) = entries.try_next().await? {
            // Gives heartbeats and lease renewals on this thread their turn during a long batch.
            tokio::task::consume_budget().await;
            if turn.elapsed() >= TURN_MAX {
                tokio::task::yield_now().await;
                turn = Instant::now();
            }

            self.accept(&entry)?;
            if responder.is_some() {
                // The loader gives no replies. Only a deposed leader can still have a proposer.
                self.backlog.close();
            }
            if self.backlog.take(entry.log_id).await {
                continue;
            }

            match responder {
                None => self.apply_here(&entry, None)?,
                Some(responder) => {
                    let mut reply = Vec::new();
                    self.apply_here(&entry, Some(&mut reply))?;
                    responder.send(reply);
                }
            }
        }

        if self.backlog.is_empty() {
            self.progress.publish(self.applied);
        }
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, _force: bool) -> Option<Builder> {
        // The snapshot would claim entries that the machine lacks, and they would be purged.
        if !self.backlog.is_empty() {
            return None;
        }
        self.freeze()
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        self.freeze()
            .expect("openraft asks for a builder by the other name")
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotFile,
    ) -> io::Result<()> {
        if meta.last_log_id.index() < self.applied.index() {
            return Err(self.out_of_order("a snapshot", meta.last_log_id));
        }

        // The file must be durable now, because openraft purges the log afterwards.
        let snapshots = self.snapshots.clone();
        let installed = blocking::run(move || snapshots.install(&snapshot));
        let installed = installed
            .await
            .map_err(io::Error::other)?
            .map_err(|e| self.fail(e))?;

        let bytes = installed.len()?;
        self.counters.snapshot_bytes.store(bytes, Ordering::Relaxed);
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        self.history = installed.head.history.clone();
        self.progress
            .record_membership(&self.history, &self.membership);

        self.backlog.replace_with(installed, bytes);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        Ok(self.snapshots.current().map(|file| Snapshot {
            meta: file.head.meta.clone(),
            snapshot: file,
        }))
    }
}
