//! Times in which the store may have lost messages.

use std::ops::Range;

use crate::history::{History, Kind, Operation};

/// Fault in which two servers take messages, each at its own offsets.
pub(super) const FAILOVER: &str = "store-failover";

/// Faults of Redis that cause a gap.
pub(super) const CERTAIN: [&str; 3] = ["store-rollback", "store-flush", FAILOVER];

/// Restart of the store. A client of Redis can't know what a restart has kept.
const RESTART: &str = "store-kill";

/// Time for a process to reach the store after a fault has kept it away, in ns.
const RETURN_NS: u64 = 3_000_000_000;

/// Times from the start of such a fault to the end of its healing. The embedded store has none.
#[derive(Debug, Default)]
pub(super) struct Losses {
    all: Vec<Range<u64>>,
    /// Those with two histories of a stream.
    splits: Vec<Range<u64>>,
}

impl Losses {
    /// A process reports a former server when it reaches the new one.
    pub(super) fn of_redis(history: &History) -> Self {
        let is_loss = |fault: &Operation<'_>| CERTAIN.contains(&fault.f()) || fault.f() == RESTART;
        let others = times(history, |fault| !is_loss(fault));
        let until_reported = |times: Vec<_>| {
            times
                .into_iter()
                .map(|time| prolonged(time, &others))
                .collect()
        };
        let splits = until_reported(times(history, |fault| fault.f() == FAILOVER));
        Self {
            all: until_reported(times(history, is_loss)),
            splits,
        }
    }

    /// Whether the store may have lost messages between these two times.
    pub(super) fn between(&self, from: u64, to: u64) -> bool {
        self.all.iter().any(|loss| overlaps(loss, from, to))
    }

    /// Whether two histories were in use at some moment between these two times.
    pub(super) fn is_split(&self, from: u64, to: u64) -> bool {
        self.splits.iter().any(|split| overlaps(split, from, to))
    }

    /// End of the time with two histories that includes this moment, or else the moment itself.
    pub(super) fn end_of_split(&self, moment: u64) -> u64 {
        self.splits
            .iter()
            .filter(|split| overlaps(split, moment, moment))
            .map(|split| split.end)
            .fold(moment, u64::max)
    }
}

fn overlaps(time: &Range<u64>, from: u64, to: u64) -> bool {
    time.start <= to && from <= time.end
}

/// Time of a loss that a process has to report. A simultaneous fault may keep that process away.
fn prolonged(loss: Range<u64>, others: &[Range<u64>]) -> Range<u64> {
    // Only a fault has an end; healings and notes have none.
    let simultaneous = others
        .iter()
        .filter(|other| other.end < u64::MAX && overlaps(other, loss.start, loss.end));
    loss.start
        ..simultaneous
            .map(|other| other.end + RETURN_NS)
            .fold(loss.end, u64::max)
}

fn times(history: &History, is_wanted: impl Fn(&Operation<'_>) -> bool) -> Vec<Range<u64>> {
    let faults = history.faults();
    let wanted = faults
        .iter()
        .enumerate()
        .filter(|(_, fault)| is_wanted(fault) && fault.kind() != Kind::Fail);
    let time = |(nth, fault): (usize, &Operation<'_>)| {
        let healing = faults[nth..]
            .iter()
            .find(|later| later.f().strip_suffix("-end") == Some(fault.f()));
        fault.began()
            ..healing
                .and_then(|healing| healing.known())
                .unwrap_or(u64::MAX)
    };
    wanted.map(time).collect()
}
