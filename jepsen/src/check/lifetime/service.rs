//! Service of an ageing cluster: every stage completes, and new clients of all protocols are then
//! found at every process and get a push.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::json;

use super::{Protocol, SCHEDULE, Schedule, Stage, VISIT, Visit};
use crate::check::coverage::INTERRUPTED;
use crate::history::{History, Kind, Operation};
use crate::verdict::{Anomaly, CheckResult};

/// Checks the stages, and the visits after each.
pub fn check(history: &History) -> CheckResult {
    let schedule: Schedule = history.notes(SCHEDULE).next().unwrap_or_default();
    let (mut stages, visits) = (history.faults(), history.of(VISIT));
    stages.retain(|stage| !stage.f().ends_with("-end"));
    let is_interrupted = history.events.iter().any(|event| event.f == INTERRUPTED);
    let (mut anomalies, mut amounts, mut served) = (Vec::new(), BTreeMap::<Stage, u64>::new(), 0);
    for (nth, ((stage, amount), performed)) in schedule.iter().zip(&stages).enumerate() {
        let title = format!("stage {} ({})", nth + 1, stage.name());
        match performed.ended {
            Some(ended) if ended.kind == Kind::Ok => *amounts.entry(*stage).or_default() += amount,
            Some(ended) if ended.kind == Kind::Fail => {
                anomalies.push(anomaly(
                    "failed stage",
                    format!("{title}: {}", ended.value),
                    performed,
                ));
            }
            _ => {}
        }
        let answered = Protocol::ALL.map(|protocol| {
            let asked = json!({ "stage": nth, "protocol": protocol });
            let last = visits.iter().rfind(|visit| visit.invoked.value == asked)?;
            let (name, what) = match last.result().map(Visit::deserialize) {
                Some(Ok(visit)) => ("wrong answer", visit.fault()),
                _ if is_interrupted => return None,
                _ => (
                    "no service",
                    Some(
                        last.ended
                            .and_then(|ended| ended.error.clone())
                            .unwrap_or_default(),
                    ),
                ),
            };
            anomalies.extend(
                what.map(|what| anomaly(name, format!("{protocol:?} after {title}: {what}"), last)),
            );
            last.result()
        });
        served += usize::from(answered.iter().all(Option::is_some));
    }
    let told: Vec<String> = amounts
        .iter()
        .map(|(stage, amount)| format!("{} {amount}", stage.name()))
        .collect();
    let summary = format!(
        "Clients of all protocols were answered after {served} stages: {}.",
        told.join(", ")
    );
    let repeated = visits
        .iter()
        .filter(|visit| visit.kind() != Kind::Ok)
        .count();
    let checked = CheckResult::new("lifetime", &["I1", "I8", "I11"], summary, anomalies);
    checked
        .at_least("stages", schedule.len().max(1), served)
        .figure("repeated_visits", repeated)
}

fn anomaly(name: &str, what: String, operation: &Operation<'_>) -> Anomaly {
    Anomaly {
        name: name.to_owned(),
        what,
        events: vec![operation.invoked.index],
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::Value;

    use super::*;
    use crate::history::{Outcome, Recorder};
    use crate::verdict::Verdict;

    fn good() -> Visit {
        let found = ["node-1", "gw-2"]
            .map(|process| (process.to_owned(), vec!["gw-1".to_owned()]))
            .into();
        Visit {
            gateway: "gw-1".into(),
            found,
            sender: "gw-2".into(),
            sent: "hi".into(),
            received: Some(json!("hi")),
        }
    }

    /// Judges a run of two stages that ends with these outcomes of the second stage and of the
    /// goim client after it.
    async fn run(second: Kind, goim: &[Outcome]) -> CheckResult {
        let (recorder, stages) = (Recorder::default(), [Stage::LeaderChanges, Stage::Restore]);
        recorder.note(SCHEDULE, &stages.map(|stage| (stage, 7)));
        for (nth, stage) in stages.into_iter().enumerate() {
            recorder.fault(Kind::Invoke, &stage.name(), Value::Null);
            recorder.fault([Kind::Ok, second][nth], &stage.name(), json!("why"));
            recorder.fault(Kind::Invoke, &format!("{}-end", stage.name()), Value::Null);
            for protocol in Protocol::ALL {
                let fine = [Outcome::Ok(json!(good()))];
                for outcome in if (nth, protocol) == (1, Protocol::Goim) {
                    goim
                } else {
                    &fine
                } {
                    let (asked, visiting) =
                        (json!({ "stage": nth, "protocol": protocol }), async {
                            outcome.clone()
                        });
                    recorder
                        .client()
                        .perform((VISIT, ""), asked, Duration::from_secs(60), visiting)
                        .await;
                }
            }
        }
        check(&recorder.history())
    }

    fn names(checked: &CheckResult) -> Vec<&str> {
        checked
            .anomalies
            .iter()
            .map(|anomaly| anomaly.name.as_str())
            .collect()
    }

    #[tokio::test]
    async fn a_refused_visit_may_be_repeated_but_must_succeed() {
        let refused = Outcome::Fail("503 no quorum".to_owned());
        let checked = run(Kind::Ok, &[refused.clone(), Outcome::Ok(json!(good()))]).await;
        assert_eq!(
            (checked.verdict, &checked.figures["repeated_visits"]),
            (Verdict::Valid, &json!(1))
        );
        assert!(
            checked
                .summary
                .ends_with("2 stages: restore 7, leader-changes 7."),
            "{}",
            checked.summary
        );
        let checked = run(Kind::Ok, &[refused]).await;
        assert_eq!(names(&checked), ["no service"]);
        assert_eq!(
            checked.anomalies[0].what,
            "Goim after stage 2 (restore): 503 no quorum"
        );
    }

    #[tokio::test]
    async fn wrong_lookups_and_lost_pushes_are_anomalies() {
        let offline = Visit {
            found: [("node-1".to_owned(), Vec::new())].into(),
            ..good()
        };
        for visit in [
            offline,
            Visit {
                received: None,
                ..good()
            },
            Visit {
                received: Some(json!("old")),
                ..good()
            },
        ] {
            assert_eq!(
                names(&run(Kind::Ok, &[Outcome::Ok(json!(visit))]).await),
                ["wrong answer"],
                "{visit:?}"
            );
        }
    }

    #[tokio::test]
    async fn a_failed_stage_is_an_anomaly_and_a_missing_visit_proves_nothing() {
        assert_eq!(names(&run(Kind::Fail, &[]).await), ["failed stage"]);
        assert_eq!(run(Kind::Ok, &[]).await.verdict, Verdict::Unknown);
        assert_eq!(check(&History::default()).verdict, Verdict::Unknown);
    }
}
