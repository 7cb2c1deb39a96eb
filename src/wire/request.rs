//! Requests to directory nodes.

use std::sync::Arc;

use postcard::{Error, Result, take_from_bytes, to_extend};
use serde::{Deserialize, Serialize};
use switchboard_directory::{
    ApiKey, App, AttachmentCommand, AttachmentId, AuditRecord, Ban, Batch, Disconnect, Drain,
    Epoch, MemberRule, MessageRule, OpenSession, Reason, Revision, Revocation, Webhook,
};
use switchboard_runtime::net::framed::Frame;

use super::frames::Reserved;
use super::peer::{GroupChange, Who};

/// Variants whose numbers stand on the wire as they are. The others follow [`LATER_REQUEST`], and
/// count from 0 again.
const FIRST_VARIANTS: u8 = 17;

/// Marker before the number of each further variant.
const LATER_REQUEST: u8 = 127;

/// Request to a directory node. Every node answers `Cluster`, `Find`, `LastSeen`, `Loading`,
/// `ServerEnds`, `Memberships` and `Unreported`; only the leader answers the others. A new variant
/// goes to the end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DirectoryRequest {
    /// Opens a session.
    OpenSession(OpenSession),
    /// Ends a session.
    EndSession {
        /// Epoch of the session.
        epoch: Epoch,
        /// Reason for watchers.
        reason: Reason,
        /// Whether the gateway has stopped serving exclusive connections. Otherwise their claims
        /// stay for one lease.
        fenced: bool,
    },
    /// Changes connections. Numbered batches of one session that are sent on one stream are
    /// proposed in that order.
    Batch(Batch),
    /// Renews a lease.
    Renew {
        /// Epoch of the session.
        epoch: Epoch,
        /// Revision up to which the gateway has handled release requests.
        handled: Revision,
    },
    /// Asks gateways to close connections.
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
    },
    /// Drains a gateway.
    Drain(Drain),
    /// Lifts a drain.
    Undrain {
        /// Name of the gateway.
        gateway: Arc<str>,
    },
    /// Registers a webhook. Answered with `WebhookPut`, or with `Changed` and a conflict if it
    /// repeats another one.
    PutWebhook(Webhook),
    /// Removes the webhook with this number.
    RemoveWebhook(Revision),
    /// Lists the remaining times of all leases.
    Leases,
    /// Lists the members of the cluster as this node knows them, completed by the leader if it can
    /// be reached.
    Cluster,
    /// Lists the members of the cluster as the leader knows them.
    Members,
    /// Changes the membership or the leader.
    Change(GroupChange),
    /// Finds the connections of users by a linearizable read.
    Find(Vec<Who>),
    /// Reads the times at which offline users were last connected.
    LastSeen {
        /// User ids.
        users: Vec<Arc<str>>,
        /// The node first applies at least this revision.
        revision: Revision,
    },
    /// Revokes tokens of a user. Answered with `Changed`.
    RevokeTokens {
        /// User who is logged out.
        user: Arc<str>,
        /// Affected tokens.
        revocation: Revocation,
    },
    /// Registers a webhook that gets `user.offline` only for users who stay offline for a while.
    /// Answered like `PutWebhook`.
    PutDelayedWebhook {
        /// Webhook to register.
        webhook: Webhook,
        /// Time that a user has to stay offline, in ms.
        offline_after_ms: u32,
    },
    /// Stores a new key. Answered with `Changed`, and with a conflict if the name or the text is
    /// taken, or if there are too many keys.
    PutKey(ApiKey),
    /// Removes a key. Answered with `Changed`; an unknown name is refused as `NoMember`.
    RemoveKey {
        /// Name of the key.
        name: Arc<str>,
    },
    /// Stores audit records. Answered with `Changed`. An overloaded leader refuses them at once.
    RecordAudit(Vec<AuditRecord>),
    /// Stores an app in place of the version that it names. Answered with `Changed`, and with a
    /// conflict if the id or the key is taken, or the app has another version.
    PutApp(Arc<App>),
    /// Removes the app with this id. Answered with `Changed`; an unknown id is refused as
    /// `NoMember`.
    RemoveApp(Arc<str>),
    /// Changes a message rule or the store. Answered with `Changed`; an unknown rule or app is
    /// refused as `NoMember`.
    Rule(RuleRequest),
    /// Asks whether the store pauses for a restart. It never does, so every node refuses this.
    StoreRestart,
    /// Attaches a session, or ends it with its stream. Answered with `Changed`, or with `Gone` if
    /// the process has no such session.
    Attachment(AttachmentCommand),
    /// Lists the members that load their state, as this node knows them, completed by the leader if
    /// it can be reached.
    Loading,
    /// Lists the members that load their state, as the leader knows them.
    LoadingMembers,
    /// Lists the recent ends of servers' sessions that this node has applied.
    ServerEnds {
        /// Session whose end is listed at any age, if the node still knows it.
        epoch: Option<Epoch>,
    },
    /// Like [`AttachmentCommand::Lose`], for a stream whose key or app has ended.
    LoseUnauthorized(AttachmentId),
    /// Stores a member rule in place of the one with its name. Answered with `Changed`.
    PutMemberRule(Arc<MemberRule>),
    /// Removes the member rule with this stored name. Answered with `Changed`; an unknown name is
    /// refused as `NoMember`.
    RemoveMemberRule(Arc<str>),
    /// Lists a page of the topics that have a user as a member, by a linearizable read.
    Memberships {
        /// Stored name of the user.
        user: Arc<str>,
        /// Stored name of the topic after which the page begins.
        after: Option<Arc<str>>,
    },
    /// Lists the gateways that have not reported their members for the current rules, by a
    /// linearizable read.
    Unreported {
        /// App of the rules; `None` for the default app.
        app: Option<Arc<str>>,
    },
    /// Registers a webhook with a name. Answered like `PutWebhook`.
    PutNamedWebhook {
        /// Webhook to register.
        webhook: Webhook,
        /// Time that a user has to stay offline, in ms.
        offline_after_ms: u32,
        /// Name of the webhook.
        name: Arc<str>,
    },
    /// Ends the pause of the webhooks of a restored cluster. Answered with `Changed`.
    ResumeWebhooks,
    /// Lists the members of these stored topics in the order of their arrivals, by a linearizable
    /// read.
    Rooms(Vec<Arc<str>>),
}

/// Requested change of a message rule or of the store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RuleRequest {
    /// Stores a rule in place of the one with its name.
    Put(Arc<MessageRule>),
    /// Removes the rule with this stored name.
    Remove(Arc<str>),
    /// Reserved number.
    Reserved2(Reserved),
    /// Reserved number.
    Reserved3(Reserved),
    /// Begins an empty store with an engine, unless the cluster has a usable one with that engine.
    UseEngine {
        /// Whether the engine is Redis.
        is_external: bool,
        /// Whether the messages of the present store may be given up.
        accepts_loss: bool,
    },
}

/// Request with its number. Answers may come in any order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequestFrame {
    /// Number of the request, chosen by the caller, unique on the stream.
    pub id: u64,
    /// Contents of the request.
    pub request: DirectoryRequest,
}

impl Frame for RequestFrame {
    const STREAM: &'static str = "control";

    fn append_to(&self, bytes: Vec<u8>) -> Result<Vec<u8>> {
        let bytes = to_extend(&self.id, bytes)?;
        let at = bytes.len();
        let mut bytes = to_extend(&self.request, bytes)?;

        if let Some(later) = bytes[at].checked_sub(FIRST_VARIANTS) {
            bytes.splice(at..=at, [LATER_REQUEST, later]);
        }
        Ok(bytes)
    }

    fn take_from(bytes: &[u8]) -> Result<(Self, &[u8])> {
        let (id, body) = take_from_bytes(bytes)?;
        let (request, left) = match body {
            [..FIRST_VARIANTS, ..] => {
                take_from_bytes(body).map(|(request, rest)| (request, rest.len()))?
            }
            // A variant's number has one byte up to 127.
            [LATER_REQUEST, later, fields @ ..] if *later <= LATER_REQUEST - FIRST_VARIANTS => {
                let plain = [&[FIRST_VARIANTS + later], fields].concat();
                take_from_bytes(&plain).map(|(request, rest)| (request, rest.len()))?
            }
            _ => return Err(Error::DeserializeBadEnum),
        };

        Ok((Self { id, request }, &bytes[bytes.len() - left..]))
    }
}
