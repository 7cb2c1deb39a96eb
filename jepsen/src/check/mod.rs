//! Checkers: pure functions from a history to a result. The tests of each checker contain the fault
//! that it must find.

pub mod age;
pub mod agreement;
pub mod arrivals;
pub mod availability;
pub mod broadcasts;
pub mod cache;
pub mod calls;
pub mod coverage;
pub mod diagnosis;
#[cfg(test)]
mod differential;
pub mod durable;
pub mod edn;
pub mod enough;
pub mod feed;
pub mod inboxes;
mod known;
pub mod leaders;
pub mod lease;
pub mod ledger;
pub mod lifetime;
#[cfg(test)]
mod made_up;
pub mod messages;
pub mod ownership;
pub mod pauses;
pub mod presence;
pub mod processes;
pub mod push;
pub mod reachable;
pub mod residents;
pub mod resume;
pub mod rooms;
pub mod silent_loss;
#[cfg(test)]
mod told;
pub mod topics;
mod user;
pub mod versioned;
pub mod watch;
pub mod webhooks;
pub mod wgl;

use crate::history::History;
use crate::verdict::CheckResult;

/// Checker of a whole history.
pub type Checker = fn(&History) -> CheckResult;
