//! Limit of member rules, for directory nodes and the development cluster.

use clap::Args;
use switchboard_node::Settings;

use super::ConfigError;
use super::limits::{HEADING, check_range, number};

/// Limit of the members that the directory records.
#[derive(Debug, Clone, Args)]
pub struct MemberLimitArgs {
    /// Maximum pairs of topic and member in each app, under member rules. The same on all nodes
    #[arg(long, help_heading = HEADING, value_name = "N", env = "SWITCHBOARD_MEMBERSHIPS_MAX", default_value_t = Settings::default().memberships_max)]
    pub memberships_max: u64,
}

impl MemberLimitArgs {
    /// Checks the limit, and returns it.
    ///
    /// # Errors
    /// If the limit is outside its range.
    pub fn checked(&self) -> Result<u64, ConfigError> {
        let max = self.memberships_max;
        check_range("memberships-max", max, 1..=1_000_000_000, number)?;
        Ok(max)
    }
}
