//! Embedded engine: a redb file on one directory node.
//!
//! - `client`: the store as any process uses it; `caller`: its requests; `pauses`: their waits
//! - `placement`: the node with the store; `connection`: the link to it; `server`: its other end
//! - `host`: the store on a node, open while the directory names the node; `folder`: its files
//! - `handover`: moves and compactions; `move_steps`: their steps on the thread
//! - `copy`: the records of a move or a compaction; `copies`: their progress and results
//! - `first_appends`: starts of streams for clients that came during a restart
//! - `engine`: bounded queue, and the thread that works on it; `settings`: its settings
//! - `worker`: work of that thread: opens the file, and commits requests in groups
//! - `file`: the database, its state and its eras; `room`: limits of its growth
//! - `usage`: the use of the room, and whether the store counts as full
//! - `receipt`: the latest commit, as the name of a file beside the database
//! - `streams`: appends, reads, deletes and sweeps; `records`: their stored form
//! - `transaction`: writes of records; `error`: failures of files, of the thread and of links
//! - `ledger`: room of each app and account; `survey`: the same for operators
//! - `eviction`: removals for the shares of others; `review`: removals after a change of the rules
//! - `export`, `import`: pages of a backup
//! - `stopped`: the file of a stopped node; `overlay`: its repair in memory

mod caller;
mod client;
mod connection;
mod copies;
mod copy;
mod engine;
mod error;
mod eviction;
mod export;
mod file;
mod first_appends;
mod folder;
mod handover;
mod host;
mod import;
mod ledger;
mod move_steps;
mod overlay;
mod pauses;
mod placement;
mod receipt;
mod records;
mod review;
mod room;
mod server;
mod settings;
mod stopped;
mod streams;
mod survey;
#[cfg(test)]
mod tests;
mod transaction;
mod usage;
mod worker;

pub(crate) use client::EmbeddedClient;
pub use engine::Engine;
pub use error::FileError;
pub use host::Host;
pub(crate) use placement::ClusterChoice;
pub use review::ConfirmedRules;
pub use room::{DiskSpace, SIZE_MAX_DEFAULT};
pub use server::serve;
pub use settings::EngineSettings;
pub use stopped::{StoppedStore, StoppedStoreError};

/// Folder of the store in a data directory.
pub const FOLDER: &str = "messages";
