//! Proposals: bytes in, and the outcome of applying them out.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, ForwardReason, ForwardToLeader};
use switchboard_deadline::Deadline;
use tokio::sync::{RwLock, RwLockWriteGuard, Semaphore};

use crate::apply::OpenRaft;
use crate::counters::{ReplicaCounters, count};
use crate::disk::space::Space;
use crate::entry::{Data, ProposalPermits, ProposalResponder, TypeConfig};
use crate::leadership::Leadership;
use crate::settings::{Addresses, Limits, NodeId};

/// A proposal that was committed and applied on this member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProposalReply {
    /// Index in the log, which is the revision of its changes.
    pub index: u64,
    /// Reply that [`StateMachine::apply`](crate::StateMachine::apply) wrote for the proposer.
    pub reply: Vec<u8>,
}

/// Whether a failed proposal may still take effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProposalEffect {
    /// The proposal was not appended and never will be. Proposing it again is safe.
    No,
    /// The proposal may be applied now or later. Proposing it again must be idempotent.
    Unknown,
}

/// Reason why a proposal was not confirmed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// This member does not lead, or not in the requested term. Not applied.
    #[error("this member does not lead")]
    NotLeader {
        /// Leader, as far as this member knows.
        leader: Option<(NodeId, Addresses)>,
    },
    /// This member leads, but no majority has answered it within its leader lease. Not applied.
    #[error("no majority of the members answers")]
    NoQuorum,
    /// Too many proposals, or too many bytes of them, are in flight. Not applied; a later attempt
    /// may succeed.
    #[error("too many proposals are in flight")]
    Overloaded,
    /// This member is short of disk space, or so many voters are that the others are no majority.
    /// Not applied; a later attempt succeeds when space is freed there.
    #[error(
        "node {node} has {free} bytes free in {dir}, and {reserve} are kept free: nothing new is written until there is \
         space; free some there",
        free = .space.free, dir = .space.dir.display(), reserve = .space.reserve
    )]
    NoSpace {
        /// A member that is short of space.
        node: NodeId,
        /// Space left on that member.
        space: Space,
    },
    /// The proposal is longer than `entry_bytes_max`. Not applied.
    #[error("the proposal has {bytes} bytes, {bytes_max} are allowed")]
    TooLarge {
        /// Length of the proposal.
        bytes: usize,
        /// Longest allowed length.
        bytes_max: usize,
    },
    /// The proposal was appended, but its outcome is unknown: another leader took over, no majority
    /// answered in time, or the replica stopped. It may or may not take effect.
    #[error("the outcome of the proposal is unknown")]
    Unknown,
    /// This replica has stopped. Not applied.
    #[error("this replica has stopped")]
    Stopped,
}

impl ProposeError {
    /// Whether the proposal may have been applied nevertheless.
    pub fn applied(&self) -> ProposalEffect {
        match self {
            ProposeError::Unknown => ProposalEffect::Unknown,
            ProposeError::NotLeader { .. }
            | ProposeError::NoQuorum
            | ProposeError::Overloaded
            | ProposeError::NoSpace { .. }
            | ProposeError::TooLarge { .. }
            | ProposeError::Stopped => ProposalEffect::No,
        }
    }
}

/// Limits of the proposals in flight.
pub(crate) struct Proposals {
    in_flight: Arc<Semaphore>,
    bytes_in_flight: Arc<Semaphore>,
    /// Shared by each proposal until it has its outcome.
    undecided: RwLock<()>,
    bytes_max: usize,
    within: Duration,
}

impl Proposals {
    pub(crate) fn new(limits: &Limits) -> Proposals {
        Proposals {
            in_flight: Arc::new(Semaphore::new(limits.proposals_in_flight)),
            bytes_in_flight: Arc::new(Semaphore::new(limits.proposal_bytes_in_flight)),
            undecided: RwLock::new(()),
            bytes_max: limits.entry_bytes_max,
            within: limits.proposal_within,
        }
    }

    /// Proposes an entry; with a leadership, only in its term.
    pub(crate) async fn propose(
        &self,
        raft: &OpenRaft,
        counters: &ReplicaCounters,
        leadership: Option<&Leadership>,
        data: Bytes,
    ) -> Result<ProposalReply, ProposeError> {
        if data.len() > self.bytes_max {
            return Err(ProposeError::TooLarge {
                bytes: data.len(),
                bytes_max: self.bytes_max,
            });
        }
        let Some(permits) = self.try_acquire(data.len()) else {
            count(&counters.proposals_refused);
            return Err(ProposeError::Overloaded);
        };
        if raft.metrics().borrow_watched().running_state.is_err() {
            return Err(ProposeError::Stopped);
        }

        let _undecided = self.undecided.read().await;
        let (reply, answer) = ProposalResponder::new(permits);
        let mut write = raft.write(Data(data)).responder(reply);
        if let Some(leadership) = leadership {
            write = write.with_leader(leadership.leader);
        }
        write.await.map_err(|_| ProposeError::Stopped)?;

        let Ok(Ok(outcome)) = Deadline::after(self.within).limit(answer).await else {
            return Err(ProposeError::Unknown);
        };
        let written = outcome.map_err(propose_error)?;
        Ok(ProposalReply {
            index: written.log_id.index,
            reply: written.data,
        })
    }

    /// Waits for the outcomes of all proposals in flight. Later ones wait from the start of this
    /// call until the guard is dropped.
    pub(crate) async fn pause(&self) -> RwLockWriteGuard<'_, ()> {
        self.undecided.write().await
    }

    /// Permits for one more proposal, unless a limit is reached.
    fn try_acquire(&self, bytes: usize) -> Option<ProposalPermits> {
        let bytes = u32::try_from(bytes).expect("the limit of an entry was checked to fit");
        Some(ProposalPermits {
            _count: self.in_flight.clone().try_acquire_owned().ok()?,
            _bytes: self
                .bytes_in_flight
                .clone()
                .try_acquire_many_owned(bytes)
                .ok()?,
        })
    }
}

fn propose_error(error: ClientWriteError<TypeConfig>) -> ProposeError {
    match error {
        ClientWriteError::ForwardToLeader(ForwardToLeader {
            reason: ForwardReason::LeaseExpired,
            ..
        }) => ProposeError::NoQuorum,
        ClientWriteError::ForwardToLeader(ForwardToLeader {
            leader_id,
            leader_node,
            ..
        }) => ProposeError::NotLeader {
            leader: leader_id.zip(leader_node.map(|record| record.addresses)),
        },
        // Neither error concerns application data, and both come before anything is appended.
        ClientWriteError::ChangeMembershipError(_) | ClientWriteError::PreconditionFailed(_) => {
            ProposeError::NotLeader { leader: None }
        }
        ClientWriteError::LogEntryDiscarded(_) => ProposeError::Unknown,
    }
}
