//! Settings for clients of goim.

use std::time::Duration;

use clap::Args;
use switchboard_gateway::{GOIM_PATH, GoimSettings};

use super::ConfigError;
use super::units::{duration, time_text};

/// Shortest interval of heartbeats: a slow network needs as much.
const HEARTBEAT_MIN: Duration = Duration::from_secs(1);

/// Settings for clients of goim.
#[derive(Debug, Clone, Args)]
pub struct GoimArgs {
    /// Serve clients of goim by WebSocket, at /sub of the clients listener
    #[arg(long, env = "SWITCHBOARD_GOIM")]
    pub goim: bool,

    /// Address for clients of goim that connect by TCP. Also turns on --goim
    #[arg(long, value_name = "HOST:PORT", env = "SWITCHBOARD_LISTEN_GOIM")]
    pub listen_goim: Option<String>,

    /// Interval at which clients of goim send heartbeats
    #[arg(long, value_name = "TIME", env = "SWITCHBOARD_GOIM_HEARTBEAT", default_value = time_text(GoimSettings::default().heartbeat), value_parser = duration)]
    pub goim_heartbeat: Duration,

    /// Number of these intervals without a heartbeat after which a client of goim is closed
    #[arg(long, value_name = "N", env = "SWITCHBOARD_GOIM_HEARTBEAT_MAX", default_value_t = GoimSettings::default().heartbeat_max)]
    pub goim_heartbeat_max: u32,
}

impl GoimArgs {
    /// Port of the TCP listener; 0 without one.
    pub(super) fn port(&self) -> u16 {
        let port = self
            .listen_goim
            .as_deref()
            .and_then(|address| address.rsplit_once(':')?.1.parse().ok());
        port.unwrap_or_default()
    }

    /// Checks the settings, also against the paths of other clients. Returns `None` if clients of
    /// goim are not served.
    ///
    /// # Errors
    /// The first invalid setting, with the reason.
    pub(super) fn settings(
        &self,
        client_paths: &[String],
    ) -> Result<Option<GoimSettings>, ConfigError> {
        if !self.goim && self.listen_goim.is_none() {
            return Ok(None);
        }

        if client_paths.iter().any(|path| path == GOIM_PATH) {
            let flag = if self.listen_goim.is_some() {
                "--listen-goim"
            } else {
                "--goim"
            };
            return Err(ConfigError(format!(
                "{flag} serves clients of goim at {GOIM_PATH}, and --client-path serves others there; give those another \
                 path, or leave one out"
            )));
        }
        if self.goim_heartbeat < HEARTBEAT_MIN || self.goim_heartbeat_max == 0 {
            let heartbeat = time_text(self.goim_heartbeat);
            let max = self.goim_heartbeat_max;
            return Err(ConfigError(format!(
                "--goim-heartbeat is at least 1s and --goim-heartbeat-max at least 1, not {heartbeat} and {max}: clients \
                 would be closed between two heartbeats"
            )));
        }

        Ok(Some(GoimSettings {
            listen: self.listen_goim.clone(),
            heartbeat: self.goim_heartbeat,
            heartbeat_max: self.goim_heartbeat_max,
        }))
    }
}
