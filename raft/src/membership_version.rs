//! Version of the membership that a node holds, and its comparison with that of another node.
//!
//! Log indices alone can't order two nodes: an old copy that has led by itself has used the same
//! indices for other entries. So the order comes from the members, which never change back.

use serde::{Deserialize, Serialize};

use crate::entry::StoredMembership;
use crate::member_history::MemberHistory;
use crate::settings::NodeId;

/// Position of a membership in the life of its cluster. Every addition, promotion and removal
/// raises it, because ids are never used again and no voter becomes a learner.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Generation {
    /// Number of members that the cluster ever had.
    pub(crate) added: u64,
    pub(crate) removed: u64,
    pub(crate) voters: u64,
    /// Sum of the voters' nonces, which orders two branches that made equally many changes.
    pub(crate) digest: u64,
}

impl Generation {
    /// Generation of a membership that `history` includes.
    pub(crate) fn of(history: &MemberHistory, membership: &StoredMembership) -> Generation {
        let added = history.directories.len() as u64;
        let nonces = || {
            membership
                .voter_ids()
                .filter_map(|id| membership.get_node(&id))
                .map(|record| record.nonce)
        };
        Generation {
            added,
            removed: added.saturating_sub(membership.nodes().count() as u64),
            voters: nonces().count() as u64,
            digest: nonces().fold(0, u64::wrapping_add),
        }
    }
}

/// Membership of a node, as both ends of a connection tell each other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MembershipVersion {
    pub(crate) node: NodeId,
    /// Cluster whose state the node holds; 0 if it has applied nothing.
    pub(crate) cluster_id: u64,
    /// Generation of the applied membership.
    pub(crate) generation: Generation,
    /// Index of the applied membership.
    pub(crate) applied_at: u64,
    /// Index of the latest membership in the log, which may never be committed.
    pub(crate) logged_at: u64,
    /// Term and id of the leader under which the node has gone on with an old copy, once the node
    /// knows that.
    pub(crate) second_leader: Option<(u64, NodeId)>,
}

impl MembershipVersion {
    /// Whether the log has no membership after the applied one.
    pub(crate) fn is_settled(&self) -> bool {
        self.logged_at <= self.applied_at
    }

    /// Whether `other` has applied a later membership of the same cluster.
    pub(crate) fn is_behind(&self, other: &MembershipVersion) -> bool {
        self.cluster_id != 0
            && self.cluster_id == other.cluster_id
            && self.generation < other.generation
    }

    /// Whether `other` has applied a membership that is not even in this node's log. Such a node
    /// can't win an election, and is no current leader.
    pub(crate) fn lacks(&self, other: &MembershipVersion) -> bool {
        self.is_behind(other) && (self.is_settled() || self.logged_at < other.applied_at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(
        [added, removed, voters]: [u64; 3],
        applied_at: u64,
        logged_at: u64,
    ) -> MembershipVersion {
        let generation = Generation {
            added,
            removed,
            voters,
            digest: 0,
        };
        MembershipVersion {
            node: 1,
            cluster_id: 7,
            generation,
            applied_at,
            logged_at,
            second_leader: None,
        }
    }

    #[test]
    fn additions_promotions_and_removals_order_memberships_whatever_their_indices() {
        let life = [
            [1, 0, 1],
            [3, 0, 1],
            [3, 0, 3],
            [3, 1, 2],
            [4, 1, 2],
            [4, 1, 3],
        ];
        for pair in life.windows(2) {
            let earlier = version(pair[0], 900, 900);
            let later = version(pair[1], 20, 20);
            assert!(
                earlier.lacks(&later) && !later.lacks(&earlier) && !later.lacks(&later),
                "{pair:?}"
            );
        }
    }

    #[test]
    fn a_membership_in_the_log_and_that_of_another_cluster_are_not_lacking() {
        let grown = version([3, 0, 3], 20, 20);
        assert!(!version([1, 0, 1], 0, 20).lacks(&grown));
        assert!(version([1, 0, 1], 0, 19).lacks(&grown));
        assert!(!version([1, 0, 1], 0, 0).lacks(&MembershipVersion {
            cluster_id: 8,
            ..grown
        }));
    }
}
