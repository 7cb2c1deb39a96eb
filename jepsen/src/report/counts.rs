//! Numbers of operations by name and outcome, for tables of runs.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::bands;
use crate::history::{History, Kind, Operation};

/// Duration in nanoseconds below which an operation counts as an observation: no answer through a
/// socket is that fast.
const OBSERVATION_NS: u64 = 50_000;

/// Numbers of a whole run.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Counts {
    /// Time from the start to the last event, in seconds.
    pub seconds: f64,
    /// Operations of clients, by name.
    pub operations: BTreeMap<String, OutcomeCounts>,
    /// Injected faults, by name.
    pub faults: BTreeMap<String, u64>,
}

/// Numbers of operations by outcome.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutcomeCounts {
    /// Successful operations.
    pub ok: u64,
    /// Operations that did not happen.
    pub fail: u64,
    /// Operations with an unknown outcome.
    pub info: u64,
    /// Passive observations, which the other numbers do not include.
    pub seen: u64,
}

impl OutcomeCounts {
    /// Number of requested operations.
    pub fn asked(self) -> u64 {
        self.ok + self.fail + self.info
    }

    fn add(&mut self, other: Self) {
        self.ok += other.ok;
        self.fail += other.fail;
        self.info += other.info;
        self.seen += other.seen;
    }
}

impl Counts {
    /// Counts the operations and faults of a history.
    pub fn of(history: &History) -> Self {
        let mut counts = Self {
            seconds: seconds(bands::end_of(history)),
            ..Self::default()
        };
        for operation in history.operations() {
            let ended = counts
                .operations
                .entry(operation.f().to_owned())
                .or_default();
            match operation.kind() {
                _ if was_seen(&operation) => ended.seen += 1,
                Kind::Ok => ended.ok += 1,
                Kind::Fail => ended.fail += 1,
                Kind::Info | Kind::Invoke => ended.info += 1,
            }
        }
        for band in bands::bands(history) {
            *counts.faults.entry(band.fault).or_default() += 1;
        }
        counts
    }

    /// Sum over all names.
    pub fn all(&self) -> OutcomeCounts {
        let mut all = OutcomeCounts::default();
        self.operations.values().for_each(|ended| all.add(*ended));
        all
    }
}

/// Whether the operation is a passive observation. Such an operation has no latency.
pub(super) fn was_seen(operation: &Operation<'_>) -> bool {
    let next = |ended: &&crate::history::Event| {
        ended.kind == Kind::Ok
            && ended.index == operation.invoked.index + 1
            && ended.time - operation.began() < OBSERVATION_NS
    };
    operation.invoked.value.is_null() && operation.ended.as_ref().is_some_and(next)
}

/// Converts nanoseconds to seconds.
#[expect(
    clippy::cast_precision_loss,
    reason = "a run is shorter than the hundred days from which on nanoseconds are lost"
)]
pub(super) fn seconds(nanoseconds: u64) -> f64 {
    nanoseconds as f64 / 1e9
}
