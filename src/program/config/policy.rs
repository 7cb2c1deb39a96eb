//! Flags of the connection policy, for gateways and the development cluster.

use clap::{Args, ValueEnum};
use switchboard_gateway::{Handover, Per, Policy, Settings};

/// Connection policy of a gateway.
#[derive(Debug, Clone, Args)]
pub struct PolicyArgs {
    /// Limit on the connections of a user in the whole cluster. The gateway of the newcomer applies
    /// its own policy
    #[arg(long, value_enum, env = "SWITCHBOARD_POLICY", default_value_t)]
    pub policy: PolicyArg,

    /// Scope of the policy: all connections of a user, or those of each device
    #[arg(long, value_enum, env = "SWITCHBOARD_PER", default_value_t)]
    pub per: PerArg,

    /// Start of the newcomer, with newest_wins
    #[arg(long, value_enum, env = "SWITCHBOARD_HANDOVER", default_value_t)]
    pub handover: HandoverArg,

    /// Connections per user or device in the whole cluster, with multi
    #[arg(long, value_name = "N", env = "SWITCHBOARD_MAX", default_value_t = connections_max())]
    pub max: u32,
}

/// Default of `--max`.
fn connections_max() -> u32 {
    match Settings::default().policy {
        Policy::Multi { max, .. } => max,
        Policy::NewestWins { .. } | Policy::OldestWins { .. } => 1,
    }
}

/// Limit on the connections of a user.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
#[value(rename_all = "snake_case")]
pub enum PolicyArg {
    /// Several connections, up to --max
    #[default]
    Multi,
    /// One connection, replaced by a newcomer
    #[value(alias = "newest-wins")]
    NewestWins,
    /// One connection. Newcomers are refused
    #[value(alias = "oldest-wins")]
    OldestWins,
}

/// Scope of a policy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
#[value(rename_all = "snake_case")]
pub enum PerArg {
    /// All connections of a user
    #[default]
    User,
    /// The connections of one device of a user
    Device,
}

/// Start of a newcomer that replaces another connection.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
#[value(rename_all = "snake_case")]
pub enum HandoverArg {
    /// When the gateway of the old connection has stopped serving it
    #[default]
    Wait,
    /// Immediately. Both connections are served for a moment
    Immediate,
}

impl PolicyArgs {
    /// Combines the flags to a policy.
    pub(crate) fn policy(&self) -> Policy {
        let per = match self.per {
            PerArg::User => Per::User,
            PerArg::Device => Per::Device,
        };
        let handover = match self.handover {
            HandoverArg::Wait => Handover::Wait,
            HandoverArg::Immediate => Handover::Immediate,
        };

        match self.policy {
            PolicyArg::Multi => Policy::Multi { max: self.max, per },
            PolicyArg::NewestWins => Policy::NewestWins { per, handover },
            PolicyArg::OldestWins => Policy::OldestWins { per },
        }
    }
}
