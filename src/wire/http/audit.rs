//! Bodies of the audit log.

use serde::{Deserialize, Serialize};

/// Request that changed something, or tried to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AuditEntry {
    /// Time of the request.
    pub at: String,
    /// Name of the key; null: without a known key.
    pub key: Option<String>,
    /// Address of the caller.
    pub from: String,
    /// Process that received the request, such as `gateway gw-1`.
    pub process: String,
    /// Kind of the request, such as `user.ban`.
    pub action: String,
    /// User, connection or other object of the request; may be empty.
    pub target: String,
    /// HTTP status of the answer.
    pub status: u16,
    /// Id of the request.
    pub request_id: String,
}

/// Page of the audit log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AuditList<E = AuditEntry> {
    /// Entries, the newest first.
    pub entries: Vec<E>,
    /// Cursor of the next page; null on the last.
    pub next_cursor: Option<String>,
    /// Revision that this page shows.
    pub revision: u64,
}
