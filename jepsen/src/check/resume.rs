//! Resumed subscribers (I8): each gets every message of its topic once and in order, or learns that
//! it starts without replay.
//!
//! Operations: `return`, a connect of a subscriber, answered with the welcome; `news`, a received
//! message with its `seq`, its caller and the caller's number `n`, or a `rebound`; `publish`, a
//! number that a caller pushed to a topic after the answer to its previous push; `note`, a push to
//! the user, of which only the `seq` matters here.

use std::collections::{BTreeMap, BTreeSet};

use std::time::Duration;

use crate::history::{History, Operation};
use crate::verdict::{Anomaly, CheckResult};

/// Time within which a resumed subscriber that missed a message must be closed and start without
/// replay.
const TOLD_WITHIN: u64 = Duration::from_secs(5).as_nanos() as u64;

/// Caller and number of a message.
type Number = (u64, u64);

const MISSED: &str = "missed message";

/// A published message.
struct Publication<'a> {
    topic: &'a str,
    /// Revision at which the receiving gateways were determined, if all of them accepted the
    /// message.
    taken: Option<u64>,
}

/// Messages of a subscriber since its last start without replay.
#[derive(Default)]
struct Span<'a> {
    topic: &'a str,
    /// Pushes based on this revision or a later one reach the subscriber.
    revision: u64,
    seq: u64,
    heard: BTreeSet<Number>,
    /// Latest number of each caller, and the event that shows it.
    last: BTreeMap<u64, (u64, usize)>,
    /// Missed messages, with the time of the discovery.
    missed: Vec<(u64, Anomaly)>,
}

/// Checks the messages of all subscribers.
pub fn check(history: &History) -> CheckResult {
    let operations = history.operations();
    let published: BTreeMap<Number, Publication<'_>> =
        operations.iter().filter_map(published).collect();
    let (mut spans, mut anomalies) = (BTreeMap::<&str, Span<'_>>::new(), Vec::new());
    let (mut went_on, mut anew, mut heard, mut owed) = (0, 0, 0, 0);
    for operation in &operations {
        let Some((told, ended)) = operation.result().zip(operation.ended) else {
            continue;
        };
        if let Some(span) = spans.get_mut(operation.key())
            && !(operation.f() == "return" && told["resumed"] == false)
        {
            let (late, open) = std::mem::take(&mut span.missed)
                .into_iter()
                .partition(|(since, _)| since + TOLD_WITHIN < operation.began());
            span.missed = open;
            anomalies.extend(Vec::into_iter(late).map(|(_, missed)| missed));
        }
        match operation.f() {
            "return" if told["resumed"] == true => went_on += 1,
            "return" => {
                anew += 1;
                let topic = operation.invoked.value["topic"]
                    .as_str()
                    .unwrap_or_default();
                let revision = told["revision"].as_u64().unwrap_or(u64::MAX);
                spans.insert(
                    operation.key(),
                    Span {
                        topic,
                        revision,
                        ..Span::default()
                    },
                );
            }
            "news" if told["type"] == "rebound" => {
                if let Some(span) = spans.get_mut(operation.key()) {
                    // The rebound shows that its gateway had no session for a while and did not
                    // receive everything.
                    span.revision = told["revision"].as_u64().unwrap_or(u64::MAX);
                    span.last.clear();
                }
            }
            "note" => {
                let Some(span) = spans.get_mut(operation.key()) else {
                    continue;
                };
                anomalies.extend(span.count(told["seq"].as_u64().unwrap_or_default()).map(
                    |(name, what)| Anomaly {
                        name: name.to_owned(),
                        what: format!("{}: {what}", operation.key()),
                        events: vec![ended.index],
                    },
                ));
            }
            "news" => {
                let number = told["caller"].as_u64().zip(told["n"].as_u64());
                let Some((span, number)) = spans.get_mut(operation.key()).zip(number) else {
                    continue;
                };
                heard += 1;
                let seq = told["seq"].as_u64().unwrap_or_default();
                let (found, due) = span.hear(number, seq, ended.index, &published);
                owed += due;
                let anomaly = |(name, what): (&str, String)| Anomaly {
                    name: name.to_owned(),
                    what: format!("{}: {what}", operation.key()),
                    events: vec![ended.index],
                };
                let (missed, wrong): (Vec<_>, Vec<_>) = found
                    .into_iter()
                    .map(anomaly)
                    .partition(|anomaly| anomaly.name == MISSED);
                anomalies.extend(wrong);
                span.missed
                    .extend(missed.into_iter().map(|missed| (operation.began(), missed)));
            }
            _ => {}
        }
    }
    let summary = format!(
        "{went_on} connects resumed and {anew} started without replay; {owed} of {heard} messages had to arrive, once and in order."
    );
    CheckResult::new("resume", &["I8"], summary, anomalies)
        .at_least("returns that went on", 50, went_on)
        .at_least("messages that had to come", 500, owed)
        .figure("returns that began anew", anew)
}

fn published<'a>(operation: &Operation<'a>) -> Option<(Number, Publication<'a>)> {
    let asked = &operation.invoked.value;
    let number = asked["caller"]
        .as_u64()
        .zip(asked["n"].as_u64())
        .filter(|_| operation.f() == "publish")?;
    // A gateway that did not answer may deliver the message much later.
    let taken = operation
        .result()
        .filter(|told| told["failed"] == 0)
        .and_then(|told| told["revision"].as_u64());
    Some((
        number,
        Publication {
            topic: operation.key(),
            taken,
        },
    ))
}

impl Span<'_> {
    /// Records the `seq` of a push. Returns its anomaly, if any.
    fn count(&mut self, seq: u64) -> Option<(&'static str, String)> {
        let before = std::mem::replace(&mut self.seq, seq);
        (seq != before + 1).then(|| ("gap in seq", format!("{seq} came after {before}")))
    }

    /// Records a message. Returns its anomalies, and the number of messages that had to arrive
    /// since the previous one of the same caller.
    fn hear(
        &mut self,
        (caller, n): Number,
        seq: u64,
        index: usize,
        published: &BTreeMap<Number, Publication<'_>>,
    ) -> (Vec<(&'static str, String)>, usize) {
        let mut found = Vec::from_iter(self.count(seq));
        if !self.heard.insert((caller, n)) {
            found.push(("message twice", format!("{n} of caller {caller}")));
            return (found, 0);
        }
        let Some((before, told)) = self.last.get(&caller).copied() else {
            self.last.insert(caller, (n, index));
            return (found, 0);
        };
        if n < before {
            if published
                .get(&(caller, n))
                .is_some_and(|published| published.taken.is_some())
            {
                found.push((
                    "reordered message",
                    format!("{n} of caller {caller} came after {before}, see {told}"),
                ));
            }
            return (found, 0);
        }
        self.last.insert(caller, (n, index));
        let is_owed = |published: &Publication<'_>| {
            published.topic == self.topic
                && published
                    .taken
                    .is_some_and(|revision| revision >= self.revision)
        };
        let between = published
            .range((caller, before + 1)..(caller, n))
            .filter(|(_, published)| is_owed(published));
        let missing: Vec<u64> = between
            .map(|((_, n), _)| *n)
            .filter(|n| !self.heard.contains(&(caller, *n)))
            .collect();
        if !missing.is_empty() {
            found.push((
                MISSED,
                format!("{missing:?} of caller {caller}, between {before} and {n}"),
            ));
        }
        (found, missing.len() + 1)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::check::told::TimedHistory;

    /// Anomalies of a subscriber that receives the numbers `heard` and reconnects before the last
    /// one. Caller 1 publishes the numbers 1 to 4, the second of them to another topic.
    fn anomalies(heard: &[u64], resumed: bool, third: &Value) -> Vec<String> {
        let mut told = TimedHistory::default();
        for n in 1..=4 {
            let topic = if n == 2 { "hall" } else { "room" };
            let answer = if n == 3 {
                third.clone()
            } else {
                json!({ "failed": 0, "revision": 10 })
            };
            told = told.ok(
                (n * 10, n * 10 + 5),
                ("publish", topic),
                json!({ "caller": 1, "n": n }),
                answer,
            );
        }
        let come = |told: TimedHistory, at: u64, resumed: bool| {
            let welcome = json!({ "resumed": resumed, "revision": 7 });
            told.ok(
                (at, at + 1),
                ("return", "s"),
                json!({ "topic": "room" }),
                welcome,
            )
        };
        told = come(told, 1, false);
        for (nth, n) in (1..).zip(heard) {
            if nth == heard.len() as u64 {
                told = come(told, nth * 10 + 85, resumed);
            }
            let seq = if resumed || nth < heard.len() as u64 {
                nth
            } else {
                1
            };
            told = told.ok(
                (nth * 10 + 90, nth * 10 + 90),
                ("news", "s"),
                Value::Null,
                json!({ "caller": 1, "n": n, "seq": seq }),
            );
        }
        // The subscriber resumes after the time limit, so a missed message is now an anomaly.
        told = come(told, 10_000, true);
        check(&told.history())
            .anomalies
            .into_iter()
            .map(|anomaly| anomaly.name)
            .collect()
    }

    #[test]
    fn who_goes_on_has_everything_once_and_in_order() {
        let taken = json!({ "failed": 0, "revision": 10 });
        assert_eq!(anomalies(&[1, 3, 4], true, &taken), [""; 0]);
        assert_eq!(anomalies(&[1, 4], true, &taken), ["missed message"]);
        assert_eq!(anomalies(&[1, 4], false, &taken), [""; 0], "it was told so");
        assert_eq!(anomalies(&[1, 3, 3], true, &taken), ["message twice"]);
        assert_eq!(
            anomalies(&[1, 4, 3], true, &taken),
            ["reordered message", "missed message"]
        );
    }

    #[test]
    fn what_was_not_taken_everywhere_need_not_come() {
        assert_eq!(
            anomalies(&[1, 4], true, &json!({ "failed": 1, "revision": 10 })),
            [""; 0]
        );
        assert_eq!(
            anomalies(&[1, 4], true, &json!({ "failed": 0, "revision": 6 })),
            [""; 0],
            "nobody knew of the subscriber"
        );
    }

    #[test]
    fn a_number_that_is_left_out_is_noticed() {
        let come = json!({ "resumed": false, "revision": 7 });
        let told =
            TimedHistory::default().ok((1, 2), ("return", "s"), json!({ "topic": "room" }), come);
        let told = told.ok(
            (3, 3),
            ("news", "s"),
            Value::Null,
            json!({ "caller": 1, "n": 1, "seq": 2 }),
        );
        assert_eq!(check(&told.history()).anomalies[0].name, "gap in seq");
    }
}
