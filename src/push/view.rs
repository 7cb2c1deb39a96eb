//! Read access to the directory inside a process. There are two implementors: a directory node
//! reads its state machine, a gateway its replica or the view of a node in the same process.

mod outage;
mod reachability;
mod topics;
mod waiters;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use switchboard_directory::{
    Connection, ConnectionId, ConnectionVisitor, DrainMark, Epoch, LiveSession, MessageRules,
    Revision, Session, Skipped, StoreChoice, Stream, StreamKind, Wanted,
};
use switchboard_wire::delivery::SmallList;
use switchboard_wire::peer::Who;

pub use crate::recovery::former_connections::{
    FormerConnection, FormerConnections, RESUME_WINDOW_MAX,
};
pub use outage::Outage;
pub use reachability::{Confirmation, Reachability, VIEW_AGE_MAX};
pub use topics::{Need, Sessions, TopicSessions};
pub use waiters::{NameChanges, Waiters};

/// Longest wait for a linearizable read. A healthy group answers within milliseconds, and an
/// election takes less than a second.
pub const LINEARIZE_MAX: Duration = Duration::from_secs(2);

/// Connections that one call collects under the lock of a view. A batch can name a user with many
/// connections many times.
pub const ENDPOINTS_AT_ONCE: usize = 1 << 16;

/// Users that one call reads under the lock of a view. Their records fit into the cache of a core.
pub const USERS_AT_ONCE: usize = 128;

/// Live connection with the session that holds it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocatedConnection {
    /// Id of the connection.
    pub id: ConnectionId,
    /// Stored data of the connection.
    pub connection: Arc<Connection>,
    /// Stored data of its session.
    pub session: Arc<Session>,
}

/// Live connection, with only the facts that a push needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    /// Id of the connection.
    pub id: ConnectionId,
    /// Revision of its grant.
    pub granted: Revision,
    /// Device of its client; may be empty.
    pub device: Arc<str>,
    /// Stored data of its session.
    pub session: Arc<Session>,
}

impl Endpoint {
    /// Grant that a message to the connection names. Only custom gateways need it; otherwise 0.
    pub(crate) fn granted_for_gateway(&self) -> Revision {
        if self.session.addresses.peer.is_some() {
            0
        } else {
            self.granted
        }
    }
}

impl From<LocatedConnection> for Endpoint {
    fn from(found: LocatedConnection) -> Self {
        Self {
            id: found.id,
            granted: found.connection.granted,
            device: Arc::clone(&found.connection.device),
            session: found.session,
        }
    }
}

/// Connections of a user, ordered by grant, or the connection with an id.
pub type Endpoints = AtRevision<SmallList<Endpoint>>;

impl<T: IntoIterator<Item = LocatedConnection>> AtRevision<T> {
    /// The same connections for a push.
    pub fn endpoints(self) -> Endpoints {
        AtRevision {
            value: self.value.into_iter().map(Endpoint::from).collect(),
            revision: self.revision,
        }
    }
}

/// Value with the exact revision of the directory at which it was read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AtRevision<T> {
    /// Value that was read.
    pub value: T,
    /// Revision that the value shows.
    pub revision: Revision,
}

/// Live session with the number of its connections.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionLoad {
    /// Epoch of the session.
    pub epoch: Epoch,
    /// Stored data of the session.
    pub session: Arc<Session>,
    /// Number of its live connections.
    pub connections: u64,
}

impl From<LiveSession<'_>> for SessionLoad {
    fn from(live: LiveSession<'_>) -> Self {
        Self {
            epoch: live.epoch,
            session: Arc::clone(live.session),
            connections: live.connections,
        }
    }
}

/// Numbers of live connections and online users.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ConnectionCounts {
    /// Number of live connections.
    pub connections: u64,
    /// Number of users with at least one connection.
    pub users: u64,
}

/// Drains, by name of the gateway.
pub type Drains = Arc<BTreeMap<Arc<str>, DrainMark>>;

/// Reason why a view can't become fresh enough.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum FreshnessError {
    /// No quorum confirms the state of this process.
    #[error("the directory has no quorum, or is out of reach")]
    NoQuorum,
    /// The directory renews the lease of this gateway, and still confirms none of its reads.
    #[error(
        "the directory has a quorum, but the copy of this gateway does not follow it; its /readyz says why"
    )]
    Stale,
    /// One user has too many connections for a single request.
    #[error(
        "the user has more connections than this process can ask for at once; ask a directory node"
    )]
    TooMany,
    /// The process did not catch up in time.
    #[error("this process did not catch up with the directory in time")]
    Timeout,
}

/// Read access to the directory. Callers first wait for the freshness that they need, with
/// [`View::linearize`] or [`View::reach`]. Reads then come from memory and do not wait, except for
/// users and topics that this process does not hold and has to request.
pub trait View: Send + Sync + 'static {
    /// Live connections of users, each ordered by grant. The result has one value for each user, in
    /// order.
    ///
    /// # Errors
    /// If a user is not in memory and no node answers. A missing user is never reported as offline.
    fn users<'a>(
        &'a self,
        users: &'a [&'a str],
    ) -> BoxFuture<'a, Result<Vec<AtRevision<Vec<LocatedConnection>>>, FreshnessError>>;

    /// Live connections of a user, like [`View::users`].
    fn user<'a>(
        &'a self,
        user: &'a str,
    ) -> BoxFuture<'a, Result<AtRevision<Vec<LocatedConnection>>, FreshnessError>> {
        Box::pin(async move {
            let mut found = self.users(&[user]).await?;
            Ok(found.pop().expect("one was asked for"))
        })
    }

    /// Visits the live connections of at most [`USERS_AT_ONCE`] users in memory, and returns their
    /// revision. `None` without a visit if one of the users is not there.
    fn visit_users(&self, _users: &[&str], _visit: &mut ConnectionVisitor<'_>) -> Option<Revision> {
        None
    }

    /// Number of a user's live connections; `None` if the user is not in memory. Guests share one
    /// user, so a list can have thousands.
    fn count_of(&self, _user: &str) -> Option<usize> {
        None
    }

    /// Connections of all these receivers at one revision, from memory. `None` if one of them is
    /// not there, or if they have more than [`ENDPOINTS_AT_ONCE`] connections.
    fn endpoints(&self, _whom: &mut dyn Iterator<Item = Who>) -> Option<SmallList<Endpoints>> {
        None
    }

    /// Live connection by id. Errors are those of [`View::users`].
    fn connection(
        &self,
        id: ConnectionId,
    ) -> BoxFuture<'_, Result<AtRevision<Option<LocatedConnection>>, FreshnessError>>;

    /// Whether this process holds the whole directory in memory. If not, [`View::scan`],
    /// [`View::sessions`] and [`View::counts`] cover only the held part, and complete lists and
    /// counts need a request to another process. The answer changes when a gateway loads its copy,
    /// so callers ask before and after their read.
    fn holds_all(&self) -> bool {
        true
    }

    /// At most `limit` live connections with ids above `after`, ordered by id.
    fn scan(&self, after: Option<ConnectionId>, limit: usize)
    -> AtRevision<Vec<LocatedConnection>>;

    /// Passes the live connections after `after` up to the first wanted one, `budget` at most. This
    /// unpacks none of them.
    fn seek(
        &self,
        _after: Option<ConnectionId>,
        _budget: usize,
        _is_wanted: &Wanted<'_>,
    ) -> Skipped {
        Skipped::default()
    }

    /// Live sessions, ordered by epoch.
    fn sessions(&self) -> AtRevision<Vec<SessionLoad>>;

    /// Live session with this epoch.
    fn session(&self, epoch: Epoch) -> AtRevision<Option<Arc<Session>>> {
        let AtRevision { value, revision } = self.sessions();
        AtRevision {
            value: value
                .into_iter()
                .find(|live| live.epoch == epoch)
                .map(|live| live.session),
            revision,
        }
    }

    /// Drained gateways, with or without a session.
    fn drains(&self) -> Drains;

    /// Connections that ended recently, as far as this process has seen.
    fn former_connections(&self) -> &FormerConnections;

    /// Changes that senders may not see yet, and the need for reads ahead of pushes.
    fn reachability(&self) -> &Reachability;

    /// Calls that wait for changes of their users.
    fn waiters(&self) -> &Waiters;

    /// Live sessions with subscribers of a topic. `None` if the topic is not in memory;
    /// [`TopicSessions`] covers that case.
    fn subscribed(&self, topic: &Arc<str>) -> Option<AtRevision<Sessions>>;

    /// Whether [`View::subscribed`] has every topic.
    fn holds_all_topics(&self) -> bool {
        true
    }

    /// Asks a node for the sessions of each topic. `None` without an answer.
    fn look_up_topics<'a>(
        &'a self,
        _topics: &'a [Arc<str>],
        _need: Need,
    ) -> BoxFuture<'a, Option<Vec<AtRevision<Sessions>>>> {
        Box::pin(std::future::ready(None))
    }

    /// Message rules of all apps, at least as new as the connections.
    fn message_rules(&self) -> Arc<MessageRules> {
        Arc::default()
    }

    /// Stream of the user or topic with this stored name, if a rule covers it.
    fn stream(&self, _kind: StreamKind, _name: &str) -> Option<Stream> {
        None
    }

    /// Store of the cluster; `None` before the first rule.
    fn store_choice(&self) -> Option<StoreChoice> {
        None
    }

    /// Numbers of live connections and online users.
    fn counts(&self) -> AtRevision<ConnectionCounts>;

    /// Minimum revision that reads show now.
    fn revision(&self) -> Revision;

    /// Maximum age of an answer that is read now; `None` if it is unknown, and can be any.
    fn staleness(&self) -> Option<Duration>;

    /// Waits until reads show every change that was acknowledged anywhere before this call.
    fn linearize(&self) -> BoxFuture<'_, Result<(), FreshnessError>>;

    /// Current outage. The view ends it at each sign of a majority, also while nobody asks.
    fn outage(&self) -> &Outage;

    /// Reason why linearizable reads get no answer.
    fn obstacle(&self) -> FreshnessError {
        FreshnessError::NoQuorum
    }

    /// Like [`View::linearize`], for work that goes on without a majority. Fails without a wait
    /// when an outage has lasted for `wait_max`.
    fn refresh(&self, wait_max: Duration) -> BoxFuture<'_, Result<(), FreshnessError>> {
        Box::pin(async move {
            let deadline = self.outage().deadline(wait_max);
            let read = deadline.limit(self.linearize()).await;
            read.unwrap_or_else(|_| Err(self.obstacle()))?;

            self.outage().end();
            Ok(())
        })
    }

    /// Waits until reads show `revision`.
    fn reach(
        &self,
        revision: Revision,
        within: Duration,
    ) -> BoxFuture<'_, Result<(), FreshnessError>>;
}
