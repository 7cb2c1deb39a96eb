//! Answer to `GET /v1/servers`. A *server* is a process on a session stream.

use serde::{Deserialize, Serialize};

/// Header with which a server describes itself in the handshake of its stream.
pub const SERVER_HEADER: &str = "switchboard-server";

/// Answer to `GET /v1/servers`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ServerList {
    /// Servers with a session, by name.
    pub servers: Vec<Server>,
    /// One row for each group that has servers or recent ends, by name.
    pub applications: Vec<ServerApplication>,
    /// Recent ends of sessions, newest first.
    pub ended: Vec<EndedServer>,
    /// Recently refused streams, newest first.
    pub refused: Vec<RefusedStream>,
    /// Current problems, the worst first.
    pub findings: Vec<ServerFinding>,
    /// Time that `refused` and the `ends` of applications cover, in ms.
    pub window_ms: u64,
    /// Processes whose reports are missing, such as `gateway gw-2`.
    pub unknown: Vec<String>,
    /// Revision of the list of servers.
    pub revision: u64,
}

/// Server with a session. A field is `null` if its library or its carrier does not report it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Server {
    /// Name of the session, as in `GET /v1/gateways`.
    pub name: String,
    /// Epoch of the session.
    pub epoch: u64,
    /// `name` of its row in `applications`.
    pub group: String,
    /// App of the session; `null` for the default app.
    pub app: Option<String>,
    /// Name of the program.
    pub application: Option<String>,
    /// Name of the machine.
    pub host: Option<String>,
    /// Process ID.
    pub pid: Option<u64>,
    /// Name of the library.
    pub library: Option<String>,
    /// Version of the library.
    pub version: Option<String>,
    /// Name of the key that has opened the stream, as `APP/NAME` for a key of an app.
    pub key: Option<String>,
    /// IP address from which the carrier sees the stream come.
    pub remote: Option<String>,
    /// Gateway to which the session was last attached.
    pub carrier: String,
    /// Number of registered connections.
    pub connections: u64,
    /// Whether the server is drained.
    pub draining: bool,
    /// Length of the lease, in ms.
    pub lease_ms: u64,
    /// Rest of the lease, in ms; `null` without a leader.
    pub lease_remaining_ms: Option<u64>,
    /// Ability to take pushes.
    pub state: ServerState,
}

/// Ability of a server to take pushes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum ServerState {
    /// The server reads its stream and renews its lease.
    Serving,
    /// The server does not acknowledge its pushes.
    Stalled,
    /// The server is late with its renewals.
    Silent,
    /// The session has no stream.
    Detached,
    /// The carrier does not report.
    #[default]
    #[serde(other)]
    Unknown,
}

impl ServerState {
    /// Name in JSON.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Serving => "serving",
            Self::Stalled => "stalled",
            Self::Silent => "silent",
            Self::Detached => "detached",
            Self::Unknown => "unknown",
        }
    }
}

/// Servers of one program in one app.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ServerApplication {
    /// The application of the servers, else `key NAME`, else `unnamed`.
    pub name: String,
    /// App of the servers; `null` for the default app.
    pub app: Option<String>,
    /// Number of servers with a session.
    pub servers: u64,
    /// Number of their connections.
    pub connections: u64,
    /// Number of servers whose state is not `serving`.
    pub unwell: u64,
    /// Their hosts, or else their addresses, sorted.
    pub hosts: Vec<String>,
    /// Their libraries with versions, sorted.
    pub libraries: Vec<String>,
    /// Names of their keys, sorted.
    pub keys: Vec<String>,
    /// Their carriers, sorted.
    pub carriers: Vec<String>,
    /// Sessions that have ended within `window_ms`.
    pub ends: ServerEndCounts,
}

/// Numbers of ended sessions by cause.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ServerEndCounts {
    /// Ended on request.
    pub closed: u64,
    /// Ended with their streams.
    pub crashed: u64,
    /// Ended with their leases.
    pub cut_off: u64,
    /// Ended with their keys.
    pub key_revoked: u64,
}

/// Cause of the end of a server's session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum ServerEndCause {
    /// The session was ended on request.
    Closed,
    /// The stream closed without an `end`, and the server did not return.
    Crashed,
    /// The lease ran out.
    CutOff,
    /// The key was revoked or has expired, or the app was disabled or removed.
    KeyRevoked,
}

impl ServerEndCause {
    /// All causes.
    pub const ALL: [Self; 4] = [Self::Closed, Self::Crashed, Self::CutOff, Self::KeyRevoked];

    /// Name in JSON and in metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Closed => "closed",
            Self::Crashed => "crashed",
            Self::CutOff => "cut_off",
            Self::KeyRevoked => "key_revoked",
        }
    }

    /// Next step for an operator who knows only the cause.
    pub fn advice(self) -> &'static str {
        match self {
            Self::Closed => {
                "The session was closed in order, as in a deploy. Its clients have to connect \
                 again."
            }
            Self::Crashed => {
                "The process went away without closing its session. Read its log and its exit \
                 status, and check that it calls close() on SIGTERM."
            }
            Self::CutOff => {
                "The lease ran out: the process was frozen, reached no carrier, or died behind a \
                 proxy or with its host. Check the process and its network path to the gateways."
            }
            Self::KeyRevoked => {
                "Its key was revoked or has expired, or its app was disabled or removed. Restart \
                 the server with a valid key; `switchboard audit` shows the change."
            }
        }
    }
}

/// Ended session of a server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct EndedServer {
    /// Name of the session.
    pub name: String,
    /// Epoch of the session.
    pub epoch: u64,
    /// `name` of its row in `applications`.
    pub group: String,
    /// App of the session; `null` for the default app.
    pub app: Option<String>,
    /// Name of the program.
    pub application: Option<String>,
    /// Name of the machine.
    pub host: Option<String>,
    /// Name of the key of its last stream.
    pub key: Option<String>,
    /// Its last carrier.
    pub carrier: String,
    /// Cause of the end.
    pub cause: ServerEndCause,
    /// Number of connections that ended with the session.
    pub connections: u64,
    /// Time since the end, in ms.
    pub age_ms: u64,
    /// Explanation and next step, for people.
    pub advice: String,
}

/// Cause of the refusal of a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum StreamRefusalCause {
    /// The key is missing, wrong, revoked or expired.
    Key,
    /// The key lacks the role `gateway`, or is limited to some users or topics.
    Role,
    /// The app does not exist, is disabled, or is not that of the key.
    App,
    /// The gateway has its maximum of streams, or the key its rate of requests.
    Limit,
    /// The gateway is draining or starting.
    Draining,
    /// Another process has the name.
    NameTaken,
    /// The address is that of a directory node.
    NotAGateway,
    /// Any other cause.
    #[serde(other)]
    Other,
}

impl StreamRefusalCause {
    /// Name in JSON and in metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Role => "role",
            Self::App => "app",
            Self::Limit => "limit",
            Self::Draining => "draining",
            Self::NameTaken => "name_taken",
            Self::NotAGateway => "not_a_gateway",
            Self::Other => "other",
        }
    }
}

/// Refusals of one process with the same cause and origin.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RefusedStream {
    /// Cause of the refusals.
    pub cause: StreamRefusalCause,
    /// App of the stream, if it is known and not the default app.
    pub app: Option<String>,
    /// Name of the program, as the caller gives it.
    pub application: Option<String>,
    /// Name of the machine, as the caller gives it.
    pub host: Option<String>,
    /// IDs of the processes that were refused last.
    pub pids: Vec<u64>,
    /// IP address of the caller.
    pub remote: String,
    /// Name of the key, if the process knows it.
    pub key: Option<String>,
    /// Refusing process, such as `gateway gw-1`.
    pub process: String,
    /// Number of refusals.
    pub count: u64,
    /// Time since the latest one, in ms.
    pub age_ms: u64,
    /// Time for which the refusals had then followed each other without a pause, in ms.
    pub lasting_ms: u64,
    /// Message of the latest one.
    pub message: String,
}

/// Current problem of servers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ServerFinding {
    /// `refused`, `key_revoked`, `crashes`, `cut_off`, `stalled`, `silent`, `detached`,
    /// `no_carrier` or `unknown`. Later releases may add kinds.
    pub kind: String,
    /// Severity.
    pub level: FindingLevel,
    /// Name of the affected group; `null` if the finding is about several.
    pub group: Option<String>,
    /// App of that group; `null` for the default app.
    pub app: Option<String>,
    /// Headline, without a full stop.
    pub title: String,
    /// Details and consequences.
    pub text: String,
    /// Next step. Commands stand in backticks.
    pub remedy: String,
}

/// Severity of a finding, the worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum FindingLevel {
    /// Users are or may be unreachable now.
    Bad,
    /// The problem needs attention, but users can be reached.
    Warn,
}
