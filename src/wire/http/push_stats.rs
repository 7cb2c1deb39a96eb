//! Results of recent pushes. Gateways also send these types to other processes, so their fields
//! never change.

use serde::{Deserialize, Serialize};

use super::TargetStatus;

/// Answer to `GET /v1/cluster/pushes`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(
    feature = "schema",
    derive(schemars::JsonSchema),
    schemars(rename = "PushStats")
)]
pub struct PushResults {
    /// Numbers of pushes, and the gateways at which they fail.
    #[serde(flatten)]
    pub stats: PushStats,
    /// Causes of the `unavailable` pushes: the latest of each kind at each process, the newest
    /// first.
    pub outages: Vec<PushOutage>,
    /// Names of the custom gateways that have the same `deliver_url` as another one.
    pub shared_deliver_url: Vec<String>,
}

/// Latest push that a process could not serve for lack of the directory or the message store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PushOutage {
    /// Part that failed.
    pub cause: OutageCause,
    /// Error of the push.
    pub message: String,
    /// Time since the push, in ms.
    pub age_ms: u64,
    /// Process that took the push, such as `node 2`.
    pub process: String,
}

/// Part of the cluster that a push needed in vain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum OutageCause {
    /// The directory did not tell the receivers.
    Directory,
    /// The message store did not take the message.
    MessageStore,
}

/// Results of recent pushes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PushStats {
    /// Length of an interval, in ms.
    pub interval_ms: u64,
    /// Numbers of pushes, the oldest interval first. The last interval is not over.
    pub intervals: Vec<PushCounts>,
    /// Gateways at which the latest push of some process failed, ordered by name.
    pub failing: Vec<FailingGateway>,
    /// Names of the custom gateways without a `deliver_url`.
    pub without_deliver_url: Vec<String>,
    /// Processes whose pushes are missing here, such as `node 2` or `gateway gw-1`. They did not
    /// answer.
    pub unknown: Vec<String>,
}

/// Numbers of pushes by their result. Each push is in one of them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PushCounts {
    /// Pushes that reached a client or wait for one, and met no failing gateway.
    pub delivered: u64,
    /// Pushes without a connected receiver.
    pub offline: u64,
    /// Pushes whose clients had all just left, were too slow, or did not acknowledge.
    pub missed: u64,
    /// Pushes for which a gateway was unreachable, silent or fenced.
    pub failed: u64,
    /// Pushes whose receivers were unknown, because the directory did not answer, and pushes that
    /// the message store did not take.
    pub unavailable: u64,
}

/// Gateway at which pushes fail.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct FailingGateway {
    /// Name of the gateway.
    pub gateway: String,
    /// Number of failed pushes since the last successful one of each process.
    pub pushes: u64,
    /// Latest failure: `unreachable`, `timeout` or `fenced`.
    pub status: TargetStatus,
    /// Time since the latest failure, in ms.
    pub age_ms: u64,
    /// Process that took the latest failed push, such as `node 2`.
    pub process: String,
}
