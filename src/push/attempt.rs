//! Outcomes of the attempts to deliver a message to its targets.

use switchboard_wire::peer::TargetStatus;

use crate::view::LocatedConnection;

/// Target of one attempt, with its outcome.
pub(super) type TargetAttempt = (LocatedConnection, Outcome);

/// Outcome of a message for one target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    /// Status from the gateway, or `Unreachable`.
    Status(TargetStatus),
    /// The outcome is unknown: the gateway may have written the message.
    Unknown,
    /// The `Idempotency-Key` was used with another body. Nothing was written.
    KeyReused,
}

impl Outcome {
    /// Status for the caller. An unknown outcome counts as a time-out.
    pub(super) fn status(self) -> TargetStatus {
        if let Self::Status(status) = self { status } else { TargetStatus::Timeout }
    }
}

/// Outcome for targets whose gateway did not get the message.
pub(super) fn unreachable(group: Vec<LocatedConnection>) -> Vec<TargetAttempt> {
    group.into_iter().map(|found| (found, Outcome::Status(TargetStatus::Unreachable))).collect()
}
