//! Internal binary protocol on peer listeners: sessions, watches and delivery.
//!
//! A connection begins with the five bytes of [`PREAMBLE`]. Then both sides exchange frames, each a
//! big-endian `u32` length and that many bytes of postcard. The first frame is a [`Hello`],
//! answered with a [`HelloAnswer`]. Its purpose determines the following frames. Streams that begin
//! with the preamble of `raft/` are handled there.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

pub use super::ask::{
    ClientPost, GatewayAnswer, GatewayAsk, GatewayRequest, GatewayResponse, Member, MissedPushes,
    PRESENCE_MEMBERS_MAX, PRESENCE_META_BYTES_MAX, PostOutcome, Proof, ResumeTarget, Subscribed,
    Subscriber,
};
pub use super::delivery::{Payload, RESULTS_MAX};
use super::frames::Reserved;
pub use super::hello::{
    ClusterMark, DEFAULT_CLUSTER, Hello, HelloAnswer, PREAMBLE, Purpose, VERSION,
};
pub use super::receipt::{Ack, ReplyError, TargetStatus};
pub use super::recovery::{TopicDecision, TopicDecisions};
use switchboard_directory::{
    Attachment, BatchDone, BatchRefused, Connection, ConnectionId, DrainMark, DrainRefused, Epoch,
    Event, Release, Revision, Session, WebhookRefused,
};

/// Maximum length of a frame, in bytes. Snapshot chunks and batches are far smaller.
pub const FRAME_BYTES_MAX: usize = 4 << 20;

/// User to find.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Who {
    /// User by id.
    User(Arc<str>),
    /// User of this connection.
    Holder(ConnectionId),
}

/// Change to the group of directory nodes. Each can be repeated: a change that is already in effect
/// is not made again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupChange {
    /// Adds a node as a learner.
    Add {
        /// Id of the node.
        id: u64,
        /// Peer address at which the node waits, `host:port`.
        peer: String,
    },
    /// Promotes a learner to voter.
    Promote {
        /// Id of the node.
        id: u64,
    },
    /// Removes a node for ever.
    Remove {
        /// Id of the node.
        id: u64,
    },
    /// Transfers leadership to another voter.
    TransferLeader {
        /// Id of the new leader.
        to: u64,
    },
}

/// Answer to the [`RequestFrame`](super::request::RequestFrame) with the same id.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Response {
    /// Number of the request.
    pub id: u64,
    /// Answer, or the reason why there is none.
    pub result: Result<Answer, Failure>,
}

/// Term of the answering node, as far as it knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Term(pub u64);

/// Result of a request.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Answer {
    /// To `OpenSession`.
    Opened {
        /// Epoch of the session.
        epoch: Epoch,
        /// Length of the granted lease in ms, counted from the moment at which the request was
        /// sent.
        lease_ms: u32,
    },
    /// To `OpenSession`: another process has a live session with this name.
    Taken {
        /// Epoch of that session.
        epoch: Epoch,
    },
    /// To `OpenSession`: the request is invalid, and repeating it does not help.
    NotOpened {
        /// Reason for the refusal.
        why: String,
    },
    /// To `EndSession`.
    Ended {
        /// Whether the session was live.
        existed: bool,
    },
    /// To `Batch`.
    Batch(Result<BatchDone, BatchRefused>),
    /// To `Renew`.
    Renewed {
        /// Length of the lease in ms, counted from the moment at which the renewal was sent.
        lease_ms: u32,
        /// Connections that the gateway is asked to release, with close code and reason for their
        /// clients. If there are many, the rest comes with later renewals.
        release: Vec<(ConnectionId, Release)>,
        /// Revision of this list. The gateway repeats it in a renewal when it has released these
        /// connections.
        revision: Revision,
    },
    /// To `Renew`: the session has ended.
    Gone,
    /// To `Disconnect` and `Ban`: connections that their gateways are asked to close.
    Asked {
        /// Ids of the connections.
        connections: Vec<ConnectionId>,
        /// Revision of the request.
        revision: Revision,
    },
    /// To `Unban`.
    Unbanned {
        /// Whether the ban existed.
        existed: bool,
        /// Revision of the answer.
        revision: Revision,
    },
    /// To `Drain` and `Undrain`.
    Drained {
        /// Revision of the decision.
        revision: Revision,
        /// Whether the request changed anything, or the reason why it was refused.
        changed: Result<bool, DrainRefused>,
    },
    /// To `PutWebhook`: number of the webhook.
    WebhookPut(Result<Revision, WebhookRefused>),
    /// To `RemoveWebhook`: whether the webhook existed, and the revision of the answer.
    WebhookRemoved(bool, Revision),
    /// To `Leases`: remaining time of each session, in ms.
    Leases(Vec<(Epoch, u64)>),
    /// To `Cluster` and `Members`.
    Cluster(super::raft_group::RaftGroup),
    /// To `Change`: revision since which the change is in effect.
    Changed(Result<Revision, ChangeRefused>),
    /// To `Find`.
    Found(FoundUsers),
    /// To `LastSeen`: times in ms since 1970, in order. `None` if the time is no longer retained,
    /// or never was.
    LastSeen(Vec<Option<u64>>),
    /// Reserved number.
    Reserved(Reserved),
    /// To `Loading` and `LoadingMembers`: ids of nodes, in order.
    Loading(Vec<u64>),
    /// To `ServerEnds`.
    ServerEnds(super::server_ends::ServerEnds),
    /// To `Memberships`.
    Memberships(Box<MembershipPage>),
    /// To `Unreported`: names of gateways, in order.
    Unreported(Vec<Arc<str>>),
    /// To `Rooms`.
    Rooms(RoomLists),
}

/// Members of topics at one revision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoomLists {
    /// Revision of the read.
    pub revision: Revision,
    /// Results for the first of the requested topics, at least one.
    pub rooms: Vec<RoomList>,
}

/// Members of one topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RoomList {
    /// Users without their app, the oldest member first.
    Users(Vec<String>),
    /// No member rule covers the topic.
    NoRule,
    /// The topic has more than [`RoomList::USERS_MAX`] members.
    TooLarge,
}

impl RoomList {
    /// Most users in a list. Each arrival is an event for every other member.
    pub const USERS_MAX: usize = 1000;
}

/// Page of the topics that have one user as a member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MembershipPage {
    /// Revision of the read.
    pub revision: Revision,
    /// Stored names of the topics, in order.
    pub topics: Vec<Arc<str>>,
    /// Whether more topics follow.
    pub more: bool,
    /// Gateways of the user that have not reported their members, in order.
    pub unreported: Vec<Arc<str>>,
}

impl MembershipPage {
    /// Entry of `unreported` for processes whose names the directory does not know, as after a
    /// restore. The frame is positional, and has no other place for that.
    pub const UNKNOWN_PROCESSES: &'static str = "";
}

/// Users with their connections at one revision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundUsers {
    /// Revision of the read.
    pub revision: Revision,
    /// Sessions that hold the connections, each once.
    pub sessions: Vec<(Epoch, Arc<Session>)>,
    /// One result for each requested user, in order.
    pub users: Vec<FoundUser>,
}

/// Connections of one user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundUser {
    /// User id; `None` if the request named an unknown connection.
    pub user: Option<Arc<str>>,
    /// All live connections of the user.
    pub connections: Vec<(ConnectionId, Arc<Connection>)>,
}

/// Refusal of a membership change. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{why}")]
pub struct ChangeRefused {
    /// Kind of the refusal, for programs.
    pub kind: ChangeRefusal,
    /// Message for people: what happened, to what, and what to do.
    pub why: String,
}

/// Kind of refusal of a membership change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChangeRefusal {
    /// The member does not exist.
    NoMember,
    /// Another change is in progress; temporary.
    Busy,
    /// The member has not caught up, or was not reached yet; temporary.
    Behind,
    /// Too few voters would answer; temporary.
    Unanswered,
    /// The current state does not allow the change.
    Conflict,
}

/// Reason why a request has no answer. Each reason says whether the request may have taken effect.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Failure {
    /// Another node is the leader. Nothing was changed.
    #[error("this node does not lead")]
    NotLeader {
        /// Node id and peer address of the leader, if known.
        leader: Option<(u64, String)>,
    },
    /// The directory has no quorum. Nothing was changed.
    #[error("the directory has no quorum")]
    NoQuorum,
    /// Too many requests are waiting. Nothing was changed.
    #[error("too many requests are waiting for the leader")]
    Overloaded,
    /// A node is short of disk space for new entries. Nothing was changed. The failure lasts until
    /// space is freed there.
    #[error(
        "directory node {node} has {free_bytes} bytes free in {dir}, and {reserve_bytes} are kept free: nothing new is \
         registered until there is space; free some there"
    )]
    NoSpace {
        /// Id of the node.
        node: u64,
        /// Data directory of the node.
        dir: String,
        /// Free space, in bytes.
        free_bytes: u64,
        /// Space that is kept free, in bytes.
        reserve_bytes: u64,
    },
    /// The request exceeds a limit. Nothing was changed, and repeating it does not help.
    #[error("{why}")]
    Refused {
        /// Exceeded limit.
        why: String,
    },
    /// The gateway renews its lease, but has not handled a release request for a whole lease.
    /// Nothing was changed, and the lease is not extended.
    #[error(
        "the lease is not extended: release requests since revision {since} were not handled for a whole lease; stop serving \
         those connections, unregister them, and say so in handled_revision"
    )]
    Ignored {
        /// Revision of the oldest unhandled request.
        since: Revision,
    },
    /// The request may or may not take effect. Repeating the same request is safe.
    #[error("the outcome is not known")]
    Unknown,
    /// This node no longer belongs to the cluster, or never did. Nothing was changed; other nodes
    /// may help.
    #[error("{why}")]
    ShutOut {
        /// Reason, and what to do.
        why: String,
    },
}

/// Starting point of a watch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum WatchFrom {
    /// Reserved number.
    Reserved0(Reserved),
    /// Changes after this revision, or `Compacted` if they are no longer retained.
    After(Revision),
    /// Snapshot of the sessions, then all changes. The watcher asks for connections and topics.
    Sessions,
}

/// Elected leader. A watch reports it at its start, and after every election.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leader {
    /// Term of the leader. The leader with the largest term is the current one.
    pub term: u64,
    /// Peer address of the leader.
    pub peer: String,
}

/// Frame of a watch, in order.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum WatchFrame {
    /// Start of a snapshot, with the state at the revision in the closing `SnapshotEnd`.
    SnapshotSessions {
        /// Live sessions.
        sessions: Vec<(Epoch, Arc<Session>)>,
        /// Drained gateways.
        drains: Vec<(Arc<str>, DrainMark)>,
        /// Reserved position, which is always `None`.
        reserved: Option<Reserved>,
    },
    /// The snapshot is complete.
    SnapshotEnd {
        /// Revision of the snapshot.
        revision: Revision,
    },
    /// All changes of one revision.
    Events {
        /// Revision of the changes.
        revision: Revision,
        /// Wall clock of the proposer, milliseconds since 1970.
        at_ms: u64,
        /// Changes, in order. The position of an event is the `n` of its mark `(revision, n)`.
        events: Vec<Event>,
    },
    /// Everything up to `revision` was sent. With a stamp, this answers a linearizable read that
    /// began after the stamp arrived, and that saw no later revision.
    Progress {
        /// Revision up to which everything was sent.
        revision: Revision,
        /// Newest stamp of the watcher that this frame answers.
        stamp: Option<u64>,
    },
    /// The requested changes are no longer retained. The stream ends, and the watcher begins again
    /// with a snapshot.
    Compacted {
        /// Oldest revision after which a watch can begin.
        oldest: Revision,
    },
    /// The node can't continue. The stream ends, and the watcher uses another node.
    Ended {
        /// Reason for the log.
        why: String,
    },
    /// Peer addresses of all members, at the start and after each change.
    Members(Vec<String>),
    /// Reserved number.
    Reserved7(Reserved),
    /// Attachments of the sessions in a snapshot, if there are any.
    SnapshotAttachments(Vec<(Epoch, Arc<Attachment>)>),
}
