//! Flaws of simulated disks and clocks, which the checks must find. Bugs of the product are in
//! `jepsen/mutants`.

use switchboard_node::probe::Flaw;

/// Bug to plant.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum PlantedBug {
    /// No bug.
    #[default]
    Nothing,
    /// Disks acknowledge a sync when it has only begun.
    AcknowledgesUnsynced,
    /// Disks do not store votes.
    ForgetsVotes,
    /// The clocks of gateways run at half speed, which exceeds the safety margin of leases.
    SlowClocks,
}

impl PlantedBug {
    pub(super) fn flaw(self) -> Flaw {
        match self {
            Self::AcknowledgesUnsynced => Flaw::AcknowledgesUnsynced,
            Self::ForgetsVotes => Flaw::ForgetsVotes,
            _ => Flaw::None,
        }
    }

    /// Drift of the gateways' clocks, in parts per million.
    pub(super) fn drift_ppm(self) -> Option<i64> {
        (self == Self::SlowClocks).then_some(-500_000)
    }
}
