//! Pushes to users who lose their sockets and resume (I15): the client gets each push once, or the
//! sender or the client is told.
//!
//! Operations: `return`, a connect, answered with the welcome; `notify`, a push with the next
//! number of its user, after the answer to the previous one; `note`, a received number; `news`,
//! which may be a `rebound`. The simulation feeds a [`Ledger`] directly.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::history::{History, Kind};
use crate::verdict::{Anomaly, CheckResult};

/// Pushes to one user with one client, in the order of time.
#[derive(Debug, Default)]
pub struct Ledger {
    /// Number of the latest push that has begun.
    sent: u64,
    /// First push that began after the client last had to reload its state. `None` before its first
    /// welcome.
    owed_from: Option<u64>,
    /// Pushes from there on that have not arrived, with the answers that promised them.
    owed: BTreeMap<u64, String>,
    /// Pushes that have arrived since the client last started without replay.
    received: BTreeSet<u64>,
    /// Largest number that has arrived.
    latest: u64,
}

/// Whether the answer to a push leaves its sender without a doubt: the client gets the message, or
/// learns that it has missed one.
pub fn is_settled(answer: &Value) -> bool {
    answer["stale"] != true && (answer["failed"] == 0 || answer["error"]["code"] == "offline")
}

impl Ledger {
    /// Records the start of a push.
    pub fn begin(&mut self, n: u64) {
        self.sent = n;
    }

    /// Records the body of the answer to a push. Returns whether the client is owed something.
    pub fn answered(&mut self, n: u64, answer: &Value) -> bool {
        let is_owed = is_settled(answer) && self.owed_from.is_some_and(|from| from <= n);
        if is_owed && n > self.latest {
            self.owed.insert(n, answer.to_string());
        }
        is_owed
    }

    /// Records a `welcome` or a `rebound`.
    pub fn greeted(&mut self, frame: &Value) {
        if frame["type"] == "welcome" && frame["resumed"] != true {
            self.received.clear();
        }
        if frame["resumed"] != true || frame["missed"] != false {
            self.owed_from = Some(self.sent + 1);
            self.owed.clear();
        }
    }

    /// Records an arrival. Returns the name and the description of its anomaly, if any.
    pub fn arrived(&mut self, n: u64) -> Option<(&'static str, String)> {
        if !self.received.insert(n) {
            return Some(("push twice", format!("push {n} arrived twice")));
        }
        self.latest = self.latest.max(n);
        self.owed.remove(&n);
        let later = self.owed.split_off(&n);
        let (lost, answer) = std::mem::replace(&mut self.owed, later).pop_first()?;
        Some((
            "silent loss",
            format!(
                "push {n} arrived without push {lost} and without `missed`; its answer was {answer}"
            ),
        ))
    }
}

/// Checks the pushes to all users.
pub fn check(history: &History) -> CheckResult {
    let (mut ledgers, mut anomalies) = (BTreeMap::<&str, Ledger>::new(), Vec::new());
    let (mut settled, mut away) = (0, 0);
    for event in &history.events {
        let (Some(user), value) = (event.key.as_deref(), &event.value) else {
            continue;
        };
        let (ledger, n) = (
            ledgers.entry(user).or_default(),
            value["n"].as_u64().unwrap_or_default(),
        );
        match (&*event.f, event.kind) {
            ("return", Kind::Ok) => ledger.greeted(value),
            ("news", Kind::Ok) if value["type"] == "rebound" => ledger.greeted(value),
            ("notify", Kind::Invoke) => ledger.begin(n),
            ("notify", Kind::Ok) if ledger.answered(n, &value["answer"]) => {
                settled += 1;
                away += usize::from(value["answer"]["outcome"] != "delivered");
            }
            ("note", Kind::Ok) => anomalies.extend(ledger.arrived(n).map(|(name, what)| Anomaly {
                name: name.to_owned(),
                what: format!("{user}: {what}"),
                events: vec![event.index],
            })),
            _ => {}
        }
    }
    let summary = format!(
        "{settled} pushes to users had to arrive or set `missed`; {away} of them found no socket."
    );
    CheckResult::new("silent loss", &["I15"], summary, anomalies)
        .at_least("pushes that had to arrive or set missed", 50, settled)
        .at_least("pushes to disconnected clients", 10, away)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::check::told::TimedHistory;

    /// Anomalies if push 1 gets this answer while the client is away, the client returns with this
    /// welcome, and these pushes arrive.
    fn anomalies(answer: &Value, (resumed, missed): (bool, bool), arrivals: &[u64]) -> Vec<String> {
        let welcome =
            |resumed, missed| json!({ "type": "welcome", "resumed": resumed, "missed": missed });
        let mut told = TimedHistory::default()
            .ok((1, 2), ("return", "u"), Value::Null, welcome(false, false))
            .ok(
                (3, 4),
                ("notify", "u"),
                json!({ "n": 1 }),
                json!({ "n": 1, "answer": answer }),
            )
            .ok(
                (5, 6),
                ("return", "u"),
                Value::Null,
                welcome(resumed, missed),
            )
            .ok(
                (7, 8),
                ("notify", "u"),
                json!({ "n": 2 }),
                json!({ "n": 2, "answer": { "failed": 0 } }),
            );
        for (at, n) in (9..).zip(arrivals) {
            told = told.ok((at, at), ("note", "u"), Value::Null, json!({ "n": n }));
        }
        check(&told.history())
            .anomalies
            .into_iter()
            .map(|anomaly| anomaly.name)
            .collect()
    }

    #[test]
    fn a_push_arrives_or_somebody_is_told() {
        let (offline, queued) = (
            json!({ "error": { "code": "offline" } }),
            json!({ "failed": 0, "queued": 1 }),
        );
        for settled in [&offline, &queued] {
            assert_eq!(anomalies(settled, (true, false), &[2]), ["silent loss"]);
            assert_eq!(anomalies(settled, (true, true), &[2]), [""; 0]);
            assert_eq!(anomalies(settled, (false, true), &[2]), [""; 0]);
        }
        assert_eq!(anomalies(&queued, (true, false), &[1, 2]), [""; 0]);
        assert_eq!(
            anomalies(&queued, (true, false), &[1, 1, 2]),
            ["push twice"]
        );
        for told in [
            json!({ "error": { "code": "offline" }, "stale": true }),
            json!({ "error": { "code": "unavailable" } }),
            json!({ "failed": 1 }),
        ] {
            assert_eq!(anomalies(&told, (true, false), &[2]), [""; 0], "{told}");
        }
    }
}
