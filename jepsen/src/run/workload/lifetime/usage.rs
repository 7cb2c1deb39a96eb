//! Measurement of the resources of all processes, and of the names in the state.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use futures_util::future::join_all;
use serde_json::Value;

use super::nodes;
use super::operator::{ANSWER_WITHIN, Operator};
use crate::check::lifetime::Stage;
use crate::check::lifetime::growth::{NAMES, Resource, USAGE, Usage};

/// Number of looks at the end of a round, and the pause before each. The least values count,
/// because requests and sockets that are about to end are no leak.
const LOOKS: (usize, Duration) = (4, Duration::from_millis(200));

const METRICS: [(Resource, &str); 3] = [
    (
        Resource::Memory,
        "switchboard_process_resident_memory_bytes",
    ),
    (Resource::OpenFiles, "switchboard_process_open_fds"),
    (Resource::Tasks, "switchboard_process_tasks"),
];

/// Records the usage after a stage. The checker reports missing values.
pub(super) async fn measure(operator: &Operator<'_>, stage: Stage) {
    let ends_round = stage == Stage::Snapshots;
    let usages = operator.cluster.names().into_iter().map(async |process| {
        let mut values = look(operator, &process).await;
        for _ in 0..if ends_round { LOOKS.0 } else { 0 } {
            tokio::time::sleep(LOOKS.1).await;
            for (resource, value) in look(operator, &process).await {
                values
                    .entry(resource)
                    .and_modify(|least| *least = value.min(*least))
                    .or_insert(value);
            }
        }
        Usage {
            pid: operator.cluster.pid(&process).unwrap_or_default(),
            process,
            ends_round,
            values,
        }
    });
    for usage in join_all(usages).await {
        operator.recorder.note(USAGE, &usage);
    }
    if ends_round && let Some(names) = names_in_state(operator).await {
        operator.recorder.note(NAMES, &names);
    }
}

async fn look(operator: &Operator<'_>, process: &str) -> BTreeMap<Resource, u64> {
    let url = format!(
        "{}/metrics",
        operator.cluster.addresses().place(process).api
    );
    let Ok(answer) = operator.cluster.http().get(&url, ANSWER_WITHIN).await else {
        return BTreeMap::new();
    };
    let mut values = of_metrics(&String::from_utf8_lossy(&answer.body));
    if operator
        .cluster
        .members()
        .iter()
        .any(|member| member == process)
    {
        let data = operator.cluster.data_dir(process);
        let ((log_files, log_bytes), (files, bytes)) = (size(&data.join("log")), size(&data));
        values.insert(Resource::LogBytes, log_bytes);
        values.insert(Resource::DataFiles, files.saturating_sub(log_files));
        values.insert(Resource::DataBytes, bytes.saturating_sub(log_bytes));
    }
    values
}

fn of_metrics(text: &str) -> BTreeMap<Resource, u64> {
    let series: Vec<(&str, &str)> = text
        .lines()
        .filter(|line| !line.starts_with('#'))
        .filter_map(|line| line.rsplit_once(' '))
        .collect();
    let value = |metric: &str| {
        series
            .iter()
            .find(|(name, _)| *name == metric)?
            .1
            .parse()
            .ok()
    };
    let values = METRICS
        .into_iter()
        .filter_map(|(resource, metric)| Some((resource, value(metric)?)));
    values
        .chain([(Resource::Series, series.len() as u64)])
        .collect()
}

/// Number and bytes of the files below a path. A file that disappears meanwhile counts as none.
fn size(path: &Path) -> (u64, u64) {
    match std::fs::read_dir(path) {
        Ok(entries) => entries
            .flatten()
            .map(|entry| size(&entry.path()))
            .fold((0, 0), |sum, one| (sum.0 + one.0, sum.1 + one.1)),
        Err(_) => std::fs::metadata(path).map_or((0, 0), |file| (1, file.len())),
    }
}

/// Number of gateway names in a backup.
async fn names_in_state(operator: &Operator<'_>) -> Option<u64> {
    let file = nodes::save(operator, "inspected").await.ok()?;
    let facts = operator
        .cluster
        .command(&["snapshot", "inspect", &file, "-o", "json"])
        .await
        .ok()?;
    serde_json::from_str::<Value>(&facts).ok()?["state"]["gateways"].as_u64()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_and_series_are_read_from_the_metrics() {
        let text =
            "# TYPE a counter\na{x=\"1 2\"} 1\na{x=\"3\"} 2\n\nswitchboard_process_tasks 41\n";
        assert_eq!(
            of_metrics(text),
            BTreeMap::from([(Resource::Tasks, 41), (Resource::Series, 3)])
        );
    }
}
