//! State machine that openraft drives: passes committed entries on to the application.

use std::collections::BTreeMap;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::{EntryPayload, LogIdOptionExt, OptionalSend, alias};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tracing::{error, warn};

use crate::blocking;
use crate::counters::ReplicaCounters;
use crate::disk::failure::{disk_failure, is_disk_error};
use crate::entry::{Entry, LogId, MemberRecord, SnapshotMeta, StoredMembership, TypeConfig};
use crate::log::LogReader;
use crate::machine::{FrozenState, StateMachine};
use crate::member_history::MemberHistory;
use crate::membership_version::{Generation, MembershipVersion};
use crate::settings::NodeId;
use crate::snapshot::{Head, SnapshotFile, Snapshots};

/// First pause after a snapshot found no space. The pause doubles with every attempt, because
/// repeated partial writes would keep the disk busy for nothing.
const SNAPSHOT_PAUSE_MIN: Duration = Duration::from_secs(1);

/// Longest pause after a snapshot found no space.
const SNAPSHOT_PAUSE_MAX: Duration = Duration::from_secs(60);

/// Handle of openraft, which drives an [`Applier`].
pub(crate) type OpenRaft = openraft::Raft<TypeConfig, Applier>;

type Snapshot = alias::SnapshotOf<TypeConfig, SnapshotFile>;

/// Apply position of this member. The index advances with every entry, before its proposer gets an
/// answer. Tasks that wait for an index are woken once for each batch.
pub(crate) struct Progress {
    index: AtomicU64,
    applied: watch::Sender<Option<LogId>>,
    membership: watch::Sender<AppliedMembership>,
}

/// Members and their history. All parts always come from the same applied membership.
#[derive(Clone, Debug, Default)]
pub(crate) struct AppliedMembership {
    pub(crate) history: MemberHistory,
    pub(crate) members: BTreeMap<NodeId, MemberRecord>,
    generation: Generation,
    index: u64,
}

impl AppliedMembership {
    /// Whether the node was a member once and is none any more. This never changes back, because
    /// ids are not used twice.
    pub(crate) fn was_removed(&self, id: NodeId) -> bool {
        self.history.directories.contains_key(&id) && !self.members.contains_key(&id)
    }
}

impl Progress {
    pub(crate) fn new() -> Progress {
        Progress {
            index: AtomicU64::new(0),
            applied: watch::Sender::new(None),
            membership: watch::Sender::default(),
        }
    }

    /// Member history as of the last applied membership.
    pub(crate) fn history(&self) -> MemberHistory {
        self.membership.borrow().history.clone()
    }

    /// The last applied membership, and a signal of changes.
    pub(crate) fn membership(&self) -> watch::Receiver<AppliedMembership> {
        self.membership.subscribe()
    }

    pub(crate) fn was_removed(&self, id: NodeId) -> bool {
        self.membership.borrow().was_removed(id)
    }

    /// Membership version of the member `node`, whose latest membership in the log is `logged_at`.
    pub(crate) fn membership_version(&self, node: NodeId, logged_at: u64) -> MembershipVersion {
        let AppliedMembership {
            history,
            generation,
            index,
            ..
        } = &*self.membership.borrow();
        MembershipVersion {
            node,
            cluster_id: history.cluster_id,
            generation: *generation,
            applied_at: *index,
            logged_at,
            second_leader: None,
        }
    }

    fn record_membership(&self, history: &MemberHistory, membership: &StoredMembership) {
        let members = membership
            .nodes()
            .map(|(id, record)| (*id, record.clone()))
            .collect();
        let generation = Generation::of(history, membership);
        let index = membership.log_id().index().unwrap_or(0);

        self.membership.send_replace(AppliedMembership {
            history: history.clone(),
            members,
            generation,
            index,
        });
    }

    pub(crate) fn index(&self) -> u64 {
        self.index.load(Ordering::Acquire)
    }

    /// Last entry of the latest applied batch.
    pub(crate) fn last_applied(&self) -> Option<LogId> {
        *self.applied.borrow()
    }

    pub(crate) fn watch(&self) -> watch::Receiver<Option<LogId>> {
        self.applied.subscribe()
    }

    /// Waits until `index` is applied. Never returns if the replica stops, so the caller sets a
    /// limit.
    pub(crate) async fn wait_for(&self, index: u64) {
        if self.index() >= index {
            return;
        }

        let mut applied = self.watch();
        // `self` owns the sender, so the wait can't fail.
        let waited = applied.wait_for(|_| self.index() >= index).await;
        drop(waited);
    }
}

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
            applied: None,
            membership: StoredMembership::default(),
            history: MemberHistory::default(),
            checks_order: true,
            log: None,
        }
    }

    pub(crate) fn with_log(self, log: LogReader) -> Applier {
        Applier {
            log: Some(log),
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

    fn apply_one(&mut self, entry: Entry, reply: Option<&mut Vec<u8>>) -> io::Result<()> {
        let id = entry.log_id;
        if self.checks_order && id.index != self.applied.next_index() {
            return Err(self.out_of_order("an entry", Some(id)));
        }

        match entry.payload {
            EntryPayload::Normal(data) => self.machine.apply(id.index, &data.0, reply)?,
            EntryPayload::Blank => self.machine.applied(id.index),
            EntryPayload::Membership(members) => {
                self.history.note(members.nodes());
                self.membership = StoredMembership::new(Some(id), members);
                self.progress
                    .record_membership(&self.history, &self.membership);
                self.machine.applied(id.index);
            }
        }

        if let Some(log) = &self.log
            && self.machine.needs_commit_mark()
        {
            log.write_commit_mark();
        }

        self.applied = Some(id);
        self.progress.index.store(id.index, Ordering::Release);
        Ok(())
    }

    /// Applies an entry, and turns a panic of the machine into an error. A large entry takes
    /// milliseconds, so this thread first hands over its other tasks. One of its duties may be to
    /// wait for I/O on behalf of all threads.
    fn apply_safely(&mut self, entry: Entry, reply: Option<&mut Vec<u8>>) -> io::Result<()> {
        let large = match &entry.payload {
            EntryPayload::Normal(data) => data.0.len() > LARGE_ENTRY_BYTES,
            EntryPayload::Blank | EntryPayload::Membership(_) => false,
        };
        // `block_in_place` panics on a runtime with a single thread.
        let may_block = Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread;
        let apply = || {
            catch_unwind(AssertUnwindSafe(|| self.apply_one(entry, reply))).map_err(|_| panicked())
        };

        if large && may_block {
            tokio::task::block_in_place(apply)?
        } else {
            apply()?
        }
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

            match responder {
                None => self.apply_safely(entry, None)?,
                Some(responder) => {
                    let mut reply = Vec::new();
                    self.apply_safely(entry, Some(&mut reply))?;
                    responder.send(reply);
                }
            }
        }

        self.progress.applied.send_replace(self.applied);
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, _force: bool) -> Option<Builder> {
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

        let machine = self.machine.clone();
        let snapshots = self.snapshots.clone();
        let installed = blocking::run(move || {
            // The file must be durable before the state changes, because openraft purges the log
            // afterwards.
            let installed = snapshots.install(&snapshot)?;
            catch_unwind(AssertUnwindSafe(|| installed.restore(&*machine)))
                .map_err(|_| panicked())??;
            Ok::<_, io::Error>(installed)
        });
        let installed = installed
            .await
            .map_err(io::Error::other)?
            .map_err(|e| self.fail(e))?;

        self.counters
            .snapshot_bytes
            .store(installed.len()?, Ordering::Relaxed);
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        self.history = installed.head.history.clone();
        self.progress
            .record_membership(&self.history, &self.membership);

        self.progress
            .index
            .store(meta.last_log_id.map_or(0, |id| id.index), Ordering::Release);
        self.progress.applied.send_replace(self.applied);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        Ok(self.snapshots.current().map(|file| Snapshot {
            meta: file.head.meta.clone(),
            snapshot: file,
        }))
    }
}

/// Writes a frozen state to a snapshot file, while the machine applies further entries.
pub(crate) struct Builder {
    head: Head,
    frozen: Mutex<Option<Box<dyn FrozenState>>>,
    snapshots: Arc<Snapshots>,
    counters: Arc<ReplicaCounters>,
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let frozen = self
            .frozen
            .lock()
            .expect("nothing panics while it holds the frozen state")
            .take();
        let mut frozen =
            frozen.ok_or_else(|| io::Error::other("a frozen state is written once"))?;

        // Waits until there is space for a snapshot as large as the last one and a quarter more, so
        // that a snapshot that is begun can be finished.
        let bytes = self
            .snapshots
            .current()
            .map_or(Ok(0), |current| current.len())?;

        let mut pause = SNAPSHOT_PAUSE_MIN;
        let (file, began) = loop {
            if !self.snapshots.space.wait_for_room(bytes + bytes / 4).await {
                return Err(io::Error::other("the replica stops"));
            }

            let began = Instant::now();
            let head = self.head.clone();
            let snapshots = self.snapshots.clone();
            // The frozen state comes back, because another attempt may need it.
            let writing = blocking::run(move || (snapshots.write(head, &*frozen), frozen));
            let (written, returned) = writing.await.map_err(io::Error::other)?;
            frozen = returned;

            match written {
                Ok(file) => break (file, began),
                Err(e) if e.kind() == io::ErrorKind::StorageFull => {
                    warn!(
                        dir = %self.snapshots.dir.display(),
                        error = %e,
                        "no space for a snapshot; trying again later"
                    );
                    sleep(pause).await;
                    pause = (pause * 2).min(SNAPSHOT_PAUSE_MAX);
                }
                Err(e) => return Err(snapshot_error(&self.counters, &self.snapshots, e)),
            }
        };

        self.counters.snapshots_built.add(began.elapsed());
        self.counters
            .snapshot_bytes
            .store(file.len()?, Ordering::Relaxed);
        Ok(Snapshot {
            meta: file.head.meta.clone(),
            snapshot: file,
        })
    }
}
