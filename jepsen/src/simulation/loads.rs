//! Durations of the loads in which nodes restore their state.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use fastrand::Rng;

use super::book::Trace;
use super::network::Host;

/// Durations in ms of loads that take no time.
pub(super) const INSTANT_MS: RangeInclusive<u64> = 0..=0;

/// Time by which a load may end early, because the clock of its node drifts.
const MARGIN: Duration = Duration::from_millis(50);

/// Loads of all nodes. The checks rely on this record, and not on what a node says of itself.
/// Clones have the same content.
#[derive(Debug, Clone)]
pub(super) struct Loads {
    book: Trace,
    state: Arc<Mutex<LoadsState>>,
}

#[derive(Debug)]
struct LoadsState {
    rng: Rng,
    durations_ms: RangeInclusive<u64>,
    /// End of the latest load of each running node.
    ends: BTreeMap<Host, Duration>,
}

impl Loads {
    pub(super) fn new(seed: u64, book: Trace) -> Self {
        let state = LoadsState {
            rng: Rng::with_seed(seed),
            durations_ms: INSTANT_MS,
            ends: BTreeMap::new(),
        };
        Self {
            book,
            state: Arc::new(Mutex::new(state)),
        }
    }

    fn state(&self) -> MutexGuard<'_, LoadsState> {
        self.state
            .lock()
            .expect("nothing panics while it holds the loads")
    }

    /// Sets the durations of the loads that begin from now on.
    pub(super) fn set_durations(&self, durations_ms: RangeInclusive<u64>) {
        self.state().durations_ms = durations_ms;
    }

    /// Begins a load, and returns its duration.
    pub(super) fn begin(&self, node: Host) -> Duration {
        let mut state = self.state();
        let durations_ms = state.durations_ms.clone();
        let duration = Duration::from_millis(state.rng.u64(durations_ms));
        state.ends.insert(node, self.book.now() + duration);

        if !duration.is_zero() {
            self.book
                .note(format!("node {} loads for {duration:?}", node + 1));
            self.book.count("slow loads");
        }
        duration
    }

    /// Forgets the load of a node whose process has ended.
    pub(super) fn interrupt(&self, node: Host) {
        if self.is_loading(node) {
            self.book.count("loads interrupted");
        }
        self.state().ends.remove(&node);
    }

    /// End of the running load of a node, which also identifies that load.
    pub(super) fn end(&self, node: Host) -> Option<Duration> {
        let end = *self.state().ends.get(&node)?;
        (self.book.now() + MARGIN < end).then_some(end)
    }

    pub(super) fn is_loading(&self, node: Host) -> bool {
        self.end(node).is_some()
    }
}
