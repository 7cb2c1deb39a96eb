//! Members of topics (I18): their events alternate strictly, all readers get the same events, the
//! events applied to a list give each later list, and lists agree with the sockets.
//!
//! | operation | key | content |
//! |---|---|---|
//! | `list` | room | a linearizable list of one page |
//! | `line` | room, or the pattern of all | a line of a watch, and the position before it |
//! | `stay` | room | a list that was read within a confirmed subscription of a user |
//! | `quiet` | room | the last list, and the users with a subscribed socket |
//!
//! Each rule holds for every prefix of a history.

mod log;
mod replay;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::feed::Position;
use crate::history::{History, Kind};
use crate::verdict::{Anomaly, CheckResult};
use log::RoomLog;

pub(crate) const LIST: &str = "list";
pub(crate) const LINE: &str = "line";
pub(crate) const STAY: &str = "stay";
pub(crate) const QUIET: &str = "quiet";

/// Filter of a watch that follows all rooms.
pub(crate) const ALL_ROOMS: &str = "room:*";

const JOINED: &str = "member.joined";
const LEFT: &str = "member.left";
const OCCUPIED: &str = "topic.occupied";
const VACATED: &str = "topic.vacated";
pub(crate) const TYPES: [&str; 4] = [JOINED, LEFT, OCCUPIED, VACATED];

const SHARED_EVENTS: &str = "member events of two readers";
const DERIVED_LISTS: &str = "lists derived from events";
const STAYS: &str = "lists within a subscription";
const QUIET_ROOMS: &str = "rooms compared with their sockets";
const QUIET_MEMBERS: &str = "members at the end";

/// Counts, each with the least number that a valid run has. Only events applied to a list count.
pub(crate) const MINIMUMS: [(&str, usize); 7] = [
    (JOINED, 15),
    (LEFT, 15),
    (OCCUPIED, 3),
    (VACATED, 3),
    (SHARED_EVENTS, 30),
    (DERIVED_LISTS, 50),
    (STAYS, 30),
];

/// Answer of `GET /v1/topics/{topic}/users`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct List {
    users: Vec<String>,
    complete: bool,
    pub(crate) revision: u64,
}

/// Value of a `line`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct WatchLine {
    pub(crate) after: Position,
    pub(crate) line: Value,
}

/// Value of a `stay`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Stay {
    pub(crate) user: String,
    pub(crate) list: List,
}

/// Value of a `quiet`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Comparison {
    pub(crate) list: List,
    pub(crate) subscribed: BTreeSet<String>,
}

impl Comparison {
    pub(crate) fn agrees(&self) -> bool {
        self.list.complete && self.list.users.iter().eq(&self.subscribed)
    }
}

/// Result of an operation, with its index in the history.
struct Record<'a, T> {
    index: usize,
    key: &'a str,
    value: T,
}

#[derive(Default)]
struct Findings {
    anomalies: Vec<Anomaly>,
    counts: BTreeMap<String, usize>,
}

impl Findings {
    fn report(&mut self, name: &str, what: String, events: &[usize]) {
        self.anomalies.push(Anomaly {
            name: name.to_owned(),
            what,
            events: events.to_vec(),
        });
    }

    fn count(&mut self, what: &str, more: usize) {
        *self.counts.entry(what.to_owned()).or_default() += more;
    }
}

/// Checks all rooms.
pub fn check(history: &History) -> CheckResult {
    let lines = records::<WatchLine>(history, LINE);
    let mut rooms = BTreeMap::<&str, Vec<Record<'_, List>>>::new();
    for list in records(history, LIST) {
        rooms.entry(list.key).or_default().push(list);
    }

    let mut findings = Findings::default();
    for (room, lists) in &mut rooms {
        lists.sort_by_key(|list| list.value.revision);
        let log = RoomLog::merge(room, &lines, &mut findings);
        replay::check(&log, lists, &mut findings);
    }
    check_freshness(history, &mut findings);
    check_stays(history, &mut findings);
    check_quiet(history, &mut findings);

    let Findings { anomalies, counts } = findings;
    let had = |what: &str| counts.get(what).copied().unwrap_or_default();
    let summary = format!(
        "Applied {} joins and {} departures to the lists of {} rooms.",
        had(JOINED),
        had(LEFT),
        rooms.len()
    );
    let mut checked = CheckResult::new("rooms", &["I18"], summary, anomalies);
    for (what, wanted) in MINIMUMS {
        checked = checked.at_least(what, wanted, had(what));
    }
    checked
        .at_end(QUIET_ROOMS, rooms.len(), had(QUIET_ROOMS))
        .at_end(QUIET_MEMBERS, 1, had(QUIET_MEMBERS))
}

fn records<'a, T: DeserializeOwned>(history: &'a History, f: &str) -> Vec<Record<'a, T>> {
    history
        .events
        .iter()
        .filter(|event| event.kind == Kind::Ok && event.f == f)
        .map(|event| Record {
            index: event.index,
            key: event.key.as_deref().unwrap_or_default(),
            value: T::deserialize(&event.value).expect("the clients record this form"),
        })
        .collect()
}

/// No list is older than a list or an event that arrived before its request.
fn check_freshness(history: &History, findings: &mut Findings) {
    let mut newest = 0;
    let mut floors = BTreeMap::new();
    for event in &history.events {
        let line = &event.value["line"];
        match (event.f.as_str(), event.kind) {
            (LINE, Kind::Ok) if line["type"] != "progress" => {
                newest = line["revision"].as_u64().unwrap_or_default().max(newest);
            }
            (LIST, Kind::Invoke) => {
                floors.insert(event.process, newest);
            }
            (LIST, Kind::Ok) => {
                let revision = event.value["revision"].as_u64().unwrap_or_default();
                let floor = floors.remove(&event.process).unwrap_or_default();
                if revision < floor {
                    let what = format!("A list has revision {revision} after {floor} was seen.");
                    findings.report("stale list", what, &[event.index]);
                }
                newest = revision.max(newest);
            }
            _ => {}
        }
    }
}

/// A complete list has each user whose subscription was confirmed before, and lasts.
fn check_stays(history: &History, findings: &mut Findings) {
    for Record { index, key, value } in records::<Stay>(history, STAY) {
        let Stay { user, list } = value;
        if !list.complete {
            continue;
        }

        findings.count(STAYS, 1);
        if !list.users.contains(&user) {
            let what = format!("{user} has subscribed to {key}, but is not in {list:?}.");
            findings.report("missing member", what, &[index]);
        }
    }
}

fn check_quiet(history: &History, findings: &mut Findings) {
    for Record { index, key, value } in records::<Comparison>(history, QUIET) {
        findings.count(QUIET_ROOMS, 1);
        findings.count(QUIET_MEMBERS, value.subscribed.len());
        if !value.agrees() {
            let Comparison { list, subscribed } = value;
            let what = format!("At the end {key} has sockets of {subscribed:?}, but {list:?}.");
            findings.report("list differs from the sockets", what, &[index]);
        }
    }
}
