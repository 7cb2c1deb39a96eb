//! Events of one room, merged from all watches.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included};

use serde_json::Value;

use super::{ALL_ROOMS, Findings, Record, SHARED_EVENTS, WatchLine};
use crate::check::feed::{Position, mark, place};

/// Statement of one line: after `from` and up to `to`, the room has only this event, or none.
struct Step<'a> {
    index: usize,
    from: Position,
    to: Position,
    event: Option<&'a Value>,
}

/// Event, with the index of its first arrival in the history.
#[derive(Clone, Copy)]
pub(super) struct Arrival<'a> {
    pub(super) index: usize,
    pub(super) event: &'a Value,
}

#[derive(Default)]
pub(super) struct RoomLog<'a> {
    events: BTreeMap<Position, Arrival<'a>>,
    /// Start and end of each stretch that watches have read without a gap, in order.
    pub(super) spans: Vec<(Position, Position)>,
}

impl<'a> RoomLog<'a> {
    /// Merges the lines, and reports those that contradict another reader.
    pub(super) fn merge(
        room: &str,
        lines: &'a [Record<'_, WatchLine>],
        findings: &mut Findings,
    ) -> Self {
        let mut steps = steps(room, lines, findings);
        steps.sort_by_key(|step| step.from);

        let mut log = Self::default();
        for step in &steps {
            log.add(step);
        }
        for step in &steps {
            log.compare(step, findings);
        }
        log
    }

    /// Events after `from` and up to `to`.
    pub(super) fn between(&self, from: Position, to: Position) -> Vec<Arrival<'a>> {
        self.events
            .range((Excluded(from), Included(to)))
            .map(|(_, arrival)| *arrival)
            .collect()
    }

    fn add(&mut self, step: &Step<'a>) {
        if let Some(event) = step.event {
            let index = step.index;
            self.events
                .entry(step.to)
                .or_insert(Arrival { index, event });
        }

        match self.spans.last_mut() {
            Some((_, end)) if step.from <= *end => *end = step.to.max(*end),
            _ => self.spans.push((step.from, step.to)),
        }
    }

    fn compare(&self, step: &Step<'a>, findings: &mut Findings) {
        for Arrival { index, event } in self.between(step.from, step.to) {
            if step.event != Some(event) {
                let what = format!(
                    "A reader went from {} to {} without {event}, which another one got.",
                    mark(step.from),
                    mark(step.to)
                );
                findings.report("readers disagree", what, &[index, step.index]);
            } else if index != step.index {
                findings.count(SHARED_EVENTS, 1);
            }
        }
    }
}

/// Steps of all watches whose filter has the room.
fn steps<'a>(
    room: &str,
    lines: &'a [Record<'_, WatchLine>],
    findings: &mut Findings,
) -> Vec<Step<'a>> {
    let mut steps = Vec::new();
    for Record { index, key, value } in lines {
        if *key != room && *key != ALL_ROOMS {
            continue;
        }

        let line = &value.line;
        let event = (line["topic"] == room).then_some(line);
        if *key == room && event.is_none() && line["type"] != "progress" {
            let what = format!("A watch of {room} got {line}.");
            findings.report("stray event", what, &[*index]);
        }

        let from = value.after;
        let to = place(line).expect("readers record only lines with a position");
        if from < to {
            steps.push(Step {
                index: *index,
                from,
                to,
                event,
            });
        } else if event.is_some() {
            let what = format!("A reader at {} got {line}.", mark(from));
            findings.report("event out of order", what, &[*index]);
        }
    }
    steps
}
