//! Body of the one request that keeps a custom gateway in the directory.

use serde::{Deserialize, Serialize};
use switchboard_directory::{Revision, Serial};

use super::sessions::default_lease_ms;
use super::{ErrorDetail, OpAnswer, OpBody, ReleaseRequest};

/// Body of `POST /v1/sessions:sync`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SyncBody {
    /// Name of the gateway.
    pub gateway: String,
    /// Random identity of the process.
    pub nonce: String,
    /// Session in the latest answer; left out before the first one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<String>,
    /// Operations on connections of this session, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ops: Vec<OpBody>,
    /// Number of the operations as a batch of the session, from 1 without gaps.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seq: Option<u64>,
    /// Serials of connections that wait for a grant.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pending: Vec<Serial>,
    /// WebSocket URL for clients. This and the fields below apply to a new session.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    /// URL that takes pushes by HTTP.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deliver_url: Option<String>,
    /// Length of the lease, in ms.
    #[serde(default = "default_lease_ms")]
    pub lease_ms: u32,
}

/// Answer to `POST /v1/sessions:sync`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SyncAnswer {
    /// Session of the gateway. If it is not the one in the request, that one is over or was left
    /// out: no operation was applied, and the new session has no connections.
    pub session: String,
    /// Time that the gateway may serve exclusive connections, in ms, counted from the moment at
    /// which the request was *sent*.
    pub serve_ms: u64,
    /// Longest pause before the next request, in ms.
    pub renew_every_ms: u64,
    /// Result of each operation. Empty if none was applied.
    pub results: Vec<OpAnswer>,
    /// Reason why the operations have no results, although the lease was renewed. The same
    /// operations can be sent again if the error is temporary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<ErrorDetail>,
    /// For each serial in `pending`, the revision of its grant, or `null` while it waits.
    pub granted: Vec<Option<Revision>>,
    /// Connections that the gateway has to stop serving and to unregister.
    pub requests: Vec<ReleaseRequest>,
    /// Whether the gateway is drained: it should accept no clients, and move its own to other
    /// gateways.
    pub draining: bool,
    /// Revision of this answer.
    pub revision: Revision,
}
