//! Counter with one value for each of the latest intervals, without a lock or a task.

use std::sync::atomic::{AtomicU64, Ordering};

/// Length of an interval. Intervals follow the wall clock, so those of all processes coincide.
pub(super) const INTERVAL_MS: u64 = 5000;

/// Number of intervals: five minutes.
pub(super) const INTERVALS: u64 = 60;

/// Bits of a cell that hold the count. The others hold the number of the interval.
const COUNT: u64 = 0xffff_ffff;

/// Ring of counts. The first event of an interval replaces the count of an earlier round.
#[derive(Debug)]
pub(super) struct Series(Box<[AtomicU64]>);

impl Default for Series {
    fn default() -> Self {
        Self((0..INTERVALS).map(|_| AtomicU64::new(0)).collect())
    }
}

impl Series {
    /// Counts one event.
    pub(super) fn add(&self, now_ms: u64) {
        let (cell, stamp) = self.cell(now_ms / INTERVAL_MS);
        let seen = cell.load(Ordering::Relaxed);
        if seen & !COUNT != stamp {
            // If the exchange fails, another thread has begun the interval.
            let begun =
                cell.compare_exchange(seen, stamp + 1, Ordering::Relaxed, Ordering::Relaxed);
            if begun.is_ok() {
                return;
            }
        }

        cell.fetch_add(1, Ordering::Relaxed);
    }

    /// Count of the interval that lies `back` intervals before the current one.
    pub(super) fn get(&self, now_ms: u64, back: u64) -> u64 {
        let Some(interval) = (now_ms / INTERVAL_MS).checked_sub(back) else {
            return 0;
        };

        let (cell, stamp) = self.cell(interval);
        let value = cell.load(Ordering::Relaxed);
        if value & !COUNT == stamp {
            value & COUNT
        } else {
            0
        }
    }

    /// Cell of an interval, with the upper bits that mark the cell as current.
    fn cell(&self, interval: u64) -> (&AtomicU64, u64) {
        let place = usize::try_from(interval % INTERVALS).expect("the ring is short");
        (&self.0[place], interval << COUNT.count_ones())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_count_moves_back_and_is_gone_after_one_round() {
        let (series, start) = (Series::default(), 1_800_000_000_000);
        let after = |intervals: u64| start + intervals * INTERVAL_MS;
        for at in [start, after(1) - 1, after(1)] {
            series.add(at);
        }
        assert_eq!([0, 1, 2].map(|back| series.get(after(1), back)), [1, 2, 0]);
        assert_eq!(series.get(after(INTERVALS - 1), INTERVALS - 1), 2);
        assert_eq!(series.get(after(INTERVALS), 0), 0);
        series.add(after(INTERVALS));
        assert_eq!(series.get(after(INTERVALS), 0), 1);
    }
}
