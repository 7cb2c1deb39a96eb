//! Resources of an ageing cluster: none grows with the changes of leader and the gateway names.
//!
//! Only measurements of one process id are compared, because a restart hides a leak. The first
//! round fills caches and does not count. Of the others, the least value of the last third may
//! exceed the largest of the first third by the slack of the resource. So a leak is found by the
//! floor that it lifts, and a peak is none.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use switchboard_directory::limits::FORMER_GATEWAYS_MAX;

use crate::history::History;
use crate::verdict::{Anomaly, CheckResult};

/// Name of the history events with a [`Usage`].
pub const USAGE: &str = "usage";

/// Name of the history events with the number of gateway names in the state.
pub const NAMES: &str = "names";

/// Rounds that a process must live through to be judged.
const ROUNDS_MIN: usize = 4;

/// Maximum names in the state: former gateways, and a few live ones.
const NAMES_MAX: u64 = FORMER_GATEWAYS_MAX as u64 + 8;

/// Maximum size of a log. Its files of 8 MiB are freed whole, and the entries since the last
/// snapshot may lie in two.
const LOG_BYTES_MAX: u64 = 18 << 20;

/// Resource of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Resource {
    /// Resident memory, in bytes.
    Memory,
    /// Open files and sockets.
    OpenFiles,
    /// Async tasks.
    Tasks,
    /// Series of the metrics.
    Series,
    /// Files in the data directory, without the log.
    DataFiles,
    /// Size of these files.
    DataBytes,
    /// Size of the log.
    LogBytes,
}

impl Resource {
    /// Resources of every process, then those of directory nodes alone.
    const ALL: ([Self; 4], [Self; 3]) = (
        [Self::Memory, Self::OpenFiles, Self::Tasks, Self::Series],
        [Self::DataFiles, Self::DataBytes, Self::LogBytes],
    );

    /// Growth that is no leak; `None` for a resource with a fixed limit instead.
    fn slack(self) -> Option<u64> {
        match self {
            // The allocator keeps freed pages for a while.
            Self::Memory => Some(8 << 20),
            // Streams between processes open on demand, and each has a few tasks.
            Self::OpenFiles => Some(8),
            Self::Tasks => Some(16),
            // A status or an outcome gets its series when it first occurs.
            Self::Series => Some(30),
            Self::DataFiles => Some(1),
            // The audit log has room for 10,000 records, and gets one for each change of leader.
            Self::DataBytes => Some(48 << 10),
            Self::LogBytes => None,
        }
    }
}

/// Resources of one process after a stage.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Usage {
    /// Name of the process.
    pub process: String,
    /// Process id, which changes with a restart.
    pub pid: u32,
    /// Whether the stage was the last of a round. Only such measurements are comparable.
    pub ends_round: bool,
    /// Measured values.
    pub values: BTreeMap<Resource, u64>,
}

/// Checks the resources of every process, and the number of names in the state.
pub fn check(history: &History) -> CheckResult {
    let mut lives: BTreeMap<(String, u32), Vec<Usage>> = BTreeMap::new();
    for usage in history
        .notes::<Usage>(USAGE)
        .filter(|usage| usage.ends_round)
    {
        lives
            .entry((usage.process.clone(), usage.pid))
            .or_default()
            .push(usage);
    }
    let (mut anomalies, mut figures, mut wanted) = (Vec::new(), Vec::new(), 0);
    for ((process, _), rounds) in &lives {
        let of_nodes = Resource::ALL
            .1
            .iter()
            .filter(|_| process.starts_with("node-"));
        for resource in Resource::ALL.0.iter().chain(of_nodes) {
            wanted += 1;
            let values: Vec<u64> = rounds
                .iter()
                .filter_map(|usage| usage.values.get(resource).copied())
                .collect();
            if values.len() >= ROUNDS_MIN {
                let what = format!("{resource:?} of {process}");
                anomalies.extend(
                    grows(*resource, &values)
                        .then(|| growth(format!("{what}, by round: {values:?}"))),
                );
                figures.push((
                    what,
                    format!("{} to {}", values[1], values[values.len() - 1]),
                ));
            }
        }
    }
    let names: Vec<u64> = history.notes(NAMES).collect();
    if names.iter().any(|names| *names > NAMES_MAX) {
        anomalies.push(growth(format!(
            "Gateway names in the state, by round: {names:?}"
        )));
    }
    let summary = format!(
        "{} of {} resources of {} processes grew.",
        anomalies.len(),
        figures.len(),
        lives.len()
    );
    let checked = CheckResult::new("growth", &[], summary, anomalies)
        .at_least("resources", usize::max(wanted, 1), figures.len())
        .at_least("counts of names", ROUNDS_MIN, names.len());
    figures.into_iter().fold(checked, |checked, (name, value)| {
        checked.figure(&name, value)
    })
}

fn grows(resource: Resource, values: &[u64]) -> bool {
    let Some(slack) = resource.slack() else {
        return values.iter().any(|bytes| *bytes > LOG_BYTES_MAX);
    };
    let warm = &values[1..];
    let third = warm.len() / 3;
    let (early, late) = (
        warm[..third].iter().max(),
        warm[warm.len() - third..].iter().min(),
    );
    early
        .zip(late)
        .is_some_and(|(early, late)| *late > early + slack)
}

fn growth(what: String) -> Anomaly {
    Anomaly {
        name: "growth".to_owned(),
        what,
        events: Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Recorder;
    use crate::verdict::Verdict;

    /// Judges ten rounds of a node, in which all other resources are constant.
    fn run(
        resource: Resource,
        value: fn(u64) -> u64,
        pid: fn(u64) -> u32,
        names: fn(u64) -> u64,
    ) -> CheckResult {
        let recorder = Recorder::default();
        for round in 0..10 {
            let mut values: BTreeMap<_, _> = Resource::ALL
                .0
                .iter()
                .chain(&Resource::ALL.1)
                .map(|of| (*of, 50))
                .collect();
            values.insert(resource, value(round));
            recorder.note(
                USAGE,
                &Usage {
                    process: "node-1".to_owned(),
                    pid: pid(round),
                    ends_round: true,
                    values,
                },
            );
            recorder.note(NAMES, &names(round));
        }
        check(&recorder.history())
    }

    fn verdict(resource: Resource, value: fn(u64) -> u64) -> Verdict {
        run(resource, value, |_| 7, |_| 300).verdict
    }

    #[test]
    fn warming_up_and_peaks_are_no_growth() {
        assert_eq!(
            verdict(Resource::Tasks, |round| if round == 0 { 1 } else { 90 }),
            Verdict::Valid
        );
        assert_eq!(
            verdict(Resource::Tasks, |round| if round == 9 { 900 } else { 90 }),
            Verdict::Valid
        );
        assert_eq!(
            verdict(Resource::LogBytes, |round| (round * 3 % 11) << 20),
            Verdict::Valid
        );
    }

    #[test]
    fn a_leak_of_each_resource_is_found() {
        // One for every tenth change of leader.
        let checked = run(Resource::OpenFiles, |round| 20 + 3 * round, |_| 7, |_| 300);
        assert_eq!(checked.anomalies.len(), 1);
        assert!(
            checked.anomalies[0]
                .what
                .starts_with("OpenFiles of node-1, by round: [20, 23,")
        );
        assert_eq!(
            verdict(Resource::Tasks, |round| 5 * round),
            Verdict::Invalid
        );
        assert_eq!(
            verdict(Resource::Series, |round| 10 * round),
            Verdict::Invalid
        );
        assert_eq!(
            verdict(Resource::Memory, |round| (3 * round) << 20),
            Verdict::Invalid
        );
        assert_eq!(
            verdict(Resource::DataFiles, |round| round),
            Verdict::Invalid
        );
        assert_eq!(
            verdict(Resource::DataBytes, |round| round << 14),
            Verdict::Invalid
        );
        assert_eq!(
            verdict(Resource::LogBytes, |round| (12 * round) << 20),
            Verdict::Invalid
        );
        assert_eq!(
            run(Resource::Tasks, |_| 9, |_| 7, |round| 100 * round).verdict,
            Verdict::Invalid
        );
    }

    #[test]
    fn restarts_and_missing_measurements_prove_nothing() {
        assert_eq!(
            run(Resource::Tasks, |_| 9, |round| round as u32 / 2, |_| 300).verdict,
            Verdict::Unknown
        );
        assert_eq!(check(&History::default()).verdict, Verdict::Unknown);
    }
}
