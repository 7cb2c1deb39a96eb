//! Metrics of a directory node that are sampled every second rather than counted at the event.

use std::sync::Arc;
use std::time::Duration;

use metrics::{counter, gauge, histogram};
use switchboard_api::app_metrics;
use switchboard_directory::{Apps, Directory};
use switchboard_raft::{Counters, DURATION_BOUNDS, Durations, Raft, Role};
use switchboard_runtime::clock;

use crate::changes::hub::WatchHub;
use crate::log::replicated::ReplicatedDirectory;

/// Sampling interval.
const EVERY: Duration = Duration::from_secs(1);

/// Keeps the metrics up to date.
pub(super) async fn keep(raft: Raft, state: Arc<ReplicatedDirectory>, hub: Arc<WatchHub>, process: Arc<str>) {
    let mut before = Counters::default();
    let mut apps = Apps::default();
    loop {
        let status = raft.status();
        let set = |name: &'static str, value: f64| gauge!(name, "process" => Arc::clone(&process)).set(value);
        set("switchboard_raft_is_leader", f64::from(u8::from(status.role == Role::Leader)));
        set("switchboard_raft_term", status.term as f64);
        set("switchboard_raft_commit_index", status.committed.unwrap_or(0) as f64);
        set("switchboard_raft_applied_index", status.applied as f64);
        {
            let directory = state.read();
            let stats = directory.stats();
            set("switchboard_entries", stats.connections as f64);
            set("switchboard_users_online", stats.users as f64);
            set("switchboard_sessions", stats.sessions as f64);
            set("switchboard_state_bytes", directory.state_bytes() as f64);
            let failing = directory.webhooks().filter(|(_, known)| known.report.failing.is_some()).count();
            set("switchboard_webhooks_failing", failing as f64);
        }
        apps = count_apps(&state.frozen(), &apps, &process);
        let space = raft.space();
        set("switchboard_disk_free_bytes", space.free as f64);
        set("switchboard_disk_refusing", f64::from(u8::from(space.short)));
        let now = raft.counters();
        set("switchboard_raft_log_bytes", now.log_bytes as f64);
        counter!("switchboard_raft_leader_changes_total", "process" => Arc::clone(&process))
            .absolute(now.leader_changes);
        counter!("switchboard_raft_snapshots_installed_total", "process" => Arc::clone(&process))
            .absolute(now.snapshots_installed.count);
        counter!("switchboard_undecodable_frames_total", "process" => Arc::clone(&process), "stream" => "raft")
            .absolute(now.undecodable_frames);
        record("switchboard_raft_fsync_duration_seconds", &before.fsyncs, &now.fsyncs, &process);
        record("switchboard_raft_snapshot_duration_seconds", &before.snapshots_built, &now.snapshots_built, &process);
        before = now;
        let retained = hub.retained();
        set("switchboard_watch_retained_events", retained.events as f64);
        set("switchboard_watch_retained_bytes", retained.bytes as f64);
        set("switchboard_watch_oldest_revision", retained.floor as f64);
        clock::tick(EVERY).await;
    }
}

/// Sets the connections of each app, and drops the series of removed ones. Returns the apps.
fn count_apps(directory: &Directory, before: &Apps, process: &Arc<str>) -> Apps {
    let apps = directory.apps();
    let is_the_same =
        |id: &str| apps.get(id).is_some_and(|app| before.get(id).is_none_or(|former| app.continues(former)));
    app_metrics::retain(process, is_the_same);
    for app in apps.iter() {
        app_metrics::connections(process, &app.id, directory.stats_of(Some(&app.id)).connections);
    }
    apps.clone()
}

/// Adds the durations since the last sample, each as the upper bound of its bucket.
fn record(name: &'static str, before: &Durations, now: &Durations, process: &Arc<str>) {
    let histogram = histogram!(name, "process" => Arc::clone(process));
    for (bucket, (before, now)) in before.buckets.iter().zip(&now.buckets).enumerate() {
        let bound = DURATION_BOUNDS.get(bucket).or(DURATION_BOUNDS.last()).expect("there are bounds");
        histogram.record_many(*bound, usize::try_from(now - before).unwrap_or(usize::MAX));
    }
}
