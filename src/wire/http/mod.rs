//! Bodies of the HTTP API, version 1.
//!
//! The SDK exports some of them. These are `#[non_exhaustive]`, so that they can gain fields and
//! variants.

#[cfg(feature = "directory")]
mod apps;
mod audit;
mod call;
mod cluster;
mod control;
mod drain;
mod error;
#[cfg(feature = "directory")]
mod events;
mod keys;
mod logout;
mod lookup;
mod member_rules;
mod message_backup;
mod message_rules;
mod message_store;
mod messages;
mod push;
mod push_bodies;
mod push_stats;
mod servers;
mod sessions;
mod state;
#[cfg(feature = "directory")]
mod sync;
mod tenancy;
mod topics;
#[cfg(feature = "directory")]
mod upstream;
mod webhooks;

use serde::{Deserialize, Deserializer};

pub use super::raw_value::RawValueEq;
pub use super::receipt::{Ack, ReplyError, TargetStatus};
#[cfg(feature = "directory")]
pub use apps::{AppBody, AppDetails, AppId, AppList, AppWebhookBody, RotateBody};
pub use audit::{AuditEntry, AuditList};
pub use call::{CallBody, CallResponse, HandlerError};
pub use cluster::{
    AddMemberBody, Cluster, Gateway, Gateways, Info, LeaderAnswer, Member, MemberAnswer,
    MemberRole, ReconnectBackoff, TransferLeaderBody,
};
pub use control::{
    BanAnswer, BanBody, BanList, BannedBody, DisconnectAnswer, DisconnectBody, MetaAnswer,
};
pub use drain::{DrainAnswer, DrainBody};
pub use error::{Applied, ErrorBody, ErrorCode, ErrorDetail, OwnerBody};
#[cfg(feature = "directory")]
pub use events::{EventLine, HistoryBody, OfflineCauses};
pub use keys::{KeyBody, KeyCreated, KeyDetails, KeyList};
pub use logout::{LogoutAnswer, LogoutBody};
pub use lookup::{ConnectionBody, ConnectionList, LastEnd, Stats, UserBody, UsersBody, UsersQuery};
pub use member_rules::{MemberRuleBody, MemberRuleInfo, MemberRuleList, RuleTopics, TopicUsers};
pub use message_backup::MessagesRestored;
pub use message_rules::{
    MessageRuleBody, MessageRuleDetails, MessageRuleList, MessageStoreBody, MessageStoreCompacted,
    MessageStoreDetails, StoreEngine,
};
pub use message_store::{MessageStoreReport, StoreState};
pub use messages::{
    AppStreams, ConfirmBody, InboxState, MessagePage, MessagesDeleted, StoredMessageBody,
    StreamDetails, StreamList,
};
pub use push::{
    PushAnswer, PushBatchAnswer, PushOutcome, PushResult, PushTarget, UserPushed, UsersPushAnswer,
};
pub use push_bodies::{PushBody, UsersPushBody};
pub use push_stats::{FailingGateway, OutageCause, PushCounts, PushOutage, PushResults, PushStats};
pub use servers::{
    EndedServer, FindingLevel, RefusedStream, SERVER_HEADER, Server, ServerApplication,
    ServerEndCause, ServerEndCounts, ServerFinding, ServerList, ServerState, StreamRefusalCause,
};
pub use sessions::{EndSessionBody, OpAnswer, ReleaseBody, ReleaseRequest};
pub use state::{INVARIANTS_HOLD, SnapshotTaken, StateHash, cluster_id, hex};
#[cfg(feature = "directory")]
pub use sync::{SessionMemberRules, SyncAnswer};
pub use tenancy::{APP_HEADER, InApp};
pub use topics::{
    SubscribeAnswer, SubscribeBody, SubscribeRefused, TopicBody, TopicCount, TopicList,
    TopicMember, TopicMembers,
};
#[cfg(feature = "directory")]
pub use upstream::{
    AdmissionBody, UpstreamAnswer, UpstreamBody, UpstreamError, UpstreamKind, UpstreamRefusal,
};
pub use webhooks::{
    DeadLetterBody, DeadLetters, WebhookAnswer, WebhookBehind, WebhookBody, WebhookFailing,
    WebhookList, WebhookStatus,
};

/// Deserializes a field that may be absent. Its `null` is no absence: it is a value of a raw field,
/// and an error in place of a list.
///
/// # Errors
/// Those of `T`.
pub fn present<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
    from: D,
) -> Result<Option<T>, D::Error> {
    T::deserialize(from).map(Some)
}

fn is_zero<T: Default + PartialEq>(number: &T) -> bool {
    *number == T::default()
}
