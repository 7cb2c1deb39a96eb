//! Table of all metrics: their help texts, and the series that exist from the start.
//!
//! `increase()` of Prometheus misses the first event of a counter that appears with that event. So
//! each counter names its roles and the values of its labels here, and begins at 0 with these.

use metrics::Label;

/// Type of a metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Counter,
    Gauge,
    Histogram,
}

/// Roles of processes, as in the label `process`.
type Roles = &'static [&'static str];

const NODE: Roles = &["directory"];
const GATEWAY: Roles = &["gateway"];
const BRIDGE: Roles = &["bridge"];
const SERVERS: Roles = &["directory", "gateway"];
const ALL: Roles = &["directory", "gateway", "bridge"];
/// For a counter that begins with its subject, such as an app or a schedule of backups.
const WITH_ITS_SUBJECT: Roles = &[];

/// Description of a metric.
#[derive(Debug)]
pub(crate) struct Metric {
    pub(crate) kind: Kind,
    pub(crate) name: &'static str,
    pub(crate) help: &'static str,
    /// Whether the code records the metric with the label `process`.
    pub(crate) has_process: bool,
    /// Roles that have the series of `labels` from their start.
    roles: Roles,
    /// Sets of labels, in the order in which the code records them. `a=1|2 b=3` stands for the
    /// series `a=1 b=3` and `a=2 b=3`.
    labels: &'static [&'static str],
}

const fn counter(roles: Roles, name: &'static str, help: &'static str) -> Metric {
    Metric {
        kind: Kind::Counter,
        name,
        help,
        has_process: true,
        roles,
        labels: &[""],
    }
}

const fn gauge(name: &'static str, help: &'static str) -> Metric {
    Metric {
        kind: Kind::Gauge,
        ..counter(&[], name, help)
    }
}

const fn histogram(name: &'static str, help: &'static str) -> Metric {
    Metric {
        kind: Kind::Histogram,
        ..counter(&[], name, help)
    }
}

impl Metric {
    const fn by(self, labels: &'static [&'static str]) -> Self {
        Self { labels, ..self }
    }

    const fn without_process(self) -> Self {
        Self {
            has_process: false,
            ..self
        }
    }

    /// Labels of each series that a process of this role has from its start.
    pub(crate) fn first_series(&self, role: &str) -> Vec<Vec<Label>> {
        let patterns = if self.roles.contains(&role) {
            self.labels
        } else {
            &[]
        };
        patterns.iter().copied().flat_map(expand).collect()
    }
}

/// All combinations of the values in a pattern of labels.
fn expand(pattern: &'static str) -> Vec<Vec<Label>> {
    let mut series: Vec<Vec<Label>> = vec![Vec::new()];
    for label in pattern.split_whitespace() {
        let (name, values) = label
            .split_once('=')
            .expect("a pattern consists of NAME=VALUES");

        let mut extended = Vec::new();
        for value in values.split('|') {
            for labels in &series {
                extended.push([&labels[..], &[Label::new(name, value)]].concat());
            }
        }
        series = extended;
    }
    series
}

/// The comments that precede the samples of a metric in the text format of Prometheus.
///
/// # Panics
/// If the table lacks the metric.
pub(crate) fn head(name: &str) -> String {
    let metric = METRICS
        .iter()
        .find(|metric| metric.name == name)
        .expect("every metric is in the table");
    let kind = match metric.kind {
        Kind::Counter => "counter",
        Kind::Gauge => "gauge",
        Kind::Histogram => "histogram",
    };
    format!("# HELP {name} {}\n# TYPE {name} {kind}\n", metric.help)
}

/// All metrics with the prefix of Switchboard.
#[rustfmt::skip]
pub(crate) const METRICS: &[Metric] = &[
    // Processes
    gauge("switchboard_build_info", "Always 1, with the version as a label."),
    gauge("switchboard_process_info", "Always 1, with role, name and cluster of the process as labels."),
    gauge("switchboard_ready", "1 while /readyz answers 200."),
    counter(ALL, "switchboard_process_cpu_seconds_total", "Processor time of the process.").without_process(),
    gauge("switchboard_process_open_fds", "Open files and sockets of the process."),
    gauge("switchboard_process_max_fds", "Files and sockets that the process may open."),
    gauge("switchboard_process_resident_memory_bytes", "Resident memory of the process."),
    gauge("switchboard_process_virtual_memory_bytes", "Virtual memory of the process."),
    gauge("switchboard_process_virtual_memory_max_bytes", "Limit of the virtual memory of the process; 0 for none."),
    gauge("switchboard_process_start_time_seconds", "Start of the process, seconds since 1970."),
    gauge("switchboard_process_threads", "Threads of the process."),
    gauge("switchboard_process_tasks", "Unfinished async tasks of the process."),

    // Requests and streams
    counter(SERVERS, "switchboard_http_requests_total", "HTTP requests by route and status.")
        .by(&["route=/metrics code=200"]),
    histogram("switchboard_http_request_duration_seconds", "Time to answer HTTP requests."),
    counter(ALL, "switchboard_log_lines_dropped_total", "Log lines that were dropped, because the reader of the log was too slow.").without_process(),
    counter(SERVERS, "switchboard_audit_lost_total", "Requests that the audit log of the directory lacks."),
    counter(ALL, "switchboard_limits_exceeded_total", "Refused requests and closed clients, by the setting of the limit.")
        .by(&[
            "limit=api_connections_max|handshake_timeout|header_bytes_max|uri_bytes|body_bytes|bodies_bytes_max",
            "limit=batch_ops_max|leader_requests_max|list_entries|lookup_users_max|rate_per_second|watches_max",
            "limit=push_bytes_max|push_items_max|push_users_max|open_calls|open_pushes",
            "limit=connections_max|connections_per_address_max|handshakes_max|connect_timeout|max",
            "limit=frame_bytes_max|messages_per_second|outbox|pong_timeout|subscriptions_max",
            "limit=publish_bytes|publish_rate|open_publishes|memberships_max",
        ]),
    counter(SERVERS, "switchboard_undecodable_frames_total", "Frames of other processes that can't be decoded, by stream.")
        .by(&["stream=hello|control|watch|link|queries"])
        .without_process(),
    counter(SERVERS, "switchboard_peers_refused_total", "Callers that the peer listener refused, by reason.")
        .by(&["reason=denied|protocol|limit"]),

    // Credentials
    gauge("switchboard_certificate_expiry_timestamp_seconds", "End of a certificate in use, seconds since 1970."),
    gauge("switchboard_authority_expiry_timestamp_seconds", "End of an authority or intermediate certificate, seconds since 1970."),
    gauge("switchboard_key_expiry_timestamp_seconds", "End of a key of a service, seconds since 1970. On the leader."),
    gauge("switchboard_key_lifetime_seconds", "Time from the creation of a key of a service to its end. On the leader."),
    gauge("switchboard_cluster_secrets_checksum", "16 bits derived from the cluster secrets and their order."),
    gauge("switchboard_credentials_reload_failing", "1 while the files of a credential can't be used, and the former ones stay."),
    counter(SERVERS, "switchboard_credentials_reload_failures_total", "Failed attempts to read the files of a credential again.")
        .by(&["credential=cluster_secret|peer|listener|client_token|upstream"]),
    gauge("switchboard_app_secrets_unreadable", "Apps whose secret no cluster secret of this node decrypts."),

    // The log and its group
    gauge("switchboard_raft_is_leader", "1 on the leader."),
    gauge("switchboard_raft_has_quorum", "1 while a majority has confirmed the state of this node within 2 s."),
    gauge("switchboard_raft_voters", "Voters of the group, as this node knows them."),
    gauge("switchboard_raft_failures_tolerated", "Further voters that may fail without a loss of the majority. On the leader."),
    gauge("switchboard_raft_member_answering", "1 if the member has answered within three heartbeats. On the leader."),
    gauge("switchboard_raft_stalled", "1 while the disk, the apply loop or the threads for requests of this node stand still."),
    gauge("switchboard_raft_member_stalled", "1 if the member answers, but makes no progress. On the leader."),
    gauge("switchboard_raft_member_lag_entries", "Committed entries that the log of the member lacks. On the leader."),
    gauge("switchboard_raft_member_loading", "1 while the member loads its state. On the leader."),
    gauge("switchboard_raft_loading", "1 while this node loads its state: it stores entries and votes, but neither serves nor leads."),
    gauge("switchboard_raft_load_read_bytes", "Bytes of the snapshot that the running load has read."),
    gauge("switchboard_raft_load_applied_entries", "Log entries that the running load has applied."),
    gauge("switchboard_raft_term", "Term of the group, as this node knows it."),
    gauge("switchboard_raft_commit_index", "Log index up to which entries are known to be committed."),
    gauge("switchboard_raft_applied_index", "Log index up to which the directory has applied: its revision."),
    gauge("switchboard_raft_log_bytes", "Bytes of the log on disk."),
    counter(NODE, "switchboard_raft_leader_changes_total", "Changes and losses of the leader that this node noticed."),
    counter(NODE, "switchboard_raft_snapshots_installed_total", "Snapshots received from a leader and installed."),
    histogram("switchboard_raft_proposal_duration_seconds", "Time from proposing a log entry to its outcome."),
    histogram("switchboard_raft_batch_commands", "Commands that share one log entry."),
    histogram("switchboard_raft_fsync_duration_seconds", "Time to write and flush the log."),
    histogram("switchboard_raft_snapshot_duration_seconds", "Time to write a snapshot."),
    gauge("switchboard_raft_snapshot_timestamp_seconds", "Time at which this node stored its snapshot, seconds since 1970."),
    gauge("switchboard_disk_free_bytes", "Bytes that are free in the data directory."),
    gauge("switchboard_disk_refusing", "1 while the node refuses changes for lack of disk space."),
    gauge("switchboard_backup_last_success_timestamp_seconds", "Time of the newest backup in --backup-dir, seconds since 1970."),
    gauge("switchboard_backup_interval_seconds", "Value of --backup-every."),
    counter(WITH_ITS_SUBJECT, "switchboard_backup_failures_total", "Scheduled backups that failed."),

    // The directory
    gauge("switchboard_entries", "Live connections in the directory."),
    gauge("switchboard_users_online", "Users with a live connection."),
    gauge("switchboard_memberships", "Pairs of topic and member under member rules, in all apps."),
    gauge("switchboard_sessions", "Live sessions of gateways and servers."),
    gauge("switchboard_sessions_undrained", "Live sessions of gateways and servers that are not drained."),
    gauge("switchboard_gateways", "Live sessions of gateways, also of custom ones, without servers."),
    gauge("switchboard_gateways_undrained", "Live sessions of gateways that are not drained, without servers."),
    gauge("switchboard_state_hash", "First 52 bits of the SHA-256 of the state at switchboard_state_hash_revision."),
    gauge("switchboard_state_hash_revision", "Revision of switchboard_state_hash. Equal ones have equal hashes."),
    gauge("switchboard_state_bytes", "Memory of the directory's state, estimated."),
    counter(NODE, "switchboard_ops_total", "Operations that this node proposed, by kind and result.")
        .by(&[
            "op=register result=ok|pending|limit|conflict|refused",
            "op=unregister result=ok",
            "op=meta|topics result=ok|refused",
            "op=members result=ok|limit|refused",
            "op=batch result=refused",
        ]),
    counter(NODE, "switchboard_takeovers_total", "Takeovers of exclusive connections."),
    counter(NODE, "switchboard_lease_renewals_total", "Renewals that this node acknowledged."),
    counter(NODE, "switchboard_session_expirations_total", "Sessions that this node ended because their lease ran out."),
    counter(NODE, "switchboard_session_deaths_total", "Sessions ended early because their gateway or server had crashed."),
    histogram("switchboard_lease_expiry_lag_seconds", "Time from the end of a lease to the end of its session."),
    counter(NODE, "switchboard_release_posts_total", "Requests to custom gateways that they release connections, by result.")
        .by(&["result=told|refused|unreachable|dropped"]),

    // Watches and webhooks
    gauge("switchboard_watchers", "Watches that this node serves, and webhooks that it reads changes for."),
    histogram("switchboard_watch_lag_revisions", "Revisions by which a watcher was behind when the node sent changes."),
    gauge("switchboard_watch_retained_events", "Changes that this node retains for watches and histories."),
    gauge("switchboard_watch_retained_bytes", "Memory of these changes, estimated."),
    gauge("switchboard_watch_oldest_revision", "Earliest revision after which a watch can begin."),
    counter(NODE, "switchboard_webhook_requests_total", "Requests that this node posted to webhooks, by result.")
        .by(&["result=taken|refused"]),
    counter(NODE, "switchboard_webhook_events_total", "Changes that webhooks accepted, or that became dead letters.")
        .by(&["outcome=delivered|dead"]),
    gauge("switchboard_webhook_waiting_events", "Changes in memory that wait for webhooks."),
    gauge("switchboard_webhooks_failing", "Webhooks that refuse changes at the moment."),

    // Apps
    gauge("switchboard_app_connections", "Connections of an app in the cluster."),
    counter(WITH_ITS_SUBJECT, "switchboard_app_events_total", "Accepted events of the Pusher protocol, by app and source."),
    counter(WITH_ITS_SUBJECT, "switchboard_app_webhook_events_total", "Events for the webhooks of an app, by result."),

    // Clients of a gateway
    gauge("switchboard_gateway_connections", "Client sockets of this gateway."),
    gauge("switchboard_gateway_connections_max", "Limit of client sockets: --connections-max, or less for lack of files."),
    gauge("switchboard_gateway_transport_connections", "Identified clients by transport: websocket, sse, or tcp of goim."),
    gauge("switchboard_gateway_pending_connections", "Clients that wait for their registration."),
    counter(GATEWAY, "switchboard_gateway_connects_total", "Connection attempts of clients, by result.")
        .by(&["result=welcomed|unavailable|gateway_full|address_full|unauthorized|forbidden|origin|bad_request"]),
    counter(GATEWAY, "switchboard_gateway_disconnects_total", "Closed client sockets, by close code.")
        .by(&["code=1000|1001|1006|4200|4203"]),
    histogram("switchboard_gateway_connect_duration_seconds", "Time from the upgrade to the welcome."),
    counter(GATEWAY, "switchboard_auth_failures_total", "Refused tokens of clients, by reason.")
        .by(&[
            "reason=missing|too_large|malformed|algorithm|unknown_key|signature|expired|not_yet_valid|audience|issuer",
            "reason=claim|other_user|app|revoked|no_keys|not_configured|origin|unauthorized|forbidden|no_answer|overloaded",
        ]),
    counter(GATEWAY, "switchboard_client_jwks_reads_total", "Loads of the key set for tokens, by result.")
        .by(&["result=ok|failed"]),
    gauge("switchboard_gateway_away_clients", "Detached clients, including ones that resumed elsewhere."),
    gauge("switchboard_gateway_kept_bytes", "Messages in replay buffers."),
    counter(GATEWAY, "switchboard_gateway_resumes_total", "Returning clients: resumed, or started without replay.")
        .by(&["result=resumed|begun_anew"]),
    counter(GATEWAY, "switchboard_gateway_resume_failures_total", "Returning clients that started without replay.")
        .by(&["reason=bad_token|gateway_gone|no_answer|refused|no_directory|incomplete"]),
    gauge("switchboard_gateway_draining", "1 while the gateway is draining."),
    counter(GATEWAY, "switchboard_gateway_sent_away_total", "Clients told to leave."),
    gauge("switchboard_gateway_topics", "Topics with a subscriber at this gateway."),
    gauge("switchboard_gateway_subscriptions", "Subscriptions of the gateway's clients."),
    gauge("switchboard_gateway_send_queue_bytes", "Bytes that wait for client sockets."),
    counter(GATEWAY, "switchboard_gateway_slow_consumers_total", "Clients closed because they read too slowly."),
    counter(GATEWAY, "switchboard_gateway_dropped_messages_total", "Messages dropped because clients close the connection on receiving them."),
    counter(GATEWAY, "switchboard_gateway_volatile_drops_total", "Volatile messages dropped for receivers that were away or behind."),
    counter(GATEWAY, "switchboard_gateway_stream_reads_total", "Reads of the message store for clients: the bounds of a stream, or a page of its messages.")
        .by(&["kind=bounds|page"]),
    counter(GATEWAY, "switchboard_gateway_recovered_messages_total", "Messages that clients got from the store."),
    counter(GATEWAY, "switchboard_gateway_dropped_confirmations_total", "Confirmations of clients dropped because too many waited for the message store."),
    counter(GATEWAY, "switchboard_gateway_stream_gaps_total", "Gaps in streams of stored messages that clients were told of.")
        .by(&["reason=lost|no_position|invalid_position|not_stored"]),

    // Lease, replica and upstream of a gateway
    gauge("switchboard_gateway_lease_remaining_seconds", "Time left of this gateway's lease, by its own clock."),
    counter(GATEWAY, "switchboard_gateway_self_fenced_total", "Times that this gateway's lease ran out by its own clock."),
    counter(GATEWAY, "switchboard_cache_lookups_total", "Lookups in the replica, by result.").by(&["result=hit|miss"]),
    gauge("switchboard_cache_staleness_seconds", "Maximum age of the replica."),
    gauge("switchboard_cache_stale", "1 while the replica does not follow the directory, although the lease is renewed."),
    gauge("switchboard_cache_users", "Users that the replica holds, online or not."),
    counter(GATEWAY, "switchboard_upstream_requests_total", "Requests to the upstream, sent or not, by type and result.")
        .by(&[
            "type=send result=ok|refused|timeout|too_large|unreachable|broken|overloaded",
            "type=connect|rebound|disconnect result=ok|refused|repeated|dropped",
            "type=authorize result=ok|unauthorized|forbidden|no_answer|overloaded",
        ]),
    histogram("switchboard_upstream_request_duration_seconds", "Time for an answer of the upstream, by type."),
    gauge("switchboard_upstream_waiting", "Requests that wait for the upstream."),

    // Calls
    counter(SERVERS, "switchboard_call_requests_total", "Calls by route and outcome.")
        .by(&[
            "route=user|connection outcome=reply|error|offline|conflict|rate_limited|unavailable",
            "route=user|connection outcome=timeout|disconnected|gateway_lost|cancelled",
        ]),
    histogram("switchboard_call_duration_seconds", "Time to answer calls, with the wait for a connection."),
    gauge("switchboard_calls_open", "Calls that wait for a connection or for an answer."),
    counter(GATEWAY, "switchboard_call_stray_answers_total", "Answers of clients that were late, doubled or for an unknown call."),

    // Pushes
    counter(SERVERS, "switchboard_push_requests_total", "Pushes by route and outcome.")
        .by(&[
            "route=user|users|batch|connection|topic|topics|all|session|stream outcome=delivered|partial|accepted|offline|failed",
            "route=user|users|batch|connection|topic|topics|all|session|stream outcome=fenced|unavailable|rate_limited|key_reused|timeout",
        ]),
    counter(GATEWAY, "switchboard_push_targets_total", "Targets of pushes by status.")
        .by(&["status=acked|written|gone|fenced|slow|unreachable|timeout|queued|refused"]),
    histogram("switchboard_push_duration_seconds", "Time to answer pushes."),
    counter(SERVERS, "switchboard_push_reresolve_total", "Pushes whose targets were resolved again, by reason.")
        .by(&["reason=miss|gone|fenced|unreachable"]),
    counter(SERVERS, "switchboard_push_stale_total", "Pushes from an old view, for lack of a majority."),
    counter(SERVERS, "switchboard_push_unsettled_total", "Pushes that a gateway with disconnected clients did not confirm."),
    counter(SERVERS, "switchboard_push_forgotten_total", "Records about disconnected clients that a full memory dropped, by kind.")
        .by(&["kind=former_connection|missed_push"]),
    counter(SERVERS, "switchboard_custom_gateway_misses_total", "Attempts to push that custom gateways did not answer."),

    // Servers on session streams
    gauge("switchboard_servers", "Live sessions of servers."),
    gauge("switchboard_server_connections", "Live connections of servers."),
    gauge("switchboard_carriers_undrained", "Gateways that take session streams: neither custom nor drained."),
    counter(NODE, "switchboard_server_ends_total", "Ended sessions of servers, by cause. Counted by the leader.")
        .by(&["cause=closed|crashed|cut_off|key_revoked"]),
    counter(NODE, "switchboard_server_disconnects_total", "Connections that servers closed on request, by cause. Counted by the leader.")
        .by(&["cause=kicked|banned|logged_out|replaced"]),
    gauge("switchboard_service_streams", "Streams without a session, on which services send lookups and pushes."),
    gauge("switchboard_session_streams", "Session streams that this gateway carries."),
    gauge("switchboard_session_streams_stalled", "Session streams of this gateway whose servers acknowledge no pushes."),
    counter(SERVERS, "switchboard_session_stream_refusals_total", "Session streams that this process refused, by cause.")
        .by(&["cause=key|role|app|limit|draining|name_taken|not_a_gateway|other"]),

    // Message store
    counter(SERVERS, "switchboard_store_requests_total", "Appended messages, confirmations and other requests of this process, by result.")
        .by(&["operation=append|read|delete|confirm|report result=ok|key_reused|unavailable|unknown|full"]),
    counter(NODE, "switchboard_store_unconfirmed_events_total", "Events inbox.unconfirmed that this node has made as the leader."),
    counter(NODE, "switchboard_store_sweeps_total", "Walks of this node, as the leader, over the messages in Redis.")
        .by(&["result=ok|partial|failed"]),
    counter(NODE, "switchboard_store_idle_streams_dropped_total", "Streams without messages that this node removed from a full Redis."),
    histogram("switchboard_store_request_duration_seconds", "Time for an answer of the message store, by operation."),
    gauge("switchboard_store_state", "1 for the state in which this process finds the message store, while a message rule exists."),
    gauge("switchboard_store_used_ratio", "Used part of the room of the message store, by engine. NaN if it is unknown or unlimited."),
    gauge("switchboard_store_size_bytes", "Size of the records in the embedded message store of this node."),
    gauge("switchboard_store_size_max_bytes", "Limit of that size: --message-store-max-size."),
    counter(NODE, "switchboard_store_evicted_total", "Records that the full embedded message store removed for another app or service.")
        .by(&["kind=message|key|stream"]),
    counter(NODE, "switchboard_store_eras_total", "Times that the embedded message store was found rolled back or damaged."),

    // Bridges
    counter(BRIDGE, "switchboard_bridge_messages_total", "Messages of the broker by outcome.")
        .by(&["outcome=delivered|partial|accepted|offline|dead|dropped|trimmed"])
        .without_process(),
    counter(BRIDGE, "switchboard_bridge_retries_total", "Pushes that were repeated.").without_process(),
    gauge("switchboard_bridge_sources", "Channels and streams of Redis that this bridge serves."),
    gauge("switchboard_bridge_waiting", "Messages that have no outcome yet."),
    gauge("switchboard_bridge_lag", "Messages in a stream or topic that have no outcome yet."),
    counter(BRIDGE, "switchboard_bridge_interruptions_total", "Times that the subscription to a channel broke, or that Kafka lost an offset.").without_process(),
    histogram("switchboard_bridge_delivery_duration_seconds", "Time from the arrival of a message to its outcome."),
    counter(BRIDGE, "switchboard_bridge_changes_total", "Changes that the broker has stored.").without_process(),
    counter(BRIDGE, "switchboard_bridge_gaps_total", "Times that changes were missing.").without_process(),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_stands_for_all_combinations_of_its_values() {
        let series = |a: &'static str| vec![Label::new("a", a), Label::new("b", "3")];
        assert_eq!(expand("a=1|2 b=3"), [series("1"), series("2")]);
        assert_eq!(expand(""), [Vec::new()]);
    }

    #[test]
    fn names_are_unique_and_tell_counters_from_the_rest() {
        for (at, metric) in METRICS.iter().enumerate() {
            assert!(
                METRICS[..at].iter().all(|other| other.name != metric.name),
                "{metric:?}"
            );
            assert_eq!(
                metric.name.ends_with("_total"),
                metric.kind == Kind::Counter,
                "{metric:?}"
            );
            assert!(metric.help.ends_with('.'), "{metric:?}");
        }
    }
}
