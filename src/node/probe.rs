//! Access to nodes for simulations and failure tests: state of a running node that no client can
//! see, and data directories of an old cluster.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use switchboard_raft::Raft;
pub use switchboard_raft::simulation::{Disk, Flaw, enter};
pub use switchboard_raft::{Role, Status};

use crate::log::replicated::{FrozenDirectory, ReplicatedDirectory};
use crate::settings::Settings;
use switchboard_directory::{Directory, Revision};

/// Creates the data directories of these nodes as those of an empty cluster that has reached `term`
/// and `revision`.
///
/// # Errors
/// When a listener has no numeric address, a directory was used before, or a disk fails.
pub async fn write_aged(nodes: &[Settings], term: u64, revision: Revision) -> io::Result<()> {
    let address = |text: &str| text.parse().map_err(io::Error::other);
    let member =
        |node: &Settings| Ok(node.raft(address(&node.listen_api)?, address(&node.listen_peer)?));
    let members: Vec<_> = nodes.iter().map(member).collect::<io::Result<_>>()?;

    let mut directory = Directory::new();
    directory.advance(revision);
    switchboard_raft::write_aged(&members, term, revision, &FrozenDirectory::from(directory)).await
}

/// Handle to inspect a node.
#[derive(Clone)]
pub struct Probe {
    raft: Raft,
    state: Arc<ReplicatedDirectory>,
}

impl std::fmt::Debug for Probe {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Probe")
    }
}

impl Probe {
    pub(super) fn new(raft: Raft, state: Arc<ReplicatedDirectory>) -> Self {
        Self { raft, state }
    }

    /// Status of the log and of the group.
    pub fn status(&self) -> Status {
        self.raft.status()
    }

    /// Term in which this node leads, once it has applied its first entry of that term.
    pub fn leads(&self) -> Option<u64> {
        self.raft
            .leadership()
            .borrow()
            .as_ref()
            .map(|leadership| leadership.term)
    }

    /// Copy of the applied state.
    pub fn directory(&self) -> Directory {
        self.state.frozen()
    }

    /// Whether the replica confirms a linearizable read.
    pub async fn confirms_read(&self) -> bool {
        self.raft.read_index().await.is_ok()
    }

    /// Asks the replica for a snapshot. The status shows the outcome.
    pub async fn request_snapshot(&self) {
        let _ = self.raft.trigger_snapshot().await;
    }

    /// Hands leadership to another voter. Returns whether this node no longer leads.
    pub async fn hand_over(&self, within: Duration) -> bool {
        self.raft.hand_over(within).await
    }
}
