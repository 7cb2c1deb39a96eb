//! Gauges whose series come and go, such as one for each member or certificate. They live outside
//! the recorder, which can't remove a series.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::{Arc, LazyLock};

use switchboard_runtime::lock::Lock;

use crate::metric_table;

/// Names and values of the labels of a series.
pub type Labels = Vec<(&'static str, String)>;

/// Series of one gauge, by process.
type ByProcess = BTreeMap<Arc<str>, BTreeMap<Labels, f64>>;

static GAUGES: LazyLock<Lock<BTreeMap<&'static str, ByProcess>>> = LazyLock::new(Lock::default);

/// Replaces all series that a process has of a gauge. Of series with equal labels the smallest
/// value stays: the first end of two certificates with one name.
pub fn replace(
    process: &Arc<str>,
    name: &'static str,
    series: impl IntoIterator<Item = (Labels, f64)>,
) {
    let mut values = BTreeMap::new();
    for (labels, value) in series {
        values
            .entry(labels)
            .and_modify(|known: &mut f64| *known = known.min(value))
            .or_insert(value);
    }

    GAUGES
        .lock()
        .entry(name)
        .or_default()
        .insert(Arc::clone(process), values);
}

/// Series of all processes, in the text format of Prometheus.
pub(crate) fn render() -> String {
    let mut text = String::new();
    for (name, by_process) in &*GAUGES.lock() {
        text.push_str(&metric_table::head(name));
        for (process, series) in by_process {
            for (labels, value) in series {
                let _ = write!(text, "{name}{{process=\"{}\"", escaped(process));
                for (label, value) in labels {
                    let _ = write!(text, ",{label}=\"{}\"", escaped(value));
                }
                let _ = writeln!(text, "}} {value}");
            }
        }
        text.push('\n');
    }
    text
}

/// Value of a label as it stands between its quotes.
pub(crate) fn escaped(value: &str) -> String {
    value
        .replace('\\', "\\\\")
        .replace('"', "\\\"")
        .replace('\n', "\\n")
}
