//! Members and leader of the directory, as a node reports them to another process.

use serde::{Deserialize, Serialize};

use crate::http::{Cluster, Member};

/// Positional frame with the Raft state that a node sees.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct RaftGroup {
    /// Name of the cluster.
    pub cluster: String,
    /// Id of the answering node; null on a gateway.
    pub node: Option<u64>,
    /// Id of the leader, if known.
    pub leader: Option<u64>,
    /// Current term.
    pub term: u64,
    /// Members, ordered by id.
    pub members: Vec<Member>,
    /// Revision that the answering node has applied.
    pub applied: u64,
    /// Revision up to which the answering node knows entries to be committed.
    pub committed: u64,
    /// Unique id of the cluster, 16 hexadecimal digits: drawn when the cluster was founded or
    /// restored, independent of its name. Null until it is known.
    pub cluster_id: Option<String>,
    /// Number of voters that have to answer for any decision.
    pub quorum: u64,
    /// Whether a change of the voters is not complete. Until then every decision needs a majority
    /// of the old voters and one of the new ones.
    pub changing: bool,
}

impl From<RaftGroup> for Cluster {
    fn from(group: RaftGroup) -> Self {
        Self {
            cluster: group.cluster,
            node: group.node,
            leader: group.leader,
            term: group.term,
            members: group.members,
            applied: group.applied,
            committed: group.committed,
            cluster_id: group.cluster_id,
            quorum: group.quorum,
            changing: group.changing,
            loading: Vec::new(),
        }
    }
}
