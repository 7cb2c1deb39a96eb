//! Metrics with the label `app`. They live outside the recorder, which can't remove the series of a
//! removed app.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::{Arc, LazyLock};

use switchboard_directory::Apps;
use switchboard_runtime::lock::Lock;

/// Name, type and help of a metric.
type Metric = (&'static str, &'static str, &'static str);

const CONNECTIONS: Metric = ("switchboard_app_connections", "gauge", "Connections of an app in the cluster.");
const EVENTS: Metric =
    ("switchboard_app_events_total", "counter", "Accepted events of the Pusher protocol, by app and source.");
const WEBHOOK_EVENTS: Metric =
    ("switchboard_app_webhook_events_total", "counter", "Events for the webhooks of an app, by result.");

/// Name and value of the label beside `app`, if any.
type Label = Option<(&'static str, &'static str)>;

/// Values of one process, by app and series.
type Series = BTreeMap<Arc<str>, BTreeMap<(&'static str, Label), u64>>;

static BY_PROCESS: LazyLock<Lock<BTreeMap<Arc<str>, Series>>> = LazyLock::new(Lock::default);

fn change(process: &Arc<str>, app: &Arc<str>, series: (&'static str, Label), to: impl FnOnce(u64) -> u64) {
    let mut all = BY_PROCESS.lock();
    let value =
        all.entry(Arc::clone(process)).or_default().entry(Arc::clone(app)).or_default().entry(series).or_default();
    *value = to(*value);
}

/// Sets the number of connections.
pub fn connections(process: &Arc<str>, app: &Arc<str>, count: u64) {
    change(process, app, (CONNECTIONS.0, None), |_| count);
}

/// Counts accepted events of a service or client.
pub fn events(process: &Arc<str>, app: &Arc<str>, source: &'static str, count: usize) {
    change(process, app, (EVENTS.0, Some(("source", source))), |sum| sum + count as u64);
}

/// Counts events for webhooks.
pub(crate) fn webhook_events(process: &Arc<str>, app: &Arc<str>, result: &'static str, count: usize) {
    change(process, app, (WEBHOOK_EVENTS.0, Some(("result", result))), |sum| sum + count as u64);
}

/// Removes the series of the apps for which `stays` is false.
pub fn retain(process: &str, stays: impl Fn(&str) -> bool) {
    if let Some(series) = BY_PROCESS.lock().get_mut(process) {
        series.retain(|app, _| stays(app));
    }
}

/// Series of these apps, in the text format of Prometheus. Ids of apps need no escaping.
pub(crate) fn render(process: &str, apps: &Apps) -> String {
    retain(process, |app| apps.get(app).is_some());
    let (series, mut text) = (BY_PROCESS.lock().get(process).cloned().unwrap_or_default(), String::new());
    for (name, kind, help) in [CONNECTIONS, EVENTS, WEBHOOK_EVENTS] {
        let mut head = format!("# HELP {name} {help}\n# TYPE {name} {kind}\n");
        for (app, values) in &series {
            for ((_, label), value) in values.iter().filter(|((metric, _), _)| *metric == name) {
                let label = label.map(|(name, value)| format!(",{name}=\"{value}\"")).unwrap_or_default();
                let _ = writeln!(text, "{}{name}{{app=\"{app}\"{label}}} {value}", std::mem::take(&mut head));
            }
        }
    }
    text
}
