//! Interface between the HTTP API and its process.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use axum::http::{HeaderMap, StatusCode};
use bytes::Bytes;
use futures_util::Stream;
use futures_util::future::BoxFuture;
use switchboard_directory::pattern::Pattern;
use switchboard_directory::{
    ApiKey, Apps, Directory, Epoch, KeyHash, MemberRules, Members, Revision, Session, Topic, scope,
};
use switchboard_push::carrier::Carrier;
use switchboard_push::storage::store::MessageStore;
use switchboard_push::view::{AtRevision, View};
use switchboard_push::{
    CallRequest, CallResult, OnResults, PushRequest, PushResult, PushTally, SearchResult, Sequence,
};
use switchboard_wire::delivery::SmallList;
use switchboard_wire::detached::ExplicitEnd;
use switchboard_wire::http::{Info, OfflineCauses, SnapshotTaken, StateHash};
use switchboard_wire::peer::{Answer, Failure, GatewayAnswer, GatewayAsk, MissedPushes, Who};
use switchboard_wire::process_report::ProcessReport;
use switchboard_wire::request::DirectoryRequest;
use tokio::sync::{oneshot, watch};

/// Users of a lookup who are offline at one revision.
pub type OfflineUsers = AtRevision<Vec<OfflineUser>>;

/// User of a lookup who is offline.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OfflineUser {
    /// Position among the users of the lookup.
    pub position: usize,
    /// Time of the last connection in ms since 1970, if it is still retained.
    pub last_seen: Option<u64>,
}

/// Process behind the HTTP API: a directory node or a gateway. Both have all operations of this
/// trait and of its three parts.
pub trait Backend:
    AccessBackend + DirectoryBackend + DeliveryBackend + Send + Sync + 'static
{
    /// Operations that only the role of this process has.
    fn role(&self) -> BackendRole<'_>;

    /// Facts about the process.
    fn info(&self) -> Info;

    /// Whether the process is ready for traffic. The error is a sentence with the reason.
    fn ready(&self) -> Result<(), String>;

    /// State of the process for the diagnosis of the cluster.
    fn report(&self) -> ProcessReport;

    /// Reason why the process must not answer for the cluster, as a sentence.
    fn shut_out(&self) -> Option<String>;

    /// Progress of a process that loads the state of a directory node, as a sentence.
    fn loading(&self) -> Option<String>;

    /// Clients for the APIs of directory nodes, if this process has any.
    fn nodes(&self) -> Option<&crate::nodes::NodeClients>;
}

/// Role of a process, with the operations that only this role has.
#[derive(Clone, Copy)]
pub enum BackendRole<'a> {
    /// The process is a directory node.
    Node(&'a dyn NodeRole),
    /// The process is a gateway.
    Gateway(&'a dyn GatewayRole),
}

impl<'a> BackendRole<'a> {
    /// Operations of a directory node; `None` for a gateway.
    pub fn node(self) -> Option<&'a dyn NodeRole> {
        match self {
            Self::Node(node) => Some(node),
            Self::Gateway(_) => None,
        }
    }

    /// Operations of a gateway; `None` for a directory node.
    pub fn gateway(self) -> Option<&'a dyn GatewayRole> {
        match self {
            Self::Node(_) => None,
            Self::Gateway(gateway) => Some(gateway),
        }
    }
}

/// Keys and apps, which decide what a caller may do.
pub trait AccessBackend {
    /// Key of a service, as this process knows it. Also works without a majority of the directory.
    ///
    /// # Errors
    /// A sentence that says why the process does not know the keys yet.
    fn key(&self, hash: &KeyHash) -> Result<Option<Arc<ApiKey>>, String>;

    /// All keys of services, ordered by name.
    ///
    /// # Errors
    /// As for [`Self::key`].
    fn keys(&self) -> Result<Vec<Arc<ApiKey>>, String>;

    /// All apps with their plain secrets, at least as new as the view. So an app is certainly
    /// missing only after [`View::linearize`].
    fn apps(&self) -> Apps;

    /// Whether the webhooks of these apps are paused, as in a restored cluster.
    fn has_paused_webhooks(&self) -> bool;

    /// Subscription to the changes of [`Self::keys`] and [`Self::apps`]. It reports a change before
    /// the view shows anything later.
    fn access_changes(&self) -> watch::Receiver<()>;
}

/// Reads and changes of the directory.
pub trait DirectoryBackend {
    /// The process's view of the directory.
    fn view(&self) -> &dyn View;

    /// Sends a request to the directory: to this node if it is the leader, otherwise to the current
    /// leader. Changes of the leader are followed until the request is no longer useful.
    fn ask(&self, request: DirectoryRequest) -> BoxFuture<'_, Result<Answer, Failure>>;

    /// Member rules of all apps, at least as new as [`Self::view`].
    fn member_rules(&self) -> Arc<MemberRules>;

    /// Opens a feed of changes.
    fn feed(&self, request: FeedRequest) -> BoxFuture<'_, Result<Feed, FeedError>>;

    /// Retained changes of a user, at least up to `revision`, which [`Self::view`] has reached
    /// already.
    fn history<'a>(
        &'a self,
        user: &'a str,
        revision: Revision,
    ) -> BoxFuture<'a, Result<History, FeedError>>;

    /// Time of the last connection of each user, in milliseconds since 1970. All of these users are
    /// offline at `revision`.
    ///
    /// A time is `None` if it is no longer retained. With `wait` there is no result unless all
    /// times are certain by then. Without one, a time that this process lacks is `None`, too.
    fn last_seen<'a>(
        &'a self,
        users: &'a [&'a str],
        revision: Revision,
        wait: Option<Duration>,
    ) -> BoxFuture<'a, Option<Vec<Option<u64>>>>;

    /// Members of at least these presence channels, as new as [`Self::view`]. `None` if this
    /// process does not hold them, and no node answers.
    fn members<'a>(&'a self, topics: &'a [Arc<str>]) -> BoxFuture<'a, Option<Members>>;

    /// Names of all topics with this prefix and with subscribers, as new as [`Self::view`]. `None`
    /// if this process does not hold all topics.
    fn occupied(&self, prefix: &str) -> Option<Vec<Arc<str>>>;
}

/// Pushes, calls and queries to gateways.
pub trait DeliveryBackend {
    /// Delivers pushes in order, and returns a result for each.
    fn push<'a>(&'a self, requests: &'a [PushRequest]) -> BoxFuture<'a, SmallList<PushResult>>;

    /// Carries out the pushes of a sequence, until it is idle.
    fn push_sequence<'a>(
        &'a self,
        sequence: &'a Sequence,
        on_results: &'a OnResults<'a>,
    ) -> BoxFuture<'a, ()>;

    /// Has a custom gateway told of missed pushes. Does nothing for any other session.
    fn tell_missed(&self, epoch: Epoch, missed: MissedPushes);

    /// Calls one client, and waits for its answer. Dropping the future gives the call up.
    fn call<'a>(&'a self, request: &'a CallRequest) -> BoxFuture<'a, CallResult>;

    /// Asks the gateways for detached clients that [`View::former_connections`] may lack. A caller
    /// reads that memory first.
    fn search_detached<'a>(&'a self, who: &'a Who) -> BoxFuture<'a, SearchResult>;

    /// Ends the memberships of the detached clients that these ends concern, at their gateways.
    fn report_explicit_ends<'a>(&'a self, ends: &'a [ExplicitEnd]) -> BoxFuture<'a, ()>;

    /// Store of the messages that rules cover.
    fn store(&self) -> &dyn MessageStore;

    /// Results of the recent pushes of this process.
    fn pushes(&self) -> &PushTally;

    /// Sends a request about its own connections to a gateway. `None` if the gateway is unreachable
    /// or does not answer in time; it may have carried out the request.
    fn ask_gateway<'a>(
        &'a self,
        epoch: Epoch,
        session: &'a Session,
        ask: GatewayAsk,
        within: Duration,
    ) -> BoxFuture<'a, Option<GatewayAnswer>>;
}

/// Operations of a directory node, which holds the whole state.
pub trait NodeRole: Sync {
    /// Copy of the current state, including topics and bans.
    fn state(&self) -> Directory;

    /// Warning for operators about a process that is ready, as a sentence.
    fn warning(&self) -> Option<String>;

    /// Key on the disk of a node that has not reached a majority since its start, and can't. The
    /// key may have been revoked since.
    fn stored_key(&self, hash: &KeyHash) -> Option<Arc<ApiKey>>;

    /// Whether this node has a restored state, to which gateways and servers may still return.
    fn awaits_processes(&self) -> bool;

    /// Topics with subscribers on the most gateways.
    fn topics(
        &self,
        ask: TopicsRequest,
    ) -> BoxFuture<'_, Result<AtRevision<Vec<Topic>>, StateError>>;

    /// Computes the hash of the state.
    fn hash(&self, ask: StateHashRequest) -> BoxFuture<'_, Result<StateHash, StateError>>;

    /// Takes a snapshot of the state, so that the log can be truncated.
    fn snapshot(&self) -> BoxFuture<'_, Result<SnapshotTaken, StateError>>;

    /// Opens a backup: a copy of the state at one revision, which includes every change
    /// acknowledged before the call.
    fn backup(&self) -> BoxFuture<'_, Result<Backup, StateError>>;
}

/// Operations of a gateway, which holds sockets and a replica.
pub trait GatewayRole: Sync {
    /// Session streams of this process.
    fn carrier(&self) -> &Arc<Carrier>;

    /// Name of a revoked key, if this process remembers it. It is for operators, not for callers.
    fn revoked_key(&self, hash: &KeyHash) -> Option<Arc<str>>;

    /// Forwards a read to a directory node and returns its answer unchanged.
    fn pass_on<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<ForwardedResponse, FeedError>>;

    /// Asks the next linearizable read of the view which of these users are offline, and since
    /// when. The answer arrives before that read ends, or never. `None` if nothing is asked.
    fn offline_at_next_read(&self, users: &[Arc<str>]) -> Option<oneshot::Receiver<OfflineUsers>>;
}

/// Options of a state hash.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StateHashRequest {
    /// Revision of the state to hash; `None` for the current state.
    pub revision: Option<Revision>,
    /// Whether to check the invariants of the state, too.
    pub check: bool,
    /// Maximum wait for the revision.
    pub within: Duration,
}

/// Options of a topic list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicsRequest {
    /// Prefix of the topics.
    pub prefix: String,
    /// Maximum number of topics.
    pub limit: usize,
    /// Additional topics to include, if they exist.
    pub also: Vec<Arc<str>>,
}

/// Backup stream.
pub struct Backup {
    /// Revision of the state in the backup.
    pub revision: Revision,
    /// Length in bytes.
    pub bytes: u64,
    /// Contents, in parts of limited size.
    pub parts: Pin<Box<dyn Stream<Item = io::Result<Bytes>> + Send>>,
}

/// Reason why the state is not available.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StateError {
    /// This process is not a directory node.
    #[error(
        "a gateway holds no state of its own; ask a directory node: GET /v1/cluster names their APIs"
    )]
    NotHere,
    /// The state is past the requested revision.
    #[error("the state is at revision {now} already; earlier states are not retained")]
    Passed {
        /// Current revision.
        now: Revision,
    },
    /// The state did not reach the revision in time.
    #[error("the state did not reach the revision in time; it is at revision {now}")]
    Later {
        /// Current revision.
        now: Revision,
    },
    /// Too many of these requests are in progress.
    #[error("too many of these requests are in progress on this node")]
    Busy,
    /// The state is temporarily not available.
    #[error("{0}")]
    Unavailable(String),
}

/// Filter and start of a feed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FeedRequest {
    /// Mark after which the feed starts, as `(revision, n)`. Without `n`, the feed starts after the
    /// whole revision; with `None`, with the next change.
    pub from: Option<(Revision, Option<u32>)>,
    /// Types of changes; empty for all except those about members.
    pub types: Vec<String>,
    /// Only changes of this user.
    pub user: Option<String>,
    /// Only changes of users with this prefix. The scope of an app alone selects all changes of the
    /// app.
    pub prefix: Option<String>,
    /// Only changes with a topic whose bare name fits this pattern.
    pub topic: Option<Pattern>,
    /// Grace period for `user.offline`, which is omitted if the user returns sooner. Zero for none.
    pub offline_after: Duration,
    /// Second part of a mark from a feed with a grace period: the mark after which offline users
    /// are still pending. `None` if [`Self::from`] is from another feed.
    pub settled: Option<(Revision, Option<u32>)>,
    /// Whether the feed has the servers of all apps, as the administrator's list of gateways does.
    pub has_all_servers: bool,
}

impl FeedRequest {
    /// Types of the changes about members, which a feed has only if it names them.
    const MEMBER_TYPES: [&'static str; 4] = [
        "member.joined",
        "member.left",
        "topic.occupied",
        "topic.vacated",
    ];

    /// Type of the event about an overdue inbox. A feed has it only by its name, too.
    pub const INBOX_TYPE: &'static str = "inbox.unconfirmed";

    /// Whether a feed that names no types has this one.
    pub fn is_default_type(name: &str) -> bool {
        name != Self::INBOX_TYPE && !Self::MEMBER_TYPES.contains(&name)
    }

    /// Whether the feed has events about inboxes.
    pub fn wants_inboxes(&self) -> bool {
        self.types.iter().any(|name| name == Self::INBOX_TYPE)
    }

    /// Whether the feed has changes about members.
    pub fn wants_members(&self) -> bool {
        self.types
            .iter()
            .any(|name| Self::MEMBER_TYPES.contains(&name.as_str()))
    }

    /// App of the feed: the scope of its filters; `None` for the default app.
    pub fn app(&self) -> Option<&str> {
        scope::app_of(self.user.as_ref().or(self.prefix.as_ref())?)
    }

    /// Prefix without its app, unless that leaves nothing.
    pub fn bare_prefix(&self) -> Option<&str> {
        self.prefix
            .as_deref()
            .map(scope::bare)
            .filter(|prefix| !prefix.is_empty())
    }
}

/// Stream of changes, each with its mark. A `progress` mark comes at least every 5 s. The stream
/// ends when the process can't continue it; the reader then resumes after its last mark, at any
/// process.
pub type Feed = Pin<Box<dyn Stream<Item = FeedItem> + Send>>;

/// Line of a feed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FeedItem {
    /// Mark to resume after.
    pub mark: (Revision, Option<u32>),
    /// Text of the mark in a feed with a grace period, which includes pending offline users.
    pub resume: Option<Box<str>>,
    /// JSON object without line breaks.
    pub json: Bytes,
}

/// Answer of another process.
#[derive(Debug, Clone)]
pub struct ForwardedResponse {
    /// Status, also of an error.
    pub status: StatusCode,
    /// Headers.
    pub headers: HeaderMap,
    /// Body.
    pub body: Bytes,
}

/// Retained changes of a user.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct History {
    /// Changes as JSON objects, the oldest first, in the format of a feed.
    pub lines: Vec<Bytes>,
    /// Start of the history. It contains every change after this revision, and none up to it.
    pub oldest_revision: Revision,
    /// Ban, logout and last end.
    pub causes: OfflineCauses,
}

/// Reason why a feed can't be opened, or why a history or a forwarded read failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FeedError {
    /// The changes after the mark are no longer retained.
    #[error("changes are held only after revision {oldest}")]
    Compacted {
        /// Earliest revision after which a feed can start.
        oldest: Revision,
    },
    /// The mark is from another cluster, or from this one before its data was deleted.
    #[error(
        "revision {asked} is not from this cluster, which is at {now}: the mark is from another or an earlier cluster"
    )]
    Ahead {
        /// Revision of the mark.
        asked: Revision,
        /// Current revision of the cluster.
        now: Revision,
        /// Earliest revision after which a feed can start.
        oldest: Revision,
    },
    /// No directory node is reachable, or this one can't confirm its state.
    #[error("{0}")]
    Unavailable(String),
}
