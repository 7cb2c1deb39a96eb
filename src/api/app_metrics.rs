//! Metrics with the label `app`. They live outside the recorder, which can't remove the series of a
//! removed app.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::{Arc, LazyLock};

use switchboard_directory::Apps;
use switchboard_runtime::lock::Lock;

use crate::{gauge_sets, metric_table};

const CONNECTIONS: &str = "switchboard_app_connections";
const EVENTS: &str = "switchboard_app_events_total";
const WEBHOOK_EVENTS: &str = "switchboard_app_webhook_events_total";

/// Name and value of the label beside `app`, if any.
type Label = Option<(&'static str, &'static str)>;

/// Values of one process, by app and series.
type Series = BTreeMap<Arc<str>, BTreeMap<(&'static str, Label), u64>>;

static BY_PROCESS: LazyLock<Lock<BTreeMap<Arc<str>, Series>>> = LazyLock::new(Lock::default);

fn update(
    process: &Arc<str>,
    app: &Arc<str>,
    series: (&'static str, Label),
    new_value: impl FnOnce(u64) -> u64,
) {
    let mut all = BY_PROCESS.lock();
    let value = all
        .entry(Arc::clone(process))
        .or_default()
        .entry(Arc::clone(app))
        .or_default()
        .entry(series)
        .or_default();
    *value = new_value(*value);
}

/// Sets the number of connections.
pub fn connections(process: &Arc<str>, app: &Arc<str>, count: u64) {
    update(process, app, (CONNECTIONS, None), |_| count);
}

/// Counts accepted events of a service or client.
pub fn events(process: &Arc<str>, app: &Arc<str>, source: &'static str, count: usize) {
    let series = (EVENTS, Some(("source", source)));
    update(process, app, series, |sum| sum + count as u64);
}

/// Counts events for webhooks.
pub(crate) fn webhook_events(
    process: &Arc<str>,
    app: &Arc<str>,
    result: &'static str,
    count: usize,
) {
    let series = (WEBHOOK_EVENTS, Some(("result", result)));
    update(process, app, series, |sum| sum + count as u64);
}

/// Removes the series of the apps for which `stays` is false.
pub fn retain(process: &str, stays: impl Fn(&str) -> bool) {
    if let Some(series) = BY_PROCESS.lock().get_mut(process) {
        series.retain(|app, _| stays(app));
    }
}

/// Removes the series of removed apps, and starts the counters of webhooks at 0. Other counters
/// begin with their first event, so that thousands of idle apps cost no series.
pub(crate) fn follow(process: &Arc<str>, apps: &Apps) {
    retain(process, |app| apps.get(app).is_some());

    for app in apps.iter().filter(|app| !app.webhooks.is_empty()) {
        for result in ["delivered", "failed", "dropped"] {
            webhook_events(process, &app.id, result, 0);
        }
    }
}

/// Series of all processes, in the text format of Prometheus. Ids of apps need no escaping.
pub(crate) fn render() -> String {
    let all = BY_PROCESS.lock().clone();
    let mut text = String::new();

    for name in [CONNECTIONS, EVENTS, WEBHOOK_EVENTS] {
        text.push_str(&metric_table::head(name));
        for (process, series) in &all {
            let process = gauge_sets::escaped(process);
            for (app, values) in series {
                for ((_, label), value) in values.iter().filter(|((metric, _), _)| *metric == name)
                {
                    let label = label
                        .map(|(name, value)| format!(",{name}=\"{value}\""))
                        .unwrap_or_default();
                    let _ = writeln!(
                        text,
                        "{name}{{process=\"{process}\",app=\"{app}\"{label}}} {value}"
                    );
                }
            }
        }
        text.push('\n');
    }

    text
}
