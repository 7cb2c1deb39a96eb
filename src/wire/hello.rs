//! Start of a link of the internal protocol: caller, purpose and version.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use switchboard_directory::Revision;

use super::peer::WatchFrom;

/// First bytes of a link: four letters, and the format of the [`Hello`], which hardly ever
/// changes.
pub const PREAMBLE: [u8; 5] = *b"SWBP\x02";

/// Version of everything after the hello. It grows when a positional frame changes, or when a
/// tagged one gains a variant.
pub const VERSION: u8 = 16;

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
    /// Oldest and newest version that the caller speaks.
    pub speaks: (u8, u8),
}

impl Hello {
    /// Creates a hello with the version of this release.
    #[must_use]
    pub fn new(cluster: impl Into<String>, from: impl Into<String>, purpose: Purpose) -> Self {
        Self {
            cluster: cluster.into(),
            from: from.into(),
            purpose,
            speaks: (VERSION, VERSION),
        }
    }
}

/// Purpose of a link.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Purpose {
    /// `RequestFrame`s to a directory node, each answered with a `Reply`.
    Control,
    /// Changes of the directory: `WatchMessage`s from the node, `WatcherFrame`s from the watcher.
    Watch(WatchFrom),
    /// `DeliveryBatch`es to a gateway, each answered with `BatchResults`.
    Link,
    /// The caller reads the name in the answer. A directory node can then send another one a
    /// `SegmentRequest`.
    Identify,
    /// Like `Control`, for opening, renewing and ending sessions. A node answers these requests
    /// independent of its other load.
    Leases,
    /// `GatewayRequest`s to a gateway, each answered with a `GatewayResponse`, or `StoreRequest`s
    /// to a directory node, each answered with a `StoreResponse`.
    Ask,
    /// Link to another process of the cluster that the caller can't reach directly. A second
    /// [`HelloAnswer`] confirms that the process was reached. From then on all bytes are passed on
    /// in both directions.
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
