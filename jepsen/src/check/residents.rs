//! Pushes to clients that stay at servers (I8, I9, I13): each push arrives once, or its sender
//! learns of a failure. After such a failure, the client gets a notice.
//!
//! All operations have a user as their key. A user has one socket and one push at a time.
//!
//! | operation | content |
//! |---|---|
//! | `notify` | a push of the number `n` through a `sender`, to the user or to its topics |
//! | `arrival` | a received number, and the user that it is `for` |
//! | `notice` | `missed`, a `rebound` or a `welcome` |
//! | `lasted` | proof that the connection was in the directory after the answer to push `n` |
//! | `stayed` | end of the wait for notices, long after all faults were healed |

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::silent_loss::is_settled;
use crate::history::{Event, History, Kind};
use crate::run::nemesis::REACH;
use crate::verdict::{Anomaly, CheckResult};

const ARRIVED: &str = "pushes that arrived at residents";
const FAILED: &str = "pushes to residents that failed";
const NOTICES: &str = "notices of missed pushes";

/// Names of the figures.
pub const FIGURES: [&str; 3] = [ARRIVED, FAILED, NOTICES];

/// Push that has not arrived, and that no notice has followed.
struct MissingPush<'a> {
    began: &'a Event,
    /// Event with the answer.
    ended: Option<&'a Event>,
}

impl MissingPush<'_> {
    fn answer(&self) -> &Value {
        self.ended
            .map_or(&Value::Null, |ended| &ended.value["answer"])
    }

    fn anomaly(&self, name: &str, what: &str, proof: &Event) -> Anomaly {
        let (user, asked) = (proof.key.as_deref().unwrap_or_default(), &self.began.value);
        let what = format!(
            "{user}: push {asked} {what}; its answer was {}",
            self.answer()
        );
        Anomaly {
            name: name.to_owned(),
            what,
            events: vec![self.began.index, proof.index],
        }
    }
}

/// Whether the sender of a push knew its receiver, and has not reached it.
fn has_failed(answer: &Value) -> bool {
    answer["stale"] != true && answer["failed"].as_u64() > Some(0)
}

/// Pushes to one user.
#[derive(Default)]
struct Account<'a> {
    latest: u64,
    missing: BTreeMap<u64, MissingPush<'a>>,
    arrived: BTreeSet<u64>,
}

impl Account<'_> {
    fn arrive(&mut self, n: u64, event: &Event) -> Option<Anomaly> {
        let (user, addressee) = (
            event.key.as_deref().unwrap_or_default(),
            &event.value["for"],
        );
        self.missing.remove(&n);
        let (name, what) = match self.arrived.insert(n) {
            _ if addressee != user => (
                "misdirected push",
                format!("{user} got a push for {addressee}"),
            ),
            false => ("push twice", format!("{user} got push {n} twice")),
            true => return None,
        };
        Some(Anomaly {
            name: name.to_owned(),
            what,
            events: vec![event.index],
        })
    }
}

/// Checks the pushes to all residents.
pub fn check(history: &History) -> CheckResult {
    let (mut accounts, mut anomalies) = (BTreeMap::<&str, Account<'_>>::new(), Vec::new());
    // A sender keeps its notices in memory, so those of a harmed process may be lost.
    let mut harmed_at = BTreeMap::<Option<&str>, usize>::new();
    let (mut failed, mut notices, mut stays) = (0_usize, 0_usize, 0);
    for event in &history.events {
        let account = accounts
            .entry(event.key.as_deref().unwrap_or_default())
            .or_default();
        let n = event.value["n"].as_u64().unwrap_or_default();
        match (event.f.as_str(), event.kind) {
            (REACH, _) => {
                let harmed = event.value["harmed"].as_array().into_iter().flatten();
                harmed_at.extend(harmed.map(|name| (name.as_str(), event.index)));
            }
            ("notify", Kind::Invoke) => {
                account.latest = n;
                account.missing.insert(
                    n,
                    MissingPush {
                        began: event,
                        ended: None,
                    },
                );
            }
            ("notify", Kind::Ok) => {
                failed += usize::from(has_failed(&event.value["answer"]));
                account
                    .missing
                    .entry(account.latest)
                    .and_modify(|push| push.ended = Some(event));
            }
            ("arrival", Kind::Ok) => anomalies.extend(account.arrive(n, event)),
            ("notice", Kind::Ok) => {
                notices += usize::from(event.value["type"] == "missed");
                account.missing.clear();
            }
            ("lasted", Kind::Ok) => {
                let lost = account
                    .missing
                    .get(&n)
                    .filter(|push| is_settled(push.answer()));
                anomalies
                    .extend(lost.map(|push| push.anomaly("silent loss", "never arrived", event)));
            }
            ("stayed", Kind::Ok) => {
                stays += 1;
                let is_owed = |push: &&MissingPush<'_>| {
                    let harmed_at = harmed_at.get(&push.began.value["sender"].as_str());
                    has_failed(push.answer())
                        && harmed_at.is_none_or(|index| *index < push.began.index)
                };
                let lost = account.missing.values().filter(is_owed);
                anomalies.extend(
                    lost.map(|push| push.anomaly("no notice", "failed, and no notice came", event)),
                );
            }
            _ => {}
        }
    }
    let arrived = accounts.values().map(|account| account.arrived.len()).sum();
    let summary = format!(
        "{arrived} pushes arrived at clients of servers, {failed} failed, {notices} notices came."
    );
    CheckResult::new("residents", &["I8", "I9", "I13"], summary, anomalies)
        .at_least(ARRIVED, 100, arrived)
        .at_end("residents that stayed until the end", 1, stays)
        .figure(FAILED, failed)
        .figure(NOTICES, notices)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::history::Recorder;

    /// Anomalies if push 1 through `gw-1` gets this answer, and these events follow.
    async fn anomalies(answer: &Value, events: &[(&str, &Value)]) -> Vec<String> {
        let recorder = Recorder::default();
        let (mut client, asked) = (recorder.client(), json!({ "n": 1, "sender": "gw-1" }));
        let answering = async { crate::history::Outcome::Ok(json!({ "answer": answer })) };
        client
            .perform(("notify", "u"), asked, std::time::Duration::MAX, answering)
            .await;
        for (f, value) in events {
            match *f {
                REACH => recorder.note(REACH, value),
                f => client.observe(f, "u", (*value).clone()),
            }
        }
        check(&recorder.history())
            .anomalies
            .into_iter()
            .map(|anomaly| anomaly.name)
            .collect()
    }

    #[tokio::test]
    async fn a_push_without_a_failure_arrives_once_at_a_connection_that_lasts() {
        let (push, foreign) = (
            &json!({ "n": 1, "for": "u" }),
            &json!({ "n": 1, "for": "v" }),
        );
        for settled in [
            &json!({ "failed": 0 }),
            &json!({ "error": { "code": "offline" } }),
        ] {
            assert_eq!(
                anomalies(settled, &[("lasted", push)]).await,
                ["silent loss"]
            );
            assert_eq!(
                anomalies(settled, &[("arrival", push), ("lasted", push)]).await,
                [""; 0]
            );
            assert_eq!(
                anomalies(settled, &[("notice", push), ("lasted", push)]).await,
                [""; 0]
            );
            assert_eq!(
                anomalies(settled, &[("arrival", push), ("arrival", push)]).await,
                ["push twice"]
            );
            assert_eq!(
                anomalies(settled, &[("arrival", foreign)]).await,
                ["misdirected push"]
            );
        }
        assert_eq!(
            anomalies(&json!({ "failed": 1 }), &[("lasted", push)]).await,
            [""; 0]
        );
    }

    #[tokio::test]
    async fn a_notice_follows_a_failure_while_its_sender_lives() {
        let (failed, any) = (&json!({ "failed": 1 }), &json!({}));
        let (sender, other) = (
            &json!({ "harmed": ["gw-1"] }),
            &json!({ "harmed": ["gw-2"] }),
        );
        assert_eq!(
            anomalies(failed, &[(REACH, other), ("stayed", any)]).await,
            ["no notice"]
        );
        assert_eq!(
            anomalies(failed, &[(REACH, sender), ("stayed", any)]).await,
            [""; 0]
        );
        assert_eq!(
            anomalies(failed, &[("notice", any), ("stayed", any)]).await,
            [""; 0]
        );
        assert_eq!(
            anomalies(&json!({ "failed": 1, "stale": true }), &[("stayed", any)]).await,
            [""; 0]
        );
    }
}
