//! Rust SDK of Switchboard, a connection directory for WebSocket clusters.
//!
//! - [`Client`]: looks up users, pushes messages, disconnects, watches changes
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
//! # Feature `directory`
//!
//! Switchboard's own programs turn this feature on. It adds the client of directory nodes, with the
//! formats and streams between processes:
//!
//! - `Directory` finds and follows the leader, and sends requests to it
//! - `Trouble` lists the unreachable nodes with the reasons
//! - `WatchStream` delivers every change, from any node
//! - `peer` and `wire` have the streams and formats

#[cfg(feature = "directory")]
mod apps;
mod chance;
#[cfg(feature = "directory")]
mod clusters;
#[cfg(feature = "directory")]
mod directory;
#[cfg(feature = "directory")]
mod elected;
mod http_api;
#[cfg(feature = "directory")]
mod keys;
#[cfg(feature = "directory")]
pub mod lease;
#[cfg(feature = "directory")]
pub mod peer;
#[cfg(feature = "directory")]
mod revoked;
#[cfg(feature = "directory")]
mod trouble;
#[cfg(feature = "directory")]
mod watch;
pub mod wire;
mod worker;

#[cfg(feature = "directory")]
pub use apps::AppReplica;
#[cfg(feature = "directory")]
pub use directory::{Directory, Settings};
pub use http_api::{
    Change, ChangeKind, Client, ClientBuilder, ConnectionFilter, ConnectionPages, Error, Push, To, Watch, WatchItem,
};
#[cfg(feature = "directory")]
pub use keys::KeyRing;
#[cfg(feature = "directory")]
pub use revoked::RevokedTokens;
#[cfg(feature = "directory")]
pub use trouble::{Cause, Trouble};
#[cfg(feature = "directory")]
pub use watch::{Stamper, WatchStream};
pub use wire::http::{
    ConnectionBody as Connection, DisconnectAnswer, DisconnectBody as Disconnect, ErrorCode, MetaAnswer,
    OwnerBody as Owner, PushAnswer, PushOutcome, PushTarget as PushResult, TargetStatus, UserBody as User, UserPushed,
    UsersPushAnswer,
};
pub use worker::{Claim, ClaimError, Loss, Message, OwnedName, Worker, WorkerBuilder};
