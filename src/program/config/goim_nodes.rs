//! Flags for facts about gateways that only `/goim/nodes/weighted` reports. A directory node does
//! not know the settings of the gateways.

use std::ops::RangeInclusive;
use std::time::Duration;

use clap::Args;
use switchboard_api::GoimNodes;

use super::ConfigError;
use super::limits::{check_range, number};
use super::units::{duration, time_text};

/// Clients get whole seconds.
const HEARTBEAT_RANGE: RangeInclusive<Duration> =
    Duration::from_secs(1)..=Duration::from_secs(24 * 3600);

/// Settings of all gateways for clients of goim, as a directory node reports them.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Clients of goim")]
pub struct GoimNodesArgs {
    /// Port announced to clients of goim for the TCP listeners of all gateways. 0: there are none
    #[arg(long, value_name = "N", env = "SWITCHBOARD_ADVERTISE_GOIM", default_value_t = GoimNodes::default().tcp_port)]
    pub advertise_goim: u16,

    /// Interval between heartbeats of goim clients that the gateways expect
    #[arg(long, value_name = "TIME", env = "SWITCHBOARD_GOIM_HEARTBEAT", default_value = time_text(GoimNodes::default().heartbeat), value_parser = duration)]
    pub goim_heartbeat: Duration,

    /// Intervals without a heartbeat after which the gateways close a goim client
    #[arg(long, value_name = "N", env = "SWITCHBOARD_GOIM_HEARTBEAT_MAX", default_value_t = GoimNodes::default().heartbeat_max)]
    pub goim_heartbeat_max: u32,
}

impl GoimNodesArgs {
    /// Checks the settings.
    ///
    /// # Errors
    /// The first invalid setting, with the reason.
    pub(super) fn nodes(&self) -> Result<GoimNodes, ConfigError> {
        check_range(
            "goim-heartbeat",
            self.goim_heartbeat,
            HEARTBEAT_RANGE,
            time_text,
        )?;
        check_range(
            "goim-heartbeat-max",
            self.goim_heartbeat_max,
            1..=1000,
            number,
        )?;

        Ok(GoimNodes {
            tcp_port: self.advertise_goim,
            heartbeat: self.goim_heartbeat,
            heartbeat_max: self.goim_heartbeat_max,
        })
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: GoimNodesArgs,
    }

    #[test]
    fn clients_are_told_what_the_flags_say() {
        let read = |flags: &[&str]| {
            let line = Line::try_parse_from(["node"].iter().chain(flags))
                .map_err(|error| error.to_string())?;
            line.args.nodes().map_err(|error| error.0)
        };
        assert_eq!(read(&[]), Ok(GoimNodes::default()));
        let flags = [
            "--advertise-goim",
            "3101",
            "--goim-heartbeat",
            "30s",
            "--goim-heartbeat-max",
            "3",
        ];
        let expected = GoimNodes {
            tcp_port: 3101,
            heartbeat: Duration::from_secs(30),
            heartbeat_max: 3,
        };
        assert_eq!(read(&flags), Ok(expected));
        for flags in [
            ["--advertise-goim", "65536"],
            ["--goim-heartbeat", "10ms"],
            ["--goim-heartbeat-max", "0"],
        ] {
            assert!(read(&flags).unwrap_err().contains(flags[0]), "{flags:?}");
        }
    }
}
