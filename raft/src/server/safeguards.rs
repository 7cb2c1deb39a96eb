//! Checks of appends and votes before openraft gets them.
//!
//! openraft trusts its peers, so a race at a leader that sends a foreign commit or a gap would
//! damage the log of a follower.

use openraft::raft::{AppendEntriesRequest, VoteRequest};

use crate::entry::{LogId, TypeConfig, Vote};

/// Drops a commit of a later leader than the sender. The stream of a deposed leader can pick one
/// up, and openraft would apply the entries of that stream, which the later leader has overwritten.
pub(super) fn without_foreign_commit(
    mut append: AppendEntriesRequest<TypeConfig>,
) -> AppendEntriesRequest<TypeConfig> {
    append.leader_commit = append
        .leader_commit
        .filter(|commit| commit.leader_id <= append.vote.leader_id);
    append
}

/// Whether the entries of an append follow its `prev_log_id` without a gap. A stream whose entries
/// were purged under it sends later ones, and openraft would store them.
pub(super) fn is_contiguous(append: &AppendEntriesRequest<TypeConfig>) -> bool {
    let mut before = append.prev_log_id.map(|id| id.index);
    for entry in &append.entries {
        if before != entry.log_id.index.checked_sub(1) {
            return false;
        }
        before = Some(entry.log_id.index);
    }
    true
}

/// Whether an append has another entry in the place of the last applied one. openraft takes all
/// committed entries for equal, and would continue the log of an old copy with that of the cluster.
pub(super) fn contradicts(append: &AppendEntriesRequest<TypeConfig>, applied: LogId) -> bool {
    let mut ids = append
        .prev_log_id
        .iter()
        .chain(append.entries.iter().map(|entry| &entry.log_id));
    ids.any(|id| id.index == applied.index && *id != applied)
}

/// Lets a request override the lease of this member's leader only if a leader of the same term
/// began the transfer. The message tells only that term, and openraft compares whole votes. A
/// delayed request from an earlier transfer would depose a working leader.
pub(super) fn without_late_transfer(
    mut request: VoteRequest<TypeConfig>,
    own: Option<Vote>,
) -> VoteRequest<TypeConfig> {
    let term = request
        .leadership_transfer_from
        .map(|from| from.leader_id.term);
    request.leadership_transfer_from = own.filter(|own| Some(own.leader_id.term) == term);
    request
}
