//! Numbers and times of a run.

use std::fmt::{self, Display, Formatter};
use std::time::Duration;

/// Numbers and times of a run.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Scale {
    /// Lifetime of an entry in Redis without a renewal, in seconds.
    pub(crate) ttl_s: u64,
    /// Interval of the renewals in Redis.
    pub(crate) renew_every: Duration,
    /// Servers that are killed, and servers that are frozen.
    pub(crate) silenced: usize,
    /// Users who log in twice, and users who move.
    pub(crate) users: usize,
    /// Connections that stay registered while CPU time is measured, a multiple of 1,000.
    pub(crate) connections: usize,
    /// Time over which CPU time is measured, a multiple of `renew_every`.
    pub(crate) window: Duration,
    /// Messages to single users.
    pub(crate) pushes: usize,
}

impl Scale {
    /// For the figures in `benches/README.md`.
    pub(crate) fn full() -> Self {
        Self {
            ttl_s: 30,
            renew_every: Duration::from_secs(10),
            silenced: 5,
            users: 200,
            connections: 100_000,
            window: Duration::from_secs(20),
            pushes: 1_000,
        }
    }

    /// For tests: a few seconds in all.
    pub(crate) fn quick() -> Self {
        Self {
            ttl_s: 2,
            renew_every: Duration::from_millis(500),
            silenced: 1,
            users: 20,
            connections: 5_000,
            window: Duration::from_secs(1),
            pushes: 50,
        }
    }
}

impl Display for Scale {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "Redis entries live for {} s and are renewed every {:?}",
            self.ttl_s, self.renew_every
        )
    }
}
