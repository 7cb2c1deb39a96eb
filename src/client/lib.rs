//! Rust SDK of Switchboard, a connection directory for WebSocket clusters.
//!
//! - [`Client`]: looks up users, pushes and reads messages, calls clients, watches changes
//! - [`Worker`]: owns names in the cluster, and gets the messages for them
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
//!
//! # Feature `directory`
//!
//! It adds the client of directory nodes, `Directory`, with the streams (`peer`) and formats
//! (`wire`) between the processes of a cluster.

// Shared with the program; no part of the API of the SDK.
#[doc(hidden)]
pub mod apis;
mod clock;
#[doc(hidden)]
pub mod gathering;
mod http_api;
mod random;
#[cfg(feature = "registry")]
pub mod registry;
#[cfg(feature = "simulation")]
mod simulated;
mod worker;

pub use http_api::{
    Answer, Call, CallError, Change, ChangeKind, Checked, Client, ClientBuilder, ConnectionFilter,
    ConnectionPages, Error, MessagePages, Push, ReplyErrors, Stored, StoredForUser, To, UserTopic,
    UserTopics, Watch, WatchItem,
};
#[cfg(feature = "registry")]
pub use registry::{Registration, Registry};
#[cfg(feature = "directory")]
pub use switchboard_peer::{
    AppReplica, Cause, Directory, KeyRing, RevokedTokens, Settings, Stamper, Trouble, WatchStream,
    lease, links as peer,
};
pub use switchboard_wire as wire;
pub use wire::http::{
    ConnectionBody as Connection, DisconnectAnswer, DisconnectBody as Disconnect, ErrorCode,
    HandlerError, MemberRuleInfo as MemberRule, MessagePage, MetaAnswer, OwnerBody as Owner,
    PushAnswer, PushOutcome, PushTarget as PushResult, ReplyError, RuleTopics,
    StoredMessageBody as StoredMessage, TargetStatus, TopicUsers, UserBody as User, UserPushed,
    UsersPushAnswer,
};
pub use worker::{Claim, ClaimError, Loss, Message, OwnedName, Worker, WorkerBuilder};
