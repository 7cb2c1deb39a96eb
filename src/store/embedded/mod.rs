//! Embedded engine: a redb file on every directory node, whose writes travel in the Raft log.
//!
//! The leader runs a transaction, proposes its writes, and commits it when the log has them. The
//! other nodes repeat these writes without a decision of their own. So clocks, tags and evictions
//! need not be deterministic. The flush of the log is the only one that a message waits for.
//!
//! - `client`: the store as any process uses it; `caller`: its requests and their retries
//! - `placement`: the node that serves; `connection`: links to nodes; `server`: their other end
//! - `host`: the store on a node, and the duties of the leader; `erasure`: compactions
//! - `engine`: bounded queue of the store's thread; `settings`: its settings
//! - `log`: the log as the store needs it; `backlog`: its entries that the file may lack
//! - `worker`: work of the thread on any node; `round`: requests at the leader
//! - `file`: the database and its state; `room`: limits of its growth
//! - `usage`: the use of the room, and whether the store counts as full
//! - `streams`: appends, reads, deletes and sweeps; `records`: their stored form
//! - `inboxes`: confirmations, and the timers of unconfirmed messages
//! - `transaction`: changes of records; `writes`: their form in the log
//! - `ledger`: room of each app and account; `survey`: the same for operators
//! - `eviction`: removals for the shares of others; `review`: removals after a change of the rules
//! - `copy`: all records, for other nodes and for backups; `restored`: the store of a new cluster
//! - `single_copy`: a file of format 1; `import`: messages of a backup of messages
//! - `error`: failures of files and of links

mod backlog;
mod caller;
mod client;
mod connection;
mod copy;
mod engine;
mod erasure;
mod error;
mod eviction;
mod file;
mod host;
mod import;
mod inboxes;
mod ledger;
mod log;
mod placement;
mod records;
mod restored;
mod review;
mod room;
mod round;
mod server;
mod settings;
mod single_copy;
mod streams;
mod survey;
#[cfg(test)]
mod tests;
mod transaction;
mod usage;
mod worker;
mod writes;

pub(crate) use client::EmbeddedClient;
pub use copy::{StoreCopy, verify_copy};
pub use engine::{ENTRY_BYTES_MAX, Engine, TaskQueue};
pub use erasure::PADDING_BYTES;
pub use error::FileError;
pub use host::Host;
pub use log::{Log, Membership};
pub(crate) use placement::ClusterChoice;
pub use restored::RestoredStore;
pub use review::ConfirmedRules;
pub use room::SIZE_MAX_DEFAULT;
pub use server::serve;
pub use settings::EngineSettings;

/// Folder of the store in a data directory.
pub const FOLDER: &str = "messages";
