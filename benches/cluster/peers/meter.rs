//! CPU time of several processes, exact to a nanosecond. The ticks of 10 ms in `/proc/PID/stat` are
//! too coarse for 15 processes with little work.

use switchboard_test_kit::exact_cpu_seconds;

pub(super) struct Meter<'a> {
    pids: &'a [u32],
    before: f64,
}

impl<'a> Meter<'a> {
    pub(super) fn start(pids: &'a [u32]) -> Self {
        Self {
            pids,
            before: seconds(pids),
        }
    }

    /// Microseconds since the start.
    pub(super) fn us(&self) -> f64 {
        (seconds(self.pids) - self.before) * 1e6
    }
}

fn seconds(pids: &[u32]) -> f64 {
    pids.iter().copied().map(exact_cpu_seconds).sum()
}
