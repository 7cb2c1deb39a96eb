//! Bodies of lookups: users, connections and totals.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

/// State of a user.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct UserBody {
    /// Requested user.
    pub user: String,
    /// Whether the user has a connection.
    pub online: bool,
    /// All connections of the user, the oldest grant first.
    pub connections: Vec<ConnectionBody>,
    /// Time at which the user was last connected, if it is still retained.
    pub last_seen: Option<String>,
    /// Revision that the answer shows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
}

/// End of a connection, with its cause.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LastEnd {
    /// Id of the connection.
    pub connection: String,
    /// Name of its gateway or server.
    pub gateway: String,
    /// Epoch of that session.
    pub epoch: u64,
    /// Time of the end, RFC 3339.
    pub at: String,
    /// Reason, as in the event.
    pub reason: String,
    /// `left`, `kicked`, `banned`, `logged_out`, `replaced`, `drained`, `no_pong` or
    /// `slow_consumer`. With the whole session: `closed`, `crashed`, `cut_off` or `key_revoked`.
    pub cause: String,
    /// Explanation and next step for an operator.
    pub advice: String,
}

/// A connection.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ConnectionBody {
    /// Id of the connection.
    pub id: String,
    /// User of the connection; left out if the surrounding body names the user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// Name of its gateway.
    pub gateway: String,
    /// Epoch of the gateway's session.
    pub epoch: u64,
    /// Revision at which the connection was granted.
    pub granted: u64,
    /// Device, if known.
    pub device: Option<String>,
    /// Time at which the client connected, RFC 3339.
    pub connected_at: String,
    /// Address of the client.
    pub remote: Option<String>,
    /// Metadata: a JSON object.
    pub meta: Box<RawValue>,
    /// Version of the metadata.
    pub meta_version: u32,
}

/// Body of `POST /v1/users:lookup`.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct UsersQuery {
    /// User ids.
    pub users: Vec<String>,
}

/// Answer to `POST /v1/users:lookup`.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct UsersBody {
    /// State of each user.
    pub users: BTreeMap<String, UserBody>,
    /// Revision that the answer shows.
    pub revision: u64,
}

/// Page of connections.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ConnectionList {
    /// Connections, ordered by id.
    pub connections: Vec<ConnectionBody>,
    /// Cursor of the next page; null on the last.
    pub next_cursor: Option<String>,
    /// With a topic as filter: gateways that have subscribers and can't name them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unknown: Vec<String>,
    /// Revision that this page shows.
    pub revision: u64,
}

/// Answer to `GET /v1/stats`.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Stats {
    /// Number of live connections.
    pub connections: u64,
    /// Number of users with at least one connection.
    pub users: u64,
    /// Number of topics with at least one subscriber; null on a gateway that reaches no directory
    /// node.
    pub topics: Option<u64>,
    /// Gateways with a live session.
    pub gateways: Vec<super::Gateway>,
    /// Revision that the answer shows.
    pub revision: u64,
}
