//! Bodies of the HTTP API, as the server and its command line use them. They are no public API, so
//! they can gain fields.
//!
//! A body has its released type from [`crate::http`] until it differs from that one. Then it gets a
//! type here, which hides the released one of the same name.

mod admission;
mod cluster;
mod error;
mod events;
mod push;
mod sessions;
mod webhooks;

pub use admission::AdmissionBody;
pub use cluster::{Cluster, DrainAnswer, Gateway, Gateways, Stats};
pub use error::{ErrorBody, ErrorDetail, OwnerBody};
pub use events::{EventLine, HistoryBody, OfflineCauses};
pub use push::{PushAnswer, PushBatchAnswer, PushResult, PushTarget, UserPushed, UsersPushAnswer};
pub use sessions::{BatchAnswer, OpAnswer, SessionBody, SessionMemberRules, SyncAnswer};
pub use webhooks::{DeadLetterBody, DeadLetters, WebhookAnswer, WebhookBody};

/// Members and leader, as nodes tell them in a positional frame.
pub use crate::http::Cluster as RaftGroup;
pub use crate::http::storing::{PushBatch, PushBody, PushItem, UsersPushBody};
pub use crate::http::*;

fn is_zero<T: Default + PartialEq>(number: &T) -> bool {
    *number == T::default()
}
