//! Resources that all processes of a cluster use for some work.

use std::collections::BTreeMap;

use switchboard_test_kit::{exact_cpu_seconds, sleeps_by_thread, written_bytes};
use tokio::time::Instant;

/// Usage for one unit of work.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Usage {
    pub(crate) cpu_us: f64,
    pub(crate) wake_ups: f64,
    pub(crate) disk_bytes: f64,
    pub(crate) wait_us: f64,
}

impl Usage {
    /// Measures work that returns its number of units.
    pub(crate) async fn of(pids: &[u32], work: impl Future<Output = usize>) -> Self {
        let before = Sample::take(pids);
        let units = work.await as f64;
        let after = Sample::take(pids);

        // A thread that has ended meanwhile was idle for 10 s, which is longer than a round.
        let wake_ups = after
            .sleeps
            .iter()
            .map(|(thread, now)| now.saturating_sub(*before.sleeps.get(thread).unwrap_or(&0)));
        Self {
            cpu_us: (after.cpu - before.cpu) * 1e6 / units,
            wake_ups: wake_ups.sum::<u64>() as f64 / units,
            disk_bytes: (after.written - before.written) as f64 / units,
            wait_us: (after.at - before.at).as_secs_f64() * 1e6 / units,
        }
    }
}

struct Sample {
    at: Instant,
    cpu: f64,
    sleeps: BTreeMap<u32, u64>,
    written: u64,
}

impl Sample {
    fn take(pids: &[u32]) -> Self {
        let pids = pids.iter().copied();
        Self {
            at: Instant::now(),
            cpu: pids.clone().map(exact_cpu_seconds).sum(),
            sleeps: pids.clone().flat_map(sleeps_by_thread).collect(),
            written: pids.map(written_bytes).sum(),
        }
    }
}
