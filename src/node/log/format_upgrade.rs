//! Upgrade to format 8, which no request depends on: until all members can read it, the cluster
//! works as the earlier releases do.

use std::sync::Arc;

use switchboard_directory::{Command, FORMAT_8};
use switchboard_raft::Raft;

use super::proposals::Proposals;
use super::replicated::ReplicatedDirectory;

/// Means of the leader to raise the format of the state.
#[derive(Debug, Clone)]
pub(crate) struct FormatUpgrade {
    pub(crate) raft: Raft,
    pub(crate) state: Arc<ReplicatedDirectory>,
    pub(crate) proposals: Proposals,
}

impl FormatUpgrade {
    /// Gives the state format 8 if all members can read it. Returns whether the state has it.
    pub(crate) async fn ensure_format_8(&self) -> bool {
        if self.state.read().format() >= FORMAT_8 {
            return true;
        }
        if !self.raft.cannot_read(FORMAT_8).is_empty() {
            return false;
        }

        self.proposals.propose(Command::AdoptForm8).await.is_ok()
    }

    /// Gives each app its shares before a list of all apps is full.
    pub(crate) async fn ensure_shares(&self) {
        if self.state.read().needs_shares() {
            self.ensure_format_8().await;
        }
    }
}
