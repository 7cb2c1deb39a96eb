//! Bodies about processes: gateways, directory nodes, and the answering process.

use serde::{Deserialize, Serialize};

/// A gateway with a live session.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Gateway {
    /// Its name.
    pub id: String,
    /// WebSocket URL for clients, if configured.
    pub url: Option<String>,
    /// Epoch of the session.
    pub epoch: u64,
    /// Number of live connections.
    pub connections: u64,
    /// Whether the gateway is draining.
    pub draining: bool,
    /// Share of new clients that the gateway should get, 0 to 1. The shares of all gateways add up
    /// to 1; a drained one has 0.
    pub weight: f64,
    /// Remaining time of the lease, in ms; null if the leader was not reached.
    pub lease_remaining_ms: Option<u64>,
    /// Length of the lease, in ms. A healthy gateway renews it after a fifth of that time.
    pub lease_ms: u32,
    /// Address of the HTTP API, if configured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub api: Option<String>,
    /// Gateway that carries the session stream of this process, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub carrier: Option<String>,
}

/// Answer to `GET /v1/gateways`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Gateways {
    /// Gateways, ordered by name.
    pub gateways: Vec<Gateway>,
    /// Delays for clients that reconnect.
    pub backoff: ReconnectBackoff,
    /// Revision that the answer shows.
    pub revision: u64,
    /// Names of the drained gateways without a session. They accept no clients when they return.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub drained_absent: Vec<String>,
}

/// Delays for clients that reconnect after a failure.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ReconnectBackoff {
    /// First delay, in ms.
    pub base_ms: u64,
    /// Longest delay, in ms.
    pub max_ms: u64,
    /// Ratio of each delay to the one before.
    pub factor: f64,
    /// Random share of each delay.
    pub jitter: f64,
}

/// Answer to `GET /v1/cluster`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Cluster {
    /// Name of the cluster.
    pub cluster: String,
    /// Id of the answering node; null on a gateway.
    pub node: Option<u64>,
    /// Id of the leader, if known.
    pub leader: Option<u64>,
    /// Current term.
    pub term: u64,
    /// Members, ordered by id.
    pub members: Vec<Member>,
    /// Revision that the answering node has applied.
    pub applied: u64,
    /// Revision up to which the answering node knows entries to be committed.
    pub committed: u64,
    /// Unique id of the cluster, 16 hexadecimal digits: drawn when the cluster was founded or
    /// restored, independent of its name. Null until it is known.
    pub cluster_id: Option<String>,
    /// Number of voters that have to answer for any decision.
    pub quorum: u64,
    /// Whether a change of the voters is not complete. Until then every decision needs a majority
    /// of the old voters and one of the new ones.
    pub changing: bool,
    /// Ids of the members that are known to load their state. Such a voter counts for the majority,
    /// but serves no request and can't lead.
    pub loading: Vec<u64>,
}

/// A directory node.
// Also a part of the positional frame `RaftGroup`, so a further field changes the protocol.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Member {
    /// Id of the node.
    pub id: u64,
    /// `voter` or `learner`.
    pub role: String,
    /// Peer address.
    pub peer: String,
    /// Address of the HTTP API.
    pub api: String,
    /// `leader`, `follower`, `candidate`, `learner`, or `unknown` if the answering node has no
    /// contact.
    pub state: String,
    /// Index of the last entry in its log, if known.
    pub last_log: Option<u64>,
    /// Revision that the node has applied, if known.
    pub applied: Option<u64>,
    /// Free bytes in its data directory, if they are too few for new entries.
    pub short_of_space: Option<u64>,
    /// Number of log entries that the node lacks according to the leader, if known.
    pub lag: Option<u64>,
}

/// Role of a member.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum MemberRole {
    /// Gets all entries and has no vote.
    #[default]
    Learner,
    /// Counts for majorities.
    Voter,
    /// Was removed for ever.
    Removed,
}

/// Body of `POST /v1/cluster/members`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AddMemberBody {
    /// Id of the new node, which was never used before.
    pub id: u64,
    /// Peer address at which the node waits, `host:port`.
    pub peer: String,
    /// Role of the new node.
    #[serde(default)]
    pub role: MemberRole,
}

/// Body of `POST /v1/cluster/transfer-leader`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TransferLeaderBody {
    /// Id of the new leader.
    pub to: u64,
}

/// Answer to a membership change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MemberAnswer {
    /// Id of the node.
    pub id: u64,
    /// Current role of the node.
    pub role: MemberRole,
    /// Revision since which the node has this role.
    pub revision: u64,
    /// With status 202: the missing step, and what to do. After the removal of the node with the
    /// embedded message store: what has become of the messages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
}

/// Answer to `POST /v1/cluster/transfer-leader`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LeaderAnswer {
    /// Id of the leader.
    pub leader: u64,
    /// Revision that the former leader had applied.
    pub revision: u64,
}

/// Answer to `GET /v1/info`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Info {
    /// `directory` or `gateway`.
    pub role: String,
    /// Name of the gateway, or number of the directory node.
    pub id: String,
    /// Name of the cluster.
    pub cluster: String,
    /// Unique id of the cluster, as in [`Cluster`].
    pub cluster_id: Option<String>,
    /// Version of the program.
    pub version: String,
    /// Random identity of the process, drawn at its start.
    pub nonce: String,
    /// Time since the start of the process, in ms.
    pub uptime_ms: u64,
}
