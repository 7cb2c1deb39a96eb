//! Age of a run: a cluster that was meant to be old and began as a young one proves nothing about
//! large numbers.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use switchboard_directory::ConnectionId;

use crate::age::Past;
use crate::history::History;
use crate::verdict::{CheckResult, Verdict};

/// Name of the history event with the [`Past`] of the cluster, which is null for a new one.
pub const PAST: &str = "past";

/// Name of the history events with a [`Position`].
pub const POSITION: &str = "position";

/// Term and revision that a directory node reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Position {
    /// Term of the leader.
    pub term: u64,
    /// Revision of the state.
    pub revision: u64,
}

/// Checks that the cluster began after its past, and reports the numbers that crossed the border.
pub fn check(history: &History) -> CheckResult {
    let Some(past) = history.notes::<Past>(PAST).next() else {
        return CheckResult::new("age", &[], "The cluster was new.".to_owned(), Vec::new());
    };
    let positions: Vec<Position> = history.notes(POSITION).collect();
    let mut ids = Vec::new();
    history
        .events
        .iter()
        .for_each(|event| collect_ids(&event.value, &mut ids));
    // Only custom gateways have old serials. The program counts its own from 1.
    let serials = ids
        .iter()
        .map(|id| id.serial)
        .filter(|serial| *serial > past.serial);
    let ranges = BTreeMap::from([
        ("terms", range(positions.iter().map(|at| at.term))),
        ("revisions", range(positions.iter().map(|at| at.revision))),
        ("epochs", range(ids.iter().map(|id| id.epoch))),
        ("serials", range(serials)),
    ]);
    let crosses = |range: &Option<(u64, u64)>| {
        range.is_some_and(|(low, high)| low < past.border && past.border <= high)
    };
    let crossed: Vec<&str> = ranges
        .iter()
        .filter(|(_, range)| crosses(range))
        .map(|(name, _)| *name)
        .collect();
    let crossed = if crossed.is_empty() {
        "nothing".to_owned()
    } else {
        crossed.join(", ")
    };
    let is_old = positions
        .first()
        .is_some_and(|first| first.term > past.term && first.revision > past.revision);
    let summary = if is_old {
        format!(
            "The cluster began just below 2^{}; seen on both sides: {crossed}.",
            past.border.ilog2()
        )
    } else {
        format!(
            "The cluster was to begin after {past:?}, but began at {:?}.",
            positions.first()
        )
    };
    let mut checked = CheckResult::new("age", &[], summary, Vec::new());
    if !is_old {
        checked.verdict = Verdict::Unknown;
    }
    // As text, because readers of JSON may round large numbers.
    let text = |(low, high)| format!("{low} to {high}");
    ranges.into_iter().fold(checked, |checked, (name, range)| {
        checked.figure(name, json!(range.map(text)))
    })
}

fn range(numbers: impl Iterator<Item = u64> + Clone) -> Option<(u64, u64)> {
    numbers.clone().min().zip(numbers.max())
}

fn collect_ids(value: &Value, ids: &mut Vec<ConnectionId>) {
    match value {
        Value::String(text) => ids.extend(text.parse::<ConnectionId>()),
        Value::Array(values) => values.iter().for_each(|value| collect_ids(value, ids)),
        Value::Object(fields) => fields.values().for_each(|value| collect_ids(value, ids)),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Recorder;

    const BORDER: u64 = 1 << 53;

    fn run(positions: &[(u64, u64)]) -> CheckResult {
        let recorder = Recorder::default();
        recorder.note(
            PAST,
            &Past {
                border: BORDER,
                term: BORDER - 2,
                revision: BORDER - 30,
                serial: BORDER - 9,
            },
        );
        for (term, revision) in positions.iter().copied() {
            recorder.note(POSITION, &Position { term, revision });
        }
        let ids = [1, BORDER - 1, BORDER + 1].map(|serial| {
            ConnectionId {
                epoch: BORDER - 20,
                serial,
            }
            .to_string()
        });
        recorder
            .client()
            .observe("lookup", "ann", json!({ "connections": ids }));
        check(&recorder.history())
    }

    #[test]
    fn numbers_on_both_sides_of_the_border_are_reported_exactly() {
        let checked = run(&[(BORDER - 1, BORDER - 25), (BORDER - 1, BORDER + 1)]);
        assert_eq!(checked.verdict, Verdict::Valid);
        assert!(
            checked
                .summary
                .ends_with("2^53; seen on both sides: revisions, serials."),
            "{}",
            checked.summary
        );
        assert_eq!(
            checked.figures["serials"],
            "9007199254740991 to 9007199254740993"
        );
    }

    #[test]
    fn an_age_without_effect_makes_the_verdict_unknown() {
        for positions in [&[(1, BORDER)][..], &[(BORDER, 5)], &[]] {
            assert_eq!(run(positions).verdict, Verdict::Unknown, "{positions:?}");
        }
        assert_eq!(check(&History::default()).verdict, Verdict::Valid);
    }
}
