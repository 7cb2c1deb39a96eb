//! Linearizable reads on any member: an index that covers everything acknowledged before the
//! request.
//!
//! The leader confirms by a round of heartbeats that it still leads; no clock is trusted. Readers
//! share rounds: those that arrive during one round share the next. A reader never joins a round
//! that began before its request, because that round may miss a write that was acknowledged in
//! between. Among three voters, a follower's request can replace the heartbeats: see [`pair`].
//!
//! The runtime of the application can have rounds and a link of its own. A read at a follower then
//! wakes only the leader's thread and its own. Readers on the log's runtime wait for no other one.

mod pair;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use openraft::ReadPolicy;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{LinearizableReadError, RaftError};
use switchboard_deadline::Deadline;
use tokio::runtime::{self, Handle};
use tokio::sync::{mpsc, oneshot};

use crate::apply::{OpenRaft, Progress};
use crate::counters::{ReplicaCounters, count};
use crate::entry::{MemberRecord, Vote};
use crate::leadership::leader_of;
use crate::net::frame::{ReadAnswer, ReadMessage};
use crate::net::link::{Destination, LinkPool};
use crate::net::local_member::LocalMember;
use crate::settings::{Addresses, NodeId};
use crate::tasks::Tasks;

/// Reason why a read can't be linearizable now. Nothing was changed, so another attempt, here or
/// elsewhere, is always safe.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// No leader is known, or the leader can't reach a majority.
    #[error("no majority of the members answers")]
    NoQuorum,
    /// The leader that this member knew does not lead, or can't be reached.
    #[error("this member can't reach the leader")]
    NotLeader {
        /// Member that may lead.
        leader: Option<(NodeId, Addresses)>,
    },
    /// The index was not confirmed or applied in time.
    #[error("the read index was not confirmed and applied in time")]
    Timeout,
    /// Too many readers wait.
    #[error("too many reads wait for an index")]
    Overloaded,
    /// This replica has stopped.
    #[error("this replica has stopped")]
    Stopped,
}

/// Pause between two attempts of a round. A change of leader ends it early.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Reason why one round failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RoundError {
    NotLeader,
    NoQuorum,
    Stopped,
}

type Round = Result<u64, RoundError>;

/// Queue of the readers that wait for the next round.
type Readers = mpsc::Sender<oneshot::Sender<Round>>;

/// Rounds that this member runs as the leader.
#[derive(Clone)]
pub(crate) struct LocalRounds {
    raft: OpenRaft,
    waiting: Readers,
}

impl LocalRounds {
    /// Like [`Self::confirm`], for another member, which had this vote after its readers asked.
    pub(crate) async fn confirm_for(&self, follower: NodeId, vote: Option<Vote>) -> Round {
        if let Some(vote) = vote
            && let Some(index) = pair::confirm(&self.raft, follower, vote).await
        {
            return Ok(index);
        }
        self.confirm().await
    }

    /// Index that a round confirms which begins after this call. It may not be applied here yet.
    pub(crate) async fn confirm(&self) -> Round {
        let (to, answer) = oneshot::channel();
        self.waiting
            .send(to)
            .await
            .map_err(|_| RoundError::Stopped)?;
        answer.await.unwrap_or(Err(RoundError::Stopped))
    }
}

/// Runs one round after the other, and answers all waiting readers with the outcome of the next
/// one. Returns when nobody can ask any more.
async fn share_rounds<F: Future<Output = Round>>(
    mut waiting: mpsc::Receiver<oneshot::Sender<Round>>,
    round: impl Fn() -> F,
) {
    let mut readers = Vec::new();
    let all = waiting.max_capacity();
    // Only readers that were taken before the round begins may share it.
    while waiting.recv_many(&mut readers, all).await > 0 {
        let outcome = round().await;
        for reader in readers.drain(..) {
            // A reader that gave up has dropped its end.
            let _ = reader.send(outcome);
        }
    }
}

/// Linearizable reads of this member.
#[derive(Clone)]
pub(crate) struct Reads {
    pub(crate) local: LocalRounds,
    waiting: Readers,
    /// Runtime of the application, with the queue for its own rounds.
    application: OnceLock<(runtime::Id, Readers)>,
    raft: OpenRaft,
    member: Arc<LocalMember>,
    progress: Arc<Progress>,
}

/// Runs rounds by the current leader, whichever member that is.
struct Rounds {
    raft: OpenRaft,
    local: LocalRounds,
    member: Arc<LocalMember>,
    links: Arc<LinkPool>,
}

impl Reads {
    /// Starts the tasks that run rounds.
    pub(crate) fn start(
        raft: OpenRaft,
        member: Arc<LocalMember>,
        links: Arc<LinkPool>,
        progress: Arc<Progress>,
        counters: Arc<ReplicaCounters>,
        tasks: &Tasks,
    ) -> Reads {
        let (to_local, local_readers) = mpsc::channel(member.limits.reads_waiting);
        let local = LocalRounds {
            raft: raft.clone(),
            waiting: to_local,
        };

        let leader = raft.clone();
        tasks.spawn(share_rounds(local_readers, move || {
            count(&counters.read_rounds);
            let leader = leader.clone();
            async move { confirm(&leader).await }
        }));

        let rounds = Rounds {
            raft: raft.clone(),
            local: local.clone(),
            member: member.clone(),
            links,
        };
        Reads {
            local,
            waiting: rounds.start(tasks),
            application: OnceLock::new(),
            raft,
            member,
            progress,
        }
    }

    /// See [`Raft::run_reads_here`](crate::Raft::run_reads_here).
    pub(crate) fn run_here(&self, tasks: &Tasks) {
        self.application.get_or_init(|| {
            let rounds = Rounds {
                raft: self.raft.clone(),
                local: self.local.clone(),
                member: self.member.clone(),
                // A socket belongs to the runtime that has opened it.
                links: Arc::default(),
            };
            (Handle::current().id(), rounds.start(tasks))
        });
    }

    /// Queue of the rounds for the caller's runtime.
    fn readers(&self) -> &Readers {
        match self.application.get() {
            Some((runtime, readers)) if *runtime == Handle::current().id() => readers,
            _ => &self.waiting,
        }
    }

    /// See [`Raft::read_index`](crate::Raft::read_index).
    pub(crate) async fn index(&self) -> Result<u64, ReadError> {
        let deadline = Deadline::after(self.member.limits.read_within);
        let (to, answer) = oneshot::channel();
        self.readers().try_send(to).map_err(|e| match e {
            mpsc::error::TrySendError::Full(_) => ReadError::Overloaded,
            mpsc::error::TrySendError::Closed(_) => ReadError::Stopped,
        })?;

        let round = deadline
            .limit(answer)
            .await
            .map_err(|_| ReadError::Timeout)?;
        let index = round
            .unwrap_or(Err(RoundError::Stopped))
            .map_err(|e| match e {
                RoundError::NotLeader => ReadError::NotLeader {
                    leader: leader_of(&self.raft).map(with_addresses),
                },
                RoundError::NoQuorum => ReadError::NoQuorum,
                RoundError::Stopped => ReadError::Stopped,
            })?;

        deadline
            .limit(self.progress.wait_for(index))
            .await
            .map_err(|_| ReadError::Timeout)?;
        Ok(index)
    }
}

fn with_addresses((id, record): (NodeId, MemberRecord)) -> (NodeId, Addresses) {
    (id, record.addresses)
}

/// One round with this member as the leader.
async fn confirm(raft: &OpenRaft) -> Round {
    match raft.get_read_linearizer(ReadPolicy::ReadIndex).await {
        Ok(linearizer) => Ok(linearizer.read_log_id().index()),
        Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(_))) => {
            Err(RoundError::NotLeader)
        }
        Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => {
            Err(RoundError::NoQuorum)
        }
        Err(RaftError::Fatal(_)) => Err(RoundError::Stopped),
    }
}

impl Rounds {
    /// Starts the task of these rounds on the current runtime.
    fn start(self, tasks: &Tasks) -> Readers {
        let (waiting, readers) = mpsc::channel(self.member.limits.reads_waiting);
        tasks.spawn(async move { share_rounds(readers, || self.run()).await });
        waiting
    }

    /// One round by the current leader. Tried again while the leadership changes, because a later
    /// round serves as well.
    async fn run(&self) -> Round {
        // The limit includes the wait for a leader.
        let deadline = Deadline::after(self.member.limits.answer_within);
        // One receiver for all attempts: a new one would take earlier changes for news, and never
        // wait.
        let mut changes = self.raft.server_metrics();
        loop {
            let round = self.try_round(deadline).await;
            if round != Err(RoundError::NotLeader) || deadline.left() < RETRY_PAUSE {
                return round;
            }

            // A change of leader ends the pause early.
            let _ = Deadline::after(RETRY_PAUSE).limit(changes.changed()).await;
        }
    }

    async fn try_round(&self, deadline: Deadline) -> Round {
        let Ok(leader) = deadline.limit(self.leader()).await else {
            return Err(RoundError::NoQuorum);
        };
        let Some((id, record)) = leader else {
            return Err(RoundError::Stopped);
        };

        if id == self.member.id {
            return deadline
                .limit(self.local.confirm())
                .await
                .unwrap_or(Err(RoundError::NoQuorum));
        }

        let to = Destination::member(id, &record);
        let request = ReadMessage {
            vote: self.member.elections.reliable_vote(),
        };
        let answer = tokio::select! {
            answer = self.links.call(&self.member, &to, request, deadline.left()) => answer,
            // The former leader may be frozen or cut off, and never answer.
            () = self.replaced(id) => return Err(RoundError::NotLeader),
        };
        match answer {
            Ok(ReadAnswer::Index(index)) => Ok(index),
            Ok(ReadAnswer::NoQuorum) => Err(RoundError::NoQuorum),
            Ok(ReadAnswer::NotLeader) | Err(_) => Err(RoundError::NotLeader),
        }
    }

    /// Waits until another member than `id` leads.
    async fn replaced(&self, id: NodeId) {
        let mut changes = self.raft.server_metrics();
        while leader_of(&self.raft).is_none_or(|(leader, _)| leader == id) {
            if changes.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Waits until a leader is known. `None` once the replica has stopped.
    async fn leader(&self) -> Option<(NodeId, MemberRecord)> {
        let mut changes = self.raft.server_metrics();
        loop {
            if let Some(leader) = leader_of(&self.raft) {
                return Some(leader);
            }
            changes.changed().await.ok()?;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn who_asks_while_a_round_runs_waits_for_the_next_one() {
        let (to, waiting) = mpsc::channel(4);
        let (begun, mut rounds) = mpsc::channel(4);
        let sharing = share_rounds(waiting, || {
            let begun = begun.clone();
            async move {
                let (end, ended) = oneshot::channel();
                begun.send(end).await.expect("the test waits for rounds");
                ended.await.expect("the test ends every round")
            }
        });
        let asking = async move {
            let ask = || {
                let (reader, answer) = oneshot::channel();
                to.try_send(reader).unwrap();
                answer
            };
            let first = ask();
            let end = rounds.recv().await.unwrap();
            let second = ask();
            end.send(Ok(7)).unwrap();
            assert_eq!(first.await, Ok(Ok(7)));
            let end = rounds.recv().await.unwrap();
            end.send(Ok(9)).unwrap();
            assert_eq!(
                second.await,
                Ok(Ok(9)),
                "a round that began before the question may miss a write"
            );
        };
        let both = async { tokio::join!(sharing, asking) };
        Deadline::after(Duration::from_secs(20))
            .limit(both)
            .await
            .expect("every reader has its round");
    }
}
