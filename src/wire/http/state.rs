//! Bodies about the whole state: hashes and snapshots.

use serde::{Deserialize, Serialize};

/// Value of [`StateHash::invariants`] if no invariant is violated.
pub const INVARIANTS_HOLD: &str = "hold";

/// Answer to `GET /v1/cluster/hash`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct StateHash {
    /// Revision of the hashed state. At equal revisions of one cluster, all nodes have equal
    /// hashes.
    pub revision: u64,
    /// SHA-256 in hexadecimal digits, equal to that of a backup at the same revision.
    pub sha256: String,
    /// Number of live connections.
    pub connections: u64,
    /// Number of live sessions.
    pub sessions: u64,
    /// With `check=true`: [`INVARIANTS_HOLD`], or the first violated invariant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub invariants: Option<String>,
}

impl StateHash {
    /// First 52 bits of the hash, which a metric can represent exactly.
    pub fn metric(&self) -> u64 {
        self.sha256
            .get(..13)
            .and_then(|digits| u64::from_str_radix(digits, 16).ok())
            .unwrap_or(0)
    }
}

/// Answer to `POST /v1/cluster/snapshot`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SnapshotTaken {
    /// Revision of the snapshot. If nothing has changed since the last one, that one is kept.
    pub revision: u64,
}

/// Formats bytes as hexadecimal digits.
pub fn hex(bytes: &[u8]) -> String {
    hex::encode(bytes)
}

/// Formats the id of a cluster as 16 hexadecimal digits.
pub fn cluster_id(id: u64) -> String {
    format!("{id:016x}")
}
