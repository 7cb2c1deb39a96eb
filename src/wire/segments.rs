//! Frames with which a directory node gets earlier changes from another node. They
//! can follow a hello with the purpose `Identify`.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use switchboard_directory::Revision;

/// Request for the latest changes up to a revision. A link carries one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SegmentRequest {
    /// Id of the caller's cluster.
    pub cluster_id: u64,
    /// Latest revision that the caller lacks.
    pub until: Revision,
}

/// Frame of the answer to a [`SegmentRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SegmentAnswer {
    /// Next bytes of a segment, in the format of its file.
    Part(Bytes),
    /// End of the segment.
    End,
    /// The node retains no change up to that revision.
    Compacted,
    /// The node has not applied that revision of that cluster.
    Behind,
}
