//! Bodies of `attach` and `sync`, and of their responses.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::is_default;
use crate::http::ReleaseRequest;

/// Body of an `attach`.
#[derive(Debug, Serialize, Deserialize)]
pub struct Attach {
    /// Name of the process.
    pub gateway: String,
    /// Random identity of the process.
    pub nonce: String,
    /// Number of this attempt, from 1.
    pub attachment: u64,
    /// Session of the latest response.
    #[serde(skip_serializing_if = "is_default")]
    pub session: Option<String>,
    /// URL for clients.
    #[serde(skip_serializing_if = "is_default")]
    pub url: Option<String>,
    /// Length of the lease, in ms.
    #[serde(default = "default_lease_ms")]
    pub lease_ms: u32,
    /// Whether the carrier may send arrays of frames.
    #[serde(default)]
    pub arrays: bool,
    /// Whether the process reads the `kind` of deliveries. A carrier refuses any other process.
    #[serde(default, skip_serializing_if = "is_default")]
    pub kinds: bool,
    /// An end of the TCP connection, as the process sees it.
    #[serde(skip_serializing_if = "is_default")]
    pub socket: Option<String>,
    /// Time from the close of the stream to the end of the session, in ms.
    #[serde(skip_serializing_if = "is_default")]
    pub reattach_ms: Option<u32>,
}

/// Lease of a session that names none, in ms.
#[must_use]
pub fn default_lease_ms() -> u32 {
    3000
}

/// Body of a `sync`, with a list of operations in the form of its writer or its reader.
#[derive(Debug, Serialize, Deserialize)]
pub struct SyncRequest<List: Default> {
    /// Operations, in order.
    #[serde(default)]
    pub ops: List,
    /// Number of the batch, if there are operations.
    #[serde(skip_serializing_if = "is_default")]
    pub seq: Option<u64>,
    /// Serials of connections that wait for a grant.
    #[serde(default)]
    pub pending: Vec<u64>,
    /// Whether the response should have the patterns of the member rules.
    #[serde(default, skip_serializing_if = "is_default")]
    pub member_rules: bool,
}

/// Rule for several connections of one user.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Policy {
    /// Connections exist side by side.
    #[default]
    Multi,
    /// A new connection replaces the former one.
    NewestWins,
    /// A new connection is refused while the former one exists.
    OldestWins,
}

/// Scope of a policy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Per {
    /// All connections of the user.
    #[default]
    User,
    /// Connections of the same device.
    Device,
}

/// Fields of a registration that stay the same in all sessions.
#[derive(Debug, Clone, Default, Serialize)]
pub struct SocketFields {
    /// Device of the client.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub device: Option<Box<str>>,
    /// Address of the client.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remote: Option<Box<str>>,
    /// Metadata: a JSON object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub meta: Option<Box<RawValue>>,
    /// Policy.
    pub policy: Policy,
    /// Scope of the policy.
    #[serde(skip_serializing_if = "is_default")]
    pub per: Per,
    /// Most connections of the user, with the policy `multi`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max: Option<u32>,
}

/// Reason for the end of a connection, for watches and the history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum EndReason {
    /// A service has disconnected the client.
    Kicked,
    /// A newer connection has the place.
    Superseded,
    /// The client has read too slowly.
    SlowConsumer,
    /// The process is drained.
    Drained,
}

/// Operation of a batch.
#[derive(Debug, Clone, Serialize)]
#[serde(tag = "op", rename_all = "snake_case")]
#[expect(missing_docs, reason = "the manual describes the fields")]
pub enum Operation {
    /// New connection. `since` is the grant of its socket in an earlier session.
    Register {
        serial: u64,
        user: Arc<str>,
        #[serde(skip_serializing_if = "Option::is_none")]
        since: Option<u64>,
        #[serde(flatten)]
        fields: SocketFields,
    },
    /// End of a connection; without a reason if the client has left.
    Unregister {
        serial: u64,
        #[serde(skip_serializing_if = "Option::is_none")]
        reason: Option<EndReason>,
    },
    /// New metadata of a connection, if the present one has the version `if_version`.
    Meta {
        serial: u64,
        meta: Box<RawValue>,
        #[serde(skip_serializing_if = "Option::is_none")]
        if_version: Option<u32>,
    },
    /// First subscriber of a topic. With one topic, a refusal concerns no other.
    Join { topics: [Arc<str>; 1] },
    /// End of the last subscriber of a topic.
    Leave { topics: [Arc<str>; 1] },
    /// First socket of a user in a topic with a member rule.
    JoinMember { topic: Arc<str>, user: Arc<str> },
    /// End of the last such socket.
    LeaveMember { topic: Arc<str>, user: Arc<str> },
    /// Version of the member rules whose members are all reported.
    MembersReported { version: u64 },
}

/// Response to an `attach` or a `sync`.
#[derive(Debug, Default, Deserialize)]
pub struct Renewal {
    /// Session of the process. Another one than before is new and empty.
    pub session: String,
    /// Time for serving exclusive connections, in ms from the sending of the request.
    pub serve_ms: u64,
    /// Longest pause before the next request, in ms.
    pub renew_every_ms: u64,
    /// Result of each operation.
    pub results: Vec<OperationResult>,
    /// Reason why the operations have no results, although the lease was renewed.
    pub error: Option<Failure>,
    /// Grant of each serial in `pending`.
    pub granted: Vec<Option<u64>>,
    /// Connections to release.
    pub requests: Vec<ReleaseRequest>,
    /// Whether the process is drained.
    pub draining: bool,
    /// Revision of this response.
    pub revision: u64,
    /// Member rules of the app.
    pub member_rules: Option<MemberRules>,
}

/// Result of one operation.
#[derive(Debug, Default, Deserialize)]
pub struct OperationResult {
    /// Revision at which a connection was granted.
    pub granted: Option<u64>,
    /// Whether a connection waits for the release of another one.
    #[serde(default)]
    pub pending: bool,
    /// Version of the metadata after its change.
    pub meta_version: Option<u32>,
    /// Reason for a refusal.
    pub error: Option<Failure>,
}

/// Error of a request or an operation. The code is a text, so that later releases can add codes.
#[derive(Debug, Clone, Default, Deserialize)]
pub struct Failure {
    /// Code for programs.
    pub code: String,
    /// Message for people.
    pub message: String,
    /// Whether a later attempt may succeed.
    #[serde(default)]
    pub temporary: bool,
    /// With `conflict`: the connection that has the place.
    pub owner: Option<Box<Owner>>,
}

/// Connection that has the place of a refused socket.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Owner {
    /// Id of the connection.
    pub connection: String,
    /// Name of its server.
    pub gateway: String,
    /// URL of its server, if that has one.
    pub url: Option<String>,
    /// Device, if known.
    pub device: Option<String>,
    /// Revision at which the connection was granted, or since which it waits.
    pub granted: u64,
    /// `false` if its session has ended, or if it waits for the place itself.
    pub live: bool,
}

/// Version of the member rules, with their patterns if the request has asked for them.
#[derive(Debug, Deserialize)]
pub struct MemberRules {
    /// Version, which only grows.
    pub version: u64,
    /// Patterns of topics.
    pub topics: Option<Vec<String>>,
}
