//! Settings of a gateway, with their defaults and the reasons for them.

mod goim;
mod open_files;
mod upstream;

use std::fmt;
use std::io;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use switchboard_api::pattern::Pattern;
use switchboard_api::{ApiLimits, OwnNode};
use switchboard_directory::limits::is_name;
use switchboard_directory::{DrainPlan, Policy};
use switchboard_peer::lease::LEASES;
use switchboard_runtime::clock::millis;
use switchboard_runtime::limit::Limit;
use switchboard_runtime::net::FileShare;
use switchboard_runtime::net::http::Proxies;
use switchboard_runtime::net::tls::PeerTls;
use switchboard_store::StoreEngine;
use switchboard_wire::peer::DEFAULT_CLUSTER;
use tokio::sync::watch;

use crate::tokens;
pub use goim::GoimSettings;
pub use upstream::{UpstreamEvent, UpstreamLimits, UpstreamSettings};

/// Period over which the reconnects of clients are spread when the gateway ends, per client: other
/// gateways hardly notice 100 reconnects a second.
const RETURN_EVERY: Duration = Duration::from_millis(10);

/// Path at which clients connect, besides the configured ones.
pub const CLIENT_PATH: &str = "/ws";

/// Paths of the clients listener at which load balancers check whether the gateway should get
/// clients and whether it runs. Many load balancers can only check the port that they forward to.
pub const HEALTH_PATHS: [&str; 3] = ["/healthz", "/readyz", "/livez"];

/// Settings of a gateway.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Name of this gateway in the cluster, `--id`.
    pub id: String,
    /// Name of the cluster, `--cluster`.
    pub cluster: String,
    /// Peer addresses of directory nodes, `--directory`; one reachable node is enough.
    pub directory: Vec<String>,
    /// Address of the listener for clients, `--listen-clients`.
    pub listen_clients: String,
    /// Paths at which clients connect besides [`CLIENT_PATH`], `--client-path`.
    pub client_paths: Vec<String>,
    /// Whether only clients of the Pusher protocol are served, `--pusher-only`.
    pub pusher_only: bool,
    /// Whether clients without credentials may come from other machines, `--anonymous-clients`.
    pub anonymous_clients: bool,
    /// Address of the listener for services, `--listen-api`.
    pub listen_api: String,
    /// Address of the listener for other processes of the cluster, `--listen-peer`.
    pub listen_peer: String,
    /// WebSocket URL for clients, `--advertise-url`; by default made of the bound address.
    pub advertise_url: Option<String>,
    /// API address for other processes, `--advertise-api`; by default the bound one.
    pub advertise_api: Option<String>,
    /// Peer address for other processes, `--advertise-peer`; by default the bound one.
    pub advertise_peer: Option<String>,
    /// Part of the directory that is kept in memory, `--replica`.
    pub replica: ReplicaMode,
    /// Connections that a user may have at once: `--policy`, `--per`, `--handover` and `--max`.
    pub policy: Policy,
    /// Verification of client tokens, `--client-token-…`. Without it the gateway believes what
    /// clients say of themselves.
    pub tokens: Option<tokens::Settings>,
    /// Origins of web pages that may connect, in lower case, `--client-allowed-origins`. Without it
    /// all may.
    pub origins: Option<Vec<Pattern>>,
    /// Service for clients of goim, `--goim` and `--listen-goim`; without it there is none.
    pub goim: Option<GoimSettings>,
    /// Services that admit clients, and hear of their connections and messages, `--upstream-…`.
    pub upstream: UpstreamSettings,
    /// Length of the lease, `--lease`. 3 s: three elections fit into it, and the connections of a
    /// silent gateway disappear soon.
    pub lease: Duration,
    /// Time for which sockets stay open after the lease was lost. A minute bridges the restart of a
    /// directory node.
    pub lease_lost_grace: Duration,
    /// Extra time, after one lease, for which a starting gateway waits if another process holds its
    /// name. The lease of a crashed predecessor expires within the first lease. The extra time
    /// covers a change of leader, and leases that differ a little.
    pub taken_slack: Duration,
    /// Limits of client sockets.
    pub clients: ClientLimits,
    /// Limits of registrations.
    pub registrar: RegistrarLimits,
    /// Limits of deliveries from other processes.
    pub peers: PeerLimits,
    /// Load balancers in front of the clients listener, `--trusted-proxies` and `--proxy-protocol`.
    pub proxies: Proxies,
    /// Limits of services.
    pub api: ApiLimits,
    /// Credentials for links to and from other processes, `--cluster-secret-file`.
    pub tls: Option<Arc<PeerTls>>,
    /// Engine of the message store, `--message-store`.
    pub message_store: StoreEngine,
    /// Directory node in the same process. The gateway reads its state.
    pub own_node: Option<OwnNode>,
    /// Progress of that node while it starts, as a sentence. The gateway is not ready before the
    /// sender is dropped.
    pub node_progress: Option<watch::Receiver<String>>,
    /// Check of that node. The gateway is not ready while the check names an obstacle.
    pub node_check: Option<NodeCheck>,
    /// Whether this gateway should share a secret for tokens with the others that have this mark.
    pub compares_token_secrets: bool,
    /// Longest wait for the answer of the directory to an API request.
    pub ask: Duration,
    /// Deadline of the drain when the process is told to stop; the remaining clients are closed
    /// then. All clients can be told, reconnect elsewhere at random times, and have their grace
    /// period before that.
    pub drain: Duration,
    /// Clients that are told to leave per second when the process is told to stop. 0 tells all at
    /// once, because their reconnects are spread anyway.
    pub drain_rate: u32,
}

/// Function that describes the obstacle of a directory node, if it has one.
#[derive(Clone)]
pub struct NodeCheck(pub Arc<dyn Fn() -> Option<String> + Send + Sync>);

impl fmt::Debug for NodeCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("NodeCheck")
    }
}

/// Part of the directory that a gateway keeps in memory.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ReplicaMode {
    /// All users: every lookup reads memory, and works without a quorum.
    #[default]
    Full,
    /// At most this many users, the most recently looked up. The gateway asks a directory node for
    /// others.
    Lru(usize),
}

/// Text in settings.
impl fmt::Display for ReplicaMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Full => f.write_str("full"),
            Self::Lru(users) => write!(f, "lru:{users}"),
        }
    }
}

impl FromStr for ReplicaMode {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.to_ascii_lowercase();
        match (text.as_str(), text.strip_prefix("lru:").map(str::parse)) {
            ("full", _) => Ok(Self::Full),
            (_, Some(Ok(users))) if users > 0 => Ok(Self::Lru(users)),
            _ => Err(String::from(
                "it is full, or lru:N with a number of users from 1",
            )),
        }
    }
}

/// Limits of client sockets.
#[derive(Debug, Clone)]
pub struct ClientLimits {
    /// Sockets of this gateway. One machine's memory and ports are planned for a million.
    pub connections_max: usize,
    /// Open files that clients share with the API, if there are too few for the limits of both.
    pub files: Option<Arc<FileShare>>,
    /// Sockets from one address. Large offices and carriers share addresses, so 10,000 stops only a
    /// single abuser.
    pub per_address_max: u32,
    /// Connections before they are clients: handshakes and refusals. One address may have half of
    /// them: many clients may come from one address at once, but never block all others.
    pub handshakes_max: usize,
    /// Interval of pings. 25 s is below the 30 s after which the strictest middleboxes forget an
    /// idle connection.
    pub heartbeat: Duration,
    /// Silence for the ping interval plus this time ends a connection. Two round trips of the worst
    /// mobile network.
    pub pong_timeout: Duration,
    /// Time for the `connect` frame. Clients send it right after the upgrade, so this only covers
    /// slow networks.
    pub connect_timeout: Duration,
    /// Largest frame or message of a client. Clients talk to the directory and do not upload files.
    pub frame_bytes_max: usize,
    /// Messages of a client per second in the long run. A human types slower, a loop is faster.
    pub messages_per_second: u32,
    /// Messages of a client in one burst.
    pub messages_burst: u32,
    /// Topics to which a client is subscribed at once. A page of an application has some tens of
    /// them.
    pub subscriptions_max: usize,
    /// Messages in the outbox of one socket. More means that the client does not read.
    pub outbox_messages_max: usize,
    /// Bytes in the outbox of one socket. A single message may be larger.
    pub outbox_bytes_max: usize,
    /// Time for a client to come back and resume, `--resume-window`; 0 disables resumption. 30 s
    /// covers a tunnel, or a change of network with its time-outs.
    pub resume_window: Duration,
    /// Messages in the replay buffer of one client: those that it has not acknowledged, and those
    /// that arrive while it is detached. By default the bytes are the limit.
    pub resume_messages_max: usize,
    /// Bytes in the replay buffer of one client. A single message may be larger, and broadcasts do
    /// not count.
    pub resume_bytes_max: usize,
    /// Bytes in the replay buffers of all clients, with each broadcast once. Beyond half of this
    /// size connected clients keep few sent messages, and beyond all of it each buffer keeps one.
    pub resume_bytes_in_all_max: usize,
    /// Bytes gathered into one write. Larger writes would only delay the first message.
    pub burst_bytes: usize,
    /// Read buffer of a socket. Small, because there are many sockets and most of them are idle.
    /// Larger frames grow it.
    pub read_buffer_bytes: usize,
    /// Longest time of one write. After that the client counts as gone.
    pub write_stall: Duration,
    /// Longest wait of a `welcome` for this gateway's replica to show the connection; usually 1 to
    /// 2 ms.
    pub welcome_wait: Duration,
    /// Longest wait of an upgrade while the gateway has no lease. Most elections are over by then.
    pub lease_wait: Duration,
    /// Upgrades that wait for the lease at once. Further ones are refused without a wait.
    pub lease_waiters_max: usize,
    /// Longest wait of the `goodbye` to a released or drained client until its unregistration is
    /// committed, so that nobody finds the client here any more when it comes back.
    pub commit_wait: Duration,
    /// Time for the client's half of the closing handshake.
    pub close_wait: Duration,
    /// Period over which the reconnects of clients that are told to leave are spread.
    pub reconnect_jitter: Duration,
    /// Time for which a draining client is still served after its reconnect was due. Connecting
    /// takes a few round trips, also on the worst mobile network.
    pub drain_grace: Duration,
    /// Mean lifetime of an event stream that only receives. It bounds the time for which a proxy
    /// can keep a lost client online; a living one resumes.
    pub one_way_lifetime: Duration,
}

/// Limits of registrations.
#[derive(Debug, Clone)]
pub struct RegistrarLimits {
    /// Registrations that wait for a batch. Further clients are told at once to come back later.
    pub queue_max: usize,
    /// Longest wait for the commit of a registration. Two elections fit into it.
    pub register_wait: Duration,
    /// Clients that wait at once for another connection to give up ownership. Further ones are told
    /// to come back later.
    pub pending_max: usize,
    /// Extra time, after one lease, for which a client waits for ownership. A gateway that does not
    /// answer costs one lease. The extra time covers an election, after which that lease begins
    /// anew.
    pub pending_slack: Duration,
    /// Batches in flight. Enough to hide a round trip; the directory holds the outcomes of four
    /// times as many.
    pub batches_in_flight: usize,
    /// While batches are in flight, the next one leaves with this number of operations.
    pub batch_ops: usize,
    /// While batches are in flight, the next one leaves after this time.
    pub batch_wait: Duration,
    /// Largest number of operations in one batch. Reached when many operations wait, as after a
    /// lost session.
    pub batch_ops_max: usize,
    /// Bytes of text in one batch: a log entry takes several times as much.
    pub batch_bytes_max: usize,
}

/// Limits of deliveries from other processes.
#[derive(Debug, Clone)]
pub struct PeerLimits {
    /// Links from other processes. A cluster has far fewer processes.
    pub streams_max: usize,
    /// Deliveries of one link that wait for sockets. With that many the gateway does not read the
    /// link.
    pub deliveries_max: usize,
    /// Requests of one link that are being answered. With that many the gateway does not read the
    /// link. Calls and waits for changes of subscribers do not count.
    pub questions_max: usize,
    /// Longest wait for the replica to reach the revision at which targets were resolved.
    pub reach: Duration,
    /// Broadcasts with a rate that are written at once. Each takes its time, so further ones would
    /// only finish later.
    pub paced_max: usize,
    /// Keyed messages that are remembered, so that a repeated one is written once. At 200 bytes
    /// each they take 13 MB.
    pub remembered_max: usize,
    /// Time for which a keyed message is remembered.
    pub remembered_for: Duration,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            id: String::new(),
            cluster: DEFAULT_CLUSTER.to_owned(),
            directory: Vec::new(),
            listen_clients: String::from("127.0.0.1:8001"),
            client_paths: Vec::new(),
            listen_api: String::from("127.0.0.1:8101"),
            listen_peer: String::from("127.0.0.1:8201"),
            advertise_url: None,
            advertise_api: None,
            advertise_peer: None,
            replica: ReplicaMode::default(),
            policy: Policy::multi(16),
            pusher_only: false,
            anonymous_clients: false,
            tokens: None,
            origins: None,
            goim: None,
            upstream: UpstreamSettings::default(),
            lease: Duration::from_secs(3),
            lease_lost_grace: Duration::from_secs(60),
            taken_slack: Duration::from_secs(9),
            clients: ClientLimits::default(),
            registrar: RegistrarLimits::default(),
            peers: PeerLimits::default(),
            proxies: Proxies::default(),
            api: ApiLimits::default(),
            tls: None,
            message_store: StoreEngine::default(),
            own_node: None,
            node_progress: None,
            node_check: None,
            compares_token_secrets: false,
            ask: Duration::from_secs(5),
            drain: Duration::from_secs(10),
            drain_rate: 0,
        }
    }
}

impl Default for ClientLimits {
    fn default() -> Self {
        Self {
            connections_max: 1_000_000,
            files: None,
            per_address_max: 10_000,
            handshakes_max: 10_000,
            heartbeat: Duration::from_secs(25),
            pong_timeout: Duration::from_secs(10),
            connect_timeout: Duration::from_secs(5),
            frame_bytes_max: 64 << 10,
            messages_per_second: 100,
            messages_burst: 200,
            subscriptions_max: 256,
            outbox_messages_max: 1024,
            outbox_bytes_max: 1 << 20,
            resume_window: Duration::from_secs(30),
            resume_messages_max: 100_000,
            resume_bytes_max: 1 << 20,
            resume_bytes_in_all_max: 256 << 20,
            burst_bytes: 64 << 10,
            read_buffer_bytes: 256,
            write_stall: Duration::from_secs(30),
            welcome_wait: Duration::from_millis(250),
            lease_wait: Duration::from_secs(2),
            lease_waiters_max: 4096,
            commit_wait: Duration::from_secs(1),
            close_wait: Duration::from_secs(2),
            reconnect_jitter: Duration::from_secs(5),
            drain_grace: Duration::from_secs(3),
            one_way_lifetime: Duration::from_secs(3600),
        }
    }
}

impl Default for RegistrarLimits {
    fn default() -> Self {
        Self {
            queue_max: 65_536,
            register_wait: Duration::from_secs(10),
            pending_max: 65_536,
            pending_slack: Duration::from_secs(5),
            batches_in_flight: 8,
            batch_ops: 256,
            batch_wait: Duration::from_millis(5),
            batch_ops_max: 2048,
            batch_bytes_max: 256 << 10,
        }
    }
}

impl Default for PeerLimits {
    fn default() -> Self {
        Self {
            streams_max: 4096,
            deliveries_max: Limit::new("open_deliveries", 32_768).get(),
            questions_max: 12_000,
            reach: Duration::from_millis(500),
            paced_max: 16,
            remembered_max: Limit::new("idempotency_keys", 65_536).get(),
            remembered_for: Duration::from_secs(300),
        }
    }
}

/// Reason why a gateway can't start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Invalid setting.
    #[error("{0}")]
    Setting(String),
    /// A listener can't be bound.
    #[error(transparent)]
    Listen(#[from] io::Error),
}

impl Settings {
    /// Checks the settings and the relations between them.
    ///
    /// # Errors
    /// The first invalid setting, as a sentence for the operator.
    pub fn check(&self) -> Result<(), StartError> {
        let refuse = |why: String| Err(StartError::Setting(why));

        if !is_name(&self.id) {
            return refuse(format!(
                "--id {:?} is no gateway id: it has 1 to 128 bytes without control characters, such as gw-1",
                self.id
            ));
        }
        if self.directory.iter().all(String::is_empty) {
            return refuse(String::from(
                "--directory names no address; give the peer address (--listen-peer) of a directory node, HOST:PORT",
            ));
        }
        if let Policy::Multi { max: 0, .. } = self.policy {
            return refuse(String::from(
                "--max is at least 1, not 0: a user needs at least one connection",
            ));
        }

        if self.pusher_only
            && (self.goim.is_some() || self.asks_who_clients_are() || !self.client_paths.is_empty())
        {
            return refuse(String::from(
                "--pusher-only serves no clients for --client-path, --client-token-…, --connect-url, --goim or \
                 --listen-goim; leave out these settings, or --pusher-only",
            ));
        }
        if self.goim.is_some() && self.tokens.is_some() {
            return refuse(String::from(
                "clients of goim (--goim, --listen-goim) have no tokens for --client-token-…: check them with --connect-url, \
                 or serve them by other gateways",
            ));
        }

        if !LEASES.contains(&self.lease) {
            return refuse(format!(
                "--lease is {:?} to {:?}, not {:?}",
                LEASES.start(),
                LEASES.end(),
                self.lease
            ));
        }
        Ok(())
    }

    /// Drain plan for this number of clients when the process is told to stop. They reconnect early
    /// enough for the deadline, and a few clients are spread over a shorter time than many.
    pub(super) fn drain_plan(&self, clients: usize) -> DrainPlan {
        let spread = RETURN_EVERY.saturating_mul(u32::try_from(clients).unwrap_or(u32::MAX));
        DrainPlan {
            rate_per_s: self.drain_rate,
            deadline_ms: millis(self.drain),
            jitter_ms: millis(
                self.clients
                    .reconnect_jitter
                    .min(self.drain / 2)
                    .min(spread),
            ),
            redirect_to: Vec::new(),
        }
    }

    /// Whether clients need credentials. Otherwise the gateway believes what they say of
    /// themselves.
    pub fn asks_who_clients_are(&self) -> bool {
        self.tokens.is_some() || self.upstream.connect_url.is_some()
    }

    /// Whether some connections may be exclusive: the token or the upstream that admits a client
    /// may say so, and each key of a goim client has one connection.
    pub(super) fn may_be_exclusive(&self) -> bool {
        self.is_exclusive() || self.asks_who_clients_are() || self.goim.is_some()
    }

    /// Whether connections are exclusive unless their tokens say otherwise. Exclusive connections
    /// are served only under a lease.
    pub(super) fn is_exclusive(&self) -> bool {
        self.policy.claim().is_some()
    }

    /// Longest wait of a client for another connection to give up ownership.
    pub(super) fn pending_wait(&self) -> Duration {
        self.lease + self.registrar.pending_slack
    }

    pub(super) fn lease_ms(&self) -> u32 {
        u32::try_from(self.lease.as_millis()).unwrap_or(u32::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_is_full_or_of_so_many_users() {
        assert_eq!(
            ("full".parse(), "lru:10000".parse()),
            (Ok(ReplicaMode::Full), Ok(ReplicaMode::Lru(10_000)))
        );
        assert_eq!(
            [ReplicaMode::Full, ReplicaMode::Lru(9)].map(|mode| mode.to_string()),
            ["full", "lru:9"]
        );
        for bad in ["", "lru", "lru:", "lru:0", "lru:-1", "lru:x", "half"] {
            assert!(bad.parse::<ReplicaMode>().is_err(), "{bad}");
        }
    }
}
