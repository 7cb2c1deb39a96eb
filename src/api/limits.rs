//! Limits of API requests.

use std::sync::Arc;
use std::time::Duration;

use switchboard_directory::KeyHash;
use switchboard_directory::limits::{BATCH_OPS_MAX, DEFAULT_APP};
use switchboard_runtime::file_changes::Reloadable;
use switchboard_runtime::net::http::{Destinations, LongTargets, ServeLimits};
use switchboard_runtime::net::{FileShare, file_shortage};
use switchboard_wire::peer::FRAME_BYTES_MAX;

use crate::{AccessPolicy, GoimNodes, Origin};

/// Upper limit of [`ApiLimits::push_bytes_max`]: a message travels to its gateway in one frame,
/// together with its targets.
pub const PUSH_BYTES_CEILING: usize = FRAME_BYTES_MAX / 4 * 3;

/// Request targets of goim's services, which send lists of keys and mids in the query: about 4,000
/// mids. Longer targets can't be parsed.
const GOIM_TARGETS: LongTargets = LongTargets {
    prefix: "/goim/",
    bytes_max: u16::MAX as usize - 1,
};

/// Limits of API requests. Larger requests are refused with 413, 429 or 400.
#[derive(Debug, Clone)]
pub struct ApiLimits {
    /// Maximum size of a push, in bytes.
    pub push_bytes_max: usize,
    /// Maximum size of a push batch, in bytes. Each of its messages must respect the limit of a
    /// single push.
    pub push_batch_bytes_max: usize,
    /// Maximum pushes in a batch.
    pub push_items_max: usize,
    /// Maximum size of a session's batch, in bytes. Its binary form is smaller and must fit into
    /// one frame to the leader.
    pub batch_bytes_max: usize,
    /// Maximum users of one push.
    pub push_users_max: usize,
    /// Maximum operations in a session's batch.
    pub batch_ops_max: usize,
    /// Maximum size of a lookup, in bytes. It is enough for typical names, but not for the maximum
    /// number of users if all characters are escaped.
    pub lookup_bytes_max: usize,
    /// Maximum users in a lookup.
    pub lookup_users_max: usize,
    /// Maximum size of all other bodies, in bytes.
    pub body_bytes_max: usize,
    /// Maximum size of the large bodies in flight of one app, in bytes. Further ones wait.
    pub bodies_bytes_max: usize,
    /// Time limit for receiving a body.
    pub body_timeout: Duration,
    /// Maximum connections per page of a list.
    pub page_max: usize,
    /// Maximum connections examined for one page. With a rare filter, a page may be empty and still
    /// have a next one. A scan is not interrupted, so this also limits how long a request occupies
    /// a thread: some milliseconds.
    pub page_scan_max: usize,
    /// Maximum open watches of one app. Each occupies a connection, so this is less than the limit
    /// of connections.
    pub watches_max: usize,
    /// Maximum requests that wait for the leader. Further ones would only wait longer, so callers
    /// should retry later. Renewals of leases do not count and are never refused for other
    /// requests.
    pub leader_requests_max: usize,
    /// Time limit for an answer of the leader. After it, the outcome is unknown.
    pub ask_timeout: Duration,
    /// Time limit for a change of the group: the leader asks the node, may wait for it to catch up,
    /// and commits two entries.
    pub change_timeout: Duration,
    /// Default wait for a fresh view.
    pub read_timeout: Duration,
    /// Maximum wait that a caller can request.
    pub timeout_max: Duration,
    /// Default wait for the result of a push.
    pub push_timeout: Duration,
    /// Default wait of a push for detached clients.
    pub push_ttl: DefaultTtls,
    /// Time for which the store remembers the `Idempotency-Key` of a stored push.
    pub key_memory: Duration,
    /// Time limit for a gateway to answer about its own connections, which it holds in memory.
    pub gateway_timeout: Duration,
    /// Default wait for the end of connections. Their gateways need milliseconds. A gateway that
    /// needs longer than this may be dead, and then its lease decides.
    pub disconnect_timeout: Duration,
    /// Policy for callers.
    pub access: AccessPolicy,
    /// Origins of web pages that may call the API.
    pub cors_origins: Vec<Origin>,
    /// Rule for the destinations of webhooks and `deliver_url`.
    pub destinations: Arc<Destinations>,
    /// Keys that open `/metrics` and nothing else, `--metrics-key-file`.
    pub metrics_keys: Reloadable<Vec<KeyHash>>,
    /// Facts for clients of goim.
    pub goim: GoimNodes,
    /// Limits of the listener.
    pub listener: ServeLimits,
}

/// Defaults of `ttl_ms`, each for one app or with `None` for the cluster. The last one counts.
#[derive(Debug, Clone, Default)]
pub struct DefaultTtls(pub Vec<(Option<String>, Duration)>);

impl DefaultTtls {
    /// Default of an app; `None` names the default app.
    pub(crate) fn of(&self, app: Option<&str>) -> Option<Duration> {
        let named = |wanted| {
            self.0
                .iter()
                .rfind(|(app, _)| app.as_deref() == wanted)
                .map(|(_, ttl)| *ttl)
        };
        named(Some(app.unwrap_or(DEFAULT_APP))).or_else(|| named(None))
    }
}

impl Default for ApiLimits {
    fn default() -> Self {
        Self {
            push_bytes_max: 1 << 20,
            push_batch_bytes_max: 16 << 20,
            push_items_max: 1000,
            push_users_max: 10_000,
            batch_bytes_max: 4_000_000,
            batch_ops_max: BATCH_OPS_MAX,
            lookup_bytes_max: 4 << 20,
            lookup_users_max: 10_000,
            body_bytes_max: 64 << 10,
            bodies_bytes_max: 64 << 20,
            body_timeout: Duration::from_secs(10),
            page_max: 10_000,
            page_scan_max: 200_000,
            watches_max: 1000,
            leader_requests_max: 8192,
            ask_timeout: Duration::from_secs(10),
            change_timeout: Duration::from_secs(20),
            read_timeout: Duration::from_secs(5),
            timeout_max: Duration::from_secs(60),
            push_timeout: Duration::from_secs(2),
            push_ttl: DefaultTtls::default(),
            key_memory: Duration::from_secs(300),
            gateway_timeout: Duration::from_secs(1),
            disconnect_timeout: Duration::from_secs(2),
            access: AccessPolicy::default(),
            cors_origins: Vec::new(),
            destinations: Arc::default(),
            metrics_keys: Vec::new().into(),
            goim: GoimNodes::default(),
            listener: ServeLimits::default(),
        }
    }
}

impl ApiLimits {
    /// Rule for the webhooks that the keys of apps register. Without keys, apps are no strangers.
    pub fn app_destinations(&self) -> Arc<Destinations> {
        if self.access.keys == crate::KeyPolicy::Required {
            Arc::new(self.destinations.for_apps())
        } else {
            Arc::clone(&self.destinations)
        }
    }
    /// Connections that the operator has asked for: by their limit, or by more watches than the
    /// default, which take at most half of them.
    pub fn requested_connections(&self) -> Option<usize> {
        let default = Self::default();
        let connections = self.listener.connections_max;
        if connections != default.listener.connections_max {
            return Some(connections);
        }

        (self.watches_max > default.watches_max).then(|| connections.min(2 * self.watches_max))
    }

    /// Lowers the limits to the connections that the process has files for. Returns a phrase for
    /// each lowered limit.
    pub fn fit(&mut self, connections: usize) -> Vec<String> {
        let wanted = self.clone();
        let wanted_connections = wanted.listener.connections_max;
        if connections >= wanted_connections {
            return Vec::new();
        }

        // Watches keep half of the connections, or the larger part that the operator gave them.
        let same_part = self.watches_max * connections / wanted_connections;
        self.watches_max = self.watches_max.min(same_part.max(connections / 2));
        self.listener.connections_max = connections;

        let shortages = [
            file_shortage(
                "api-connections-max",
                "API connections",
                wanted_connections,
                connections,
            ),
            file_shortage(
                "api-connections-max",
                "open calls of an app",
                wanted.calls_max(),
                self.calls_max(),
            ),
            file_shortage(
                "watches-max",
                "watches and session streams",
                wanted.watches_max,
                self.watches_max,
            ),
        ];
        shortages.into_iter().flatten().collect()
    }

    /// Whether another request may keep its connection for long, and others still find a file.
    pub(crate) fn has_headroom(&self) -> bool {
        self.listener
            .files
            .as_deref()
            .is_none_or(FileShare::has_headroom)
    }

    /// Maximum open calls of one app. Each occupies a connection. All apps have a third of the
    /// connections for calls and half for watches, so that other requests always find one.
    pub(crate) fn calls_max(&self) -> usize {
        self.listener.connections_max.div_ceil(4)
    }

    /// Maximum memory of the parsed lists of one app, in bytes. It holds the lists of all large
    /// bodies with usual names.
    pub(crate) fn lists_bytes_max(&self) -> usize {
        2 * self.bodies_bytes_max
    }

    /// Maximum memory of the open pushes of one app, in bytes. The libraries keep 8 MiB open on a
    /// session stream, so 32 of them can do that at once.
    pub(crate) fn open_pushes_bytes_max(&self) -> usize {
        4 * self.bodies_bytes_max
    }

    /// Maximum size of the large answers of one app that wait for their sockets, in bytes.
    pub(crate) fn answers_bytes_max(&self) -> usize {
        2 * self.bodies_bytes_max
    }

    /// Limits of this process's listener. Services run on few machines, so one address may have
    /// many connections, but not all.
    pub fn listener(&self, process: &Arc<str>) -> ServeLimits {
        let connections_max = self.listener.connections_max;
        let per_address_max = connections_max - connections_max / 4;
        ServeLimits {
            per_address_max,
            process: Arc::clone(process),
            long_targets: Some(GOIM_TARGETS),
            ..self.listener.clone()
        }
    }
}
