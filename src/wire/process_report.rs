//! Report of a process about itself, from which any process can make the diagnosis of the cluster.

use serde::{Deserialize, Serialize};

/// State of one process. Each role leaves out the fields of the other one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ProcessReport {
    /// Reason why the process is not ready, as `/readyz` gives it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unready: Option<String>,
    /// Whether a majority of the nodes has confirmed the process lately.
    pub is_confirmed: bool,
    /// Lines that the log has dropped since its reader last kept up.
    pub dropped_log_lines: u64,
    /// Of a node: format of its state.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub format: Option<u8>,
    /// Of a node: whether no majority stores the entries that wait in its log.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub lacks_commits: bool,
    /// Of a node: its own stall, and at the leader those of the other nodes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub stalls: Vec<NodeStall>,
    /// Of a node: gateways that were lost in the last hour, the latest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub lost_gateways: Vec<LostGateway>,
    /// Of a gateway: clients that it has welcomed in the last minute.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub welcomed: Option<u64>,
    /// Of a gateway: clients that it has refused lately.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub refused: Vec<RefusedClients>,
    /// Of a host of `serve`: short hashes of its secrets for tokens.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub token_secrets: Vec<u32>,
}

impl ProcessReport {
    /// Whether both sides have secrets for tokens, and none in common.
    pub fn has_other_secrets_than(&self, secrets: &[u32]) -> bool {
        let is_shared = self.token_secrets.iter().any(|own| secrets.contains(own));
        !(is_shared || self.token_secrets.is_empty() || secrets.is_empty())
    }
}

/// Directory node that runs, but makes no progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NodeStall {
    /// Id of the node.
    pub node: u64,
    /// Part that stands still.
    pub part: StalledPart,
}

/// Part of a node that stands still.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum StalledPart {
    /// A write or a flush of the log does not return.
    Disk,
    /// Committed entries are not applied.
    Apply,
    /// The threads for requests do not run.
    #[serde(other)]
    Requests,
}

impl StalledPart {
    /// Cause in a few words, for a sentence about the node.
    pub fn cause(self) -> &'static str {
        match self {
            Self::Disk => "its disk does not finish a write",
            Self::Apply => "it applies no entries of its log",
            Self::Requests => "its threads for requests stand still",
        }
    }

    /// Next step for an operator.
    pub fn remedy(self) -> &'static str {
        match self {
            Self::Disk => "Look at its disk and at the kernel's log",
            Self::Apply | Self::Requests => "Save its log, and restart it",
        }
    }
}

/// Gateway whose session has ended without a plan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LostGateway {
    /// Name of the gateway.
    pub name: String,
    /// Epoch of the session.
    pub epoch: u64,
    /// Whether its process has ended. Otherwise its lease ran out.
    pub has_died: bool,
    /// Time since the end, in ms.
    pub age_ms: u64,
    /// Whether a gateway with this name has had a session since.
    pub is_back: bool,
    /// Number of connections that ended with the session.
    pub connections: u64,
    /// Number of its users that the node follows: the first ones, for the latest losses.
    pub sampled: u64,
    /// Number of those users who have had no connection since.
    pub missing: u64,
}

/// Clients that a gateway has refused for one reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RefusedClients {
    /// Reason, as in the metrics.
    pub reason: String,
    /// Number of refusals in the last minute.
    pub count: u64,
    /// Time since the latest one, in ms.
    pub age_ms: u64,
    /// Number of their addresses in the last minute, up to 3; 0 if that is not known.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub addresses: usize,
}

impl RefusedClients {
    /// Most addresses that a gateway counts: more than those of one device with two networks.
    pub const ADDRESSES_MAX: usize = 3;
}

#[expect(
    clippy::trivially_copy_pass_by_ref,
    reason = "serde passes a reference"
)]
fn is_zero(count: &usize) -> bool {
    *count == 0
}
