//! Checks around openraft's handling of appends, snapshots and votes.
//!
//! All but [`contradicts`] close a race of openraft 0.10.0-alpha.37 that openraft 0.10.2 closes
//! itself. They hold on the accepting side, so they also cover what members of earlier releases
//! send.

use std::io;

use openraft::alias::SnapshotOf;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest};

use crate::apply::OpenRaft;
use crate::entry::{LogId, TypeConfig, Vote};
use crate::snapshot::SnapshotFile;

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
/// began the transfer: its candidate stands in the next term. A delayed request from an earlier
/// transfer would depose a working leader.
pub(super) fn without_late_transfer(
    mut request: VoteRequest<TypeConfig>,
    own: Option<Vote>,
) -> VoteRequest<TypeConfig> {
    let next_term = own.and_then(|own| own.leader_id.term.checked_add(1));
    request.leadership_transfer &= next_term == Some(request.vote.leader_id.term);
    request
}

/// Installs a snapshot, and returns when all that it covers is durable. openraft skips a snapshot
/// of entries that it knows as committed, and answers at once, although its log may not have
/// flushed them. It answers an append behind these entries only after the flush.
pub(super) async fn install_durably(
    raft: &OpenRaft,
    vote: Vote,
    snapshot: SnapshotOf<TypeConfig, SnapshotFile>,
) -> io::Result<SnapshotResponse<TypeConfig>> {
    let prev_log_id = snapshot.meta.last_log_id;
    let installed = raft
        .install_full_snapshot(vote, snapshot)
        .await
        .map_err(io::Error::other)?;
    if installed.vote != vote {
        return Ok(installed);
    }

    let barrier = AppendEntriesRequest {
        vote,
        prev_log_id,
        entries: Vec::new(),
        leader_commit: None,
    };
    let answer = raft.append_entries(barrier).await;
    match answer.map_err(io::Error::other)? {
        AppendEntriesResponse::Success | AppendEntriesResponse::PartialSuccess(_) => Ok(installed),
        AppendEntriesResponse::HigherVote(vote) => Ok(SnapshotResponse { vote }),
        AppendEntriesResponse::Conflict => {
            Err(io::Error::other("the log contradicts the snapshot"))
        }
    }
}
