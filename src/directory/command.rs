//! Contents of the replicated log: entries, their commands, and the operations of a batch.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::apps::AppCommand;
use super::attachments::AttachmentCommand;
use super::audit::AuditRecord;
use super::ids::{ConnectionId, Epoch, Revision, Serial};
use super::inboxes::InboxReport;
use super::keys::ApiKey;
use super::limits;
use super::members::MemberCommand;
use super::revocations::Revocation;
use super::rules::RuleCommand;
use super::store_log::StoreWrite;
use super::webhooks::{DeadLetter, Secret, Webhook, WebhookCommand, WebhookReport};

/// Format of entries and states of the first releases. All later ones read it, too.
pub const FORMAT_3: u8 = 3;

/// Format with revoked tokens, delayed webhooks and user ids above 128 bytes.
pub const FORMAT_4: u8 = 4;

/// Format with keys of services, audit records and encrypted secrets of webhooks.
pub const FORMAT_5: u8 = 5;

/// Format with apps, their names and their members.
pub const FORMAT_6: u8 = 6;

/// Format of entries that forget the names of former gateways. They only remove records, so no
/// state has this format.
pub const FORMAT_7: u8 = 7;

/// Format with encrypted credentials in URLs, and with a share of each bounded list for every app.
pub const FORMAT_8: u8 = 8;

/// Format with message rules and the choice of a message store.
pub const FORMAT_9: u8 = 9;

/// Format in which a takeover needs no room in its app. Nodes must decide each entry alike, also
/// old entries that they apply again, so the log says where this rule begins. It also has the move
/// of the embedded store with its messages.
pub const FORMAT_10: u8 = 10;

/// Format with the attachments of session streams.
pub const FORMAT_11: u8 = 11;

/// Format with member rules and their members.
pub const FORMAT_12: u8 = 12;

/// Format with keys that reach no users or no topics, and with apps that have no key of Pusher.
pub const FORMAT_13: u8 = 13;

/// Format with a message store whose writes travel in the log.
pub const FORMAT_14: u8 = 14;

/// Format with the names of webhooks, and their pause in a restored cluster.
pub const FORMAT_15: u8 = 15;

/// Format with events about unconfirmed messages, and rules that ask for them.
pub const FORMAT_16: u8 = 16;

/// Format in which members have the order of their arrivals.
pub const FORMAT_17: u8 = 17;

/// Entry of the replicated log, with commands of many gateways. They are applied in order, and all
/// have the index of the entry as their revision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// Wall clock of the proposer, in ms since 1970. No rule of the state reads it.
    pub at_ms: u64,
    /// Commands, with at most one [`Command::OpenSession`], because the index of the entry becomes
    /// the epoch. For the same reason there is at most one new webhook.
    pub commands: Vec<Command>,
}

/// Requested change. Each command has one [`super::Outcome`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Opens a session for a gateway.
    OpenSession(OpenSession),
    /// Ends a session with all its connections, in O(1). For a session that is not live the command
    /// changes nothing, except that `fenced` releases its claims.
    EndSession {
        /// Session to end.
        epoch: Epoch,
        /// Reason for watchers, also of the end of each connection.
        reason: Reason,
        /// Whether the gateway has certainly stopped serving exclusive connections: the gateway
        /// said so, or its lease ran out. Otherwise their claims stay until
        /// [`Command::ReleaseClaims`].
        fenced: bool,
    },
    /// Releases the exclusive claims of a session that ended while its gateway may still have
    /// served. The leader proposes this one whole lease after the end was applied.
    ReleaseClaims {
        /// Ended session.
        epoch: Epoch,
    },
    /// Changes the connections and topics of a session.
    Batch(Batch),
    /// Continues the end of a session: grants the connections that waited for it, then frees the
    /// memory of its own, in slices of `limit`. Changes nothing while the session keeps its claims.
    Reclaim {
        /// Ended session.
        epoch: Epoch,
        /// Maximum number of connections, waiting connections and topics in this slice.
        limit: u32,
    },
    /// Asks gateways to close connections. The connections stay until their gateways unregister
    /// them.
    Disconnect(Disconnect),
    /// Refuses new registrations of a user, and asks gateways to close the existing connections.
    Ban {
        /// User to ban.
        user: Arc<str>,
        /// End and reason of the ban.
        ban: Ban,
    },
    /// Lifts a ban.
    Unban {
        /// Banned user.
        user: Arc<str>,
        /// If set, lifts only the ban that was made at this revision; a later one stays.
        made: Option<Revision>,
    },
    /// Marks a gateway as drained: it accepts no clients and moves its own to other gateways.
    Drain(Drain),
    /// Lifts the drain of a gateway.
    Undrain {
        /// Name of the gateway.
        gateway: Arc<str>,
    },
    /// Registers a webhook.
    PutWebhook(Webhook),
    /// Removes a webhook.
    RemoveWebhook {
        /// Number of the webhook.
        id: Revision,
    },
    /// Records the progress of a webhook.
    ReportWebhook {
        /// Number of the webhook.
        id: Revision,
        /// Progress of the webhook.
        report: WebhookReport,
        /// Dead letters since the last report, or the newest of them if there are many.
        letters: Vec<DeadLetter>,
    },
    /// Allows everything of format 4 in the state, such as user ids above 128 bytes. The commands
    /// below do so, too.
    AdoptForm4,
    /// Revokes tokens of a user.
    RevokeTokens {
        /// User who is logged out.
        user: Arc<str>,
        /// Affected tokens.
        revocation: Revocation,
    },
    /// Removes a revocation whose tokens have all expired by themselves.
    ForgetRevocation {
        /// User of the revocation.
        user: Arc<str>,
        /// Removes only the revocation that was made at this revision.
        made: Revision,
    },
    /// Registers a webhook that gets `user.offline` only for users who stay offline for a while.
    PutPatientWebhook {
        /// Webhook to register.
        webhook: Webhook,
        /// Time that a user has to stay offline, in ms.
        offline_after_ms: u32,
    },
    /// Marks the state as one of format 5. The commands below do so, too.
    AdoptForm5,
    /// Stores a new key.
    PutKey(ApiKey),
    /// Removes a key.
    RemoveKey {
        /// Name of the key.
        name: Arc<str>,
    },
    /// Stores the key that lets an operator in, in place of the key with its name. Each first key
    /// is stored once, so that it stays removed.
    FirstKey(ApiKey),
    /// Stores audit records. The oldest ones beyond the limit are removed.
    RecordAudit(Vec<AuditRecord>),
    /// Removes old audit records.
    ForgetAudit {
        /// Removes the records that were stored before this revision.
        before: Revision,
    },
    /// Replaces the secret of a webhook, usually by the same one in encrypted form.
    SealWebhook {
        /// Number of the webhook.
        id: Revision,
        /// New secret.
        secret: Secret,
    },
    /// Changes an app. Marks the state as one of format 6.
    App(AppCommand),
    /// Removes the names of former gateways. A name with a live session or a drain stays.
    ForgetGateways {
        /// Names to remove.
        names: Vec<Arc<str>>,
    },
    /// Marks the state as one of format 8.
    AdoptForm8,
    /// Replaces a URL, usually by the same one with encrypted credentials.
    SealUrl {
        /// Owner of the URL.
        of: UrlOwner,
        /// New URL.
        url: Arc<str>,
    },
    /// Changes a message rule or the store. Marks the state as one of format 9.
    Rule(RuleCommand),
    /// Marks the state as one of format 10.
    AdoptForm10,
    /// Attaches a session to a carrier, or ends it with its stream. Marks the state as one of
    /// format 11.
    Attachment(AttachmentCommand),
    /// Changes a member rule, or removes members. Marks the state as one of format 12.
    Member(MemberCommand),
    /// Orders the writes of the message store that follow the commands in their log entry. Marks
    /// the state as one of format 14.
    WriteStore(StoreWrite),
    /// Registers a named webhook, or resumes webhooks. Marks the state as one of format 15.
    Webhook(WebhookCommand),
    /// Gives feeds the events about overdue inboxes. It shares its entry with no other change, and
    /// marks the state as one of format 16.
    ReportInboxes(Vec<InboxReport>),
}

/// Owner of a URL that may have credentials.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum UrlOwner {
    /// Webhook with this number.
    Webhook(Revision),
    /// Live session with a `deliver_url`.
    Session(Epoch),
}

impl Entry {
    /// Whether the entry is there for its time. A tick shares its entry with no change.
    pub fn is_tick(&self) -> bool {
        self.commands.first().is_some_and(Command::is_tick)
    }

    /// Log format that the entry needs.
    pub fn format(&self) -> u8 {
        self.commands
            .iter()
            .map(Command::format)
            .max()
            .unwrap_or(FORMAT_3)
    }

    /// Format that a state needs after the entry.
    pub fn state_format(&self) -> u8 {
        self.commands
            .iter()
            .map(Command::format)
            .filter(|format| *format != FORMAT_7)
            .max()
            .unwrap_or(FORMAT_3)
    }
}

impl Command {
    /// Command that changes nothing, and so only puts the time of its entry into the log. It is a
    /// report for the number 0, which no webhook has.
    pub fn tick() -> Self {
        Self::ReportWebhook {
            id: 0,
            report: WebhookReport::default(),
            letters: Vec::new(),
        }
    }

    /// Whether this is [`Self::tick`].
    pub fn is_tick(&self) -> bool {
        matches!(self, Self::ReportWebhook { id: 0, .. })
    }

    /// Log format that the command needs.
    pub fn format(&self) -> u8 {
        match self {
            Self::Member(MemberCommand::BeginOrder) => FORMAT_17,
            Self::ReportInboxes(_) => FORMAT_16,
            Self::Rule(RuleCommand::Put { rule, .. }) if rule.unconfirmed_after_s.is_some() => {
                FORMAT_16
            }
            Self::Webhook(_) => FORMAT_15,
            Self::WriteStore(_) => FORMAT_14,
            Self::PutKey(key) if key.lacks_a_kind() => FORMAT_13,
            Self::App(AppCommand::Put(app)) if app.pusher_key().is_none() => FORMAT_13,
            Self::AdoptForm4
            | Self::RevokeTokens { .. }
            | Self::ForgetRevocation { .. }
            | Self::PutPatientWebhook { .. } => FORMAT_4,
            Self::AdoptForm5
            | Self::PutKey(_)
            | Self::RemoveKey { .. }
            | Self::FirstKey(_)
            | Self::RecordAudit(_)
            | Self::ForgetAudit { .. }
            | Self::SealWebhook { .. } => FORMAT_5,
            Self::AdoptForm8 | Self::SealUrl { .. } | Self::App(AppCommand::ReportReceiver(_)) => {
                FORMAT_8
            }
            Self::App(_) => FORMAT_6,
            Self::ForgetGateways { .. } => FORMAT_7,
            Self::AdoptForm10 | Self::Rule(RuleCommand::MoveStore { .. }) => FORMAT_10,
            Self::Rule(_) => FORMAT_9,
            Self::Attachment(_) => FORMAT_11,
            Self::Member(_) => FORMAT_12,
            Self::Batch(batch) if batch.ops.iter().any(Op::is_report) => FORMAT_12,
            _ => FORMAT_3,
        }
    }

    /// Cost of applying the command, in operations.
    pub fn size(&self) -> usize {
        match self {
            Self::Batch(batch) => batch.size(),
            Self::Reclaim { limit, .. }
            | Self::Member(
                MemberCommand::Release { limit, .. } | MemberCommand::Expire { limit, .. },
            ) => *limit as usize,
            Self::RecordAudit(records) => records.len().max(1),
            Self::ForgetGateways { names } => names.len().max(1),
            Self::ReportInboxes(reports) => reports.len().max(1),
            Self::App(AppCommand::DropMembers { .. }) => limits::OP_TOPICS_MAX,
            // The cost of these is bounded by the connections of one user, or independent of the
            // state's size.
            Self::OpenSession(_)
            | Self::EndSession { .. }
            | Self::ReleaseClaims { .. }
            | Self::Disconnect(_)
            | Self::Ban { .. }
            | Self::Unban { .. }
            | Self::Drain(_)
            | Self::Undrain { .. }
            | Self::PutWebhook(_)
            | Self::RemoveWebhook { .. }
            | Self::ReportWebhook { .. }
            | Self::AdoptForm4
            | Self::RevokeTokens { .. }
            | Self::ForgetRevocation { .. }
            | Self::PutPatientWebhook { .. }
            | Self::AdoptForm5
            | Self::PutKey(_)
            | Self::RemoveKey { .. }
            | Self::FirstKey(_)
            | Self::ForgetAudit { .. }
            | Self::SealWebhook { .. }
            | Self::AdoptForm8
            | Self::AdoptForm10
            | Self::Attachment(_)
            | Self::SealUrl { .. }
            | Self::Rule(_)
            | Self::Member(_)
            | Self::WriteStore(_)
            | Self::Webhook(_)
            | Self::App(_) => 1,
        }
    }
}

/// Order to a gateway to move its clients to other gateways.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Drain {
    /// Name of the gateway.
    pub gateway: Arc<str>,
    /// Session of a server, or of a process that drains itself because it is about to end; the
    /// drain ends with this session. Without a session the drain belongs to the name of the
    /// gateway, until it is lifted.
    pub session: Option<Epoch>,
    /// Rate, deadline and targets.
    pub plan: DrainPlan,
}

/// Plan for moving the clients of a drained gateway. The directory only stores the plan.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrainPlan {
    /// Clients that are told to leave per second; 0: all at once.
    pub rate_per_s: u32,
    /// Time after which the gateway closes the remaining clients, in ms.
    pub deadline_ms: u64,
    /// Maximum of the random delay after which a client reconnects, in ms.
    pub jitter_ms: u64,
    /// Names of the gateways that take the clients in turn; empty: all others that accept clients.
    pub redirect_to: Vec<Arc<str>>,
}

/// Order to close connections.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Disconnect {
    /// Connections to close.
    pub whom: Whom,
    /// Close code and reason for their clients.
    pub release: Release,
}

/// Selection of connections of one user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Whom {
    /// A single connection.
    Connection(ConnectionId),
    /// Connections of a user.
    User {
        /// The user.
        user: Arc<str>,
        /// Only connections of these devices; empty: all devices.
        devices: Vec<Arc<str>>,
        /// Connections that stay open.
        except: Vec<ConnectionId>,
    },
}

/// Close code and reason for the client of a connection that is to be closed. The directory only
/// passes them on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Release {
    /// Close code.
    pub code: u16,
    /// Sentence for the client, if any.
    pub reason: Option<Arc<str>>,
}

impl Release {
    /// The release of a connection that another one supersedes.
    pub fn superseded() -> Self {
        Self {
            code: limits::CODE_SUPERSEDED,
            reason: None,
        }
    }
}

/// Ban of a user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ban {
    /// Wall clock, in ms since 1970, at which the leader lifts the ban. The directory only stores
    /// this time.
    pub until_ms: Option<u64>,
    /// Reason for operators and for the clients that are closed.
    pub reason: Option<Arc<str>>,
}

/// Request for a session.
///
/// A repeated request (same nonce, attempt not above the recorded one) changes nothing. A higher
/// attempt with the same nonce replaces the former session of this process. Another nonce is
/// refused while the session of the present process is live.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenSession {
    /// Name of the gateway, chosen by its operator.
    pub gateway: Arc<str>,
    /// Random identity of the process, drawn at its start.
    pub nonce: Arc<str>,
    /// Number of this session among those that the process has requested, from 1.
    pub attempt: u64,
    /// Length of the lease, in ms. The directory records the length; the leader decides when the
    /// lease is over.
    pub lease_ms: u32,
    /// Addresses of the gateway.
    pub addresses: GatewayAddresses,
}

/// Addresses of a gateway. The directory only stores them for other processes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GatewayAddresses {
    /// WebSocket URL for clients.
    pub url: Option<Arc<str>>,
    /// Address of the HTTP API, `host:port`.
    pub api: Option<Arc<str>>,
    /// Address of the internal protocol, `host:port`, which takes pushes.
    pub peer: Option<Arc<str>>,
    /// URL that takes the pushes for a custom gateway instead.
    pub deliver_url: Option<Arc<str>>,
}

/// Operations of one session, applied together and in order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    /// Session of the operations. If it is not live, the batch is refused as fenced and changes
    /// nothing.
    pub epoch: Epoch,
    /// Number of the batch in its session, from 1. A repeated number gets the first answer again. A
    /// batch without a number is applied on every arrival.
    pub seq: Option<u64>,
    /// Operations, each with its own outcome. A refused one does not stop the others.
    pub ops: Vec<Op>,
}

impl Batch {
    /// Cost of applying the batch, in operations. One on topics costs as many as it names topics.
    pub fn size(&self) -> usize {
        let cost = |op: &Op| match op {
            Op::Join { topics } | Op::Leave { topics } => topics.len().max(1),
            Op::Register(_)
            | Op::Unregister { .. }
            | Op::Meta { .. }
            | Op::MembersReported { .. } => 1,
        };
        self.ops.iter().map(cost).sum()
    }
}

/// Operation of a batch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Op {
    /// Registers a connection.
    Register(Register),
    /// Unregisters a connection. Succeeds also if there is none.
    Unregister {
        /// Serial of the connection.
        serial: Serial,
        /// Reason for watchers.
        reason: Reason,
    },
    /// Replaces the metadata of a connection.
    Meta {
        /// Serial of the connection.
        serial: Serial,
        /// JSON object as text.
        meta: Arc<str>,
        /// If set, the operation is refused unless this is the current version.
        if_version: Option<u32>,
    },
    /// Records that the session has subscribers of these topics. Only the gateway knows their
    /// number and names.
    Join {
        /// Names of 1 to 128 bytes without control characters.
        topics: Vec<Arc<str>>,
    },
    /// Records that the session has no more subscribers of these topics.
    Leave {
        /// Names; topics that the session had not joined are skipped.
        topics: Vec<Arc<str>>,
    },
    /// Records that the session has sent all memberships that some rules cover. Since format 12.
    MembersReported {
        /// Version of these member rules; 0 withdraws the report.
        version: Revision,
        /// Ids of the apps whose limit has refused some of them; empty for the default app.
        except_apps: Vec<Arc<str>>,
    },
}

impl Op {
    fn is_report(&self) -> bool {
        matches!(self, Self::MembersReported { .. })
    }
}

/// Registration of a connection. An identical repetition gets the first answer while the connection
/// lives. The comparison ignores the policy, the times and the address, and metadata that was
/// replaced since.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Register {
    /// Serial above every one that the session has used, granted or not. So a late copy of a
    /// refused request can't create a connection after its client has left.
    pub serial: Serial,
    /// User id of 1 to 255 bytes without control characters; 128 bytes before format 4.
    pub user: Arc<str>,
    /// Device, at most 128 bytes; empty if unknown.
    pub device: Arc<str>,
    /// Policy for the other connections of the user.
    pub policy: Policy,
    /// For an open socket that was registered in a former session of the gateway: revision at which
    /// that session got the connection. Such a registration supersedes nothing.
    pub since: Option<Revision>,
    /// Wall clock of the gateway at the arrival of the client, in ms since 1970.
    pub connected_at_ms: u64,
    /// Address of the client, for display.
    pub remote: Option<Arc<str>>,
    /// Metadata: a JSON object as text.
    pub meta: Option<Arc<str>>,
}

/// Rule for the connections that a user may have at the same time. The policy of the newcomer
/// decides about the existing ones.
///
/// A connection with one of the last two policies is *exclusive*: it holds a claim on its user or
/// device. No other exclusive connection with an overlapping claim is granted before this claim is
/// released.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Policy {
    /// Allows up to `max` connections in the whole cluster, and refuses further ones.
    Multi {
        /// Maximum number of live connections, the new one included.
        max: u32,
        /// Whether the limit applies to the user, or to the device of the user.
        per: Per,
    },
    /// The newcomer supersedes the existing connections.
    NewestWins {
        /// Scope of the claim.
        per: Per,
        /// Time of the takeover.
        handover: Handover,
    },
    /// The newcomer is refused while another connection exists.
    OldestWins {
        /// Scope of the claim.
        per: Per,
    },
}

impl Policy {
    /// Allows up to `max` connections of a user.
    pub fn multi(max: u32) -> Self {
        Self::Multi {
            max,
            per: Per::User,
        }
    }

    /// Scope of the claim that a connection with this policy holds, if it is exclusive.
    pub fn claim(self) -> Option<Per> {
        match self {
            Self::Multi { .. } => None,
            Self::NewestWins { per, .. } | Self::OldestWins { per } => Some(per),
        }
    }
}

/// Scope of a policy or claim.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Per {
    /// All connections of a user.
    User,
    /// All connections of one device of a user.
    Device,
}

/// Time at which a newcomer takes over from the existing connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Handover {
    /// The existing connections stay until their gateways have stopped serving them. The newcomer
    /// waits.
    Wait,
    /// The newcomer takes over at once. Gateways may serve the old connections for another moment.
    Immediate,
}

/// Reason for the end of a connection or session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub enum Reason {
    /// The client disconnected, or the gateway ended its session.
    Closed,
    /// The lease of the gateway ran out.
    Expired,
    /// The process of the gateway died.
    Died,
    /// A service or operator disconnected the client.
    Kicked,
    /// Another connection superseded this one.
    Superseded,
    /// The gateway was drained or shut down.
    Drained,
    /// A newer session of the same gateway replaced this one.
    Replaced,
    /// The client did not answer pings.
    NoPong,
    /// The client read too slowly.
    SlowConsumer,
}
