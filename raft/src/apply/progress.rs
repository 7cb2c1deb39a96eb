//! Position of this member in the committed log.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use openraft::LogIdOptionExt;
use tokio::sync::watch;

use crate::entry::{LogId, MemberRecord, StoredMembership};
use crate::member_history::MemberHistory;
use crate::membership_version::{Generation, MembershipVersion};
use crate::settings::NodeId;

/// Apply position of this member. The index advances with every entry, before its proposer gets an
/// answer. Tasks that wait for an index are woken once for each batch.
///
/// During a load, the membership is ahead of the index.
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

    pub(super) fn record_membership(&self, history: &MemberHistory, membership: &StoredMembership) {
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

    /// Notes that the machine has applied an entry.
    pub(super) fn advance(&self, index: u64) {
        self.index.store(index, Ordering::Release);
    }

    /// Ends a batch or a restore, and wakes the tasks that wait.
    pub(super) fn publish(&self, last: Option<LogId>) {
        self.advance(last.index().unwrap_or(0));
        self.applied.send_replace(last);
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
