//! Bodies of requests that drain gateways.

use serde::{Deserialize, Serialize};

/// Body of `POST /v1/gateways/{id}/drain`; optional.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct DrainBody {
    /// Clients that are told to leave per second; 0: all at once.
    pub rate_per_s: u32,
    /// Time after which the gateway closes the remaining clients, in ms.
    pub deadline_ms: u64,
    /// Names of the gateways that take the clients in turn; empty: all others that accept clients.
    pub redirect_to: Vec<String>,
    /// Maximum of the random delay after which a client reconnects, in ms.
    pub jitter_ms: u64,
}

impl Default for DrainBody {
    /// Most orchestrators wait one minute for a process to stop. Any other gateway can take 500
    /// clients per second beside its own work.
    fn default() -> Self {
        Self {
            rate_per_s: 500,
            deadline_ms: 60_000,
            redirect_to: Vec::new(),
            jitter_ms: 5000,
        }
    }
}

/// Answer to `POST /v1/gateways/{id}/drain`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DrainAnswer {
    /// Name of the gateway.
    pub gateway: String,
    /// Whether the gateway has a session now. If not, it learns of the drain when it returns.
    pub live: bool,
    /// Number of its clients, if this process knows it.
    pub connections: Option<u64>,
    /// Rate, deadline and targets.
    #[serde(flatten)]
    pub plan: DrainBody,
    /// Revision since which the gateway is drained.
    pub revision: u64,
    /// Number of servers that the gateway carries, if this process knows it.
    pub streams: Option<u64>,
}
