//! Diagnosis: whenever clients have failed for 15 s, it names a problem, and in a quiet cluster it
//! names none. Under faults whose effect is certain, it names them and nothing else (`causes`).
//!
//! Operations: the probes `register` and `push`, and `diagnose` with the kinds and names of the
//! findings.

mod causes;

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use crate::history::{History, Kind, Operation};
use crate::verdict::{Anomaly, CheckResult};
use causes::{Finding, SettledFaults};

/// Name of the operation that reads a diagnosis.
pub const DIAGNOSE: &str = "diagnose";

/// Time after the last fault from which a cluster is quiet. Findings about rates look back 60 s.
pub const QUIET_AFTER: Duration = Duration::from_secs(65);

/// Time for which clients may fail without a finding.
const NAMED_AFTER: Duration = Duration::from_secs(15);

/// Kind of a warning that outlasts its fault by design.
const HISTORY: &str = "gateway_lost";

/// Minimum number of diagnoses of a quiet cluster.
const QUIET_MIN: usize = 5;

/// Series of probes without a success.
struct Outage<'h> {
    first: Operation<'h>,
    /// Times at which the diagnosis has to name it.
    due: Range<u64>,
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

fn outages(history: &History) -> Vec<Outage<'_>> {
    let mut outages: Vec<Outage<'_>> = Vec::new();
    for service in ["register", "push"] {
        let mut open = BTreeMap::new();
        for probe in history.of(service) {
            if probe.kind() == Kind::Ok {
                open.remove(probe.key());
                continue;
            }

            let began = probe.began();
            let at = *open.entry(probe.key()).or_insert_with(|| {
                let due = began + nanos(NAMED_AFTER)..began;
                outages.push(Outage { first: probe, due });
                outages.len() - 1
            });
            outages[at].due.end = began;
        }
    }

    outages.retain(|outage| !outage.due.is_empty());
    outages
}

/// Checks each diagnosis that was made wholly within an outage, or wholly in a quiet time.
pub fn check(history: &History) -> CheckResult {
    let outages = outages(history);
    let faults = history.faults();
    let settled = SettledFaults::all(&faults, nanos(NAMED_AFTER));
    let first_fault = faults.first().map_or(u64::MAX, Operation::began);
    let last_fault = faults.iter().filter_map(Operation::known).max();
    let quiet_from = last_fault.map_or(0, |end| end + nanos(QUIET_AFTER));

    let mut anomalies = Vec::new();
    let mut in_outages = 0_usize;
    let mut in_quiet = 0;
    let mut in_settled = 0_usize;
    for diagnosis in history.of(DIAGNOSE) {
        let kinds = diagnosis.result().and_then(|kinds| kinds.as_array());
        let Some((kinds, ended)) = kinds.zip(diagnosis.ended) else {
            continue;
        };
        let findings = Vec::from_iter(kinds.iter().filter_map(Finding::parse));
        let began = diagnosis.began();
        let mut note = |name: &str, what: String| {
            anomalies.push(Anomaly {
                name: name.to_owned(),
                what: format!("{}: {what}", diagnosis.key()),
                events: vec![ended.index],
            });
        };

        if let Some(faults) = settled.iter().find(|it| it.covers(began, ended.time)) {
            in_settled += 1;
            if let Some(what) = faults.unnamed(&findings) {
                note("fault without its finding", what);
            }
            if let Some(what) = faults.false_claim(&findings) {
                note("finding without its fault", what);
            }
        }

        let covers = |it: &&Outage<'_>| it.due.contains(&began) && it.due.contains(&ended.time);
        if let Some(Outage { first, .. }) = outages.iter().find(covers) {
            in_outages += 1;
            if kinds.is_empty() {
                let what = format!("no finding, while {} at {} fails", first.f(), first.key());
                note("failure without a finding", what);
            }
        } else if ended.time < first_fault || began >= quiet_from {
            in_quiet += 1;
            if let Some(finding) = findings.iter().find(|it| it.kind != HISTORY) {
                note("finding in a quiet cluster", finding.kind.to_owned());
            }
        }
    }

    let summary = format!(
        "{in_outages} diagnoses were made while clients had failed for 15 s, {in_settled} under \
         faults whose effect is certain, and {in_quiet} in a quiet cluster."
    );
    CheckResult::new("diagnosis", &["I3"], summary, anomalies)
        .figure("in_outages", in_outages)
        .figure("under_certain_faults", in_settled)
        .at_end("diagnoses of a quiet cluster", QUIET_MIN, in_quiet)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::check::told::TimedHistory;

    /// Anomalies of a diagnosis at `second`, while a probe fails from 0 to 20 s.
    fn anomalies(second: u64, kinds: Value) -> Vec<String> {
        let failure = |history: TimedHistory, at: u64| {
            let end = (Kind::Fail, Value::Null);
            history.operation(
                (at * 1000, at * 1000 + 1),
                ("push", "gw-1"),
                Value::Null,
                end,
            )
        };
        let time = (second * 1000, second * 1000 + 100);
        let history = (0..=20).fold(TimedHistory::default(), failure);
        let history = history.ok(time, (DIAGNOSE, "node-1"), Value::Null, kinds);

        let found = check(&history.history()).anomalies.into_iter();
        found.map(|anomaly| anomaly.name).collect()
    }

    #[test]
    fn a_lasting_failure_needs_a_finding_and_a_quiet_cluster_has_none() {
        assert!(anomalies(10, json!([])).is_empty());
        assert_eq!(anomalies(16, json!([])), ["failure without a finding"]);
        assert!(anomalies(16, json!(["pushes_fail"])).is_empty());
        assert_eq!(
            anomalies(99, json!(["node_silent"])),
            ["finding in a quiet cluster"]
        );
        assert!(anomalies(99, json!([HISTORY])).is_empty());
    }
}
