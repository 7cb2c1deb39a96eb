//! Metrics of the process.
//!
//! Each metric of Switchboard is recorded under its full name, `switchboard_…`, and has an entry in
//! `metric_table`. The metrics of the operating system process appear twice: as
//! `switchboard_process_*`, because all names of Switchboard have the prefix, and as `process_*`,
//! because generic dashboards expect these names.
//!
//! A development cluster runs several nodes and gateways in one process, with one recorder. So
//! every metric of a role has a label `process` (see [`process_name`]), and [`render`] shows each
//! listener only the metrics of its own role, without the label.

use std::fmt::Write;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use metrics::{Label, counter, describe_counter, describe_gauge, describe_histogram, gauge};
use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle};
use switchboard_runtime::log_queue;
use tokio_util::sync::CancellationToken;

use crate::metric_table::{self, Kind, Metric};
use crate::{app_metrics, gauge_sets, process_metrics};

/// Upper bounds of durations in seconds, from a memory read to a stalled disk.
const SECONDS: &[f64] = &[
    0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5,
    5.0, 10.0, 30.0,
];

/// Upper bounds of sizes and counts.
const COUNTS: &[f64] = &[
    1.0,
    4.0,
    16.0,
    64.0,
    256.0,
    1024.0,
    4096.0,
    16_384.0,
    65_536.0,
    262_144.0,
    1_048_576.0,
];

/// Interval for condensing histograms when no scrape does it.
const UPKEEP: Duration = Duration::from_secs(5);

/// Label that distinguishes the roles of one process.
pub(crate) const PROCESS_LABEL: &str = "process";

/// Values of the label `credential`.
const CREDENTIALS: [&str; 5] = [
    "cluster_secret",
    "peer",
    "listener",
    "client_token",
    "upstream",
];

static METRICS: OnceLock<PrometheusHandle> = OnceLock::new();

/// Whether every listener shows the metrics of all roles.
static SHOWS_ALL_ROLES: AtomicBool = AtomicBool::new(false);

/// Starts recording metrics, once per process. Later calls change nothing.
///
/// # Panics
/// If another metrics recorder was installed in this process, which only a program that embeds this
/// library could do.
pub fn install_metrics() {
    METRICS.get_or_init(|| {
        let handle = PrometheusBuilder::new()
            .set_buckets_for_metric(Matcher::Suffix("_seconds".into()), SECONDS)
            .and_then(|builder| builder.set_buckets(COUNTS))
            .expect("the bounds are not empty")
            .install_recorder()
            .expect("no other recorder is installed");

        process_metrics::describe();
        for &Metric {
            kind, name, help, ..
        } in metric_table::METRICS
        {
            match kind {
                Kind::Counter => describe_counter!(name, help),
                Kind::Gauge => describe_gauge!(name, help),
                Kind::Histogram => describe_histogram!(name, help),
            }
        }

        gauge!("switchboard_build_info", "version" => env!("CARGO_PKG_VERSION")).set(1.0);
        handle
    });
}

/// Condenses histograms periodically until `stop`, so that they stay small without scrapes. Run it
/// once per process.
pub async fn upkeep(stop: CancellationToken) {
    while stop
        .run_until_cancelled(tokio::time::sleep(UPKEEP))
        .await
        .is_some()
    {
        if let Some(handle) = METRICS.get() {
            handle.run_upkeep();
        }
    }
}

/// Value of the label `process` for a role:
/// `counter!("switchboard_…", "process" => process.clone())`.
pub fn process_name(role: &str, id: &str) -> Arc<str> {
    format!("{role}/{id}").into()
}

/// Records a refusal or a close caused by a limit. `limit` is the name of its setting.
pub fn limit_exceeded(process: &Arc<str>, limit: &'static str) {
    let label = Arc::clone(process);
    counter!("switchboard_limits_exceeded_total", PROCESS_LABEL => label, "limit" => limit)
        .increment(1);
}

/// Records a caller that the peer listener has refused with this error. A caller that leaves or
/// stays silent, as a probe of the port does, was not refused.
pub fn peer_refused(process: &Arc<str>, error: &io::Error) {
    let reason = match error.kind() {
        io::ErrorKind::PermissionDenied => "denied",
        io::ErrorKind::InvalidData => "protocol",
        io::ErrorKind::QuotaExceeded => "limit",
        _ => return,
    };
    let label = Arc::clone(process);
    counter!("switchboard_peers_refused_total", PROCESS_LABEL => label, "reason" => reason)
        .increment(1);
}

/// Records whether a process is ready, and the name and id of its cluster as far as it knows them.
/// Alerts find the processes of one cluster by these labels.
pub fn process_state(process: &Arc<str>, is_ready: bool, cluster: &str, cluster_id: Option<u64>) {
    gauge!("switchboard_ready", PROCESS_LABEL => Arc::clone(process)).set(u8::from(is_ready));

    let (role, name) = process.split_once('/').unwrap_or_default();
    let labels = vec![
        ("role", role.to_owned()),
        ("name", name.to_owned()),
        ("switchboard_cluster", cluster.to_owned()),
        (
            "switchboard_cluster_id",
            cluster_id
                .map(switchboard_wire::http::cluster_id)
                .unwrap_or_default(),
        ),
    ];
    gauge_sets::replace(process, "switchboard_process_info", [(labels, 1.0)]);
}

/// Records that a process has read the files of its credentials, and which of these have `failed`.
pub fn credentials_read(process: &Arc<str>, failed: &[&str]) {
    for credential in CREDENTIALS {
        let labels = [
            Label::new(PROCESS_LABEL, Arc::clone(process)),
            Label::new("credential", credential),
        ];
        let failures = u8::from(failed.contains(&credential));
        gauge!("switchboard_credentials_reload_failing", labels.iter()).set(failures);
        counter!(
            "switchboard_credentials_reload_failures_total",
            labels.iter()
        )
        .increment(failures.into());
    }
}

/// Records that the directory has not stored an audit record.
pub fn audit_lost(process: &Arc<str>) {
    counter!("switchboard_audit_lost_total", PROCESS_LABEL => Arc::clone(process)).increment(1);
}

/// Makes every listener of this program show the metrics of all its roles, each with the label
/// `process`.
pub fn show_all_roles() {
    SHOWS_ALL_ROLES.store(true, Ordering::Relaxed);
}

/// Metrics of `process`, and those without a role, in the text format of Prometheus. Empty before
/// [`install_metrics`].
pub fn render(process: &str) -> String {
    let Some(handle) = METRICS.get() else {
        return String::new();
    };

    process_metrics::collect();
    counter!("switchboard_log_lines_dropped_total").absolute(log_queue::dropped());
    let all = [handle.render(), gauge_sets::render(), app_metrics::render()].concat();
    let shows_all = SHOWS_ALL_ROLES.load(Ordering::Relaxed);
    own_part(&all, (!shows_all).then_some(process))
}

/// Creates the counters of a role at 0. Counters that exist keep their values.
pub fn start_counters(process: &Arc<str>) {
    let (role, _) = process.split_once('/').unwrap_or_default();
    for metric in metric_table::METRICS {
        for mut labels in metric.first_series(role) {
            if metric.has_process {
                labels.insert(0, Label::new(PROCESS_LABEL, Arc::clone(process)));
            }
            counter!(metric.name, labels).increment(0);
        }
    }
}

/// Removes the samples of other processes, and the label from the remaining ones. Without a
/// `process`, all samples stay as they are. The comments of a metric without samples are removed.
fn own_part(text: &str, process: Option<&str>) -> String {
    let mut own = String::with_capacity(text.len());
    let mut comments = String::new();
    let label =
        process.map(|process| format!("{PROCESS_LABEL}=\"{}\"", gauge_sets::escaped(process)));
    let any_label = format!("{PROCESS_LABEL}=\"");

    for line in text.lines() {
        if line.is_empty() {
            comments.clear();
        } else if line.starts_with('#') {
            let _ = writeln!(comments, "{line}");
        } else if let Some(sample) = own_sample(line, label.as_deref(), &any_label) {
            own.push_str(&std::mem::take(&mut comments));
            let _ = writeln!(own, "{sample}");
        }
    }
    own
}

/// Sample without the `label` of this process; `None` if it belongs to another process.
fn own_sample(line: &str, label: Option<&str>, any_label: &str) -> Option<String> {
    let begins = |at: usize| matches!(line.as_bytes().get(at.wrapping_sub(1)), Some(b'{' | b','));
    let found = line
        .match_indices(any_label)
        .map(|(at, _)| at)
        .find(|at| begins(*at));
    let Some((at, label)) = found.zip(label) else {
        return Some(line.to_owned());
    };

    let rest = line[at..].strip_prefix(label)?;
    let is_first = line.as_bytes()[at - 1] == b'{';
    let sample = if let Some(further_labels) = rest.strip_prefix(',') {
        format!("{}{further_labels}", &line[..at])
    } else if is_first && let Some(value) = rest.strip_prefix('}') {
        // The only label takes its braces along.
        format!("{}{value}", &line[..at - 1])
    } else {
        format!("{}{rest}", &line[..at - 1])
    };
    Some(sample)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request_metrics::RequestMetrics;

    #[test]
    fn a_listener_shows_its_own_part_without_the_label() {
        let text = "# TYPE a counter\na{process=\"gateway/g\",code=\"200\"} 1\na{process=\"directory/1\"} 2\n\n\
                    # TYPE b gauge\nb{process=\"directory/1\"} 3\n\n# TYPE c gauge\nc 4\nc{x=\"1\",process=\"gateway/g\"} 5\nd{process=\"gateway/g\"} 6\n";
        let expected =
            "# TYPE a counter\na{code=\"200\"} 1\n# TYPE c gauge\nc 4\nc{x=\"1\"} 5\nd 6\n";
        assert_eq!(own_part(text, Some("gateway/g")), expected);
        assert_eq!(own_part(text, None), text.replace("\n\n", "\n"));
    }

    #[test]
    fn a_set_of_gauges_keeps_only_its_latest_series() {
        const NAME: &str = "switchboard_certificate_expiry_timestamp_seconds";
        install_metrics();
        let process = process_name("gateway", "sets-test");
        let series = |name: &str, value| (vec![("certificate", name.to_owned())], value);
        gauge_sets::replace(&process, NAME, [series("former", 1.0)]);
        gauge_sets::replace(
            &process,
            NAME,
            [series("CN=a\\,\"b\"\n", 2.0), series("CN=a\\,\"b\"\n", 3.0)],
        );
        let text = render(&process);
        let samples: Vec<_> = text
            .lines()
            .filter_map(|line| line.strip_prefix(NAME))
            .collect();
        assert_eq!(samples, [r#"{certificate="CN=a\\,\"b\"\n"} 2"#]);
        gauge_sets::replace(&process, NAME, []);
        assert!(!render(&process).contains(NAME));
    }

    #[test]
    fn what_is_recorded_is_rendered_under_our_prefix() {
        install_metrics();
        install_metrics();
        let process = process_name("gateway", "telemetry-test");
        RequestMetrics::new(Arc::clone(&process)).http_request(
            "/v1/info",
            200,
            Duration::from_millis(3),
        );
        let text = render(&process);
        assert!(
            text.contains("switchboard_http_requests_total{route=\"/v1/info\",code=\"200\"} 1"),
            "{text}"
        );
        assert!(
            text.contains("switchboard_http_request_duration_seconds_bucket{route=\"/v1/info\",le=\"0.005\"} 1"),
            "{text}"
        );
        assert!(text.contains("switchboard_build_info{version="), "{text}");
        assert!(
            text.contains("\nprocess_threads ") && text.contains("\nswitchboard_process_threads "),
            "{text}"
        );
        assert!(!render("gateway/another").contains("route=\"/v1/info\""));
    }
}
