//! Outcomes of commands, and the events that watchers see.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::apps::{AppRefused, ChannelChange};
use super::attachments::{AttachRefused, Attachment};
use super::command::{Ban, DrainPlan, GatewayAddresses, Per, Reason, Release};
use super::ids::{ConnectionId, Epoch, Revision};
use super::inboxes::InboxEvent;
use super::keys::KeyRefused;
use super::members::MemberEvent;
use super::revocations::{Revocation, RevocationRefused};
use super::rules::RuleRefused;
use super::state::Directory;
use super::webhooks::WebhookRefused;

/// Result of applying one entry.
#[derive(Debug, Clone, Default)]
pub struct Applied {
    /// One outcome per command, in order.
    pub outcomes: Vec<Outcome>,
    /// Changes, in order. The position of an event is the `n` of its mark `(revision, n)`.
    pub events: Vec<Event>,
    /// One per [`Event::SessionEnded`], in order.
    pub ends: Vec<SessionEnd>,
    /// Changes of channels in apps with webhooks, in order.
    pub channel_changes: Vec<ChannelChange>,
    /// Changes of the members under rules, in order.
    pub member_events: Vec<MemberEvent>,
    /// Events about inboxes, in order.
    pub inbox_events: Vec<InboxEvent>,
}

/// Session that an entry ended, with the state from which its connections can be listed.
///
/// A value holds the memory of that state. Drop it as soon as the list is made.
#[derive(Debug, Clone)]
pub struct SessionEnd {
    /// Position of the [`Event::SessionEnded`] in the events of the entry.
    pub n: usize,
    /// Epoch of the session.
    pub epoch: Epoch,
    /// The directory right after this event, before the rest of the entry; see
    /// [`Directory::closed_by`].
    pub frozen: Directory,
}

/// Outcome of one command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// Of an `OpenSession`: epoch of the session, which an earlier copy of the request may have
    /// opened.
    Opened(Result<Epoch, OpenRefused>),
    /// Of an `EndSession`: whether the session was live.
    Ended(bool),
    /// Of a `Batch`.
    Batch(Result<BatchDone, BatchRefused>),
    /// Of a `Reclaim`.
    Reclaimed {
        /// Connections of the session that are still in memory.
        left: u64,
    },
    /// Of a `ReleaseClaims`: whether there were claims to release.
    ClaimsReleased(bool),
    /// Of a `Disconnect`: connections that their gateways are asked to close.
    Asked(Vec<ConnectionId>),
    /// Of a `Ban`: connections that their gateways are asked to close.
    Banned(Result<Vec<ConnectionId>, Invalid>),
    /// Of an `Unban`: whether the ban existed.
    Unbanned(bool),
    /// Of a `Drain`: revision since which the gateway is drained.
    Drained(Result<Revision, DrainRefused>),
    /// Of an `Undrain`: whether the gateway was drained.
    Undrained(Result<bool, DrainRefused>),
    /// Of a `PutWebhook`: number of the webhook, which an earlier copy of the request may have
    /// registered.
    WebhookPut(Result<Revision, WebhookRefused>),
    /// Of a `RemoveWebhook`: whether the webhook existed.
    WebhookRemoved(bool),
    /// Of a `ReportWebhook`: whether the directory accepted the report.
    WebhookReported(bool),
    /// Of an `AdoptForm4`.
    Form4Adopted,
    /// Of a `RevokeTokens`: the resulting revocation.
    TokensRevoked(Result<Revocation, RevocationRefused>),
    /// Of a `ForgetRevocation`: whether the revocation existed.
    RevocationForgotten(bool),
    /// Of an `AdoptForm5`.
    Form5Adopted,
    /// Of a `PutKey` or `FirstKey`: whether the command changed anything.
    KeyPut(Result<bool, KeyRefused>),
    /// Of a `RemoveKey`: whether the key existed.
    KeyRemoved(bool),
    /// Of a `RecordAudit`: whether the records are valid. Otherwise none of them is stored.
    AuditRecorded(bool),
    /// Of a `ForgetAudit`: number of removed records.
    AuditForgotten(u64),
    /// Of a `SealWebhook`: whether the webhook exists and has the new secret.
    WebhookSealed(bool),
    /// Of an `App`: whether the command changed anything.
    App(Result<bool, AppRefused>),
    /// Of a `ForgetGateways`: number of removed names.
    GatewaysForgotten(u64),
    /// Of an `AdoptForm8`.
    Form8Adopted,
    /// Of a `SealUrl`: whether the owner exists and has the new URL.
    UrlSealed(bool),
    /// Of a `Rule`: whether the command changed anything.
    Rule(Result<bool, RuleRefused>),
    /// Of an `AdoptForm10`.
    Form10Adopted,
    /// Of an `Attachment`.
    Attachment(Result<(), AttachRefused>),
    /// Of a `WriteStore`: whether its writes count.
    StoreWritten(bool),
    /// Of a [`super::WebhookCommand::Resume`].
    WebhooksResumed,
    /// Of a `ReportInboxes`.
    InboxesReported,
}

/// Outcomes of a batch that was applied, now or on the arrival of its first copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BatchDone {
    /// Revision at which the batch was applied.
    pub revision: Revision,
    /// One per operation, in order.
    pub ops: Arc<[OpOutcome]>,
}

/// Reason why a session was not opened.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum OpenRefused {
    /// Another process has a live session with the name of this gateway.
    #[error("the gateway id is in use by another process (session s-{epoch})")]
    Conflict {
        /// Epoch of that session.
        epoch: Epoch,
        /// Identity of that process.
        nonce: Arc<str>,
        /// Addresses of that process.
        addresses: GatewayAddresses,
    },
    /// The request is a late copy, and its session has already ended.
    #[error("this request is a late copy; the session that it opened is over")]
    Stale,
    /// The entry has a second `OpenSession`, which the proposer must prevent. Safe to propose
    /// again.
    #[error("two sessions can't be opened by one log entry")]
    NotAlone,
    /// A field is outside its limits.
    #[error("{0}")]
    Invalid(Invalid),
}

/// Reason why a gateway was not drained, or its drain not lifted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum DrainRefused {
    /// No gateway ever had this name.
    #[error("no gateway has had this name")]
    Unknown,
    /// The session that asked for its own drain is not live.
    #[error("the session is over")]
    Fenced,
    /// The plan is outside its limits.
    #[error(
        "clients are sent to at most 64 gateways, each named by 1 to 128 bytes without control characters"
    )]
    Targets,
}

/// Reason why no operation of a batch was applied.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum BatchRefused {
    /// The session is not live.
    #[error("the session is over")]
    Fenced,
    /// An earlier batch is missing.
    #[error("batch {expected} has to come first")]
    Gap {
        /// Number of the next batch.
        expected: u64,
    },
    /// The outcome of this old batch is no longer remembered.
    #[error("outcomes are held back to batch {oldest} only")]
    TooOld {
        /// Oldest number with a remembered outcome.
        oldest: u64,
    },
}

/// Outcome of one operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum OpOutcome {
    /// The connection is registered.
    Registered {
        /// Revision at which the connection was granted.
        granted: Revision,
        /// Connections that this registration superseded at once. The answer to a repeated
        /// registration lists none.
        superseded: Box<[ConnectionId]>,
    },
    /// The connection waits until the connections that it supersedes are released.
    /// [`Event::Opened`] then grants it, or [`Event::ReleaseAsked`] says that a newer one has
    /// superseded it.
    Pending,
    /// The connection is not registered.
    Unregistered {
        /// Whether this operation removed it.
        existed: bool,
    },
    /// The metadata was replaced.
    MetaSet {
        /// New version of the metadata.
        version: u32,
    },
    /// The session has joined the topics, or left them.
    Topics {
        /// Number of topics that this operation changed.
        changed: u32,
    },
    /// The operation changed nothing.
    Refused(OpRefused),
}

/// Reason why an operation changed nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum OpRefused {
    /// The user has reached the connection limit of the policy.
    #[error("the user has all the connections that are allowed, {max}")]
    ConnectionLimit {
        /// The limit.
        max: u32,
    },
    /// The policy keeps the existing connection.
    #[error("the place is taken by {} on gateway {}", .owner.id, .owner.gateway)]
    Conflict {
        /// Existing connection.
        owner: Box<Owner>,
    },
    /// While an open socket had no session, another connection took its place.
    #[error("{by} took its place meanwhile")]
    Superseded {
        /// The other connection.
        by: ConnectionId,
    },
    /// The session has subscribers of the maximum number of topics. For a membership of a rule:
    /// the app or the cluster has the maximum number of them.
    #[error("the gateway has subscribers of 1,000,000 topics already")]
    TopicLimit,
    /// The user is banned.
    #[error("the user is banned{}", .0.reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default())]
    Banned(Box<Ban>),
    /// The serial is not above all earlier ones of the session, and the connection is not the same.
    #[error("the serial was used before, or a larger one was; serials only grow")]
    SerialReused,
    /// The session has no such connection.
    #[error("no such connection")]
    NotFound,
    /// The metadata has another version.
    #[error("the metadata has version {current}")]
    VersionMismatch {
        /// Current version.
        current: u32,
    },
    /// A field is outside its limits.
    #[error("{0}")]
    Invalid(Invalid),
}

/// Field that is outside its limits (see [`super::limits`]).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Invalid {
    /// User id.
    #[error("a user is 1 to 255 bytes of text without control characters")]
    User,
    /// Name of a device.
    #[error("a device is at most 128 bytes of text without control characters")]
    Device,
    /// Name or nonce of a gateway.
    #[error("a gateway id is 1 to 128 bytes of text without control characters")]
    Gateway,
    /// Metadata, or another stored text.
    #[error("metadata, reasons and addresses are at most 4,096 bytes")]
    TooLong,
    /// Name of a topic.
    #[error("a topic is 1 to 128 bytes of text without control characters")]
    Topic,
    /// Number of bans.
    #[error("1,000,000 users of this app, or 4,000,000 of all apps, are banned already")]
    TooManyBans,
    /// Number of topics in one operation.
    #[error("an operation names at most 256 topics")]
    TooManyTopics,
}

/// Connection because of which a newcomer was refused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    /// Id of the connection.
    pub id: ConnectionId,
    /// Name of its gateway.
    pub gateway: Arc<str>,
    /// Device; empty if unknown.
    pub device: Arc<str>,
    /// Revision at which the connection was granted, or since which it waits.
    pub granted: Revision,
    /// Whether lookups show the connection. If not, it blocks newcomers only for a while: its
    /// session has ended and its gateway may not know that yet, or the connection itself waits for
    /// a takeover.
    pub live: bool,
}

/// Change that watchers see. Replicas apply events; feeds derive their lines from them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Event {
    /// A gateway opened a session.
    SessionOpened {
        /// Epoch of the session.
        epoch: Epoch,
        /// Gateway and its addresses.
        session: Arc<Session>,
    },
    /// A session ended with all its connections, which are not listed.
    SessionEnded {
        /// Epoch of the session.
        epoch: Epoch,
        /// Name of the gateway.
        gateway: Arc<str>,
        /// Reason for the end.
        reason: Reason,
    },
    /// A connection was granted.
    Opened {
        /// Id of the connection.
        id: ConnectionId,
        /// Stored data of the connection.
        connection: Arc<Connection>,
        /// Name of its gateway.
        gateway: Arc<str>,
        /// Whether the user was offline before.
        first: bool,
    },
    /// A connection ended.
    Closed {
        /// Id of the connection.
        id: ConnectionId,
        /// User of the connection.
        user: Arc<str>,
        /// Name of its gateway.
        gateway: Arc<str>,
        /// Revision at which the connection had been granted.
        granted: Revision,
        /// Reason for the end.
        reason: Reason,
        /// Whether the user is now offline.
        last: bool,
    },
    /// A connection got new metadata.
    MetaChanged {
        /// Id of the connection.
        id: ConnectionId,
        /// User of the connection.
        user: Arc<str>,
        /// Name of its gateway.
        gateway: Arc<str>,
        /// Revision at which the connection was granted.
        granted: Revision,
        /// New metadata: a JSON object as text.
        meta: Arc<str>,
        /// New version of the metadata.
        version: u32,
    },
    /// Asks a gateway to close a connection, or to give up a waiting one, and then to unregister
    /// it.
    ReleaseAsked {
        /// Id of the connection.
        id: ConnectionId,
        /// User of the connection.
        user: Arc<str>,
        /// Name of its gateway.
        gateway: Arc<str>,
        /// Close code and reason for the client.
        release: Release,
    },
    /// A session got its first subscriber of a topic.
    TopicJoined {
        /// Name of the topic.
        topic: Arc<str>,
        /// Epoch of the session.
        epoch: Epoch,
        /// Name of the gateway.
        gateway: Arc<str>,
    },
    /// A session lost its last subscriber of a topic. The end of a session has no such events: see
    /// [`Directory::left_by`].
    TopicLeft {
        /// Name of the topic.
        topic: Arc<str>,
        /// Epoch of the session.
        epoch: Epoch,
        /// Name of the gateway.
        gateway: Arc<str>,
    },
    /// A gateway was drained, or its drain was lifted. If a session drained itself, its end has no
    /// such event.
    Drained {
        /// Name of the gateway.
        gateway: Arc<str>,
        /// Epoch of its live session, if any.
        epoch: Option<Epoch>,
        /// The drain; `None` if it was lifted.
        mark: Option<DrainMark>,
    },
    /// A session has a new attachment.
    Attached {
        /// Epoch of the session.
        epoch: Epoch,
        /// New attachment.
        attachment: Arc<Attachment>,
    },
}

/// Drain of a gateway.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrainMark {
    /// Revision since which the gateway is drained.
    pub since: Revision,
    /// Session with which the drain ends, if any.
    pub session: Option<Epoch>,
    /// Rate, deadline and targets.
    pub plan: DrainPlan,
}

/// Stored data of a session, without its connections.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Session {
    /// Name of the gateway.
    pub gateway: Arc<str>,
    /// Random identity of the process.
    pub nonce: Arc<str>,
    /// Number of this session among those that the process has requested.
    pub attempt: u64,
    /// Length of the lease, in ms.
    pub lease_ms: u32,
    /// Addresses of the gateway.
    pub addresses: GatewayAddresses,
    /// Stream on which the process gets its pushes. Stored formats of a session have no place for
    /// it, so snapshots and watches have it in a record of its own.
    #[serde(skip)]
    pub attachment: Option<Arc<Attachment>>,
}

/// Stored data of a connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Connection {
    /// User id.
    pub user: Arc<str>,
    /// Device; empty if unknown.
    pub device: Arc<str>,
    /// Revision at which the connection was granted. Orders the connections of a user.
    pub granted: Revision,
    /// Wall clock of the gateway at the arrival of the client, in ms since 1970.
    pub connected_at_ms: u64,
    /// Address of the client.
    pub remote: Option<Arc<str>>,
    /// Metadata: a JSON object as text, if any.
    pub meta: Option<Arc<str>>,
    /// Version of the metadata, from 1.
    pub meta_version: u32,
    /// Scope of the claim, if the connection is exclusive.
    pub claim: Option<Per>,
}
