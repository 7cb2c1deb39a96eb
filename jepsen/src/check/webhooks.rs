//! Webhooks with a grace (I20): a receiver's words on a user alternate, and the last one is true in
//! the end.
//!
//! Operations: `posted` with each event that the receiver takes, and `online` with the users of a
//! linearizable read after all changes.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::history::History;
use crate::verdict::{Anomaly, CheckResult};

/// Latest event about a user.
#[derive(Clone, Copy)]
struct Word {
    is_online: bool,
    /// Whether there was an earlier event.
    is_later: bool,
    /// Index in the history.
    event: usize,
}

/// Last word on each user, and the words that repeat their predecessor. Only the first copy of an
/// event counts.
fn words(history: &History) -> (BTreeMap<&str, Word>, Vec<Anomaly>) {
    let mut marks = BTreeSet::new();
    let mut last = BTreeMap::<&str, Word>::new();
    let mut anomalies = Vec::new();
    for posted in history.of("posted") {
        let event = posted.result().unwrap_or(&Value::Null);
        if posted.key().is_empty()
            || !marks.insert([&event["revision"], &event["n"]].map(Value::as_u64))
        {
            continue;
        }

        let word = Word {
            is_online: event["type"] == "user.online",
            is_later: last.contains_key(posted.key()),
            event: posted.invoked.index,
        };
        let before = last.insert(posted.key(), word);
        if before.is_some_and(|before| before.is_online) == word.is_online {
            anomalies.push(Anomaly {
                name: String::from("no alternation"),
                what: format!("{event} says nothing new about {}", posted.key()),
                events: before.iter().chain([&word]).map(|it| it.event).collect(),
            });
        }
    }
    (last, anomalies)
}

/// Users on whom the last word differs from the last read; `None` without a read.
fn wrong_words(history: &History, last: &BTreeMap<&str, Word>) -> Option<Vec<Anomaly>> {
    let reads = history.of("online");
    let read = reads.iter().rev().find_map(|read| read.result())?;
    let online: BTreeSet<&str> = read.as_array()?.iter().filter_map(Value::as_str).collect();
    let believed = last.iter().filter(|(_, word)| word.is_online);
    let believed: BTreeSet<&str> = believed.map(|(user, _)| *user).collect();

    let anomaly = |user: &&str| {
        let truth = if online.contains(user) {
            "online"
        } else {
            "offline"
        };
        Anomaly {
            name: String::from("wrong last word"),
            what: format!("{user} is {truth} in the end, and the receiver believes otherwise"),
            events: last.get(user).iter().map(|word| word.event).collect(),
        }
    };
    Some(
        online
            .symmetric_difference(&believed)
            .map(anomaly)
            .collect(),
    )
}

/// Whether the receiver agrees with the last read.
pub fn is_settled(history: &History) -> bool {
    let (last, _) = words(history);
    wrong_words(history, &last).is_some_and(|wrong| wrong.is_empty())
}

/// Checks the events of all users.
pub fn check(history: &History) -> CheckResult {
    let (last, mut anomalies) = words(history);
    let wrong = wrong_words(history, &last);
    let reads = usize::from(wrong.is_some());
    anomalies.extend(wrong.into_iter().flatten());

    let departed = last.values().filter(|word| !word.is_online).count();
    let returned = last.values().filter(|word| word.is_online && word.is_later);
    let returned = returned.count();
    let summary = format!(
        "The receiver has heard of {} users, and of {returned} returns.",
        last.len()
    );
    CheckResult::new("webhooks", &["I20"], summary, anomalies)
        .at_least("users", 200, last.len())
        .at_least("departures", 30, departed)
        .at_least("returns", 30, returned)
        .at_end("last reads", 1, reads)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::check::told::TimedHistory;

    #[test]
    fn a_lost_return_and_a_second_departure_are_found_and_a_copy_is_none() {
        for (events, is_online, expected) in [
            (
                &[(1, "online"), (2, "offline"), (1, "online")][..],
                false,
                None,
            ),
            (&[(1, "online"), (2, "offline"), (3, "online")], true, None),
            (
                &[(1, "online"), (2, "offline")],
                true,
                Some("wrong last word"),
            ),
            (&[], true, Some("wrong last word")),
            (&[(1, "online")], false, Some("wrong last word")),
            (
                &[(1, "online"), (2, "offline"), (4, "offline")],
                false,
                Some("no alternation"),
            ),
        ] {
            let mut story = TimedHistory::default();
            for (at_ms, (revision, kind)) in (0..).zip(events) {
                let event = json!({ "type": format!("user.{kind}"), "revision": revision, "n": 0 });
                story = story.ok((at_ms, at_ms), ("posted", "ann"), Value::Null, event);
            }
            let online = json!(Vec::from_iter(is_online.then_some("ann")));
            let history = story
                .ok((8, 9), ("online", ""), Value::Null, online)
                .history();

            let found = check(&history).anomalies;
            let names: Vec<&str> = found.iter().map(|anomaly| &*anomaly.name).collect();
            assert_eq!(names, Vec::from_iter(expected), "{events:?}");
        }
    }
}
