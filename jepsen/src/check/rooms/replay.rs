//! Events of a room, applied to each of its lists up to the next one.

use std::collections::BTreeSet;

use serde_json::Value;

use super::log::{Arrival, RoomLog};
use super::{DERIVED_LISTS, Findings, JOINED, LEFT, List, OCCUPIED, Record, VACATED};
use crate::check::feed::ALL;

const NO_ALTERNATION: &str = "no alternation";
const WRONG_OCCUPANCY: &str = "wrong occupancy";

/// Room as a reader of events knows it.
struct Room<'a> {
    users: BTreeSet<&'a str>,
    is_occupied: bool,
    revision: u64,
}

/// Checks the lists of one room, which are in the order of their revisions.
pub(super) fn check(log: &RoomLog<'_>, lists: &[Record<'_, List>], findings: &mut Findings) {
    let position = |list: &Record<'_, List>| (list.value.revision, ALL);
    for &(start, end) in &log.spans {
        let mut within = lists
            .iter()
            .filter(|list| (start..=end).contains(&position(list)))
            .peekable();

        while let Some(list) = within.next() {
            let next = within.peek().copied();
            let events = log.between(position(list), next.map_or(end, position));
            if let Some(room) = replay(list, &events, findings)
                && let Some(next) = next
            {
                compare(&room, list.index, next, findings);
            }
        }
    }
}

/// Room after the events; `None` if one of them does not fit.
fn replay<'a>(
    list: &'a Record<'_, List>,
    events: &[Arrival<'a>],
    findings: &mut Findings,
) -> Option<Room<'a>> {
    let mut room = Room {
        users: list.value.users.iter().map(String::as_str).collect(),
        is_occupied: !list.value.users.is_empty(),
        revision: list.value.revision,
    };

    for &Arrival { index, event } in events {
        if let Err(name) = room.apply(event) {
            let what = format!("{event} came with the members {:?}.", room.users);
            findings.report(name, what, &[list.index, index]);
            return None;
        }
        findings.count(event["type"].as_str().unwrap_or_default(), 1);
    }
    Some(room)
}

fn compare(room: &Room<'_>, origin: usize, list: &Record<'_, List>, findings: &mut Findings) {
    let Record { index, key, value } = list;
    findings.count(DERIVED_LISTS, 1);

    let listed = value.users.iter().map(String::as_str);
    if listed.ne(room.users.iter().copied()) {
        let what = format!("The events of {key} give {:?}, not {value:?}.", room.users);
        findings.report("list differs from the events", what, &[origin, *index]);
    } else if room.awaits_event() {
        let what = format!("{key} is occupied without members at {}.", value.revision);
        findings.report(WRONG_OCCUPANCY, what, &[origin, *index]);
    }
}

impl<'a> Room<'a> {
    /// Whether the first `member.joined` or `topic.vacated` must follow in the same revision.
    fn awaits_event(&self) -> bool {
        self.is_occupied && self.users.is_empty()
    }

    /// Applies an event. The error is the name of the anomaly.
    fn apply(&mut self, event: &'a Value) -> Result<(), &'static str> {
        let kind = event["type"].as_str().unwrap_or_default();
        let user = event["user"].as_str().unwrap_or_default();
        let revision = event["revision"].as_u64().unwrap_or_default();
        if self.awaits_event() && revision != self.revision {
            return Err(WRONG_OCCUPANCY);
        }
        self.revision = revision;

        match kind {
            JOINED if self.users.contains(user) => return Err(NO_ALTERNATION),
            LEFT if !self.users.contains(user) => return Err(NO_ALTERNATION),
            JOINED if self.is_occupied => {
                self.users.insert(user);
            }
            LEFT => {
                self.users.remove(user);
            }
            OCCUPIED if !self.is_occupied => self.is_occupied = true,
            VACATED if self.awaits_event() => self.is_occupied = false,
            JOINED | OCCUPIED | VACATED => return Err(WRONG_OCCUPANCY),
            _ => return Err("stray event"),
        }
        Ok(())
    }
}
