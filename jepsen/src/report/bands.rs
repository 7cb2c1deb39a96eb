//! Time bands of faults, from the injection to the end of healing.

use serde_json::Value;

use crate::history::{History, Kind, Operation};
use crate::run::nemesis::FAULTS;

/// Colour of an unknown fault.
const GREY: &str = "#C8C8C8";

/// Suffix for the name of a fault's healing.
const END: &str = "-end";

/// Time for which a fault was active.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Band {
    /// Name of the fault.
    pub(super) fault: String,
    /// CSS colour.
    pub(super) colour: &'static str,
    /// Details of the fault.
    pub(super) what: Value,
    /// Index of the first event.
    pub(super) event: usize,
    /// Start, in nanoseconds since the start of the run.
    pub(super) begin: u64,
    /// End, in nanoseconds since the start of the run. The end of the history if the fault was
    /// never healed.
    pub(super) end: u64,
}

/// Colour of a fault.
fn colour(fault: &str) -> &'static str {
    FAULTS
        .iter()
        .find(|known| known.name == fault)
        .map_or(GREY, |known| known.colour)
}

/// Time of the last event.
pub(super) fn end_of(history: &History) -> u64 {
    history.events.last().map_or(0, |event| event.time)
}

/// Bands in the order of their starts. A skipped fault has no band; a fault with an unknown outcome
/// has one.
pub(super) fn bands(history: &History) -> Vec<Band> {
    let over = end_of(history);
    let mut bands: Vec<Band> = Vec::new();
    for operation in history.faults() {
        if let Some(fault) = operation.f().strip_suffix(END) {
            let healed = operation.ended.map_or(over, |ended| ended.time);
            let open = bands
                .iter_mut()
                .filter(|band| band.fault == fault && band.end == u64::MAX);
            open.for_each(|band| band.end = healed);
        } else if operation.kind() != Kind::Fail {
            bands.push(begun(&operation));
        }
    }
    for band in bands.iter_mut() {
        band.end = band.end.min(over);
    }
    bands
}

fn begun(operation: &Operation<'_>) -> Band {
    Band {
        fault: operation.f().to_owned(),
        colour: colour(operation.f()),
        what: operation
            .ended
            .map_or(Value::Null, |ended| ended.value.clone()),
        event: operation.invoked.index,
        begin: operation.began(),
        end: u64::MAX,
    }
}

/// Skipped faults: index and time of the event, name, and reason.
pub(super) fn skipped(history: &History) -> Vec<(usize, u64, String, Value)> {
    let faults = history
        .faults()
        .into_iter()
        .filter(|operation| operation.kind() == Kind::Fail);
    let told = faults.filter_map(|fault| {
        let ended = fault.ended?;
        Some((
            fault.invoked.index,
            ended.time,
            fault.f().to_owned(),
            ended.value.clone(),
        ))
    });
    told.collect()
}

/// Intervals with at least one active fault, merged and sorted.
pub(super) fn joined(bands: &[Band]) -> Vec<(u64, u64)> {
    let mut sorted: Vec<(u64, u64)> = bands.iter().map(|band| (band.begin, band.end)).collect();
    sorted.sort_unstable();
    let mut joined: Vec<(u64, u64)> = Vec::new();
    for (begin, end) in sorted {
        match joined.last_mut().filter(|last| begin <= last.1) {
            Some(last) => last.1 = last.1.max(end),
            None => joined.push((begin, end)),
        }
    }
    joined
}
