//! Standard metrics of a process (`process_…`).

use metrics::{Unit, describe_gauge, gauge};
use metrics_process::Collector;
use switchboard_runtime::threads;

/// Gauge without a standard name.
const TASKS: &str = "switchboard_process_tasks";

/// Publishes the help texts.
pub(crate) fn describe() {
    Collector::default().describe();
    describe_gauge!(TASKS, Unit::Count, "Unfinished async tasks of the process.");
}

/// Updates the metrics under their standard names, and with the prefix of all other metrics.
pub(crate) fn collect() {
    for prefix in ["", "switchboard_"] {
        Collector::new(prefix).collect();
    }
    gauge!(TASKS).set(threads::alive_tasks() as f64);
}
