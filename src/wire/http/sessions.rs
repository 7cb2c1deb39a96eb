//! Bodies for custom gateways.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;
#[cfg(feature = "directory")]
use switchboard_directory::{ConnectionId, Reason, Release, Serial};

use super::ErrorDetail;
use crate::receipt::TargetStatus;

/// Body of `POST /v1/sessions`.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct OpenSessionBody {
    /// Name of the gateway.
    pub gateway: String,
    /// Random identity of the process. With it, a repeated request gets the first answer again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nonce: Option<String>,
    /// WebSocket URL for clients.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    /// URL that takes pushes by HTTP.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deliver_url: Option<String>,
    /// Length of the lease, in ms.
    #[serde(default = "default_lease_ms")]
    pub lease_ms: u32,
    /// Number of this session among those that the process (nonce) has requested, from 1. A higher
    /// number replaces the former session.
    #[serde(default = "first_attempt")]
    pub attempt: u64,
}

pub(super) fn default_lease_ms() -> u32 {
    3000
}

fn first_attempt() -> u64 {
    1
}

/// Answer to `POST /v1/sessions`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SessionBody {
    /// `s-<epoch>`.
    pub session: String,
    /// Epoch of the session: its fencing token.
    pub epoch: u64,
    /// Length of the lease, in ms.
    pub lease_ms: u64,
    /// Time that the gateway may serve exclusive connections, in ms, counted from the moment at
    /// which the request or renewal was *sent*.
    pub serve_ms: u64,
    /// Interval between renewals, in ms.
    pub renew_every_ms: u64,
}

/// Body of `PUT /v1/sessions/{s}/renew`; optional.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RenewBody {
    /// Revision up to which the gateway has handled release requests.
    #[serde(default)]
    pub handled_revision: u64,
}

/// Answer to `PUT /v1/sessions/{s}/renew`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RenewAnswer {
    /// Length of the lease, in ms.
    pub lease_ms: u64,
    /// Time that the gateway may serve exclusive connections, in ms, counted from the moment at
    /// which the renewal was *sent*.
    pub serve_ms: u64,
    /// Connections that the gateway has to stop serving and to unregister.
    pub release: Vec<String>,
    /// The same connections in the same order, with close code and reason for their clients.
    #[serde(default)]
    pub requests: Vec<ReleaseRequest>,
    /// Whether the gateway is drained: it should accept no clients, and move its own to other
    /// gateways. Left out if not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub draining: bool,
    /// Revision of this answer. The gateway sends it as `handled_revision` when it has released
    /// these connections.
    pub revision: u64,
}

/// Connection to release.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ReleaseRequest {
    /// Id of the connection.
    pub connection: String,
    /// Close code for the client.
    pub code: u16,
    /// Reason for the client.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

#[cfg(feature = "directory")]
impl ReleaseRequest {
    /// Creates the request for one connection.
    #[must_use]
    pub fn new(id: ConnectionId, release: &Release) -> Self {
        let Release { code, reason } = release;
        Self {
            connection: id.to_string(),
            code: *code,
            reason: reason.as_deref().map(str::to_owned),
        }
    }
}

/// Request to a `deliver_url` to release a connection. The gateway confirms it with an
/// `unregister`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReleaseBody {
    /// Always `release`.
    #[serde(rename = "type")]
    pub kind: String,
    /// Connection to release, with close code and reason for the client.
    #[serde(flatten)]
    pub request: ReleaseRequest,
}

/// Body of `DELETE /v1/sessions/{s}`; optional.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct EndSessionBody {
    /// Whether the gateway had stopped serving all connections before it sent this request.
    #[serde(default)]
    pub fenced: bool,
}

/// Body of `POST /v1/sessions/{s}/batch`.
#[cfg(feature = "directory")]
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct BatchBody {
    /// Number of the batch, from 1 without gaps. Makes a retry safe.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seq: Option<u64>,
    /// Operations, in order.
    pub ops: Vec<OpBody>,
}

/// Operation of a batch.
#[cfg(feature = "directory")]
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct OpBody {
    /// `register`, `unregister`, `meta`, `join` or `leave`.
    pub op: String,
    /// Serial of the connection within the session. `join` and `leave` concern the whole session
    /// and have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub serial: Option<Serial>,
    /// In `register`: user id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// In `register`: device.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub device: Option<String>,
    /// In `register`: `multi`, `newest_wins` or `oldest_wins`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policy: Option<String>,
    /// In `register`: scope of the policy, `user` or `device`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub per: Option<String>,
    /// In `register`: `wait` or `immediate`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub handover: Option<String>,
    /// In `register`: maximum number of live connections of the user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max: Option<u32>,
    /// In `register`, for a socket that was open in a former session: revision at which that
    /// session got the connection. Such a registration supersedes nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<u64>,
    /// In `register`: address of the client.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remote: Option<String>,
    /// In `register` and `meta`: a JSON object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub meta: Option<Box<RawValue>>,
    /// In `meta`: the operation is refused unless this is the current version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub if_version: Option<u32>,
    /// In `unregister`: reason for watchers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<Reason>,
    /// In `join` and `leave`: names of the topics.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topics: Option<Vec<String>>,
}

/// Answer to a batch.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct BatchAnswer {
    /// Revision at which the batch was applied.
    pub revision: u64,
    /// One result for each operation, in order.
    pub results: Vec<OpAnswer>,
}

/// Result of one operation.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct OpAnswer {
    /// `true` if the operation succeeded; left out if it was refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ok: Option<bool>,
    /// For `register`: id of the connection.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub connection: Option<String>,
    /// For `register`: revision at which the connection was granted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub granted: Option<u64>,
    /// For `register`: `true` if the connection waits until the superseded ones are released. The
    /// event `connection.opened` then reports the grant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pending: Option<bool>,
    /// For `register`: superseded connections.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub superseded: Option<Vec<String>>,
    /// For `unregister`: whether the connection existed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub existed: Option<bool>,
    /// For `meta`: new version of the metadata.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub meta_version: Option<u32>,
    /// Reason why the operation was refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<ErrorDetail>,
}

/// Message to a `deliver_url`, for named connections, the subscribers of a topic, or all
/// connections.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DeliverBody {
    /// Id of the message.
    pub id: String,
    /// Receivers; empty for a broadcast, whose receivers only the gateway knows.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub connections: Vec<String>,
    /// Topic whose subscribers get the message.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// Whether all connections of the gateway get the message.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub all: bool,
    /// For a broadcast: only these devices; empty: all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub devices: Vec<String>,
    /// For a broadcast: excluded connections.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub except: Vec<String>,
    /// For a broadcast with a rate: connections per second. The gateway then answers at once, with
    /// the number of connections that will get the message.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate_per_s: Option<u32>,
    /// Name of the message for the receiving program.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub event: Option<String>,
    /// Payload: any JSON.
    #[serde(
        deserialize_with = "super::present",
        skip_serializing_if = "Option::is_none"
    )]
    pub data: Option<Box<RawValue>>,
    /// Payload: binary data in base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data_b64: Option<String>,
    /// Latest grant among the connections.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub granted: Option<u64>,
}

/// Answer of a `deliver_url` to a broadcast.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliverManyAnswer {
    /// Number of connections that got the message.
    pub delivered: u64,
    /// Number of existing connections that did not get the message.
    #[serde(default)]
    pub failed: u64,
    /// Number of existing connections that `except` excluded.
    #[serde(default)]
    pub excepted: u64,
}

/// Answer of a `deliver_url` to a message for named connections.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct DeliverAnswer {
    /// One result for each connection, in any order.
    pub results: Vec<DeliverResult>,
}

/// Result of a delivery to one connection.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct DeliverResult {
    /// The connection.
    pub connection: String,
    /// Status of the message.
    pub status: TargetStatus,
    /// The fields `reply`, any JSON, and `reply_error` go to the service that pushes. Other fields
    /// are ignored.
    #[serde(flatten)]
    pub more: serde_json::Map<String, Value>,
}
