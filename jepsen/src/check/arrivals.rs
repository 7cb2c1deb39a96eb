//! Checker of joins with a list: the list and the events of each socket follow the directory's log.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::history::History;
use crate::verdict::{Anomaly, CheckResult};

/// Name of the notes about a stay in a room.
pub const STAY: &str = "room-stay";

/// Name of the notes about the events in the log, in their order.
pub const LOGGED: &str = "room-event";

/// Lists with members, and events, without which a run proves nothing.
const EVIDENCE_MIN: usize = 30;

/// Arrival or departure.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Movement {
    /// Name of the room.
    pub topic: String,
    /// Member that comes or goes.
    pub user: String,
    /// Whether the member comes.
    pub is_join: bool,
}

/// All that one socket has learned about a room, up to its close or its first `missed`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Stay {
    /// Name of the room.
    pub topic: String,
    /// User of the socket.
    pub user: String,
    /// Result of the join.
    pub earlier: Vec<String>,
    /// Events that have followed it.
    pub events: Vec<Movement>,
    /// Whether the socket has waited in vain for the last arrival.
    pub is_stuck: bool,
}

fn apply(members: &mut Vec<String>, movement: &Movement) {
    if movement.is_join {
        members.push(movement.user.clone());
    } else {
        members.retain(|user| *user != movement.user);
    }
}

/// Whether the log of a room has a place at which the stay can have begun.
fn follows(stay: &Stay, log: &[Movement]) -> bool {
    let mut members = Vec::new();
    log.iter().enumerate().any(|(index, movement)| {
        apply(&mut members, movement);
        let Some(own) = members.iter().position(|user| *user == stay.user) else {
            return false;
        };

        let later = members[own + 1..].iter().map(|user| (user, true));
        let rest = log[index + 1..].iter().map(|it| (&it.user, it.is_join));
        let seen = stay.events.iter().map(|it| (&it.user, it.is_join));
        members[..own] == stay.earlier && later.chain(rest).take(stay.events.len()).eq(seen)
    })
}

/// Checks a run.
pub fn check(history: &History) -> CheckResult {
    let mut logs: BTreeMap<String, Vec<Movement>> = BTreeMap::new();
    for movement in history.notes::<Movement>(LOGGED) {
        logs.entry(movement.topic.clone())
            .or_default()
            .push(movement);
    }

    let mut anomalies = Vec::new();
    let mut note = |name: &str, what| {
        anomalies.push(Anomaly {
            name: name.to_owned(),
            what,
            events: Vec::new(),
        });
    };

    let stays = Vec::from_iter(history.notes::<Stay>(STAY));
    for stay in &stays {
        let Stay { user, topic, .. } = stay;
        if !follows(stay, logs.get(topic).map_or(&[], Vec::as_slice)) {
            note("room differs from the log", format!("{user} in {topic}"));
        } else if stay.is_stuck {
            note("events end in silence", format!("{user} in {topic}"));
        }
    }

    for (topic, log) in &logs {
        let mut members = Vec::new();
        for movement in log {
            apply(&mut members, movement);
        }
        if !members.is_empty() {
            note("member without a socket", format!("{members:?} in {topic}"));
        }
    }

    let lists = stays.iter().filter(|it| !it.earlier.is_empty()).count();
    let events = stays.iter().map(|it| it.events.len()).sum();
    let summary = format!("Sockets got {lists} lists with earlier members, and {events} events.");
    CheckResult::new("arrivals", &["I22"], summary, anomalies)
        .at_least("lists with earlier members", EVIDENCE_MIN, lists)
        .at_least("events", EVIDENCE_MIN, events)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Movements such as `+a -a`.
    fn movements(text: &str) -> Vec<Movement> {
        let movement = |word: &str| Movement {
            topic: "room".into(),
            user: word[1..].into(),
            is_join: word.starts_with('+'),
        };
        text.split_whitespace().map(movement).collect()
    }

    #[test]
    fn a_stay_has_the_earlier_members_and_then_each_event_once() {
        let log = movements("+z +y +me +c -z +d -c");
        let follows = |earlier: &str, events| {
            let stay = Stay {
                topic: "room".into(),
                user: "me".into(),
                earlier: earlier.split_whitespace().map(String::from).collect(),
                events: movements(events),
                is_stuck: false,
            };
            follows(&stay, &log)
        };

        assert!(follows("z y", "+c -z +d"));
        assert!(follows("y", "+c +d -c"), "the list was read late");
        assert!(!follows("y z", "+c"), "order of the list");
        assert!(!follows("z y c", "-z"), "a later member is listed");
        assert!(!follows("z y", "+c +d"), "a lost event");
        assert!(!follows("z y", "+c +c"), "a doubled event");
    }
}
