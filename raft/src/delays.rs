//! Measured delays of the disk and of links, for waits that depend on them.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use crate::settings::NodeId;

/// Estimate of a delay. Follows longer measurements at once and shorter ones step by step, because
/// a wait that is too short does harm, and one that is a little too long does not.
#[derive(Debug, Default)]
pub(crate) struct Delay {
    micros: AtomicU64,
}

impl Delay {
    pub(crate) fn measured(&self, took: Duration) {
        let took = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        let former = self.micros.load(Relaxed);
        // A measurement that gets lost between load and store is followed by others.
        self.micros.store(took.max(former - former / 4), Relaxed);
    }

    /// Current estimate. Zero before the first measurement.
    pub(crate) fn estimate(&self) -> Duration {
        Duration::from_micros(self.micros.load(Relaxed))
    }
}

/// Round-trip times to other members, which seldom change.
#[derive(Debug, Default)]
pub(crate) struct RoundTrips {
    to: Mutex<BTreeMap<NodeId, Duration>>,
}

impl RoundTrips {
    /// Adds a measurement. The estimate follows shorter ones at once and longer ones step by step,
    /// because a slow answer may have waited for a lost network or a busy machine, and then says
    /// little.
    pub(crate) fn measured(&self, to: NodeId, took: Duration) {
        let mut round_trips = self.to.lock().expect("nothing panics while it holds this");
        let distance = round_trips.entry(to).or_insert(took);
        *distance = took.min(*distance + took.saturating_sub(*distance) / 8);
    }

    /// Round-trip time to the farthest member. Zero before the first measurement.
    pub(crate) fn farthest(&self) -> Duration {
        let round_trips = self.to.lock().expect("nothing panics while it holds this");
        round_trips.values().max().copied().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_estimate_rises_at_once_and_falls_slowly() {
        let delay = Delay::default();
        delay.measured(Duration::from_millis(400));
        assert_eq!(delay.estimate(), Duration::from_millis(400));
        delay.measured(Duration::from_millis(1));
        assert_eq!(delay.estimate(), Duration::from_millis(300));
        for _ in 0..100 {
            delay.measured(Duration::from_millis(1));
        }
        assert_eq!(delay.estimate(), Duration::from_millis(1));
    }

    #[test]
    fn one_answer_that_was_held_up_hardly_changes_a_distance() {
        let round_trips = RoundTrips::default();
        round_trips.measured(2, Duration::from_millis(100));
        round_trips.measured(3, Duration::from_millis(8));
        assert_eq!(round_trips.farthest(), Duration::from_millis(100));
        round_trips.measured(2, Duration::from_millis(900));
        assert_eq!(round_trips.farthest(), Duration::from_millis(200));
        round_trips.measured(2, Duration::from_millis(100));
        assert_eq!(round_trips.farthest(), Duration::from_millis(100));
    }
}
