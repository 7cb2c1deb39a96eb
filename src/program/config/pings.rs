//! Flags for the heartbeat of clients, for gateways and the development cluster.

use std::time::Duration;

use clap::Args;
use switchboard_gateway::ClientLimits;

use super::ConfigError;
use super::units::{duration, time_text};

/// Settings for pings to clients.
#[derive(Debug, Clone, Args)]
pub struct PingArgs {
    /// Interval between pings to a client
    #[arg(long, value_name = "TIME", env = "SWITCHBOARD_PING", default_value = time_text(ClientLimits::default().heartbeat), value_parser = duration)]
    pub ping: Duration,

    /// Additional time for an answer. A client that is silent for --ping plus this time is closed
    #[arg(long, value_name = "TIME", env = "SWITCHBOARD_PONG_TIMEOUT", default_value = time_text(ClientLimits::default().pong_timeout), value_parser = duration)]
    pub pong_timeout: Duration,
}

impl PingArgs {
    /// Checks the settings and copies them into `clients`.
    ///
    /// # Errors
    /// When a time is too short.
    pub(super) fn apply_to(&self, clients: &mut ClientLimits) -> Result<(), ConfigError> {
        if self.ping.min(self.pong_timeout) < Duration::from_secs(1) {
            let ping = time_text(self.ping);
            let pong = time_text(self.pong_timeout);
            return Err(ConfigError(format!(
                "--ping and --pong-timeout are at least 1s, not {ping} and {pong}: a slow network needs as much"
            )));
        }

        clients.heartbeat = self.ping;
        clients.pong_timeout = self.pong_timeout;
        Ok(())
    }
}
