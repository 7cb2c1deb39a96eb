//! Metrics of a gateway. Handles are looked up once, so that counting costs one atomic addition.

use std::fmt;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use metrics::{Counter, Gauge, Histogram, counter, gauge, histogram};
use switchboard_api::telemetry;
use switchboard_wire::close::CloseCode;
use switchboard_wire::peer::TargetStatus;

use crate::refusals::RefusalTally;

/// Handles to all metrics of a gateway. Cheap to clone.
#[derive(Clone)]
pub(super) struct GatewayMetrics(Arc<Handles>);

struct Handles {
    process: Arc<str>,
    refusals: RefusalTally,
    connections: Gauge,
    connections_max: Gauge,
    pending: Gauge,
    topics: Gauge,
    subscriptions: Gauge,
    connected: Counter,
    sent_away: Counter,
    detached: Gauge,
    kept_bytes: Gauge,
    resumed: Counter,
    begun_anew: Counter,
    draining: Gauge,
    stalled_streams: Gauge,
    connect_seconds: Histogram,
    queued_bytes: Gauge,
    slow_consumers: Counter,
    upstream_waiting: Gauge,
    lease_remaining: Gauge,
    self_fenced: Counter,
    hits: Counter,
    misses: Counter,
    cache_staleness: Gauge,
    cache_stale: Gauge,
    cache_users: Gauge,
    targets: [Counter; TargetStatus::ALL.len()],
    dropped: Counter,
    volatile_drops: Counter,
    bounds_reads: Counter,
    page_reads: Counter,
    recovered: Counter,
}

impl fmt::Debug for GatewayMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("GatewayMetrics")
    }
}

impl GatewayMetrics {
    /// Id of the gateway, for log lines.
    pub(super) fn gateway(&self) -> &str {
        self.0.process.split_once('/').map_or("", |(_, id)| id)
    }

    /// Value of the label `process`.
    pub(super) fn process(&self) -> &Arc<str> {
        &self.0.process
    }

    /// Looks up the handles for the gateway `id` in the recorder that is installed now.
    pub(super) fn new(id: &str) -> Self {
        let process = telemetry::process_name("gateway", id);
        let p = || Arc::clone(&process);
        let target = |s: &'static str| {
            counter!(
                "switchboard_push_targets_total",
                "process" => p(),
                "status" => s
            )
        };
        let lookups = |r: &'static str| {
            counter!(
                "switchboard_cache_lookups_total",
                "process" => p(),
                "result" => r
            )
        };
        let reads = |k: &'static str| {
            counter!(
                "switchboard_gateway_stream_reads_total",
                "process" => p(),
                "kind" => k
            )
        };

        let metrics = Self(Arc::new(Handles {
            process: p(),
            refusals: RefusalTally::default(),
            connections: gauge!("switchboard_gateway_connections", "process" => p()),
            connections_max: gauge!("switchboard_gateway_connections_max", "process" => p()),
            pending: gauge!("switchboard_gateway_pending_connections", "process" => p()),
            topics: gauge!("switchboard_gateway_topics", "process" => p()),
            subscriptions: gauge!("switchboard_gateway_subscriptions", "process" => p()),
            connected: counter!(
                "switchboard_gateway_connects_total",
                "process" => p(),
                "result" => "welcomed"
            ),
            detached: gauge!("switchboard_gateway_away_clients", "process" => p()),
            kept_bytes: gauge!("switchboard_gateway_kept_bytes", "process" => p()),
            resumed: counter!(
                "switchboard_gateway_resumes_total",
                "process" => p(),
                "result" => "resumed"
            ),
            begun_anew: counter!(
                "switchboard_gateway_resumes_total",
                "process" => p(),
                "result" => "begun_anew"
            ),
            sent_away: counter!("switchboard_gateway_sent_away_total", "process" => p()),
            draining: gauge!("switchboard_gateway_draining", "process" => p()),
            stalled_streams: gauge!("switchboard_session_streams_stalled", "process" => p()),
            connect_seconds: histogram!(
                "switchboard_gateway_connect_duration_seconds",
                "process" => p()
            ),
            queued_bytes: gauge!("switchboard_gateway_send_queue_bytes", "process" => p()),
            slow_consumers: counter!("switchboard_gateway_slow_consumers_total", "process" => p()),
            upstream_waiting: gauge!("switchboard_upstream_waiting", "process" => p()),
            lease_remaining: gauge!(
                "switchboard_gateway_lease_remaining_seconds",
                "process" => p()
            ),
            self_fenced: counter!("switchboard_gateway_self_fenced_total", "process" => p()),
            hits: lookups("hit"),
            misses: lookups("miss"),
            cache_staleness: gauge!("switchboard_cache_staleness_seconds", "process" => p()),
            cache_stale: gauge!("switchboard_cache_stale", "process" => p()),
            cache_users: gauge!("switchboard_cache_users", "process" => p()),
            targets: TargetStatus::ALL.map(|status| target(status.as_str())),
            dropped: counter!("switchboard_gateway_dropped_messages_total", "process" => p()),
            volatile_drops: counter!("switchboard_gateway_volatile_drops_total", "process" => p()),
            bounds_reads: reads("bounds"),
            page_reads: reads("page"),
            recovered: counter!("switchboard_gateway_recovered_messages_total", "process" => p()),
        }));

        for transport in ["websocket", "sse"] {
            metrics.transport_connections(transport, 0);
        }
        metrics
    }

    /// Counts a client that was told to leave because the gateway is draining.
    pub(super) fn sent_away(&self) {
        self.0.sent_away.increment(1);
    }

    /// Sets the number of detached clients, and the bytes in the replay buffers of all clients.
    pub(super) fn detached(&self, clients: usize, kept_bytes: i64) {
        self.0.detached.set(clients as f64);
        self.0.kept_bytes.set(kept_bytes as f64);
    }

    /// Counts a client that has resumed.
    pub(super) fn resumed(&self) {
        self.0.resumed.increment(1);
    }

    /// Counts a client that came back with a resume token, and started without replay.
    pub(super) fn resume_failed(&self, reason: &'static str) {
        self.0.begun_anew.increment(1);
        let labels = [
            ("process", Arc::clone(&self.0.process)),
            ("reason", reason.into()),
        ];
        counter!("switchboard_gateway_resume_failures_total", &labels).increment(1);
    }

    /// Sets the number of session streams whose processes are stalled.
    pub(super) fn stalled_streams(&self, count: usize) {
        self.0.stalled_streams.set(count as f64);
    }

    /// Sets whether the gateway is draining.
    pub(super) fn draining(&self, draining: bool) {
        self.0.draining.set(f64::from(u8::from(draining)));
    }

    /// Sets the number of open sockets, and its limit.
    pub(super) fn connections(&self, open: usize, max: usize) {
        self.0.connections.set(open as f64);
        self.0.connections_max.set(max as f64);
    }

    /// Changes the number of identified clients on a transport.
    pub(super) fn transport_connections(&self, transport: &'static str, change: i8) {
        let process = Arc::clone(&self.0.process);
        gauge!(
            "switchboard_gateway_transport_connections",
            "process" => process,
            "transport" => transport
        )
        .increment(change);
    }

    /// Sets whether the gateway is ready, and the name and id of its cluster.
    pub(super) fn state(&self, is_ready: bool, cluster: &str, cluster_id: Option<u64>) {
        telemetry::process_state(&self.0.process, is_ready, cluster, cluster_id);
    }

    /// Counts a caller that the peer listener has refused with this error.
    pub(super) fn peer_refused(&self, error: &io::Error) {
        telemetry::peer_refused(&self.0.process, error);
    }

    /// Sets the number of topics with subscribers on this gateway, and the number of subscriptions.
    pub(super) fn subscriptions(&self, topics: usize, subscriptions: usize) {
        self.0.topics.set(topics as f64);
        self.0.subscriptions.set(subscriptions as f64);
    }

    /// Sets the number of clients that wait until another connection gives up ownership.
    pub(super) fn pending(&self, waiting: usize) {
        self.0.pending.set(waiting as f64);
    }

    /// Counts a welcomed client, with the time since its upgrade.
    pub(super) fn welcomed(&self, after: Duration) {
        self.0.refusals.note_welcome();
        self.0.connected.increment(1);
        self.0.connect_seconds.record(after);
    }

    /// Counts a client that was refused before its upgrade or before its `welcome`.
    pub(super) fn turned_away(&self, result: &'static str) {
        match result {
            "address_full" => self.limit_exceeded("connections_per_address_max"),
            "gateway_full" => self.limit_exceeded("connections_max"),
            // All others had a socket: its close code counts the limit.
            _ => {}
        }
        match result {
            "address_full" | "gateway_full" => self.refused(result, None),
            "overloaded" => self.refused("not_registered", None),
            // The others have a more exact reason, or are the client's own choice.
            _ => {}
        }

        let process = Arc::clone(&self.0.process);
        counter!("switchboard_gateway_connects_total", "process" => process, "result" => result)
            .increment(1);
    }

    /// Clients that were refused and welcomed lately.
    pub(super) fn refusals(&self) -> &RefusalTally {
        &self.0.refusals
    }

    /// Notes the reason for which a new client is refused.
    pub(super) fn refused(&self, reason: &'static str, from: Option<IpAddr>) {
        self.0.refusals.note_refusal(self.gateway(), reason, from);
    }

    /// Counts the refused credentials of a new client.
    pub(super) fn not_admitted(&self, reason: &'static str, from: Option<IpAddr>) {
        self.refused(reason, from);
        self.auth_failed(reason);
    }

    /// Counts refused credentials by reason.
    pub(super) fn auth_failed(&self, reason: &'static str) {
        let process = Arc::clone(&self.0.process);
        counter!("switchboard_auth_failures_total", "process" => process, "reason" => reason)
            .increment(1);
    }

    /// Counts a closed socket by its close code, 1006 if there was none.
    pub(super) fn disconnected(&self, code: u16) {
        if let Some(limit) = limit_of(code) {
            self.limit_exceeded(limit);
        }

        let process = Arc::clone(&self.0.process);
        counter!(
            "switchboard_gateway_disconnects_total",
            "process" => process,
            "code" => code.to_string()
        )
        .increment(1);
    }

    /// Counts a refusal or a close that was caused by the limit with this setting name.
    pub(super) fn limit_exceeded(&self, limit: &'static str) {
        telemetry::limit_exceeded(&self.0.process, limit);
    }

    /// Counts an answer of a client to no open call.
    pub(super) fn stray_answer(&self) {
        metrics::counter!(
            "switchboard_call_stray_answers_total",
            "process" => Arc::clone(&self.0.process)
        )
        .increment(1);
    }

    /// Sets the number of bytes in all outboxes.
    pub(super) fn queued_bytes(&self, bytes: i64) {
        self.0.queued_bytes.set(bytes as f64);
    }

    /// Counts a connection that is closed because its client reads too slowly.
    pub(super) fn slow_consumer(&self) {
        self.0.slow_consumers.increment(1);
    }

    /// Counts a message that was dropped because its client closes the connection over it.
    pub(super) fn message_dropped(&self) {
        self.0.dropped.increment(1);
    }

    /// Counts a volatile message that a client does not get, because it is away or behind.
    pub(super) fn volatile_dropped(&self) {
        self.0.volatile_drops.increment(1);
    }

    /// Counts a read of the message store: a page of a stream, or its bounds.
    pub(super) fn stream_read(&self, is_page: bool) {
        if is_page {
            self.0.page_reads.increment(1);
        } else {
            self.0.bounds_reads.increment(1);
        }
    }

    /// Counts messages that a client gets from the store.
    pub(super) fn recovered(&self, messages: usize) {
        self.0.recovered.increment(messages as u64);
    }

    /// Counts a confirmation that has found no room.
    pub(super) fn confirmation_dropped(&self) {
        let process = Arc::clone(&self.0.process);
        counter!("switchboard_gateway_dropped_confirmations_total", "process" => process)
            .increment(1);
    }

    /// Counts a gap that a client is told of.
    pub(super) fn stream_gap(&self, reason: &'static str) {
        let labels = [
            ("process", Arc::clone(&self.0.process)),
            ("reason", reason.into()),
        ];
        counter!("switchboard_gateway_stream_gaps_total", &labels).increment(1);
    }

    /// Sets the number of requests that wait for the upstream.
    pub(super) fn upstream_waiting(&self, waiting: usize) {
        self.0.upstream_waiting.set(waiting as f64);
    }

    /// Counts a request for the upstream by its result, with its duration if it was sent.
    pub(super) fn upstream_asked(
        &self,
        kind: &'static str,
        result: &'static str,
        took: Option<Duration>,
    ) {
        let p = || Arc::clone(&self.0.process);
        counter!(
            "switchboard_upstream_requests_total",
            "process" => p(),
            "type" => kind,
            "result" => result
        )
        .increment(1);
        if let Some(took) = took {
            histogram!(
                "switchboard_upstream_request_duration_seconds",
                "process" => p(),
                "type" => kind
            )
            .record(took);
        }
    }

    /// Sets the time that is left of the lease.
    pub(super) fn lease_remaining(&self, left: Duration) {
        self.0.lease_remaining.set(left.as_secs_f64());
    }

    /// Counts a lease that ended by the gateway's own deadline.
    pub(super) fn self_fenced(&self) {
        self.0.self_fenced.increment(1);
    }

    /// Counts a lookup in the replica. With a full replica a hit found a connection; with a partial
    /// one a hit found the user in memory.
    pub(super) fn looked_up(&self, is_hit: bool) {
        self.looked_up_many(is_hit.into(), (!is_hit).into());
    }

    /// Like [`Self::looked_up`], for several lookups.
    pub(super) fn looked_up_many(&self, hits: usize, misses: usize) {
        self.0.hits.increment(hits as u64);
        self.0.misses.increment(misses as u64);
    }

    /// Sets the age of the replica.
    pub(super) fn cache_staleness(&self, age: Duration) {
        self.0.cache_staleness.set(age.as_secs_f64());
    }

    /// Sets whether the replica stays unconfirmed beside a healthy majority.
    pub(super) fn cache_stale(&self, is_stale: bool) {
        self.0.cache_stale.set(u8::from(is_stale));
    }

    /// Sets the number of users in the replica.
    pub(super) fn cache_users(&self, held: u64) {
        self.0.cache_users.set(held as f64);
    }

    /// Counts the result of a delivery to one connection of this gateway.
    pub(super) fn targets(&self, status: TargetStatus, count: u64) {
        self.0.targets[status as usize].increment(count);
    }
}

/// Setting of the limit that closes clients with this code.
fn limit_of(code: u16) -> Option<&'static str> {
    const LIMITS: [(CloseCode, &str); 6] = [
        (CloseCode::ConnectionLimit, "max"),
        (CloseCode::ConnectTimeout, "connect_timeout"),
        (CloseCode::FrameTooLarge, "frame_bytes_max"),
        (CloseCode::NoPong, "pong_timeout"),
        (CloseCode::RateLimited, "messages_per_second"),
        (CloseCode::SlowConsumer, "outbox"),
    ];
    LIMITS
        .iter()
        .find(|(of, _)| of.code() == code)
        .map(|(_, limit)| *limit)
}
