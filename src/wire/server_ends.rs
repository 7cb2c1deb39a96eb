//! Recent ends of servers' sessions, as a directory node reports them.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use switchboard_directory::Epoch;

use super::http::ServerEndCause;

/// Answer to a request for the recent ends.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerEnds {
    /// Age up to which an end is recent, in ms.
    pub window_ms: u64,
    /// Ends, the newest first.
    pub ends: Vec<ServerEnd>,
    /// Numbers of the recent ends for which `ends` has no room.
    pub omitted: Vec<OmittedEnds>,
}

/// End of the session of a server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerEnd {
    /// Epoch of the session.
    pub epoch: Epoch,
    /// Name of the server in the directory.
    pub name: Arc<str>,
    /// App of the server; `None` for the default app.
    pub app: Option<Arc<str>>,
    /// Name of its last carrier.
    pub carrier: Arc<str>,
    /// Cause of the end.
    pub cause: ServerEndCause,
    /// Number of connections that ended with the session.
    pub connections: u64,
    /// Time since the end, in ms.
    pub age_ms: u64,
}

/// Number of ends with one cause in one app.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OmittedEnds {
    /// App of the servers; `None` for the default app.
    pub app: Option<Arc<str>>,
    /// Cause of the ends.
    pub cause: ServerEndCause,
    /// Number of ends.
    pub count: u64,
}
