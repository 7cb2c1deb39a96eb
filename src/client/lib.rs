//! Rust SDK of Switchboard, a connection directory for WebSocket clusters.
//!
//! A [`Client`] looks up users, pushes and reads messages, calls clients and watches changes.
//!
//! ```no_run
//! use switchboard_client::{Client, Error, Push, To};
//!
//! # async fn example() -> Result<(), Error> {
//! let client = Client::builder("https://switchboard.example.com").key("swk_…").build()?;
//! let hello = Push::json(&"from a service")?.event("hello");
//! match client.push(To::User("alice"), &hello).await {
//!     Ok(answer) => println!("{} connections got it", answer.delivered),
//!     Err(Error::Offline { .. }) => println!("alice is offline, so send her a mail"),
//!     Err(error) => return Err(error),
//! }
//! # Ok(())
//! # }
//! ```
//!
//! The fields of requests and answers are those of the HTTP API.
//!
//! # Feature `registry`
//!
//! It adds `Registry`, which connects the sockets of your own WebSocket server to the cluster.
//! With a registry, a process can also own names, and gets the messages for them.

// Shared with the program; no part of the API of the SDK.
#[doc(hidden)]
pub mod apis;
#[cfg(feature = "registry")]
mod clock;
mod http_api;
mod plain_http;
mod random;
#[cfg(feature = "registry")]
pub mod registry;
#[cfg(feature = "simulation")]
mod simulated;
mod websocket;

pub use http_api::{
    Answer, Call, CallError, Change, ChangeKind, Checked, Client, ClientBuilder, ConnectionFilter,
    ConnectionPages, Error, MessagePages, Push, ReplyErrors, Stored, StoredForUser, To, UserTopic,
    UserTopics, Watch, WatchItem,
};
#[cfg(feature = "registry")]
pub use registry::names::{Claim, ClaimError, Loss, Message, OwnedName};
#[cfg(feature = "registry")]
pub use registry::{Registration, Registry};
pub use switchboard_wire::http::{
    Applied, CallResponse, ConnectionBody as Connection, ConnectionList, DisconnectAnswer,
    DisconnectBody as Disconnect, ErrorBody, ErrorCode, ErrorDetail, HandlerError, InboxState,
    MemberRuleInfo as MemberRule, MessagePage, MetaAnswer, OwnerBody as Owner, PushAnswer,
    PushOutcome, PushTarget as PushResult, RawValueEq, ReplyError, RuleTopics,
    StoredMessageBody as StoredMessage, TargetStatus, TopicUsers, UserBody as User, UserPushed,
    UsersPushAnswer,
};
