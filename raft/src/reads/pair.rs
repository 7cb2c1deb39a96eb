//! Read index that the leader and the asking follower confirm alone, without heartbeats.
//!
//! The answer to a heartbeat says that a follower had not voted for a later leader at some moment
//! after the readers asked. A follower that sends its vote with its request says the same.
//!
//! *Why the index is right.* The readers ask, then the follower reads its vote, and then the leader
//! finds that this vote names its own current leadership. Assume that a later leader was elected
//! before the readers asked, and take the first one. It has all committed entries, so its latest
//! membership is the committed one of this leader. A majority of these voters has granted it a
//! vote, and with at most three voters that includes one of our two members. A member sets its vote
//! before it grants anything, and votes only grow, so that member would have the later vote. Hence
//! only this leader and its predecessors have committed entries by then.
//!
//! - *A new leader* may not know yet what its predecessors have committed. openraft's index is at
//!   least that of the leader's own first entry, and the reader waits until it has applied that.
//! - *A learner* is no part of a majority, and neither are two of four or five voters. Their reads
//!   take a round of heartbeats.
//! - *A member that loads* has its vote and its log from the start. Its readers wait for the load,
//!   because the index is not applied before.
//! - *During a change of the members* the latest membership is not committed, or is joint. Reads
//!   then take a round of heartbeats.
//! - *An old copy* may have forgotten a vote. A member without its clearance sends none.
//!
//! The leader also demands that a majority has answered a heartbeat within its lease, so that a
//! leader that can't write reports the lack of a majority. This clock can only cause a round of
//! heartbeats; the argument does not use it.

use std::collections::BTreeSet;

use openraft::{RaftState, ReadPolicy};

use crate::apply::OpenRaft;
use crate::entry::{TypeConfig, Vote};
use crate::settings::NodeId;

/// Read index for a follower with this vote. `None` if the read needs a round of heartbeats.
pub(super) async fn confirm(raft: &OpenRaft, follower: NodeId, vote: Vote) -> Option<u64> {
    let pair = BTreeSet::from([vote.leader_id.node_id, follower]);
    let has_majority = raft.with_raft_state(move |state| is_majority(state, &pair));
    if !has_majority.await.ok()? {
        return None;
    }

    // The id of this entry names the current leadership of this member.
    let linearizer = raft.get_read_linearizer(ReadPolicy::LeaseRead).await.ok()?;
    let entry = *linearizer.read_log_id().log_id();
    let is_same_leadership = entry.leader_id == vote.leader_id;
    is_same_leadership.then_some(entry.index)
}

/// Whether these members are a majority of the voters, and no change of the members is under way.
fn is_majority(state: &RaftState<TypeConfig>, members: &BTreeSet<NodeId>) -> bool {
    let latest = state.membership_state.effective();
    let is_committed = latest.log_id() == state.membership_state.committed().log_id();
    let [voters] = &latest.membership().get_joint_config()[..] else {
        return false;
    };

    is_committed && voters.intersection(members).count() > voters.len() / 2
}
