//! Leadership of the group, from openraft's metrics.

use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;

use crate::apply::OpenRaft;
use crate::entry::{LeaderId, LogId, MemberRecord};
use crate::settings::NodeId;

/// Right to act as the leader of one term. Two values are equal only if they are of the same term.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leadership {
    /// Term that this member leads.
    pub term: u64,
    pub(crate) leader: LeaderId,
}

impl Leadership {
    /// A leadership that no member holds, for tests that only compare leaderships.
    #[doc(hidden)]
    pub fn for_tests(term: u64) -> Leadership {
        Leadership {
            term,
            leader: LeaderId { term, node_id: 0 },
        }
    }
}

/// Leadership of `id`, if that member leads and has applied the first entry of its own term.
pub(crate) fn own_leadership(
    raft: &OpenRaft,
    id: NodeId,
    applied: Option<LogId>,
) -> Option<Leadership> {
    let metrics = raft.server_metrics();
    let metrics = metrics.borrow_watched();
    let leader = metrics.vote.leader_id;
    let leads =
        metrics.state == ServerState::Leader && metrics.vote.committed && leader.node_id == id;

    // Entries of a term are applied after all entries of earlier terms.
    let own_entry_applied = applied.is_some_and(|applied| applied.leader_id == leader);
    (leads && own_entry_applied).then_some(Leadership {
        term: leader.term,
        leader,
    })
}

/// Whether this member has seen no later vote than that of a leadership.
pub(crate) fn is_latest(raft: &OpenRaft, leadership: &Leadership) -> bool {
    raft.server_metrics().borrow_watched().vote.leader_id == leadership.leader
}

/// Whether this member leads, as far as it knows.
pub(crate) fn leads(raft: &OpenRaft) -> bool {
    raft.server_metrics().borrow_watched().state == ServerState::Leader
}

/// Leader that this member knows, with its member record.
pub(crate) fn leader_of(raft: &OpenRaft) -> Option<(NodeId, MemberRecord)> {
    let metrics = raft.server_metrics();
    let metrics = metrics.borrow_watched();
    let leader = metrics.current_leader?;
    let record = metrics.membership_config.get_node(&leader)?.clone();
    Some((leader, record))
}
