//! Logs and metrics of the process.
//!
//! Each metric of Switchboard is recorded under its full name, `switchboard_…`. The metrics of the
//! operating system process appear twice: as `switchboard_process_*`, because all names of
//! Switchboard have the prefix, and as `process_*`, because generic dashboards expect these names.
//!
//! A development cluster runs several nodes and gateways in one process, with one recorder. So
//! every metric of a role has a label `process` (see [`process_name`]), and [`render`] shows each
//! listener only the metrics of its own role, without the label.

use std::fmt::Write;
use std::io::{self, IsTerminal};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use metrics::{counter, describe_counter, describe_gauge, describe_histogram, gauge};
use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle};
use tokio_util::sync::CancellationToken;
use tracing_subscriber::EnvFilter;

use crate::process_metrics;

/// Upper bounds of durations in seconds, from a memory read to a stalled disk.
const SECONDS: &[f64] =
    &[0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0];

/// Upper bounds of sizes and counts.
const COUNTS: &[f64] = &[1.0, 4.0, 16.0, 64.0, 256.0, 1024.0, 4096.0, 16_384.0, 65_536.0, 262_144.0, 1_048_576.0];

/// Interval for condensing histograms when no scrape does it.
const UPKEEP: Duration = Duration::from_secs(5);

/// Default log filter. Warnings of openraft are off, because they repeat while a node is away and
/// `raft/` reports the same problems in its own messages.
const QUIET: &str = "info,openraft=error,raft_log=warn,chunked_wal=error,sled=warn";

/// Label that distinguishes the roles of one process.
pub(crate) const PROCESS_LABEL: &str = "process";

static METRICS: OnceLock<PrometheusHandle> = OnceLock::new();

#[derive(Clone, Copy)]
enum Kind {
    Counter,
    Gauge,
    Histogram,
}

/// Descriptions of the metrics.
const METRICS_HELP: &[(Kind, &str, &str)] = {
    use Kind::{Counter, Gauge, Histogram};
    &[
        (Gauge, "switchboard_build_info", "Always 1, with the version as a label."),
        (Gauge, "switchboard_gateway_away_clients", "Detached clients, including ones that resumed elsewhere."),
        (Gauge, "switchboard_gateway_kept_bytes", "Messages in replay buffers."),
        (Counter, "switchboard_gateway_resumes_total", "Returning clients: resumed, or started without replay."),
        (Counter, "switchboard_audit_lost_total", "Requests that the audit log of the directory lacks."),
        (Counter, "switchboard_http_requests_total", "HTTP requests by route and status."),
        (Histogram, "switchboard_http_request_duration_seconds", "Time to answer HTTP requests."),
        (
            Counter,
            "switchboard_limits_exceeded_total",
            "Refused requests and closed clients, by the setting of the limit.",
        ),
        (
            Counter,
            "switchboard_undecodable_frames_total",
            "Frames of other processes that can't be decoded, by stream.",
        ),
        (Gauge, "switchboard_raft_is_leader", "1 on the leader."),
        (Gauge, "switchboard_raft_term", "Term of the group, as this node knows it."),
        (Gauge, "switchboard_raft_commit_index", "Log index up to which entries are known to be committed."),
        (Gauge, "switchboard_raft_applied_index", "Log index up to which the directory has applied: its revision."),
        (Gauge, "switchboard_raft_log_bytes", "Bytes of the log on disk."),
        (Counter, "switchboard_raft_leader_changes_total", "Changes and losses of the leader that this node noticed."),
        (Counter, "switchboard_raft_snapshots_installed_total", "Snapshots received from a leader and installed."),
        (Histogram, "switchboard_raft_proposal_duration_seconds", "Time from proposing a log entry to its outcome."),
        (Histogram, "switchboard_raft_batch_commands", "Commands that share one log entry."),
        (Histogram, "switchboard_raft_fsync_duration_seconds", "Time to write and flush the log."),
        (Histogram, "switchboard_raft_snapshot_duration_seconds", "Time to write a snapshot."),
        (Gauge, "switchboard_disk_free_bytes", "Bytes that are free in the data directory."),
        (Gauge, "switchboard_disk_refusing", "1 while the node refuses changes for lack of disk space."),
        (Gauge, "switchboard_entries", "Live connections in the directory."),
        (Gauge, "switchboard_users_online", "Users with a live connection."),
        (Gauge, "switchboard_sessions", "Live sessions of gateways."),
        (
            Gauge,
            "switchboard_state_hash",
            "First 52 bits of the SHA-256 of the state at switchboard_state_hash_revision.",
        ),
        (Gauge, "switchboard_state_hash_revision", "Revision of switchboard_state_hash. Equal ones have equal hashes."),
        (Gauge, "switchboard_state_bytes", "Memory of the directory's state, estimated."),
        (Counter, "switchboard_ops_total", "Operations that this node proposed, by kind and result."),
        (Counter, "switchboard_takeovers_total", "Takeovers of exclusive connections."),
        (
            Counter,
            "switchboard_session_expirations_total",
            "Sessions that this node ended because their lease ran out.",
        ),
        (Histogram, "switchboard_lease_expiry_lag_seconds", "Time from the end of a lease to the end of its session."),
        (Counter, "switchboard_lease_renewals_total", "Renewals that this node acknowledged."),
        (Gauge, "switchboard_watchers", "Watches that this node serves, and webhooks that it reads changes for."),
        (
            Histogram,
            "switchboard_watch_lag_revisions",
            "Revisions by which a watcher was behind when the node sent changes.",
        ),
        (Gauge, "switchboard_watch_retained_events", "Changes that this node retains for watches and histories."),
        (Gauge, "switchboard_watch_retained_bytes", "Memory of these changes, estimated."),
        (Gauge, "switchboard_watch_oldest_revision", "Earliest revision after which a watch can begin."),
        (Counter, "switchboard_webhook_requests_total", "Requests that this node posted to webhooks, by result."),
        (Counter, "switchboard_webhook_events_total", "Changes that webhooks accepted, or that became dead letters."),
        (Gauge, "switchboard_webhook_waiting_events", "Changes in memory that wait for webhooks."),
        (Gauge, "switchboard_webhooks_failing", "Webhooks that refuse changes at the moment."),
        (
            Counter,
            "switchboard_release_posts_total",
            "Requests to custom gateways that they release connections, by result.",
        ),
        (Counter, "switchboard_session_deaths_total", "Sessions ended early because their gateway had crashed."),
        (Counter, "switchboard_auth_failures_total", "Refused tokens of clients, by reason."),
        (Counter, "switchboard_client_jwks_reads_total", "Loads of the key set for tokens, by result."),
        (Gauge, "switchboard_gateway_draining", "1 while the gateway is draining."),
        (Counter, "switchboard_gateway_sent_away_total", "Clients told to leave."),
        (Gauge, "switchboard_gateway_pending_connections", "Clients that wait for their registration."),
        (Gauge, "switchboard_gateway_topics", "Topics with a subscriber at this gateway."),
        (Gauge, "switchboard_gateway_subscriptions", "Subscriptions of the gateway's clients."),
        (Gauge, "switchboard_gateway_connections", "Client sockets of this gateway."),
        (Counter, "switchboard_gateway_connects_total", "Connection attempts of clients, by result."),
        (Counter, "switchboard_gateway_disconnects_total", "Closed client sockets, by close code."),
        (Histogram, "switchboard_gateway_connect_duration_seconds", "Time from the upgrade to the welcome."),
        (Gauge, "switchboard_gateway_send_queue_bytes", "Bytes that wait for client sockets."),
        (Counter, "switchboard_gateway_slow_consumers_total", "Clients closed because they read too slowly."),
        (
            Counter,
            "switchboard_gateway_dropped_messages_total",
            "Messages dropped because clients close the connection on receiving them.",
        ),
        (Gauge, "switchboard_gateway_lease_remaining_seconds", "Time left of this gateway's lease, by its own clock."),
        (Counter, "switchboard_gateway_self_fenced_total", "Times that this gateway's lease ran out by its own clock."),
        (Counter, "switchboard_upstream_requests_total", "Requests to the upstream, sent or not, by type and result."),
        (Histogram, "switchboard_upstream_request_duration_seconds", "Time for an answer of the upstream, by type."),
        (Gauge, "switchboard_upstream_waiting", "Requests that wait for the upstream."),
        (Counter, "switchboard_cache_lookups_total", "Lookups in the replica, by result."),
        (Gauge, "switchboard_cache_staleness_seconds", "Maximum age of the replica."),
        (Gauge, "switchboard_cache_users", "Users that the replica holds, online or not."),
        (Counter, "switchboard_push_requests_total", "Pushes by route and outcome."),
        (Counter, "switchboard_push_targets_total", "Targets of pushes by status."),
        (Histogram, "switchboard_push_duration_seconds", "Time to answer pushes."),
        (Counter, "switchboard_push_reresolve_total", "Pushes whose targets were resolved again, by reason."),
        (Counter, "switchboard_push_stale_total", "Pushes from an old view, for lack of a majority."),
        (Counter, "switchboard_custom_gateway_misses_total", "Attempts to push that custom gateways did not answer."),
        (Counter, "switchboard_process_cpu_seconds_total", "Processor time of the process."),
        (Gauge, "switchboard_process_open_fds", "Open files and sockets of the process."),
        (Gauge, "switchboard_process_max_fds", "Files and sockets that the process may open."),
        (Gauge, "switchboard_process_resident_memory_bytes", "Resident memory of the process."),
        (Gauge, "switchboard_process_start_time_seconds", "Start of the process, seconds since 1970."),
    ]
};

/// Format of log lines.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum LogFormat {
    /// Text for people.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

/// Packages of the modules that a log filter can name, such as `switchboard::api`.
const PACKAGES: [(&str, &str); 12] = [
    ("api", "api"),
    ("bridge", "bridge"),
    ("client", "client"),
    ("directory", "directory"),
    ("gateway", "gateway"),
    ("net", "runtime::net"),
    ("node", "node"),
    ("peer", "client::peer"),
    ("push", "push"),
    ("signature", "api::signature"),
    ("tokens", "gateway::tokens"),
    ("view", "push::view"),
];

/// Replaces the names of modules in a log filter by those in their packages.
fn by_package(filter: &str) -> String {
    let mut parts = filter.split("switchboard::");
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let end = part.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(part.len());
        match PACKAGES.iter().find(|(module, _)| *module == &part[..end]) {
            Some((_, package)) => text.extend(["switchboard_", package, &part[end..]]),
            None => text.extend(["switchboard::", part]),
        }
    }
    text
}

/// Sends logs to stderr, filtered by `SWITCHBOARD_LOG` (`info`, `switchboard::api=debug,warn`, …).
/// By default, Switchboard logs from `info`, and the log engine only problems. Later calls change
/// nothing.
pub fn init_logs(format: LogFormat) {
    let filter = std::env::var("SWITCHBOARD_LOG")
        .ok()
        .filter(|text| !text.trim().is_empty())
        .and_then(|text| EnvFilter::try_new(by_package(&text)).ok());
    let logs = tracing_subscriber::fmt()
        .with_env_filter(filter.unwrap_or_else(|| EnvFilter::new(QUIET)))
        .with_ansi(io::stderr().is_terminal())
        .with_writer(io::stderr)
        // Reporting a failed write would panic after the terminal was closed.
        .log_internal_errors(false);
    // Fails only if logging is set up already, which is no error.
    let _ = match format {
        LogFormat::Text => logs.try_init(),
        LogFormat::Json => logs.json().flatten_event(true).try_init(),
    };
}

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
        for &(kind, name, help) in METRICS_HELP {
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
    while stop.run_until_cancelled(tokio::time::sleep(UPKEEP)).await.is_some() {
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
    counter!("switchboard_limits_exceeded_total", PROCESS_LABEL => Arc::clone(process), "limit" => limit).increment(1);
}

/// Records the end of a certificate, in seconds since 1970. `name` is its first host name or URI.
pub fn certificate_expiry(process: &Arc<str>, name: &str, until_s: u64) {
    #[expect(clippy::cast_precision_loss, reason = "a time in seconds has far fewer digits")]
    let until = until_s as f64;
    let labels =
        [metrics::Label::new(PROCESS_LABEL, Arc::clone(process)), metrics::Label::new("certificate", name.to_owned())];
    gauge!("switchboard_certificate_expiry_timestamp_seconds", labels.iter()).set(until);
}

/// Records that the directory has not stored an audit record.
pub fn audit_lost(process: &Arc<str>) {
    counter!("switchboard_audit_lost_total", PROCESS_LABEL => Arc::clone(process)).increment(1);
}

/// Metrics of `process`, and those without a role, in the text format of Prometheus. Empty before
/// [`install_metrics`].
pub fn render(process: &str) -> String {
    let Some(handle) = METRICS.get() else { return String::new() };
    process_metrics::collect();
    own_part(&handle.render(), process)
}

/// Removes the samples of other processes, and the label from the remaining ones. The comments of a
/// metric without samples are removed, too.
fn own_part(text: &str, process: &str) -> String {
    let mut own = String::with_capacity(text.len());
    let mut comments = String::new();
    let label = format!("{PROCESS_LABEL}=\"{}\"", process.replace('\\', "\\\\").replace('"', "\\\""));
    let any_label = format!("{PROCESS_LABEL}=\"");
    for line in text.lines() {
        if line.is_empty() {
            comments.clear();
        } else if line.starts_with('#') {
            let _ = writeln!(comments, "{line}");
        } else if let Some(sample) = own_sample(line, &label, &any_label) {
            own.push_str(&std::mem::take(&mut comments));
            let _ = writeln!(own, "{sample}");
        }
    }
    own
}

fn own_sample(line: &str, label: &str, any_label: &str) -> Option<String> {
    let begins = |at: usize| matches!(line.as_bytes().get(at.wrapping_sub(1)), Some(b'{' | b','));
    let Some(at) = line.match_indices(any_label).map(|(at, _)| at).find(|at| begins(*at)) else {
        return Some(line.to_owned());
    };
    let rest = line[at..].strip_prefix(label)?;
    Some(match (line.as_bytes()[at - 1], rest.strip_prefix(','), rest.strip_prefix('}')) {
        (_, Some(more), _) => format!("{}{more}", &line[..at]),
        (b'{', None, Some(value)) => format!("{}{value}", &line[..at - 1]),
        _ => format!("{}{rest}", &line[..at - 1]),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request_metrics::RequestMetrics;

    #[test]
    fn log_filters_name_modules_whatever_package_they_are_in() {
        let filter =
            "switchboard::api=debug,switchboard::net::http=trace,switchboard::roles=info,switchboard=warn,info";
        let meant =
            "switchboard_api=debug,switchboard_runtime::net::http=trace,switchboard::roles=info,switchboard=warn,info";
        assert_eq!(by_package(filter), meant);
    }

    #[test]
    fn a_listener_shows_its_own_part_without_the_label() {
        let text = "# TYPE a counter\na{process=\"gateway/g\",code=\"200\"} 1\na{process=\"directory/1\"} 2\n\n\
                    # TYPE b gauge\nb{process=\"directory/1\"} 3\n\n# TYPE c gauge\nc 4\nc{x=\"1\",process=\"gateway/g\"} 5\nd{process=\"gateway/g\"} 6\n";
        let expected = "# TYPE a counter\na{code=\"200\"} 1\n# TYPE c gauge\nc 4\nc{x=\"1\"} 5\nd 6\n";
        assert_eq!(own_part(text, "gateway/g"), expected);
    }

    #[test]
    fn what_is_recorded_is_rendered_under_our_prefix() {
        install_metrics();
        install_metrics();
        let process = process_name("gateway", "telemetry-test");
        RequestMetrics::new(Arc::clone(&process)).http_request("/v1/info", 200, Duration::from_millis(3));
        let text = render(&process);
        assert!(text.contains("switchboard_http_requests_total{route=\"/v1/info\",code=\"200\"} 1"), "{text}");
        assert!(
            text.contains("switchboard_http_request_duration_seconds_bucket{route=\"/v1/info\",le=\"0.005\"} 1"),
            "{text}"
        );
        assert!(text.contains("switchboard_build_info{version="), "{text}");
        assert!(text.contains("\nprocess_threads ") && text.contains("\nswitchboard_process_threads "), "{text}");
        assert!(!render("gateway/another").contains("route=\"/v1/info\""));
    }
}
