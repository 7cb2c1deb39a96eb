//! Verdict on a run: the promises held, one was broken, or neither is certain.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Verdict. The order matters: the verdict on several checks is the greatest of theirs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    /// All checked promises held, and enough happened to prove it.
    Valid,
    /// No fault was found, but too little happened, or the checker ran out of time.
    Unknown,
    /// A promise was broken.
    Invalid,
}

impl Verdict {
    /// Exit code of the command: 0, 2 or 1.
    pub fn exit_code(self) -> u8 {
        match self {
            Self::Valid => 0,
            Self::Invalid => 1,
            Self::Unknown => 2,
        }
    }
}

/// Result of one checker.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct CheckResult {
    /// Name of the checker.
    pub checker: String,
    /// Invariants that the checker proves, as numbered in `docs/internals/architecture.md`: `I1`.
    pub invariants: Vec<String>,
    /// Verdict of the checker.
    pub verdict: Verdict,
    /// Summary of the checked operations and the finding, in one sentence.
    pub summary: String,
    /// Counts and times, by names with a unit: `reads`, `longest_ms`.
    pub figures: BTreeMap<String, Value>,
    /// Broken promises, at most [`ANOMALIES_MAX`].
    pub anomalies: Vec<Anomaly>,
    /// Whether the clients have not reached a minimum number of operations.
    #[serde(skip)]
    pub lacks_operations: bool,
    /// Fault that has had its intended effect too seldom.
    #[serde(skip)]
    pub lacks_fault: Option<String>,
}

/// A broken promise.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Anomaly {
    /// Kind of anomaly: `stale read`.
    pub name: String,
    /// Description in one sentence that needs no context.
    pub what: String,
    /// Indexes of the events that show the anomaly.
    pub events: Vec<usize>,
}

/// Maximum number of anomalies in the result of a checker. The figure `anomalies` counts all.
pub const ANOMALIES_MAX: usize = 50;

impl CheckResult {
    /// Creates a result, which is invalid if there are anomalies and valid otherwise.
    pub fn new(
        checker: &str,
        invariants: &[&str],
        summary: String,
        anomalies: Vec<Anomaly>,
    ) -> Self {
        let verdict = if anomalies.is_empty() {
            Verdict::Valid
        } else {
            Verdict::Invalid
        };
        let mut checked = Self {
            checker: checker.to_owned(),
            invariants: invariants.iter().map(|i| (*i).to_owned()).collect(),
            verdict,
            summary,
            figures: BTreeMap::new(),
            anomalies,
            lacks_operations: false,
            lacks_fault: None,
        };
        checked
            .figures
            .insert("anomalies".to_owned(), checked.anomalies.len().into());
        checked.anomalies.truncate(ANOMALIES_MAX);
        checked
    }

    /// Adds a figure.
    #[must_use]
    pub fn figure(mut self, name: &str, value: impl Into<Value>) -> Self {
        self.figures.insert(name.to_owned(), value.into());
        self
    }

    /// Lowers a valid verdict to unknown if `had` is less than `wanted`, because a run with too few
    /// operations proves nothing.
    #[must_use]
    pub fn at_least(mut self, what: &str, wanted: usize, had: usize) -> Self {
        self.lacks_operations |= had < wanted;
        self.at_end(what, wanted, had)
    }

    /// Like [`Self::at_least`], for the effects of one fault. The run goes on with that fault.
    #[must_use]
    pub fn at_least_under(mut self, fault: &str, what: &str, wanted: usize, had: usize) -> Self {
        if had < wanted {
            self.lacks_fault = Some(fault.to_owned());
        }
        self.at_least(what, wanted, had)
    }

    /// Like [`Self::at_least`], for the final reads. More time under faults does not add to them.
    #[must_use]
    pub fn at_end(mut self, what: &str, wanted: usize, had: usize) -> Self {
        if had < wanted {
            self.verdict = self.verdict.max(Verdict::Unknown);
            self.summary = format!("{} Only {had} {what}, {wanted} are wanted.", self.summary);
        }
        self.figure(what, had)
    }
}
