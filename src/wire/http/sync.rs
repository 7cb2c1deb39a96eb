//! Answer to the one request that keeps a custom gateway in the directory.

use serde::{Deserialize, Serialize};
use switchboard_directory::Revision;

use super::{ErrorDetail, OpAnswer, ReleaseRequest};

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
    /// Revision at which the operations were applied. Without results, that of the renewal.
    pub revision: Revision,
    /// Member rules, if the app has or had any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member_rules: Option<SessionMemberRules>,
    /// Says that another live session has the `deliver_url` of this new one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// Member rules, as a gateway needs them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SessionMemberRules {
    /// Revision of the latest change of the rules.
    pub version: Revision,
    /// Patterns of all rules. Only for a new session, and on request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topics: Option<Vec<String>>,
}
