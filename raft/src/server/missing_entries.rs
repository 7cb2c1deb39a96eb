//! Entries of a dead leader, passed from a loading member to a candidate that lacks them.
//!
//! A member votes for no candidate with a shorter log, and does not stand itself during its load.
//! If the leader's last entries reached only this member, the group could stay without a leader
//! until the load ends. So the member sends these entries on, and the candidate wins its next
//! attempt.
//!
//! *Why it is safe.* A log that ends with an entry of some leader is a prefix of that leader's log.
//! The appends carry the vote of that leader and no commit, so they equal delayed messages of the
//! leader itself, and nobody counts their answers. Only a later leader changes that prefix, and the
//! sender refuses an append once this member has a later vote.

use std::io;
use std::sync::Arc;

use futures_util::{StreamExt, stream};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::network::{NetStreamAppend, RPCOption, RaftNetworkFactory};
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};
use tracing::{debug, info};

use super::Server;
use crate::elections;
use crate::entry::{LogId, TypeConfig, Vote};
use crate::net::peer::{Peer, Peers};
use crate::settings::NodeId;

impl Server {
    /// Completes the log of a candidate, which ends at `theirs`, if this member can't lead instead.
    pub(super) async fn pass_missing_entries(&self, candidate: NodeId, theirs: Option<LogId>) {
        if !self.local.is_loading() || !self.local.elections.is_cleared() {
            return;
        }

        let own = self.raft.data_metrics().borrow_watched().last_log;
        let Some((theirs, own)) = theirs.zip(own) else {
            return;
        };
        // A restarted leader must not get its own vote back, or it would go on in its former term.
        if theirs >= own || own.leader_id.node_id == candidate {
            return;
        }
        if !elections::has_silent_leader(&self.raft, &self.local.elections).await {
            return;
        }

        match self.send_entries(candidate, theirs, own).await {
            Ok(()) => info!(
                candidate,
                "passed the last entries of the former leader to a candidate"
            ),
            Err(error) => debug!(candidate, %error, "a candidate did not get its missing entries"),
        }
    }

    /// Makes a log that ends at `theirs` equal to this one up to `last`.
    async fn send_entries(&self, to: NodeId, theirs: LogId, last: LogId) -> io::Result<()> {
        let mut peer = self.peer(to).await.ok_or(io::ErrorKind::NotFound)?;
        let mut common = theirs.index.min(last.index.saturating_sub(1));
        let mut step_back = 1;

        while common < last.index {
            let append = self.append_after(common, last).await?;
            let count = append.entries.len() as u64;
            match self.send_append(&mut peer, append).await? {
                Ok(_) => common += count,
                // The candidate has entries of an earlier leader that were never committed.
                Err(AppendError::Conflict { .. }) if common > 0 => {
                    common = common.saturating_sub(step_back);
                    step_back = step_back.saturating_mul(2);
                }
                Err(refusal) => return Err(io::Error::other(refusal.to_string())),
            }
        }
        Ok(())
    }

    /// Append of the entries after `index`, as the leader of `last` would send it.
    async fn append_after(
        &self,
        index: u64,
        last: LogId,
    ) -> io::Result<AppendEntriesRequest<TypeConfig>> {
        let prev_log_id = self.log.id_at(index).await?;
        let entries = self.log.first_entries(index + 1..last.index + 1).await?;
        if prev_log_id.is_none() || entries.is_empty() {
            return Err(io::Error::other("it needs a snapshot"));
        }

        let vote = Vote {
            leader_id: last.leader_id,
            committed: true,
        };
        Ok(AppendEntriesRequest {
            vote,
            prev_log_id,
            entries,
            leader_commit: None,
        })
    }

    async fn peer(&self, id: NodeId) -> Option<Peer> {
        let members = self
            .raft
            .server_metrics()
            .borrow_watched()
            .membership_config
            .clone();
        let mut peers = Peers::new(self.local.clone(), Arc::default());
        Some(peers.new_client(id, members.get_node(&id)?).await)
    }

    async fn send_append(
        &self,
        peer: &mut Peer,
        append: AppendEntriesRequest<TypeConfig>,
    ) -> io::Result<AppendResult<TypeConfig>> {
        let option = RPCOption::new(self.local.limits.answer_within);
        let answers = peer.stream_append(stream::iter([append]), option).await;

        let answer = answers.map_err(io::Error::other)?.next().await;
        answer
            .ok_or(io::ErrorKind::UnexpectedEof)?
            .map_err(io::Error::other)
    }
}
