//! Settings for clients of goim.

use std::time::Duration;

use switchboard_api::GoimNodes;

/// Settings for clients of goim. They connect by WebSocket at `/sub`, and by TCP on a listener of
/// their own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GoimSettings {
    /// Address of the TCP listener, `--listen-goim`; without it there is only the WebSocket path.
    pub listen: Option<String>,
    /// Interval of heartbeats that clients are expected to keep, `--goim-heartbeat`. goim's own
    /// default.
    pub heartbeat: Duration,
    /// Number of these intervals without a heartbeat after which a client is closed,
    /// `--goim-heartbeat-max`. goim's own default.
    pub heartbeat_max: u32,
}

impl Default for GoimSettings {
    fn default() -> Self {
        let GoimNodes {
            heartbeat,
            heartbeat_max,
            ..
        } = GoimNodes::default();
        Self {
            listen: None,
            heartbeat,
            heartbeat_max,
        }
    }
}

impl GoimSettings {
    /// Time without a heartbeat after which a client is closed.
    pub fn silence_max(&self) -> Duration {
        self.heartbeat.saturating_mul(self.heartbeat_max)
    }
}
