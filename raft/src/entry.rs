//! Types that this crate gives to openraft: the bytes of an entry, the record of a member, and the
//! responder that carries an outcome to its proposer.

use std::fmt;

use bytes::Bytes;
use openraft::raft::responder::Responder;
use openraft::vote::RaftLeaderId;
use openraft::{OptionalSend, RaftTypeConfig};
use serde::{Deserialize, Serialize};
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use crate::runtime::Runtime;
use crate::settings::{Addresses, NodeId};

/// openraft's type configuration for this crate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TypeConfig;

impl RaftTypeConfig for TypeConfig {
    type D = Data;
    type R = Vec<u8>;
    type NodeId = NodeId;
    type Node = MemberRecord;
    type Term = u64;
    type LeaderId = openraft::impls::leader_id_adv::LeaderId<u64, NodeId>;
    type Vote = openraft::impls::Vote<Self::LeaderId>;
    type Membership = openraft::Membership<NodeId, MemberRecord>;
    type MembershipEdit = openraft::ChangeMembers<NodeId, MemberRecord>;
    type Payload = openraft::EntryPayload<Data, Self::Membership>;
    type Entry = openraft::Entry<<Self::LeaderId as RaftLeaderId>::Committed, Self::Payload>;
    type AsyncRuntime = Runtime;
    type Responder<T>
        = ProposalResponder<T>
    where
        T: OptionalSend + 'static;
    type Batch<T>
        = openraft::impls::InlineBatch<T>
    where
        T: OptionalSend + 'static;
    type ErrorSource = openraft::impls::BoxedErrorSource;
}

pub(crate) type Entry = openraft::alias::EntryOf<TypeConfig>;
pub(crate) type LogId = openraft::alias::LogIdOf<TypeConfig>;
pub(crate) type Vote = openraft::alias::VoteOf<TypeConfig>;
pub(crate) type LeaderId = openraft::alias::CommittedLeaderIdOf<TypeConfig>;
pub(crate) type StoredMembership = openraft::alias::StoredMembershipOf<TypeConfig>;
pub(crate) type SnapshotMeta = openraft::alias::SnapshotMetaOf<TypeConfig>;

/// Id that no member has.
pub(crate) const NOBODY: NodeId = 0;

/// A log id whose leader is node 1.
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) fn log_id(term: u64, index: u64) -> LogId {
    LogId {
        leader_id: LeaderId::new(term, 1),
        index,
    }
}

/// Proposed bytes. Clones share them.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Data(pub(crate) Bytes);

impl fmt::Debug for Data {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

impl fmt::Display for Data {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// Record of a member in a membership entry.
///
/// The nonce identifies the member's data directory, not only its id. A directory that was lost and
/// created again has another nonce, so nobody asks it for a vote or sends it entries in the name of
/// the lost one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MemberRecord {
    pub(crate) addresses: Addresses,
    pub(crate) nonce: u64,
}

/// Share of one proposal in the limits for proposals in flight.
pub(crate) struct ProposalPermits {
    pub(crate) _count: OwnedSemaphorePermit,
    pub(crate) _bytes: OwnedSemaphorePermit,
}

/// Carries an outcome to the proposer. The permits of a proposal are released when openraft is done
/// with it, even if the proposer stopped waiting: they limit the proposals in flight, not the
/// waiting callers.
pub(crate) struct ProposalResponder<T> {
    to: oneshot::Sender<T>,
    _permits: ProposalPermits,
}

impl<T> ProposalResponder<T> {
    /// Creates a responder and its receiver.
    pub(crate) fn new(permits: ProposalPermits) -> (ProposalResponder<T>, oneshot::Receiver<T>) {
        let (to, receiver) = oneshot::channel();
        let responder = ProposalResponder {
            to,
            _permits: permits,
        };
        (responder, receiver)
    }
}

impl<T: OptionalSend + 'static> Responder<TypeConfig, T> for ProposalResponder<T> {
    fn on_complete(self, outcome: T) {
        // A proposer that stopped waiting has dropped its receiver.
        let _ = self.to.send(outcome);
    }
}
