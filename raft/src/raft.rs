//! Handle of a running replica.

use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::Fatal;
use openraft::{EntryPayload, LogIdOptionExt};
use switchboard_deadline::Deadline;
use tokio::sync::watch;
use tracing::warn;

use crate::apply::{LoadError, Loader, OpenRaft, Progress};
use crate::compaction::Compaction;
use crate::counters::{Counters, ReplicaCounters};
use crate::data_dir::error::StartError;
use crate::data_dir::file_check::FileCheck;
use crate::disk::pressure::Shortage;
use crate::disk::space::Space;
use crate::elections;
use crate::leadership::{Leadership, is_latest, leads};
use crate::log::{LogCloser, LogReader};
use crate::machine::StateMachine;
use crate::membership;
use crate::membership::bootstrap::Bootstrap;
use crate::membership::changes::Members;
use crate::membership::clearance::Clearance;
use crate::membership::discovery::Discovery;
use crate::membership::disk_shortage;
use crate::membership::error::ChangeError;
use crate::membership::exit_reason::ExitReason;
use crate::membership::old_copy::OldCopyDetector;
use crate::membership::roll_call::{self, Absentee};
use crate::net::local_member::LocalMember;
use crate::observer::{self, Observer};
use crate::propose::{ProposalReply, Proposals, ProposeError};
use crate::reads::{ReadError, Reads};
use crate::server::{AcceptLimits, Server};
use crate::settings::{NodeId, Settings};
use crate::snapshot::Snapshots;
use crate::snapshot::backup::Backup;
use crate::stalls::{Stall, Work};
use crate::start;
use crate::status::{Loading, MemberRole, Standing, Status};
use crate::stream::{Connect, Stream};
use crate::tasks::Tasks;

/// Maximum wait for news of a snapshot before it is requested again.
const SNAPSHOT_RETRY: Duration = Duration::from_millis(250);
/// Time limit of a requested snapshot.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(300);

/// Reason why a replica ended. Unless its owner shut it down, the process must end too, because the
/// state in memory can't be trusted any more.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FatalReason {
    /// Reading or writing failed, or the state machine panicked. Nothing is retried after a failed
    /// fsync.
    #[error("storage failed: {0}")]
    Storage(String),
    /// The snapshot is damaged, or the application can't read the stored state.
    #[error("{0}")]
    Load(String),
    /// A task of the replica panicked.
    #[error("the replica panicked")]
    Panicked,
    /// Another process has this member's identity. Together they could vote twice.
    #[error("{0}")]
    Twin(String),
    /// The member was removed while it was away, and the autopilot may take the node back.
    #[error(
        "this node was removed from the cluster while it was away; at its next start it joins as a new node"
    )]
    RemovedWhileAway,
    /// The data directory is an old copy, and the cluster has gone on without it.
    #[error("{0}")]
    OldCopy(String),
    /// [`Raft::shutdown`] was called.
    #[error("the replica was shut down")]
    Stopped,
}

/// Reason why a requested snapshot is not available.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotError {
    /// The snapshot takes too long. It may still be finished later.
    #[error("the snapshot was not finished in time")]
    Timeout,
    /// This replica has not applied anything yet.
    #[error("this replica has no state yet")]
    Nothing,
    /// The replica has stopped.
    #[error("this replica has stopped")]
    Stopped,
}

/// A running replica. Clones are handles to the same replica.
#[derive(Clone)]
pub struct Raft {
    inner: Arc<Inner>,
}

struct Inner {
    raft: OpenRaft,
    local: Arc<LocalMember>,
    log: LogReader,
    progress: Arc<Progress>,
    counters: Arc<ReplicaCounters>,
    bootstrap: Arc<Bootstrap>,
    server: Arc<Server>,
    snapshots: Arc<Snapshots>,
    reads: Reads,
    proposals: Arc<Proposals>,
    members: Arc<Members>,
    exit_reason: watch::Receiver<Option<ExitReason>>,
    load_failure: watch::Receiver<Option<String>>,
    leadership: watch::Receiver<Option<Leadership>>,
    changes: watch::Receiver<Status>,
    tasks: Tasks,
    files: Mutex<Option<OpenFiles>>,
}

/// Files that the replica uses until it is shut down.
struct OpenFiles {
    log: LogCloser,
    /// Lock of the data directory.
    lock: File,
}

impl Drop for Inner {
    fn drop(&mut self) {
        // Tasks hold no `Inner`, so they end with the last handle, even without a shutdown.
        self.tasks.stop();
        self.local.disk_pressure.own.close();
    }
}

impl Raft {
    /// Starts a replica, and returns as soon as it can store entries and vote. The machine gets its
    /// state afterwards: see [`loaded`](Raft::loaded). A new cluster is founded in the background,
    /// once all founders have answered (see [`Standing`]). Must be called within a tokio runtime.
    pub fn start(
        settings: Settings,
        machine: Arc<dyn StateMachine>,
        connect: Arc<dyn Connect>,
    ) -> BoxFuture<'static, Result<Raft, StartError>> {
        // Boxed, because a future is compiled where it is awaited: otherwise every crate would
        // compile all of openraft again.
        Box::pin(Self::run(settings, machine, connect))
    }

    #[expect(clippy::too_many_lines, reason = "its steps share their values")]
    async fn run(
        settings: Settings,
        machine: Arc<dyn StateMachine>,
        connect: Arc<dyn Connect>,
    ) -> Result<Raft, StartError> {
        let start::ReplicaParts {
            raft,
            local,
            links,
            log,
            progress,
            counters,
            snapshots,
            pristine,
            closer,
            lock,
        } = start::build(&settings, machine.clone(), connect).await?;

        let tasks = Tasks::default();
        let loader = Loader {
            machine: machine.clone(),
            log: log.clone(),
            backlog: local.backlog.clone(),
            progress: progress.clone(),
            tasks: tasks.clone(),
        };
        let load_failure = start_loader(loader, snapshots.dir.clone(), &tasks);

        let bootstrap = Arc::new(Bootstrap::new(
            local.clone(),
            settings.founders.clone(),
            pristine,
        ));
        let reads = Reads::start(
            raft.clone(),
            local.clone(),
            links.clone(),
            progress.clone(),
            counters.clone(),
            &tasks,
        );
        raft.run();

        let observer = Observer {
            raft: raft.clone(),
            local: local.clone(),
            progress: progress.clone(),
            counters: counters.clone(),
            bootstrap: bootstrap.clone(),
        };
        let (leadership, changes) = observer.start(&tasks);

        let compaction = Compaction {
            raft: raft.clone(),
            machine,
            log: log.clone(),
            backlog: local.backlog.clone(),
            progress: progress.clone(),
            counters: counters.clone(),
        };
        let member = local.clone();
        tasks.spawn(async move { compaction.run(&member.limits, &member.lagging).await });

        let proposals = Arc::new(Proposals::new(&local.limits));
        let members = Members::new(
            raft.clone(),
            local.clone(),
            links,
            proposals.clone(),
            progress.clone(),
            leadership.clone(),
            tasks.clone(),
        );
        let discovery = Arc::new(Discovery::new(members.clone(), &settings));
        let detector = Arc::new(OldCopyDetector::new(
            members.clone(),
            bootstrap.clone(),
            reads.clone(),
            &settings,
        ));
        let clearance = Arc::new(
            Clearance::new(members.clone(), detector.clone(), reads.clone(), &settings).await,
        );

        // Elections start only now, because the clearance may have to hold them back.
        elections::start(&raft, &local.elections, local.removed.subscribe(), &tasks);
        let exit_reason = membership::start(
            &members, &bootstrap, &discovery, &clearance, &detector, &settings, &tasks,
        );

        let files = FileCheck::new(&settings, snapshots.clone(), counters.log.clone());
        let member = members.clone();
        let election_max = settings.election.1;
        tasks.spawn(async move { disk_shortage::watch(&member, files, election_max).await });

        let server = Server {
            local: local.clone(),
            raft: raft.clone(),
            log: log.clone(),
            progress: progress.clone(),
            snapshots: snapshots.clone(),
            bootstrap: bootstrap.clone(),
            discovery,
            clearance,
            detector,
            rounds: reads.local.clone(),
            counters: counters.clone(),
            accept_limits: AcceptLimits::new(&local.limits),
        };

        let inner = Inner {
            raft,
            local,
            log,
            progress,
            counters,
            bootstrap,
            server: Arc::new(server),
            snapshots,
            reads,
            proposals,
            members,
            exit_reason,
            load_failure,
            leadership,
            changes,
            tasks,
            files: Mutex::new(Some(OpenFiles { log: closer, lock })),
        };
        Ok(Raft {
            inner: Arc::new(inner),
        })
    }

    /// Takes over a stream from another member, of which exactly the [`PREAMBLE`](crate::PREAMBLE)
    /// has been read. A refused peer receives the reason before the stream closes, and each reason
    /// is logged once. Must be called within a tokio runtime.
    pub fn accept(&self, stream: Box<dyn Stream>) {
        if !self.inner.tasks.is_stopped() {
            self.inner.server.accept(&self.inner.tasks, stream);
        }
    }

    /// Proposes an entry and waits until it is committed and applied here. Only the leader accepts
    /// proposals, and concurrent ones share flushes. If a task awaits each of its proposals, they
    /// are applied in their order; concurrent ones are applied in any order.
    pub async fn propose(&self, data: Bytes) -> Result<ProposalReply, ProposeError> {
        self.check_space(self.inner.local.disk_pressure.blocking_shortage())?;
        self.propose_on(None, data).await
    }

    /// As [`propose`](Raft::propose), for an entry that ends or frees something. Such an entry may
    /// use a part of the disk reserve.
    pub async fn propose_essential(&self, data: Bytes) -> Result<ProposalReply, ProposeError> {
        self.propose_on(None, data).await
    }

    /// As [`propose_essential`](Raft::propose_essential), on the condition that this member still
    /// leads in the term of `leadership`. The condition is checked at the moment of appending, and
    /// the proposal is never forwarded to another leader.
    pub async fn propose_as(
        &self,
        leadership: &Leadership,
        data: Bytes,
    ) -> Result<ProposalReply, ProposeError> {
        self.propose_on(Some(leadership), data).await
    }

    async fn propose_on(
        &self,
        leadership: Option<&Leadership>,
        data: Bytes,
    ) -> Result<ProposalReply, ProposeError> {
        let Inner {
            raft,
            local,
            counters,
            proposals,
            ..
        } = &*self.inner;
        self.check_space(local.disk_pressure.exhausted())?;
        proposals.propose(raft, counters, leadership, data).await
    }

    /// Member whose lack of disk space makes this leader refuse [`propose`](Raft::propose). `None`
    /// if there is none, or if this member does not lead.
    pub fn refuses(&self) -> Option<(NodeId, Space)> {
        let shortage = self.inner.local.disk_pressure.blocking_shortage()?;
        leads(&self.inner.raft).then_some((shortage.member, shortage.space))
    }

    /// Refuses a proposal for lack of space. Only a leader does so, because other members refuse
    /// every proposal and name the leader.
    fn check_space(&self, shortage: Option<Shortage>) -> Result<(), ProposeError> {
        if let Some(Shortage { member, space }) = shortage
            && leads(&self.inner.raft)
        {
            return Err(ProposeError::NoSpace {
                node: member,
                space,
            });
        }
        Ok(())
    }

    /// Index for a linearizable read, on any member. The index covers everything that was
    /// acknowledged before this call, and is already applied here. A majority confirms the leader,
    /// never a clock.
    pub async fn read_index(&self) -> Result<u64, ReadError> {
        self.inner.reads.index().await
    }

    /// Lets the readers on the current runtime run their rounds there, and not on the runtime of
    /// the log. Only the first call counts.
    pub fn run_reads_here(&self) {
        self.inner.reads.run_here(&self.inner.tasks);
    }

    /// Whether a majority confirms this leadership after the call began. All that was acknowledged
    /// before is applied then. [`Self::read_index`] alone also succeeds by way of a later leader.
    pub async fn confirm(&self, leadership: &Leadership) -> bool {
        self.read_index().await.is_ok() && is_latest(&self.inner.raft, leadership)
    }

    /// Waits until `index` is applied here, for at most `within`.
    pub async fn wait_applied(&self, index: u64, within: Duration) -> Result<(), ReadError> {
        tokio::select! {
            () = self.inner.tasks.stopped() => Err(ReadError::Stopped),
            reached = Deadline::after(within).limit(self.inner.progress.wait_for(index)) => {
                reached.map_err(|_| ReadError::Timeout)
            }
        }
    }

    /// Index up to which the application has applied here; 0 if nothing.
    pub fn applied(&self) -> u64 {
        self.inner.progress.index()
    }

    /// Bytes of an entry that was applied here; `None` if the log no longer has it.
    ///
    /// # Errors
    /// If the log can't be read.
    pub async fn entry(&self, index: u64) -> io::Result<Option<Bytes>> {
        let mut entries = self.inner.log.first_entries(index..index + 1).await?;
        Ok(entries.pop().and_then(|entry| match entry.payload {
            EntryPayload::Normal(data) => Some(data.0),
            EntryPayload::Blank | EntryPayload::Membership(_) => None,
        }))
    }

    /// Progress of the running load, after a start or a snapshot from the leader. Meanwhile this
    /// member counts for majorities, but its machine has an older state or none.
    pub fn loading(&self) -> Option<Loading> {
        self.inner.local.backlog.loading()
    }

    /// Waits until no load runs. Never returns if the replica has [`stopped`](Raft::stopped)
    /// before.
    pub async fn loaded(&self) {
        self.inner.local.backlog.emptied().await;
    }

    /// Leadership of this member. `Some` only while it leads, from the moment when it has applied
    /// the first entry of its own term, and with that everything that its predecessors
    /// acknowledged. `None` as soon as this member knows that it does not lead; a member that is
    /// cut off learns that later than others.
    pub fn leadership(&self) -> watch::Receiver<Option<Leadership>> {
        self.inner.leadership.clone()
    }

    /// Current status of the replica.
    pub fn status(&self) -> Status {
        let inner = &self.inner;
        observer::status(
            &inner.raft,
            &inner.progress,
            &inner.local,
            inner.bootstrap.standing(),
        )
    }

    /// Whether the leader that this member names has been silent for the longest election timeout.
    /// A member without a majority wins no pre-vote, and so goes on naming a dead leader. The call
    /// waits while the member writes a vote.
    pub async fn has_silent_leader(&self) -> bool {
        elections::has_silent_leader(&self.inner.raft, &self.inner.local.elections).await
    }

    /// Current term. The [`status`](Raft::status) says the same at a higher cost.
    pub fn term(&self) -> u64 {
        self.inner.raft.metrics().borrow_watched().current_term
    }

    /// Whether this member belongs to a founded cluster. The [`status`](Raft::status) says the same
    /// at a higher cost.
    pub fn standing(&self) -> Standing {
        self.inner.bootstrap.standing()
    }

    /// Obstacle between this node and its place in the cluster, with the remedy. `None` once a
    /// leader has confirmed the place, and for a node that has nothing to announce.
    pub fn obstacle(&self) -> Option<String> {
        self.inner
            .server
            .clearance
            .obstacle()
            .or_else(|| self.inner.server.discovery.obstacle())
    }

    /// Whether this member stays out of elections, because its data may be an old copy. The
    /// [`obstacle`](Raft::obstacle) names the answers that it waits for.
    pub fn awaits_clearance(&self) -> bool {
        !self.inner.local.elections.is_cleared()
    }

    /// Whether the autopilot is to promote this learner. Only the leader knows.
    pub fn awaits_vote(&self, id: NodeId) -> bool {
        self.inner.server.discovery.awaits_vote(id)
    }

    /// Voters that do not answer this member, or founders if the cluster is not founded yet. For
    /// operators who look for a missing majority: the call may take
    /// [`Limits::answer_within`](crate::Limits).
    pub async fn absentees(&self) -> Vec<Absentee> {
        let Inner {
            local,
            bootstrap,
            members,
            ..
        } = &*self.inner;
        let voters = self
            .status()
            .members
            .into_iter()
            .filter(|member| member.role == MemberRole::Voter);
        let mut nodes: Vec<_> = voters.map(|member| (member.id, member.addresses)).collect();
        if nodes.is_empty() {
            nodes.extend(bootstrap.addresses());
        }
        nodes.retain(|(id, _)| *id != local.id);

        roll_call::absentees(local, &members.links, nodes).await
    }

    /// Members that are not known to read entries of this format: they run an earlier release, or
    /// this member has not reached them since it started.
    pub fn cannot_read(&self, format: u8) -> Vec<NodeId> {
        let Inner { raft, local, .. } = &*self.inner;
        let metrics = raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let members = metrics
            .membership_config
            .membership()
            .nodes()
            .map(|(id, _)| *id);

        let can_read = |id: &NodeId| {
            if *id == local.id {
                local.formats.can_read(format)
            } else {
                local.peer_formats.can_read(*id, format)
            }
        };
        members.filter(|id| !can_read(id)).collect()
    }

    /// Signal of changes of role, leader, term, membership or standing. Only these fields of its
    /// value are current; the [`status`](Raft::status) has the others.
    pub fn status_changes(&self) -> watch::Receiver<Status> {
        self.inner.changes.clone()
    }

    /// Free space for the data directory, as last checked.
    pub fn space(&self) -> Space {
        self.inner.local.disk_pressure.own.last_checked()
    }

    /// Progress of the log on the disk. A wait for space does not count as open work.
    pub fn disk_work(&self) -> Work {
        let work = self.inner.counters.log.work();
        Work {
            is_open: work.is_open && !self.inner.local.disk_pressure.own.is_short(),
            ..work
        }
    }

    /// Reports whether a part of this member stands still. The owner repeats the report at regular
    /// intervals.
    pub fn report_stall(&self, stall: Option<Stall>) {
        let local = &self.inner.local;
        local.stalls.record(local.id, stall);
        local.elections.set_stalled(stall.is_some());
        if stall.is_some() {
            local.stalls.review.notify_one();
        }
    }

    /// Stall that was reported last.
    pub fn stall(&self) -> Option<Stall> {
        self.inner.local.stalls.of(self.inner.local.id)
    }

    /// Hands leadership over, if this member leads and is stalled, and enough other voters work.
    /// Such a voter has had no stall lately, and has stored the entries up to `stored`. Returns
    /// whether there was an attempt.
    pub async fn hand_over_from_stall(&self, stored: u64) -> bool {
        self.inner.members.hand_over_from_stall(stored).await
    }

    /// Counters since the start.
    pub fn counters(&self) -> Counters {
        self.inner.counters.read()
    }

    /// Sets of voters of which each needs a majority: one, or two during a joint membership.
    pub fn voter_sets(&self) -> Vec<Vec<NodeId>> {
        let membership = self
            .inner
            .raft
            .server_metrics()
            .borrow_watched()
            .membership_config
            .clone();
        membership
            .membership()
            .get_joint_config()
            .iter()
            .map(|voters| voters.iter().copied().collect())
            .collect()
    }

    /// Time at which the file of the current snapshot was written, in seconds since 1970.
    pub fn snapshot_written(&self) -> Option<i64> {
        self.inner.snapshots.current()?.written().ok()
    }

    /// Takes a snapshot that covers at least everything applied now, waits until it is durable, and
    /// returns its index.
    pub async fn trigger_snapshot(&self) -> Result<u64, SnapshotError> {
        let raft = &self.inner.raft;
        let target = self.applied();
        if self.inner.progress.watch().borrow().is_none() {
            return Err(SnapshotError::Nothing);
        }

        // Without new entries, the answer is a file that may have been on the disk for long.
        let snapshots = &self.inner.snapshots;
        if let Some(current) = snapshots
            .current()
            .filter(|current| current.index() >= target)
        {
            current.check_for_damage().await;
        }

        let mut metrics = raft.metrics();
        let taken = Deadline::after(SNAPSHOT_TIMEOUT).limit(async {
            loop {
                let covered = metrics.borrow_watched().snapshot.map(|id| id.index);
                if let Some(covered) = covered.filter(|covered| *covered >= target)
                    && snapshots
                        .current()
                        .is_none_or(|current| !current.is_damaged())
                {
                    return Ok(covered);
                }

                self.loaded().await;

                // The request has no effect while another snapshot is being taken, so it is
                // repeated after each change.
                raft.trigger()
                    .snapshot()
                    .await
                    .map_err(|_| SnapshotError::Stopped)?;
                let changed = Deadline::after(SNAPSHOT_RETRY).limit(metrics.changed());
                if let Ok(Err(_closed)) = changed.await {
                    return Err(SnapshotError::Stopped);
                }
            }
        });
        taken.await.unwrap_or(Err(SnapshotError::Timeout))
    }

    /// Takes a snapshot, and waits until all entries that it covers are purged. Their bytes leave
    /// the disk with the last entry of their log file.
    pub async fn purge(&self) -> Result<(), SnapshotError> {
        let index = self.trigger_snapshot().await?;
        let raft = &self.inner.raft;
        let requested = raft.trigger().purge_log(index).await;
        requested.map_err(|_| SnapshotError::Stopped)?;

        let waiting = raft.wait(Some(SNAPSHOT_TIMEOUT));
        let purged = waiting.metrics(|now| now.purged.index() >= Some(index), "the purge");
        purged.await.map_err(|_| SnapshotError::Timeout)?;

        let removed = self.inner.log.await_removals().await;
        removed.map_err(|_| SnapshotError::Stopped)
    }

    /// Takes a snapshot as [`trigger_snapshot`](Raft::trigger_snapshot) does, and opens it.
    pub async fn backup(&self) -> Result<Backup, SnapshotError> {
        self.trigger_snapshot().await?;
        self.inner
            .snapshots
            .current()
            .map(Backup::new)
            .ok_or(SnapshotError::Nothing)
    }

    /// Adds a node as a learner, which receives everything and does not vote. The node must answer
    /// at `peer` under this id, with an empty directory, and wait to be added. The membership then
    /// records the nonce of that directory. Only the leader can add a node. Returns the index of
    /// the membership; the learner may then take long to catch up, see [`Raft::status`]. A repeated
    /// call changes nothing, and succeeds only if the node answers with that directory.
    pub async fn add_learner(&self, id: NodeId, peer: &str) -> Result<u64, ChangeError> {
        self.inner.members.add(id, peer).await
    }

    /// Makes a learner a voter. Waits up to [`Limits::catch_up_within`](crate::Limits) until the
    /// learner has nearly caught up. Only the leader can promote. A repeated call changes nothing,
    /// and fails if the voter answers with another data directory than it was added with.
    pub async fn promote(&self, id: NodeId) -> Result<u64, ChangeError> {
        self.inner.members.promote(id).await
    }

    /// Removes a member for good. Only the leader can remove one. A leader that is to remove itself
    /// hands leadership over first and answers [`ChangeError::NotLeader`]; the caller then asks the
    /// next leader. A repeated call changes nothing.
    pub async fn remove(&self, id: NodeId) -> Result<u64, ChangeError> {
        self.inner.members.remove(id).await
    }

    /// Hands leadership to a voter, and waits until that voter leads. Only the leader can do this.
    /// Meanwhile proposals are refused as [`ProposeError::NotLeader`], for a few round trips and
    /// flushes. If the voter does not take over, an election follows.
    pub async fn transfer_leader(&self, to: NodeId) -> Result<(), ChangeError> {
        self.inner.members.transfer_leader(to).await
    }

    /// Hands leadership to the most up-to-date voter, if this member leads, and waits until that
    /// voter has taken over. Meant for a planned stop, so that nobody waits for an election
    /// timeout. Returns whether this member does not lead any more. Meanwhile proposals are refused
    /// as [`ProposeError::NotLeader`].
    pub async fn hand_over(&self, within: Duration) -> bool {
        Deadline::after(within)
            .limit(self.inner.members.hand_over())
            .await
            .unwrap_or(false)
    }

    /// Waits until the replica has ended. It ends by itself when storage fails, something panics,
    /// another process has its identity, or it has led from an old copy; then the process must end
    /// too.
    pub async fn stopped(&self) -> FatalReason {
        let log = &self.inner.counters.log;
        let mut exit_reason = self.inner.exit_reason.clone();
        let exit_reason = async move { exit_reason.wait_for(Option::is_some).await.ok()?.clone() };
        let mut load_failure = self.inner.load_failure.clone();
        let load_failure =
            async move { load_failure.wait_for(Option::is_some).await.ok()?.clone() };

        tokio::select! {
            Some(why) = load_failure => FatalReason::Load(why),
            reason = ended(&self.inner.raft, self.status_changes()) => match log.failure() {
                Some(failure) => FatalReason::Storage(failure.to_owned()),
                None => reason,
            },
            Some(exit_reason) = exit_reason => match exit_reason {
                ExitReason::RemovedWhileAway => FatalReason::RemovedWhileAway,
                ExitReason::OldCopy(why) => FatalReason::OldCopy(why),
                ExitReason::Twin(address) => FatalReason::Twin(format!(
                    "another process answers at {address} as node {id} with the same data directory: one of them is a copy. \
                     Stop one of the two and remove its directory",
                    id = self.inner.local.id
                )),
            },
            () = log.failed() => {
                let failure = log.failure().unwrap_or("the log failed");
                FatalReason::Storage(failure.to_owned())
            }
        }
    }

    /// Stops the replica and closes its files. Afterwards the data directory can be opened again.
    /// Proposals in flight end as unknown. Further calls return at once.
    pub async fn shutdown(&self) {
        let inner = &self.inner;
        inner.tasks.stop();
        // The log's writer or a snapshot may be waiting for space, and would hold up the stop.
        inner.local.disk_pressure.own.close();
        if let Err(e) = inner.raft.shutdown().await {
            warn!(error = %e, "the replica did not stop cleanly");
        }
        inner.tasks.finish().await;

        let files = inner
            .files
            .lock()
            .expect("nothing panics while it holds the files")
            .take();
        if let Some(OpenFiles { log, lock }) = files {
            // Nobody may open the directory before the log is closed.
            log.close().await;
            drop(lock);
        }
    }
}

#[cfg(test)]
impl Raft {
    /// Stalls the disk of this replica's log until the returned sender is dropped.
    pub(crate) fn stall_disk(&self) -> std::sync::mpsc::Sender<()> {
        self.inner
            .files
            .lock()
            .unwrap()
            .as_ref()
            .unwrap()
            .log
            .stall()
    }

    /// openraft's handle and the local member, for tests that call openraft or send in this
    /// member's name.
    pub(crate) fn parts(&self) -> (OpenRaft, Arc<LocalMember>) {
        (self.inner.raft.clone(), self.inner.local.clone())
    }

    /// Appends the first half of a change of the voters, and keeps this member from appending the
    /// second half until the returned guard is dropped.
    pub(crate) async fn leave_half_done(
        &self,
        voters: &[&[NodeId]],
    ) -> tokio::sync::MutexGuard<'_, ()> {
        let held = self.inner.members.changing.lock().await;
        let raft = &self.inner.raft;
        let known = raft
            .server_metrics()
            .borrow_watched()
            .membership_config
            .clone();

        let nodes: std::collections::BTreeMap<_, _> = known
            .nodes()
            .map(|(id, record)| (*id, record.clone()))
            .collect();
        let voters = voters
            .iter()
            .map(|voters| voters.iter().copied().collect())
            .collect();
        let joint = openraft::Membership::new(voters, nodes).unwrap();
        raft.append_membership(joint, EntryPayload::Blank, [])
            .await
            .unwrap();
        held
    }
}

/// Starts the task of the loads. Returns the signal of their failure.
fn start_loader(
    loader: Loader,
    snapshots: PathBuf,
    tasks: &Tasks,
) -> watch::Receiver<Option<String>> {
    let (to, failure) = watch::channel(None);
    tasks.spawn(async move {
        let error = match loader.run().await {
            LoadError::File(source) => StartError::of_snapshot(&snapshots, source),
            LoadError::State(source) => StartError::Restore(source.to_string()),
        };
        to.send_replace(Some(error.to_string()));
    });
    failure
}

/// Waits until openraft's core has ended.
async fn ended(raft: &OpenRaft, mut status: watch::Receiver<Status>) -> FatalReason {
    // The status seldom changes, and its sender ends with the core or with the other tasks.
    while status.changed().await.is_ok() {}

    let mut changes = raft.server_metrics();
    while changes.changed().await.is_ok() {}

    let state = raft.metrics().borrow_watched().running_state.clone();
    match state {
        Err(Fatal::StorageError(e)) => FatalReason::Storage(e.to_string()),
        Err(Fatal::Stopped) => FatalReason::Stopped,
        // Only a panic ends the core without a reason.
        Err(Fatal::Panicked) | Ok(()) => FatalReason::Panicked,
    }
}

impl std::fmt::Debug for Raft {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Raft").finish_non_exhaustive()
    }
}
