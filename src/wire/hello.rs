//! Start of a link of the internal protocol: caller, purpose and versions.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use switchboard_directory::Revision;

use super::peer::WatchFrom;

/// First bytes of a link: four letters, and the format of the [`Hello`], which hardly ever
/// changes.
pub const PREAMBLE: [u8; 5] = *b"SWBP\x02";

/// Oldest and newest supported version of everything after the hello.
pub type Versions = (u8, u8);

/// Versions that this release supports. They include the newest version of every earlier release,
/// so that processes can be replaced one by one.
pub const SPEAKS: Versions = (3, 16);

/// First version with these additions: each process sends a heartbeat every half second on each
/// link, a `Term` follows a `Response`, and watches contain `Leader` frames.
pub const LIVELY: u8 = 4;

/// Newest version that both sides support, if any.
#[must_use]
pub fn common_version(theirs: Versions) -> Option<u8> {
    let newest = theirs.1.min(SPEAKS.1);
    (newest >= theirs.0.max(SPEAKS.0)).then_some(newest)
}

/// Name of a cluster to which its operator gives none.
pub const DEFAULT_CLUSTER: &str = "switchboard";

/// First frame of the caller.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// Name of the cluster, which must be the same on both sides.
    pub cluster: String,
    /// Role and name of the caller, for logs: `node 2`, `gateway gw-1`.
    pub from: String,
    /// Purpose of the link.
    pub purpose: Purpose,
    /// Versions that the caller supports.
    pub speaks: Versions,
}

impl Hello {
    /// Creates a hello with the versions of this release.
    #[must_use]
    pub fn new(cluster: impl Into<String>, from: impl Into<String>, purpose: Purpose) -> Self {
        Self {
            cluster: cluster.into(),
            from: from.into(),
            purpose,
            speaks: SPEAKS,
        }
    }
}

/// Purpose of a link.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Purpose {
    /// `Request`s to a directory node, each answered with a `Response`.
    Control,
    /// Changes of the directory: `WatchFrame`s from the node, `Stamp`s from the watcher.
    Watch(WatchFrom),
    /// `Deliver`s to a gateway, each answered with a `Delivered`.
    Link,
    /// The caller reads the name in the answer. Since version 16, a directory node can then send
    /// another one a `SegmentRequest`.
    Identify,
    /// Like `Control`, for opening, renewing and ending sessions. A node answers these requests
    /// independent of its other load.
    Leases,
    /// `GatewayRequest`s to a gateway, each answered with a `GatewayResponse`. Since version 13
    /// also `StoreRequest`s to a directory node, each answered with a `StoreResponse`.
    Ask,
    /// Link to another process of the cluster that the caller can't reach directly. A second
    /// [`HelloAnswer`] confirms that the process was reached. From then on all bytes are passed on
    /// in both directions. Since version 4.
    Relay {
        /// Peer address of a directory node, or of a gateway with a session.
        to: String,
        /// Maximum number of further nodes on the way.
        hops: u8,
        /// Time limit for reaching the process, in ms.
        within_ms: u32,
    },
}

/// Answer to a [`Hello`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HelloAnswer {
    /// The link is accepted.
    Accepted {
        /// Role and name of the process, as in [`Hello::from`].
        name: String,
        /// Random identity of the process, drawn at its start.
        nonce: Arc<str>,
        /// Version of everything that follows.
        version: u8,
        /// For a directory node with a state: its cluster and revision.
        cluster: Option<ClusterMark>,
    },
    /// The link is refused, and closed after this frame.
    Refused {
        /// Reason for the log of the caller.
        why: String,
    },
}

/// Cluster of a directory state, with its revision. A restored cluster has the same name as the old
/// one, and a far larger revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterMark {
    /// Random id, drawn when the cluster was founded or restored.
    pub id: u64,
    /// Revision that the node has applied.
    pub revision: Revision,
}
