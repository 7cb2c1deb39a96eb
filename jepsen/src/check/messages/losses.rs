//! Times in which the store may have lost messages.

use std::ops::Range;

use crate::history::{History, Kind};

/// Faults that lose messages with every engine.
pub(super) const CERTAIN: [&str; 2] = ["store-rollback", "store-flush"];

/// Restart of the store. A client of Redis can't know what a restart has kept.
const RESTART: &str = "store-kill";

/// Faults that may take the node of the embedded store away for good.
const REMOVALS: [&str; 3] = ["replace", "corrupt", "shrink"];

/// Times from the start of such a fault to the end of its healing.
#[derive(Debug)]
pub(super) struct Losses(Vec<Range<u64>>);

impl Losses {
    pub(super) fn of_embedded(history: &History) -> Self {
        let faults = history.faults();
        // A skipped removal still happens later, and the store moves at some time after it.
        let removals = faults.iter().filter(|fault| REMOVALS.contains(&fault.f()));
        Self(removals.map(|fault| fault.began()..u64::MAX).chain(times(history, &CERTAIN)).collect())
    }

    pub(super) fn of_redis(history: &History) -> Self {
        Self([times(history, &CERTAIN), times(history, &[RESTART])].concat())
    }

    /// Whether the store may have lost messages between these two times.
    pub(super) fn between(&self, from: u64, to: u64) -> bool {
        self.0.iter().any(|loss| loss.start <= to && from <= loss.end)
    }
}

fn times(history: &History, names: &[&str]) -> Vec<Range<u64>> {
    let faults = history.faults();
    let lossy = faults.iter().enumerate().filter(|(_, fault)| names.contains(&fault.f()) && fault.kind() != Kind::Fail);
    let time = |(nth, fault): (usize, &crate::history::Operation<'_>)| {
        let healing = faults[nth..].iter().find(|later| later.f().strip_suffix("-end") == Some(fault.f()));
        fault.began()..healing.and_then(|healing| healing.known()).unwrap_or(u64::MAX)
    };
    lossy.map(time).collect()
}
