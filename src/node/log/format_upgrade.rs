//! Adoption of format 8, which no request depends on: until all members can read it, the cluster
//! works as the earlier releases do.

use std::sync::Arc;

use switchboard_directory::{Command, FORM_8};
use switchboard_raft::Raft;

use super::proposals::Proposals;
use super::replicated::ReplicatedDirectory;

/// Means of the leader to raise the format of the state.
#[derive(Debug, Clone)]
pub(crate) struct Adoption {
    pub(crate) raft: Raft,
    pub(crate) state: Arc<ReplicatedDirectory>,
    pub(crate) proposals: Proposals,
}

impl Adoption {
    /// Gives the state format 8 if all members can read it. Returns whether the state has it.
    pub(crate) async fn form_8(&self) -> bool {
        if self.state.read().form() >= FORM_8 {
            return true;
        }
        self.raft.cannot_read(FORM_8).is_empty()
            && self.proposals.propose(Command::AdoptForm8).await.is_ok()
    }

    /// Gives each app its shares before a list of all apps is full.
    pub(crate) async fn shares(&self) {
        if self.state.read().needs_shares() {
            self.form_8().await;
        }
    }
}
