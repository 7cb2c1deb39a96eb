//! State machine of the directory: maps users to connections, and connections to gateways.
//!
//! The state machine is pure and deterministic. Commands go in, outcomes and events come out,
//! without I/O, clock, async code or locks. Equal commands in equal order give equal states on
//! every node, byte for byte.
//!
//! [`Directory`] is the entry point. These invariants hold between any two entries, and
//! [`Directory::check_invariants`] checks them:
//! - The pages and the index of users hold the same connections.
//! - A connection is live if and only if its session is live. The connections of an ended session
//!   stay in memory until they are reclaimed, but no reader, outcome or event shows them.
//! - All counts match the contents.

mod apps;
mod attachments;
mod audit;
mod bans;
mod batch;
mod changes;
mod command;
mod connection_map;
pub mod copy;
mod drains;
mod expiring;
mod former_gateways;
#[cfg(any(test, feature = "testing"))]
#[doc(hidden)]
pub mod fuzz;
mod ids;
mod in_place;
mod inboxes;
mod interner;
mod invariants;
mod keys;
pub mod limits;
mod members;
mod name_set;
mod outcome;
mod ownership;
mod packed;
mod page;
mod pages;
pub mod pattern;
mod read;
mod register;
mod remote;
mod restore;
mod revocations;
mod rules;
pub mod scope;
mod sessions;
mod shares;
mod snapshot;
mod state;
mod store_log;
mod streams;
mod subject;
mod topic_map;
mod topics;
mod urls;
mod user_connections;
mod users;
mod webhooks;

pub use apps::app::{App, AppChange, AppEvent, AppSettings, AppWebhook, Apps};
pub use apps::outbox::{AppOutbox, AppOutboxes, ReceiverProgress, ReceiverReport, add_changes};
pub use apps::{AppCommand, AppRefused, ChannelChange, Movement};
pub use attachments::{AttachRefused, Attachment, AttachmentCommand, AttachmentId};
pub use audit::AuditRecord;
pub use command::{
    Ban, Batch, Command, Disconnect, Drain, DrainPlan, Entry, FORMAT_3, FORMAT_4, FORMAT_5,
    FORMAT_6, FORMAT_7, FORMAT_8, FORMAT_9, FORMAT_10, FORMAT_11, FORMAT_12, FORMAT_13, FORMAT_14,
    FORMAT_15, FORMAT_16, FORMAT_17, GatewayAddresses, Handover, Op, OpenSession, Per, Policy,
    Reason, Register, Release, UrlOwner, Whom,
};
pub use connection_map::ConnectionMap;
pub use ids::{ConnectionId, Epoch, NotAConnectionId, Revision, Serial};
pub use in_place::{BorrowedConnection, ConnectionVisitor, Skipped, Wanted};
pub use inboxes::{InboxEvent, InboxReport};
pub use keys::{ApiKey, ApiKeys, KeyHash, KeyRefused, NotARole, Role};
pub use members::absences::AbsenceQueue;
pub use members::occupied::OccupiedTopics;
pub use members::presence::Members;
pub use members::rule_index::{AppMemberRules, MemberRuleChange, MemberRules};
pub use members::rules::MemberRule;
pub use members::{MemberCommand, MemberEvent};
pub use outcome::{
    Applied, BatchDone, BatchRefused, Connection, DrainMark, DrainRefused, Event, Invalid,
    OpOutcome, OpRefused, OpenRefused, Outcome, Owner, Session, SessionEnd,
};
pub use packed::ConnectionNames;
pub use read::{Asked, BannedUser, EndedSession, Gateway, LiveConnection, LiveSession, Stats};
pub use restore::{NoRevisionsLeft, RESTORE_DISTANCE, REVISION_MAX};
pub use revocations::{Revocation, RevocationRefused, RevokedUsers};
pub use rules::index::{AppRules, MessageRules, RuleChange};
pub use rules::{MessageRule, RuleCommand, RuleRefused};
pub use snapshot::SnapshotError;
pub use state::Directory;
pub use store_log::{StoreProgress, StoreWrite};
pub use streams::{Retention, StoreChoice, Stream, StreamKind, StreamName};
pub use topic_map::{Topic, TopicMap};
pub use webhooks::{
    DeadLetter, Failing, FeedPlace, Registered, Secret, Webhook, WebhookCommand, WebhookRefused,
    WebhookReport, trim_letters,
};
