//! Replicated log, as the embedded store needs it. The directory node implements it.

use std::io;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use switchboard_directory::{Revision, StoreWrite};
use switchboard_wire::store_link::DiskSpace;
use switchboard_wire::stored::StoreError;

use super::review::ConfirmedRules;

/// Place of a node in its cluster.
#[derive(Debug, Clone)]
pub struct Membership {
    /// Id of the cluster, once the node knows it.
    pub cluster_id: Option<u64>,
    /// Ids of the other nodes.
    pub others: Vec<u64>,
}

/// Log of one node. Applied entries reach the store through [`Engine::note`](super::Engine::note).
pub trait Log: Send + Sync + 'static {
    /// Whether this node leads, and has applied the entries of all former leaders.
    fn leads(&self) -> bool;

    /// Current membership.
    fn membership(&self) -> Membership;

    /// Free space on the disk of this node.
    fn disk(&self) -> DiskSpace;

    /// Rules of the cluster; `None` if they were never confirmed.
    fn rules(&self) -> Option<ConfirmedRules>;

    /// Writes in the applied entry with this revision.
    fn read(&self, revision: Revision) -> BoxFuture<'_, io::Result<Bytes>>;

    /// Proposes writes, and waits until their fate is applied here. Returns their revision if they
    /// are known to count. Otherwise only the applied entries tell.
    fn propose<'a>(
        &'a self,
        write: StoreWrite,
        writes: &'a [u8],
    ) -> BoxFuture<'a, Result<Option<Revision>, StoreError>>;

    /// Waits until all entries that were committed before this call are applied here.
    fn confirm(&self) -> BoxFuture<'_, Result<(), StoreError>>;

    /// Removes all applied entries from the log. The store's thread must not wait for this.
    fn purge(&self) -> BoxFuture<'_, io::Result<()>>;

    /// Whether purged entries leave the disk.
    fn can_erase(&self) -> bool;
}
