//! Changes of the members while the group works.
//!
//! Only the leader changes the members, one change at a time. A change of the voters takes two
//! entries: after the first one, decisions need majorities of both the old and the new voters (the
//! joint membership); after the second, of the new ones alone. openraft omits the first entry where
//! every old majority overlaps every new one, as when one voter is added.
//!
//! - *No unknown node gets in.* Before the leader adds a member, it asks the node for its id, its
//!   cluster, and whether its directory is empty. The membership records the nonce of that
//!   directory, so no other one can take its place.
//! - *No id is used twice.* The member history has every id that ever belonged to a member, with
//!   its directory. The same id with the same directory is a repeated request. Anything else is
//!   refused.
//! - *No success from the membership alone.* The membership still lists a member whose directory is
//!   lost. So even a request that changes nothing first asks the node for the directory that the
//!   membership records.
//! - *No change takes the majority away.* A joint membership counts from the moment it is appended.
//!   If one of its majorities did not answer, the group would stand still with no way back. So a
//!   change is refused unless enough of the remaining voters follow the leader now.
//! - *Nothing is left half-done.* If a leader is lost between the two entries, the next one
//!   completes the change as soon as it leads. So does the same leader if the second entry failed.
//! - *Every change names the membership that it is based on* (`LastMembershipLogId`) and its term
//!   (`CommittedLeaderId`). openraft checks both at the moment of appending.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, ForwardReason, RaftError};
use openraft::raft::Precondition;
use openraft::{ChangeMembers, LogIdOptionExt};
use switchboard_deadline::Deadline;
use tokio::sync::{Mutex, MutexGuard, watch};
use tokio::time::Instant;
use tracing::{info, warn};

use super::error::ChangeError;
use super::transfer;
use crate::apply::{OpenRaft, Progress};
use crate::entry::{MemberRecord, StoredMembership, TypeConfig, Vote};
use crate::leadership::{Leadership, leader_of};
use crate::net::frame::{JoinAnswer, JoinMessage, Purpose, Refusal};
use crate::net::link::{Destination, Link, LinkError, LinkPool};
use crate::net::local_member::LocalMember;
use crate::propose::Proposals;
use crate::settings::{Addresses, NodeId};
use crate::stalls::Stall;
use crate::tasks::Tasks;

type Change = ChangeMembers<NodeId, MemberRecord>;
type RaftWriteError = RaftError<TypeConfig, ClientWriteError<TypeConfig>>;

/// Interval at which the progress of a member or of a half-done change is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Number of heartbeats for which a silent member still counts as present.
const SILENT_HEARTBEATS_MAX: u32 = 5;

/// Basis of a change: the leadership and the membership that it started from.
struct ChangeBasis {
    leadership: Leadership,
    members: Arc<StoredMembership>,
    /// Whether that membership is known to be committed.
    committed: bool,
}

impl ChangeBasis {
    fn voters(&self) -> BTreeSet<NodeId> {
        self.members.voter_ids().collect()
    }

    fn is_joint(&self) -> bool {
        self.members.get_joint_config().len() > 1
    }

    /// Whether the first half of a change is committed and the second is missing.
    fn is_half_done(&self) -> bool {
        self.is_joint() && self.committed
    }

    fn index(&self) -> u64 {
        self.members.log_id().index().unwrap_or(0)
    }
}

/// A member that no change in progress concerns.
struct SettledMember {
    record: MemberRecord,
    votes: bool,
    /// Index of the committed membership.
    index: u64,
}

/// Membership changes of this member as the leader.
pub(crate) struct Members {
    pub(super) raft: OpenRaft,
    pub(super) local: Arc<LocalMember>,
    pub(crate) links: Arc<LinkPool>,
    proposals: Arc<Proposals>,
    pub(super) progress: Arc<Progress>,
    leadership: watch::Receiver<Option<Leadership>>,
    tasks: Tasks,
    /// Locked during a change.
    pub(crate) changing: Mutex<()>,
}

impl Members {
    pub(crate) fn new(
        raft: OpenRaft,
        local: Arc<LocalMember>,
        links: Arc<LinkPool>,
        proposals: Arc<Proposals>,
        progress: Arc<Progress>,
        leadership: watch::Receiver<Option<Leadership>>,
        tasks: Tasks,
    ) -> Arc<Members> {
        Arc::new(Members {
            raft,
            local,
            links,
            proposals,
            progress,
            leadership,
            tasks,
            changing: Mutex::new(()),
        })
    }

    /// See [`Raft::add_learner`](crate::Raft::add_learner).
    pub(crate) async fn add(&self, id: NodeId, peer: &str) -> Result<u64, ChangeError> {
        if let Some(SettledMember { record, index, .. }) = self.settled(id) {
            self.confirm_member(id, peer, &record).await?;
            return Ok(index);
        }

        let _guard = self.lock()?;
        let basis = self.stable_basis().await?;
        if let Some(record) = basis.members.get_node(&id) {
            self.confirm_member(id, peer, record).await?;
            return Ok(basis.index());
        }

        let former_nonce = self.progress.history().directories.get(&id).copied();
        let record = match self.identify(id, peer).await? {
            JoinAnswer::Waiting { nonce, addresses }
                if former_nonce.is_none_or(|former| former == nonce) =>
            {
                MemberRecord {
                    addresses: Addresses {
                        peer: peer.to_owned(),
                        ..addresses
                    },
                    nonce,
                }
            }
            JoinAnswer::Stored { nonce, .. } if former_nonce == Some(nonce) => {
                return Err(ChangeError::Removed(id));
            }
            _ if former_nonce.is_some() => return Err(ChangeError::IdUsed(id)),
            JoinAnswer::Waiting { .. } => return Err(ChangeError::IdUsed(id)),
            JoinAnswer::Founder => {
                let why = "it was started with --peers, to found a cluster of its own; start it with --join";
                return Err(ChangeError::WrongNewcomer {
                    id,
                    address: peer.to_owned(),
                    why: why.to_owned(),
                });
            }
            JoinAnswer::Stored { cluster_id, .. } => {
                let why = format!(
                    "its data directory is not empty, it holds the state of cluster {cluster_id:016x}; start it with an \
                     empty one"
                );
                return Err(ChangeError::WrongNewcomer {
                    id,
                    address: peer.to_owned(),
                    why,
                });
            }
        };

        info!(id, addresses = %record.addresses, "adding a node as a learner");
        let change = Change::AddNodes(BTreeMap::from([(id, record)]));
        self.change(&basis, change, true).await
    }

    /// See [`Raft::promote`](crate::Raft::promote).
    pub(crate) async fn promote(&self, id: NodeId) -> Result<u64, ChangeError> {
        if let Some(member) = self.settled(id)
            && member.votes
        {
            self.confirm_voter(id, &member.record).await?;
            return Ok(member.index);
        }

        let _guard = self.lock()?;
        let basis = self.stable_basis().await?;
        let record = self.member(&basis, id)?;
        let mut voters = basis.voters();
        if !voters.insert(id) {
            self.confirm_voter(id, record).await?;
            return Ok(basis.index());
        }

        self.await_fitness(id, record).await?;
        self.check_majority(&voters).await?;

        info!(id, "promoting a learner to a voter");
        self.change(&basis, Change::AddVoterIds(BTreeSet::from([id])), true)
            .await
    }

    /// Promotes learners in one change, if the voters are still `before`.
    pub(super) async fn promote_together(
        &self,
        ids: BTreeSet<NodeId>,
        before: &BTreeSet<NodeId>,
    ) -> Result<u64, ChangeError> {
        let _guard = self.lock()?;
        let basis = self.stable_basis().await?;
        if basis.voters() != *before {
            return Err(ChangeError::Busy);
        }

        for id in &ids {
            self.await_fitness(*id, self.member(&basis, *id)?).await?;
        }
        self.check_majority(&(before | &ids)).await?;

        info!(?ids, "promoting learners to voters");
        self.change(&basis, Change::AddVoterIds(ids), true).await
    }

    /// Records new addresses of a member. Every hello names the member's id and nonce, so a wrong
    /// address can't make another node count for it.
    pub(super) async fn set_record(
        &self,
        id: NodeId,
        record: MemberRecord,
    ) -> Result<u64, ChangeError> {
        let _guard = self.lock()?;
        let basis = self.stable_basis().await?;
        let before = self.member(&basis, id)?;
        if *before == record {
            return Ok(basis.index());
        }

        info!(
            id,
            from = %before.addresses,
            to = %record.addresses,
            "recording the new addresses of a member"
        );
        let change = Change::SetNodes(BTreeMap::from([(id, record)]));
        self.change(&basis, change, true).await
    }

    /// See [`Raft::remove`](crate::Raft::remove).
    pub(crate) async fn remove(&self, id: NodeId) -> Result<u64, ChangeError> {
        let _guard = self.lock()?;
        let basis = self.stable_basis().await?;
        match self.member(&basis, id) {
            // A repeated removal succeeds.
            Err(ChangeError::Removed(_)) => return Ok(basis.index()),
            found => found?,
        };

        let mut voters = basis.voters();
        let votes = voters.remove(&id);
        if voters.is_empty() {
            return Err(ChangeError::LastVoter(id));
        }
        let change = if votes {
            self.check_majority(&voters).await?;
            Change::RemoveVoters(BTreeSet::from([id]))
        } else {
            Change::RemoveNodes(BTreeSet::from([id]))
        };

        if id == self.local.id {
            // A leader that removes itself would have to lead a group that it does not belong to.
            let next = self.best_successor(&basis).ok_or(ChangeError::NoQuorum)?;
            self.transfer(next).await?;
            return Err(self.not_leader());
        }

        info!(id, votes, "removing a node");
        self.change(&basis, change, false).await
    }

    /// Removes the silent member `former`, at whose address the empty node `id` answers.
    pub(super) async fn remove_former(
        &self,
        former: NodeId,
        id: NodeId,
        peer: &str,
    ) -> Result<u64, ChangeError> {
        let began = Instant::now();
        // Without a majority this lasts, and must not keep others from the lock.
        let mut voters = self.basis()?.voters();
        self.check_majority(&voters).await?;
        // The former member gets the whole time of an allowed silence to answer a heartbeat.
        tokio::time::sleep_until(began + self.silence_max()).await;

        let _guard = self.lock()?;
        let basis = self.stable_basis().await?;
        if basis.voters() != voters {
            return Err(ChangeError::Busy);
        }

        // The last check before the change: the former member may have got its disk back meanwhile.
        let is_empty = matches!(self.identify(id, peer).await?, JoinAnswer::Waiting { .. });
        if !is_empty || self.follows(former, began) {
            let why = if is_empty {
                format!("node {former} has this address, too")
            } else {
                "it is not empty".to_owned()
            };
            return Err(ChangeError::WrongNewcomer {
                id,
                address: peer.to_owned(),
                why,
            });
        }

        let ids = BTreeSet::from([former]);
        let change = if voters.remove(&former) {
            Change::RemoveVoters(ids)
        } else {
            Change::RemoveNodes(ids)
        };
        self.change(&basis, change, false).await
    }

    /// See [`Raft::transfer_leader`](crate::Raft::transfer_leader).
    pub(crate) async fn transfer_leader(&self, to: NodeId) -> Result<(), ChangeError> {
        let _guard = self.lock()?;
        let basis = self.stable_basis().await?;
        let record = self.member(&basis, to)?;
        if !basis.voters().contains(&to) {
            return Err(ChangeError::NotVoter(to));
        }
        if to == self.local.id {
            return Ok(());
        }

        self.await_fitness(to, record).await?;
        self.transfer(to).await
    }

    /// Hands leadership to the most up-to-date voter, for a planned stop. Returns whether this
    /// member does not lead any more.
    pub(crate) async fn hand_over(&self) -> bool {
        // A voter that has just loaded its state says so only in its next answer.
        let deadline = Deadline::after(self.silence_max());
        loop {
            let Ok(basis) = self.basis() else {
                return true;
            };
            if let Some(next) = self.best_successor(&basis) {
                return self.transfer(next).await.is_ok();
            }

            let is_any_loading = basis.members.voter_ids().any(|id| self.is_loading(id));
            if !is_any_loading || deadline.has_passed() {
                return false;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// As [`hand_over`](Self::hand_over), but only to a voter that has disk space. Returns whether
    /// there was one.
    pub(crate) async fn hand_over_to_space(&self) -> bool {
        let next = self
            .basis()
            .ok()
            .and_then(|basis| self.best_successor(&basis));
        let Some(next) = next.filter(|next| !self.lacks_space(*next)) else {
            return false;
        };

        warn!(
            to = next,
            "this node is short of space on its disk and hands leadership over"
        );
        // The leadership signal shows the outcome.
        let _ = self.transfer(next).await;
        true
    }

    /// See [`Raft::hand_over_from_stall`](crate::Raft::hand_over_from_stall).
    pub(crate) async fn hand_over_from_stall(&self, stored: u64) -> bool {
        let (Some(stall), Ok(basis)) = (self.local.stalls.of(self.local.id), self.basis()) else {
            return false;
        };
        let Some(next) = self.steady_successor(&basis, stall, stored) else {
            return false;
        };

        warn!(
            to = next,
            ?stall,
            "this node makes no progress and hands leadership over"
        );
        // On a hung disk, openraft's core waits for the vote that it gives to the successor.
        let own = Vote::new_committed(basis.leadership.term, self.local.id);
        let voted = async {
            while !self.local.elections.is_superseded(own) {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            // The leadership signal shows the outcome.
            _ = self.transfer(next) => {}
            () = voted => self.local.stalls.review.notify_one(),
        }
        true
    }

    /// Voter that can take over from this stalled leader, and win its election.
    fn steady_successor(&self, basis: &ChangeBasis, stall: Stall, stored: u64) -> Option<NodeId> {
        let voters = basis.voters();
        let works = |id: &NodeId| {
            *id != self.local.id
                && self.follows_lately(*id)
                && self.local.stalls.is_steady(*id)
                && self.matched(*id) >= Some(stored)
        };
        let working: Vec<NodeId> = voters.iter().copied().filter(works).collect();

        // A vote needs the disk, and a link that the threads for requests accept.
        let own_vote = usize::from(stall == Stall::Apply);
        if working.len() + own_vote <= voters.len() / 2 {
            return None;
        }

        let loaded = working.into_iter().filter(|id| !self.is_loading(*id));
        loaded.min_by_key(|id| (self.lacks_space(*id), self.lag(*id)))
    }

    fn lacks_space(&self, id: NodeId) -> bool {
        self.local.disk_pressure.shortage_of(id).is_some()
    }

    fn is_stalled(&self, id: NodeId) -> bool {
        self.local.stalls.of(id).is_some()
    }

    fn lock(&self) -> Result<MutexGuard<'_, ()>, ChangeError> {
        self.changing.try_lock().map_err(|_| ChangeError::Busy)
    }

    fn not_leader(&self) -> ChangeError {
        let leader = leader_of(&self.raft).filter(|(id, _)| *id != self.local.id);
        ChangeError::NotLeader {
            leader: leader.map(|(id, record)| (id, record.addresses)),
        }
    }

    fn basis(&self) -> Result<ChangeBasis, ChangeError> {
        let leadership = self
            .leadership
            .borrow()
            .clone()
            .ok_or_else(|| self.not_leader())?;

        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let committed = metrics.committed_membership_config == metrics.membership_config;
        Ok(ChangeBasis {
            leadership,
            members: metrics.membership_config.clone(),
            committed,
        })
    }

    /// Basis for a change: a membership that is not half-way to another one.
    async fn stable_basis(&self) -> Result<ChangeBasis, ChangeError> {
        let basis = self.basis()?;
        if !basis.committed {
            return Err(ChangeError::Busy);
        }
        if !basis.is_joint() {
            return Ok(basis);
        }

        self.complete(&basis).await?;
        let basis = self.basis()?;
        if basis.is_joint() {
            return Err(ChangeError::Busy);
        }
        Ok(basis)
    }

    /// Completes a change of which only the first half was made. As in the first half, removed
    /// voters do not stay as learners.
    async fn complete(&self, basis: &ChangeBasis) -> Result<u64, ChangeError> {
        warn!(
            voters = ?basis.members.get_joint_config(),
            "completing a change of the voters that was left half-done"
        );
        // An empty change makes openraft append the second entry.
        self.change(basis, Change::AddVoterIds(BTreeSet::new()), false)
            .await
    }

    fn member<'a>(
        &self,
        basis: &'a ChangeBasis,
        id: NodeId,
    ) -> Result<&'a MemberRecord, ChangeError> {
        let was_member = self.progress.history().directories.contains_key(&id);
        let missing = || {
            if was_member {
                ChangeError::Removed(id)
            } else {
                ChangeError::NoMember(id)
            }
        };
        basis.members.get_node(&id).ok_or_else(missing)
    }

    /// The member with this id, if this member leads and no change in progress concerns it. A
    /// repeated request for such a member need not wait for changes of others.
    fn settled(&self, id: NodeId) -> Option<SettledMember> {
        if self.leadership.borrow().is_none() {
            return None;
        }

        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let effective = &metrics.membership_config;
        let committed = &metrics.committed_membership_config;

        let record = effective
            .get_node(&id)
            .and(committed.get_node(&id))?
            .clone();
        let mut sets = effective
            .get_joint_config()
            .iter()
            .chain(committed.get_joint_config());
        let votes = sets.next()?.contains(&id);
        // The sets of voters disagree about a member that is just gaining or losing its vote.
        if sets.any(|voters| voters.contains(&id) != votes) {
            return None;
        }

        let index = committed.log_id().index().unwrap_or(0);
        Some(SettledMember {
            record,
            votes,
            index,
        })
    }

    /// Whether this member leads, and no change in progress concerns the member with this id.
    pub(super) fn is_settled(&self, id: NodeId) -> bool {
        self.settled(id).is_some()
    }

    /// Latest membership in the log.
    pub(super) fn membership(&self) -> Arc<StoredMembership> {
        self.raft
            .server_metrics()
            .borrow_watched()
            .membership_config
            .clone()
    }

    /// Checks a request to add a node that is a member already.
    async fn confirm_member(
        &self,
        id: NodeId,
        peer: &str,
        record: &MemberRecord,
    ) -> Result<(), ChangeError> {
        if record.addresses.peer != peer {
            return Err(ChangeError::Elsewhere {
                id,
                address: record.addresses.peer.clone(),
            });
        }

        if self.has_directory(id, record).await? {
            Ok(())
        } else {
            Err(ChangeError::IdUsed(id))
        }
    }

    /// Checks a request to promote a member that votes already.
    async fn confirm_voter(&self, id: NodeId, record: &MemberRecord) -> Result<(), ChangeError> {
        match self.has_directory(id, record).await {
            // A voter that is merely down is still a voter.
            Ok(true) | Err(_) => Ok(()),
            Ok(false) => Err(ChangeError::DirectoryLost(id)),
        }
    }

    /// Asks a member whether it runs with the data directory that the membership records.
    async fn has_directory(&self, id: NodeId, record: &MemberRecord) -> Result<bool, ChangeError> {
        if id == self.local.id {
            return Ok(true);
        }

        // The node compares the nonce in the hello with its own.
        let to = Destination::member(id, record);
        match Link::open(&self.local, &to, Purpose::Heartbeat).await {
            Ok(_) => Ok(true),
            Err(LinkError::Refused {
                refusal: Refusal::OtherDirectory(_),
                ..
            }) => Ok(false),
            Err(e) => Err(unanswered(id, &record.addresses.peer, e)),
        }
    }

    /// Asks the node at an address for its identity.
    pub(super) async fn identify(&self, id: NodeId, peer: &str) -> Result<JoinAnswer, ChangeError> {
        let to = Destination::node(id, peer);
        let within = self.local.limits.answer_within;
        let answer = self.links.call(&self.local, &to, JoinMessage, within).await;
        answer.map_err(|e| unanswered(id, peer, e))
    }

    /// Proposes a change, and waits until it is complete and this member acts on it. With `retain`,
    /// removed voters stay as learners.
    async fn change(
        &self,
        basis: &ChangeBasis,
        change: Change,
        retain: bool,
    ) -> Result<u64, ChangeError> {
        let deadline = Deadline::after(self.local.limits.change_within);
        let proposed = self.propose(basis, change, retain);
        let Ok(proposed) = deadline.limit(proposed).await else {
            return Err(ChangeError::Unknown);
        };
        if let Err(e) = proposed {
            // The error may concern the second entry, while the first was appended.
            let appended = self.membership() != basis.members;
            if !appended {
                return Err(self.change_error(e));
            }
        }

        deadline
            .limit(self.await_completion(basis))
            .await
            .unwrap_or(Err(ChangeError::Unknown))
    }

    async fn propose(
        &self,
        basis: &ChangeBasis,
        change: Change,
        retain: bool,
    ) -> Result<(), RaftWriteError> {
        let conditions = [
            Precondition::CommittedLeaderId {
                committed_leader_id: basis.leadership.leader,
            },
            Precondition::LastMembershipLogId {
                last_membership_log_id: *basis.members.log_id(),
            },
        ];

        self.raft
            .change_membership_if(change, retain, conditions)
            .await?;
        Ok(())
    }

    /// Waits, while this member leads, until the membership after `before` is complete. Repeats the
    /// second half of the change if it failed.
    async fn await_completion(&self, before: &ChangeBasis) -> Result<u64, ChangeError> {
        loop {
            let current = self.basis().map_err(|_| ChangeError::Unknown)?;
            if current.leadership != before.leadership {
                return Err(ChangeError::Unknown);
            }
            if current.committed && !current.is_joint() && current.members != before.members {
                return Ok(current.index());
            }

            if current.is_half_done() {
                let second_half = Change::AddVoterIds(BTreeSet::new());
                // The membership shows the outcome.
                let _ = self.propose(&current, second_half, false).await;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Error of a change of which nothing was appended.
    fn change_error(&self, e: RaftWriteError) -> ChangeError {
        match e {
            RaftError::Fatal(_) => ChangeError::Stopped,
            RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)) => ChangeError::Unknown,
            RaftError::APIError(ClientWriteError::ForwardToLeader(to)) => match to.reason {
                ForwardReason::LeaseExpired => ChangeError::NoQuorum,
                _ => ChangeError::NotLeader {
                    leader: to
                        .leader_id
                        .zip(to.leader_node.map(|record| record.addresses)),
                },
            },
            // Another change came first, from another leader or with an unknown outcome.
            RaftError::APIError(ClientWriteError::PreconditionFailed(_)) => ChangeError::Busy,
            RaftError::APIError(ClientWriteError::ChangeMembershipError(e)) => {
                if !matches!(e, ChangeMembershipError::InProgress(_)) {
                    warn!(
                        error = %e,
                        "openraft refused a change of the members that had passed every check"
                    );
                }
                ChangeError::Busy
            }
        }
    }

    /// Whether the member is known to have heard this leader after `since`.
    fn follows(&self, id: NodeId, since: Instant) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let heard = metrics
            .heartbeat
            .as_ref()
            .and_then(|heard| heard.get(&id).copied().flatten());
        id == self.local.id
            || heard.is_some_and(|heard| openraft::Instant::elapsed(&*heard) <= since.elapsed())
    }

    /// Whether the member has heard this leader lately enough to count as present.
    pub(super) fn follows_lately(&self, id: NodeId) -> bool {
        Instant::now()
            .checked_sub(self.silence_max())
            .is_some_and(|lately| self.follows(id, lately))
    }

    /// Silence after which a member counts as absent.
    fn silence_max(&self) -> Duration {
        self.local.silence_of(SILENT_HEARTBEATS_MAX)
    }

    /// Index of the last entry that the member has acknowledged to this leader.
    pub(super) fn matched(&self, id: NodeId) -> Option<u64> {
        let metrics = self.raft.metrics();
        metrics
            .borrow_watched()
            .replication
            .as_ref()
            .and_then(|matched| matched.get(&id).cloned().flatten().index())
    }

    /// Number of entries that the member lacks, as far as this leader knows.
    fn lag(&self, id: NodeId) -> u64 {
        let last = self
            .raft
            .metrics()
            .borrow_watched()
            .last_log_index
            .unwrap_or(0);
        last.saturating_sub(self.matched(id).unwrap_or(0))
    }

    fn is_loading(&self, id: NodeId) -> bool {
        self.local.loading_peers.contains(id)
    }

    /// Whether the member follows, has its state and nearly all entries, and can store more.
    pub(super) fn keeps_up(&self, id: NodeId) -> bool {
        let has_caught_up =
            self.matched(id).is_some() && self.lag(id) <= self.local.limits.promote_lag_max;
        self.follows_lately(id)
            && has_caught_up
            && !self.is_loading(id)
            && !self.lacks_space(id)
            && !self.is_stalled(id)
    }

    /// Waits until a member is fit to vote or to lead. A member with another data directory never
    /// will be, and must not pass for one that is merely slow.
    async fn await_fitness(&self, id: NodeId, record: &MemberRecord) -> Result<(), ChangeError> {
        let caught_up = self.await_catch_up(id, self.local.limits.promote_lag_max);
        tokio::select! {
            biased;
            Ok(false) = self.has_directory(id, record) => Err(ChangeError::DirectoryLost(id)),
            caught_up = caught_up => caught_up,
        }
    }

    /// Waits up to `catch_up_within` until the member follows, has its state, and lacks no more
    /// than `lag_max` entries.
    async fn await_catch_up(&self, id: NodeId, lag_max: u64) -> Result<(), ChangeError> {
        let began = Instant::now();
        let deadline = Deadline::since(began, self.local.limits.catch_up_within);
        loop {
            let follows = self.follows(id, began);
            let lag = self.lag(id);
            let obstacle = if !follows {
                ChangeError::Silent(id)
            } else if self.is_stalled(id) {
                ChangeError::Stalled(id)
            } else if lag > lag_max {
                ChangeError::Behind { id, lag, lag_max }
            } else if self.is_loading(id) {
                ChangeError::Loading(id)
            } else {
                return Ok(());
            };

            if deadline.has_passed() {
                return Err(obstacle);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Refuses a set of voters if no majority of it answers a heartbeat that is sent after this
    /// call. A member with a hung disk answers, but would store nothing.
    async fn check_majority(&self, voters: &BTreeSet<NodeId>) -> Result<(), ChangeError> {
        let began = Instant::now();
        let deadline = Deadline::since(began, self.silence_max());
        let needed = voters.len() / 2 + 1;
        loop {
            let works = |id: &&NodeId| self.follows(**id, began) && !self.is_stalled(**id);
            let answering = voters.iter().filter(works).count();
            if answering >= needed {
                return Ok(());
            }
            if deadline.has_passed() {
                return Err(ChangeError::NoMajority {
                    voters: voters.len(),
                    answering,
                    needed,
                });
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Best voter to take over: one that follows, works and has its state, preferably with disk
    /// space, and then the one that lacks the fewest entries.
    fn best_successor(&self, basis: &ChangeBasis) -> Option<NodeId> {
        let lately = Instant::now().checked_sub(self.silence_max())?;
        let others = basis
            .voters()
            .into_iter()
            .filter(|id| *id != self.local.id && self.follows(*id, lately))
            .filter(|id| !self.is_loading(*id) && !self.is_stalled(*id));
        others.min_by_key(|id| (self.lacks_space(*id), self.lag(*id)))
    }

    /// Asks a voter to take over, and waits until it has. openraft refuses proposals from the start
    /// of a transfer, so a task completes the transfer even if the caller stops waiting.
    async fn transfer(&self, to: NodeId) -> Result<(), ChangeError> {
        let address = self.local.addresses.of(to);
        info!(to, address, "handing leadership over");
        let term = self
            .raft
            .server_metrics()
            .borrow_watched()
            .vote
            .leader_id
            .term;

        // A leader that then stops or is removed would never learn the fate of its last entries.
        let is_stalled = self.local.stalls.of(self.local.id).is_some();
        let patience = if is_stalled {
            Duration::ZERO
        } else {
            self.silence_max()
        };
        let pause = Deadline::after(patience).limit(self.proposals.pause());
        let pause = pause.await;

        self.raft
            .trigger()
            .transfer_leader(to)
            .await
            .map_err(|_| ChangeError::Stopped)?;
        drop(pause);

        let successor = transfer::await_successor(self.raft.clone(), self.local.clone(), term, to);
        self.tasks
            .spawn_to_end(successor)
            .await
            .unwrap_or(Err(ChangeError::Stopped))
    }

    /// Completes a half-done change whenever this member leads. Returns when the replica ends.
    pub(super) async fn complete_interrupted_changes(&self) {
        let mut metrics = self.raft.server_metrics();
        let mut leadership = self.leadership.clone();
        loop {
            if let Ok(basis) = self.basis()
                && basis.is_half_done()
                && let Ok(_guard) = self.lock()
                && let Err(e) = self.complete(&basis).await
            {
                warn!(error = %e, "a change of the voters is still half-done; trying again");
                tokio::time::sleep(POLL_INTERVAL).await;
                continue;
            }

            let has_ended = tokio::select! {
                changed = metrics.changed() => changed.is_err(),
                changed = leadership.changed() => changed.is_err(),
            };
            if has_ended {
                return;
            }

            // A change in progress here holds the lock, and changes the metrics again when it is
            // done.
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Error for a node that was to be added, and can't be reached or refuses the connection.
fn unanswered(id: NodeId, peer: &str, error: LinkError) -> ChangeError {
    let address = peer.to_owned();
    match error {
        LinkError::Unreachable { source, .. } => ChangeError::NobodyThere {
            id,
            address,
            why: source.to_string(),
        },
        LinkError::Refused { refusal, .. } => {
            let why = match refusal {
                Refusal::WrongNode { here, .. } => {
                    format!("node {here} answers there; is it the right address?")
                }
                Refusal::Cluster { theirs, ours } => {
                    format!(
                        "it belongs to cluster {ours:?}, not to {theirs:?}; start it with --cluster {theirs}"
                    )
                }
                other => other.to_string(),
            };
            ChangeError::WrongNewcomer { id, address, why }
        }
    }
}
