//! Timers of elections and heartbeats.

use std::time::Duration;

/// Timers of a replica, derived from its settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Timers {
    pub(crate) heartbeat: Duration,
    /// Time for which a follower that heard its leader elects no other one, and for which a leader
    /// that a majority heard leads.
    pub(crate) lease: Duration,
    /// Shortest silence of a leader after which a member asks for votes.
    pub(crate) silence_min: Duration,
    /// Longest silence of a leader after which a member asks for votes.
    pub(crate) silence_max: Duration,
}

impl Timers {
    /// Derives the timers. The lease is half of the longest silence, but not more than the
    /// shortest, because nobody could be elected before it has ended. The silence is longer than
    /// the lease by at least one and a half heartbeats, so that a single late heartbeat does not
    /// end the lease.
    pub(crate) fn new(heartbeat: Duration, (shortest, longest): (Duration, Duration)) -> Timers {
        let lease = (longest / 2).min(shortest);
        Timers {
            heartbeat,
            lease,
            silence_min: shortest.max(lease + heartbeat * 3 / 2),
            silence_max: longest,
        }
    }
}
