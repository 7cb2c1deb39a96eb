//! CPU time of several processes, exact to a nanosecond. The ticks of 10 ms in `/proc/PID/stat` are
//! too coarse for 15 processes with little work.

use std::collections::HashMap;
use std::fs;
use std::path::PathBuf;

pub(super) struct Meter<'a> {
    pids: &'a [u32],
    before: HashMap<PathBuf, u64>,
}

impl<'a> Meter<'a> {
    pub(super) fn start(pids: &'a [u32]) -> Self {
        Self {
            pids,
            before: nanoseconds_by_thread(pids),
        }
    }

    /// Microseconds since the start, without threads that have ended in between.
    pub(super) fn us(&self) -> f64 {
        let since = |(thread, now): (PathBuf, u64)| {
            now.saturating_sub(self.before.get(&thread).copied().unwrap_or(0))
        };
        nanoseconds_by_thread(self.pids)
            .into_iter()
            .map(since)
            .sum::<u64>() as f64
            / 1e3
    }
}

fn nanoseconds_by_thread(pids: &[u32]) -> HashMap<PathBuf, u64> {
    let threads = pids
        .iter()
        .flat_map(|pid| fs::read_dir(format!("/proc/{pid}/task")).expect("the process runs"));
    let time = |thread: PathBuf| {
        let time = fs::read_to_string(thread.join("schedstat"))
            .ok()?
            .split(' ')
            .next()?
            .parse()
            .ok()?;
        Some((thread, time))
    };
    threads
        .flatten()
        .map(|thread| thread.path())
        .filter_map(time)
        .collect()
}
