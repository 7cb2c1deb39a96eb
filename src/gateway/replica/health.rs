//! Diagnosis of a replica that is not confirmed. Renewals of the lease use another link than the
//! watch, so they tell a missing majority from a broken watch.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use switchboard_push::view::{FreshnessError, Outage};
use switchboard_runtime::lock::Lock;
use switchboard_runtime::net::LogThrottle;

/// Renewals without an echoed stamp that prove a majority: the first may be older than an outage.
const RENEWALS_OF_A_MAJORITY: u32 = 2;

/// Renewals without an echoed stamp after which the replica counts as stale: two leases, enough to
/// leave a frozen node for another.
const RENEWALS_OF_A_FAULT: u32 = 10;

/// Interval between warnings about a stale replica.
const WARN_EVERY: Duration = Duration::from_secs(30);

/// Signs of a majority, and the latest trouble of the watch.
#[derive(Debug)]
pub(crate) struct ReplicaHealth {
    pub(super) outage: Outage,
    /// Renewals that succeeded in a row since the last echo.
    renewals: AtomicU32,
    /// Reason why the latest watch since the last echo ended or did not begin.
    watch_error: Lock<Option<String>>,
    warnings: LogThrottle,
}

impl Default for ReplicaHealth {
    fn default() -> Self {
        let warnings = LogThrottle::every(WARN_EVERY);
        Self {
            outage: Outage::default(),
            renewals: AtomicU32::new(0),
            watch_error: Lock::default(),
            warnings,
        }
    }
}

impl ReplicaHealth {
    /// Records the outcome of a renewal of the lease.
    pub(crate) fn note_renewal(&self, has_succeeded: bool) {
        if !has_succeeded {
            return self.renewals.store(0, Ordering::Relaxed);
        }

        self.outage.end();
        self.renewals.fetch_add(1, Ordering::Relaxed);
        if self.is_stale() && self.warnings.is_due() {
            tracing::warn!(
                cause = self.cause(),
                "the directory has a quorum, but the copy of this gateway does not follow it"
            );
        }
    }

    pub(super) fn note_echo(&self) {
        self.outage.end();
        self.renewals.store(0, Ordering::Relaxed);
        *self.watch_error.lock() = None;
    }

    pub(super) fn note_watch_error(&self, sentence: String) {
        *self.watch_error.lock() = Some(sentence);
    }

    /// Whether the replica has stayed unconfirmed beside a healthy majority.
    pub(crate) fn is_stale(&self) -> bool {
        self.renewals.load(Ordering::Relaxed) >= RENEWALS_OF_A_FAULT
    }

    /// Reason why the replica is not confirmed, for operators.
    pub(crate) fn cause(&self) -> String {
        let slow = || {
            String::from(
                "it is being loaded, or changes arrive faster than this gateway applies them",
            )
        };
        self.watch_error.lock().clone().unwrap_or_else(slow)
    }

    /// Reason why the replica is not confirmed, for callers.
    pub(super) fn obstacle(&self) -> FreshnessError {
        match self.renewals.load(Ordering::Relaxed) {
            RENEWALS_OF_A_MAJORITY.. => FreshnessError::Stale,
            _ => FreshnessError::NoQuorum,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_replica_beside_a_majority_is_stale() {
        let health = ReplicaHealth::default();
        let renew = |times| {
            for _ in 0..times {
                health.note_renewal(true);
            }
        };
        health.note_watch_error(String::from("the watch ended"));
        renew(RENEWALS_OF_A_FAULT - 1);
        assert_eq!(
            (health.is_stale(), health.obstacle()),
            (false, FreshnessError::Stale)
        );
        renew(1);
        assert_eq!(
            (health.is_stale(), &*health.cause()),
            (true, "the watch ended")
        );
        health.note_renewal(false);
        assert_eq!(
            (health.is_stale(), health.obstacle()),
            (false, FreshnessError::NoQuorum)
        );
        renew(RENEWALS_OF_A_FAULT);
        health.note_echo();
        assert!(!health.is_stale() && health.cause().contains("being loaded"));
    }
}
