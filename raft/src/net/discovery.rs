//! Messages of nodes that find each other by their addresses alone (`membership::discovery`).

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::entry::MemberRecord;
use crate::settings::{Addresses, NodeId};

/// Id in a hello that stands for the node at the address, whatever its id.
pub(crate) const ANY_NODE: NodeId = 0;

/// Request for `Discovery`: the sender's description of itself. The hello has its id and nonce.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Announcement {
    /// Random number that the sender draws anew for every start.
    pub(crate) process: u64,
    pub(crate) addresses: Addresses,
    /// Cluster whose state the sender holds; 0 if it has applied nothing.
    pub(crate) cluster_id: u64,
    /// Index of the sender's last entry; `None` without any.
    pub(crate) last_log: Option<u64>,
    /// Whether the sender was started with a list of nodes, and so applies for a vote.
    pub(crate) is_listed: bool,
}

/// Answer for `Discovery`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum DiscoveryAnswer {
    /// The acceptor has never had an entry. `nodes` is the list in its settings.
    Empty {
        id: NodeId,
        record: MemberRecord,
        nodes: BTreeSet<String>,
    },
    /// The acceptor is empty, but a member of a cluster looks for a former node at its address.
    Sought { by: NodeId },
    /// The acceptor holds a restored state, and waits until all others are empty.
    Restored,
    /// The acceptor has entries and does not lead. `leader` is a peer address.
    Follower { leader: Option<String> },
    /// The acceptor leads.
    Leader(Admission),
    /// Like `Empty`, but the acceptor knows of an earlier cluster, and founds no new one.
    Banned {
        id: NodeId,
        record: MemberRecord,
        nodes: BTreeSet<String>,
    },
}

impl DiscoveryAnswer {
    /// Whether the answer shows that another node has given it than the one with this address.
    pub(crate) fn is_from_elsewhere(&self, address: &str) -> bool {
        match self {
            Self::Empty { record, .. } | Self::Banned { record, .. } => {
                record.addresses.peer != address
            }
            Self::Follower { leader } => leader.as_deref() == Some(address),
            Self::Sought { .. } | Self::Restored | Self::Leader(_) => false,
        }
    }
}

/// Decision of the leader about a node that announced itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Admission {
    /// The node has its place, at its current addresses, and need not ask again.
    Settled,
    /// The node is a learner, and stays one for now.
    Spare,
    /// The node must ask again. The text names the obstacle and its remedy.
    Pending(String),
    /// The node was removed from this cluster.
    Removed,
    /// Another process has the node's identity, at this address.
    Twin(String),
}
