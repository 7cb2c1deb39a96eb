//! Errors of Redis as errors of a store.

use std::sync::Arc;

use redis::{ErrorKind, RedisError};
use switchboard_wire::stored::StoreError;

const REPLICA: &str = "this is a replica; name the master, or its Sentinels with redis+sentinel://";
const LOADING: &str = "the server is loading its data";
pub(super) const NO_ANSWER: &str = "no answer in time";

/// Code with which the scripts refuse a caller at a server that is its master no longer.
pub(super) const DEPOSED: &str = "DEPOSED";

/// Code for a connection that leads to another server, or another promotion, than at its start.
pub(super) const REPLACED: &str = "REPLACED";

/// Code for a change that may have gone to a server that was no master.
pub(super) const UNCONFIRMED: &str = "UNCONFIRMED";

pub(super) const FULL: &str = "the server has reached its maxmemory; raise that, lower the limits of the message \
                               rules, or delete streams that `switchboard messages streams` lists";
const SHARE_USED: &str = "the server is near its maxmemory, and this app has used up its share; lower the limits of \
                          the message rules, delete streams that `switchboard messages streams` lists, or raise \
                          maxmemory";

const FAILOVER: &str = "a failover is under way";
const SHARDS: &str = "this address hides several shards; give the database one shard, or turn its Cluster API on \
                      and name it with redis+cluster://";
const CREDENTIALS: &str = "check the user and the password in the URL";
const SENTINEL_CREDENTIALS: &str = "check sentinel_username and sentinel_password in the URL";
const CERTIFICATE: &str =
    "the server may want a client certificate of its authority; see ssl_certfile and ssl_keyfile";
const RIGHTS: &str =
    "the user lacks a right; the manual lists the commands and keys of the message store";

/// Codes with which a server refuses a script before its first write, and their usual causes.
const REFUSALS: [(&str, &str); 15] = [
    ("BUSY", "another script blocks the server"),
    (
        "CLUSTERDOWN",
        "the Cluster lacks a master, or this node is cut off from the others",
    ),
    ("CROSSSLOT", SHARDS),
    (DEPOSED, FAILOVER),
    ("LOADING", LOADING),
    ("MASTERDOWN", REPLICA),
    ("MISCONF", "the server can't write to its disk"),
    ("NOAUTH", CREDENTIALS),
    ("NOPERM", RIGHTS),
    (
        "NOREPLICAS",
        "the master has fewer replicas than min-replicas-to-write",
    ),
    ("READONLY", REPLICA),
    (REPLACED, FAILOVER),
    ("TRYAGAIN", "the slot of the stream is being moved"),
    ("WRONGPASS", CREDENTIALS),
    (
        "WRONGTYPE",
        "another program uses the keys of the message store",
    ),
];

/// Reason why there is no connection to a master.
#[derive(Debug, thiserror::Error)]
pub(super) enum ConnectError {
    #[error("{NO_ANSWER}")]
    NoAnswer,
    #[error("{}", explained(.0))]
    Redis(#[from] RedisError),
    #[error("no Sentinel names the master: {NO_ANSWER}")]
    SentinelsSilent,
    #[error("no Sentinel names the master: {}", of_sentinel(.0))]
    Sentinel(#[source] RedisError),
    #[error("this is a Sentinel; name it with redis+sentinel://HOST:PORT/MASTER")]
    IsSentinel,
    #[error("this is a node of a Cluster; name it with redis+cluster://")]
    IsClusterNode,
    #[error("{REPLICA}")]
    IsReplica,
    #[error("{LOADING}")]
    Loading,
    #[error("INFO shows no run_id, so a restart of the server could hide a loss")]
    NoRunId,
    #[error("this server is in no Cluster; name it with redis://")]
    NoCluster(#[source] RedisError),
    #[error("no node of the Cluster serves the slot {0}")]
    UnservedSlot(u16),
}

impl ConnectError {
    /// Failure of `CLUSTER SLOTS`. A single server refuses that without a code of its own.
    pub(super) fn of_slots(error: RedisError) -> Self {
        if explained(&error).contains("cluster support disabled") {
            Self::NoCluster(error)
        } else {
            Self::Redis(error)
        }
    }
}

/// Master that can't be used. All callers share the failure of one attempt.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{}", about(server, &source.to_string()))]
pub(super) struct Unreachable {
    server: Arc<str>,
    source: Arc<ConnectError>,
}

impl Unreachable {
    pub(super) fn new(server: &str, cause: ConnectError) -> Self {
        Self {
            server: server.into(),
            source: Arc::new(cause),
        }
    }
}

impl From<Unreachable> for StoreError {
    fn from(error: Unreachable) -> Self {
        Self::Unavailable(error.to_string())
    }
}

/// Failure of a plain command.
#[derive(Debug, thiserror::Error)]
pub(super) enum CommandError {
    #[error(transparent)]
    Unreachable(#[from] Unreachable),
    #[error("{}", about(server, NO_ANSWER))]
    NoAnswer { server: String },
    #[error("{}", of_call(server, source))]
    Failed { server: String, source: RedisError },
}

impl CommandError {
    /// Code with which a server has refused the command or the connection.
    pub(super) fn code(&self) -> Option<&str> {
        match self {
            Self::Unreachable(error) => match &*error.source {
                ConnectError::Redis(source) | ConnectError::Sentinel(source) => source.code(),
                _ => None,
            },
            Self::NoAnswer { .. } => None,
            Self::Failed { source, .. } => source.code(),
        }
    }
}

impl From<CommandError> for StoreError {
    fn from(error: CommandError) -> Self {
        match error {
            CommandError::Unreachable(error) => error.into(),
            CommandError::NoAnswer { .. } => Self::Unknown(error.to_string()),
            CommandError::Failed { server, source } => of_call(&server, &source),
        }
    }
}

fn refusal(error: &RedisError) -> Option<&'static str> {
    REFUSALS
        .iter()
        .find(|(code, _)| error.code() == Some(code))
        .map(|(_, cause)| *cause)
}

/// Error with a code, like one of a server.
pub(super) fn coded(code: &str, detail: &str) -> RedisError {
    redis::make_extension_error(code.to_owned(), Some(detail.to_owned()))
}

/// Whether the connection must be opened again to reach the master. The call changed nothing.
pub(super) fn is_failover(error: &RedisError) -> bool {
    matches!(error.code(), Some("READONLY" | DEPOSED | REPLACED))
}

/// Whether the server needs the source of a script. The call changed nothing.
pub(super) fn lacks_script(error: &RedisError) -> bool {
    error.code() == Some("NOSCRIPT")
}

/// Text of an error, with its usual cause.
pub(super) fn explained(error: &RedisError) -> String {
    let text = match (error.code(), error.detail()) {
        // The rest names a line of the script.
        (Some(code), Some(detail)) => {
            format!(
                "{code} {}",
                detail
                    .rsplit_once(" script: ")
                    .map_or(detail, |parts| parts.0)
            )
        }
        _ => error.to_string(),
    };

    match refusal(error) {
        Some(cause) => format!("{text} ({cause})"),
        None if error.kind() == ErrorKind::AuthenticationFailed => {
            format!("{text} ({CREDENTIALS})")
        }
        // These causes come without a code of their own.
        None if text.contains("fatal alert") => format!("{text} ({CERTIFICATE})"),
        None if text.contains("CROSSSLOT") => format!("{text} ({SHARDS})"),
        None if text.contains("user executing the script") || text.contains("ACL failure") => {
            format!("{text} ({RIGHTS})")
        }
        None => text,
    }
}

/// Text of an error of a Sentinel, which has credentials of its own.
fn of_sentinel(error: &RedisError) -> String {
    explained(error).replace(CREDENTIALS, SENTINEL_CREDENTIALS)
}

/// Sentence about a server, which is shown without secrets.
pub(super) fn about(server: &str, cause: &str) -> String {
    format!("the message store at {server}: {cause}")
}

/// Outcome of a call that was sent.
pub(super) fn of_call(server: &str, error: &RedisError) -> StoreError {
    if error.code() == Some("OOM") {
        return StoreError::Full(about(server, FULL));
    }
    if error.code() == Some("SHARE") {
        return StoreError::Full(about(server, SHARE_USED));
    }
    if error.is_io_error() {
        // This process may have closed the connection itself, because the server was silent.
        return StoreError::Unknown(about(server, "no answer came before the connection ended"));
    }

    let text = about(server, &explained(error));
    // Other errors, such as a missing right for one command, may come after the first write.
    if refusal(error).is_some() {
        StoreError::Unavailable(text)
    } else {
        StoreError::Unknown(text)
    }
}
