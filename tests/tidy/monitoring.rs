//! Agreement of the code, the table of metrics, the alerts, their tests, the runbook and the
//! dashboard.

use std::collections::BTreeSet;

use crate::report;
use crate::source::{quoted_after, read, sources};

const TABLE: &str = "src/api/metric_table.rs";

/// Words with the prefix of metrics that name none: labels, and a prefix of modules.
const NO_METRICS: [&str; 3] = [
    "switchboard_cluster",
    "switchboard_cluster_id",
    "switchboard_",
];

/// Words in a text that look like metrics.
fn metrics_in(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    words.filter(|word| word.starts_with("switchboard_") && !NO_METRICS.contains(word))
}

/// An entry in the table gives a metric its help text, and a counter its series at the start.
#[test]
fn the_table_has_the_metrics_and_the_limits_of_the_code() {
    let (table, mut recorded, mut findings) = (read(TABLE), BTreeSet::new(), Vec::new());
    let described: BTreeSet<&str> = metrics_in(&table).collect();
    let limits: Vec<&str> = quoted_after(&table, "\"limit=")
        .into_iter()
        .flat_map(|list| list.split('|'))
        .collect();
    for source in sources()
        .iter()
        .filter(|source| source.path.starts_with("src/") && source.path != TABLE)
    {
        for (_, line) in (1..)
            .zip(source.text.lines())
            .filter(|(number, _)| !source.is_test(*number))
        {
            let names = metrics_in(line).filter(|name| line.contains(&format!("\"{name}\"")));
            recorded.extend(names.map(|name| (name, &source.path)));
            let named = ["beyond(\"", "exceeded(\""]
                .into_iter()
                .flat_map(|mark| quoted_after(line, mark));
            let missing = named.filter(|limit| !limits.contains(limit));
            findings.extend(
                missing
                    .map(|limit| format!("{}: the limit {limit} is not in {TABLE}", source.path)),
            );
        }
    }
    assert!(
        recorded.len() > 80,
        "only {} metrics were found",
        recorded.len()
    );
    let missing = recorded
        .iter()
        .filter(|(name, _)| !described.contains(name));
    findings.extend(missing.map(|(name, path)| format!("{path}: {name} is not in {TABLE}")));
    report(&findings);
}

#[test]
fn alerts_and_the_dashboard_use_metrics_that_exist() {
    let (table, mut findings) = (read(TABLE), Vec::new());
    let described: BTreeSet<&str> = metrics_in(&table).collect();
    for path in [
        "deploy/monitoring/alerts.yaml",
        "deploy/monitoring/dashboard.json",
    ] {
        let text = read(path);
        let missing =
            metrics_in(&text).filter(|name| !described.contains(name.trim_end_matches("_bucket")));
        findings.extend(missing.map(|name| format!("{path}: {name} is not in {TABLE}")));
    }
    report(&findings);
}

#[test]
fn every_alert_has_an_entry_in_the_runbook_and_a_test_in_which_it_fires_and_does_not() {
    let shipped = |name: &str| read(&format!("deploy/monitoring/{name}.yaml"));
    let rules = shipped("alerts");
    let tests = ["alerts", "clusters", "lasting", "servers"]
        .map(|name| shipped(&format!("{name}.test")))
        .concat();
    let runbook = read("docs/operate/runbook.md");
    let mut entries: BTreeSet<&str> = runbook
        .lines()
        .filter_map(|line| line.strip_prefix("### "))
        .collect();
    let mut findings = Vec::new();
    for rule in rules.split("- alert: ").skip(1) {
        let name = rule.lines().next().expect("a rule has a name");
        // The cases of this alert, each up to the next case of any alert.
        let cases = tests
            .split("alertname: ")
            .filter(|case| case.split([',', '\n']).next() == Some(name));
        let has_case_with = |mark: &str| cases.clone().any(|case| case.contains(mark));
        for (has_it, what) in [
            (entries.remove(name), "an entry in the runbook"),
            (
                rule.contains(&format!(
                    "runbook: docs/operate/runbook.md#{}\n",
                    name.to_lowercase()
                )),
                "its annotation",
            ),
            (has_case_with("exp_labels:"), "a test in which it fires"),
            (
                has_case_with("exp_alerts: []"),
                "a test in which it does not fire",
            ),
        ] {
            findings.extend((!has_it).then(|| format!("{name} lacks {what}")));
        }
    }
    findings.extend(
        entries
            .iter()
            .map(|entry| format!("the runbook has {entry}, which is no alert")),
    );
    report(&findings);
}
