//! Limit of the operations in flight to the state machine, from the measured apply rate.
//!
//! Renewals and reads wait until everything that was committed before them is applied. A fixed
//! limit that costs an idle node nothing could keep a busy node for longer than a lease.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Approximate longest time that a renewal waits for the operations ahead of it: a small part of
/// the shortest lease.
const AHEAD: Duration = Duration::from_millis(150);

/// Divisor of [`AHEAD`] for the longest time that one operation counts. A process that was stopped
/// meanwhile was not slow.
const SLOWEST: u32 = 64;

/// Each entry moves the average by one part in this many.
const WEIGHT: u64 = 8;

/// Moving average of the time that one operation takes.
#[derive(Debug, Default)]
pub(crate) struct ApplyRate {
    nanos_per_op: AtomicU64,
}

impl ApplyRate {
    /// Records that applying `ops` operations took `took`.
    pub(crate) fn applied(&self, ops: usize, took: Duration) {
        let ops = u32::try_from(ops.max(1)).unwrap_or(u32::MAX);
        let each = nanos(took / ops).min(nanos(AHEAD / SLOWEST));

        // Only one task writes, so no update gets lost in between.
        let former = self.nanos_per_op.load(Ordering::Relaxed);
        self.nanos_per_op
            .store((former * (WEIGHT - 1) + each) / WEIGHT, Ordering::Relaxed);
    }

    /// Number of operations that may be in flight. Beyond it, entries go one at a time.
    pub(crate) fn ops_max(&self) -> usize {
        let each = self.nanos_per_op.load(Ordering::Relaxed).max(1);
        usize::try_from(nanos(AHEAD) / each).unwrap_or(usize::MAX)
    }
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn as_much_is_under_way_as_is_soon_applied() {
        let apply_rate = ApplyRate::default();
        assert!(apply_rate.ops_max() > 1_000_000, "nothing is known yet");
        for _ in 0..100 {
            apply_rate.applied(1000, Duration::from_millis(1));
        }
        assert!(
            (150_000..170_000).contains(&apply_rate.ops_max()),
            "{}",
            apply_rate.ops_max()
        );
        for _ in 0..100 {
            apply_rate.applied(1000, Duration::from_millis(100));
        }
        assert!(
            (1500..1700).contains(&apply_rate.ops_max()),
            "{}",
            apply_rate.ops_max()
        );
    }

    #[test]
    fn a_process_that_stood_still_goes_on_as_before() {
        let apply_rate = ApplyRate::default();
        for _ in 0..100 {
            apply_rate.applied(1000, Duration::from_millis(1));
        }
        apply_rate.applied(1, Duration::from_secs(3600));
        assert!(apply_rate.ops_max() > 400, "{}", apply_rate.ops_max());
        for _ in 0..100 {
            apply_rate.applied(1000, Duration::from_millis(1));
        }
        assert!(apply_rate.ops_max() > 100_000, "{}", apply_rate.ops_max());
    }
}
