//! Id of the cluster, and history of its members.
//!
//! Both follow from the committed memberships alone, so they are equal on every member at equal
//! indices. They are part of every snapshot, because the entries that they follow from are purged.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::entry::MemberRecord;
use crate::settings::NodeId;

/// Id of the cluster, and every member that it ever had.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MemberHistory {
    /// Id that belongs to this cluster alone, whatever its name; 0 before the first membership. A
    /// restore draws a new one.
    pub(crate) cluster_id: u64,
    /// Every id that ever belonged to a member, with the nonce of its data directory. An id is
    /// never used again, not even for the same machine, because a lost directory made its promises
    /// under that id.
    pub(crate) directories: BTreeMap<NodeId, u64>,
}

impl MemberHistory {
    /// Whether the cluster began with a seed. Otherwise its id is the nonce of a founder.
    pub(crate) fn is_restored(&self) -> bool {
        self.cluster_id != 0
            && !self
                .directories
                .values()
                .any(|nonce| *nonce == self.cluster_id)
    }

    /// Adds the members of a committed membership.
    pub(crate) fn note<'a>(
        &mut self,
        members: impl Iterator<Item = (&'a NodeId, &'a MemberRecord)>,
    ) {
        for (id, record) in members {
            if self.cluster_id == 0 {
                // Random, and drawn for a directory that founded no other cluster.
                self.cluster_id = record.nonce;
            }
            self.directories.insert(*id, record.nonce);
        }
    }
}
