//! Wire types: everything that crosses a socket between two processes, or between a process and its
//! users, is defined here.
//!
//! - [`http`]: bodies of the HTTP API
//! - [`close`]: close codes
//! - [`lines`]: JSON in streams of lines
//! - `session_stream`: frames between a process with its own sockets and its carrier
//!
//! With the feature `directory`:
//!
//! - `peer`: internal binary protocol (sessions, watches, delivery); `raft/` has its own frames
//! - `request`, `watch`: its requests, and further frames of watches
//! - `frames`: the one type that both ends of each of its streams use
//! - `delivery`, `recovery`: pushes to gateways and their results; hand-overs of clients
//! - `tagged`: encoding of these, and of queries
//! - `call`: call to one client, and its outcome
//! - `stream_report`: session streams, as their carrier reports them
//! - `stored`: positions of stored messages, and the requests of their store
//! - `inbox`: confirmations, and the search for messages that lack one
//! - `store_link`: frames between a process and the embedded store
//! - `store_backup`: its requests for backups
//! - `survey`: the largest streams of a store, and the room of each app
//! - `trace`: trace context of pushes and of requests to the upstream
//! - `client`: JSON frames of client WebSockets
//! - `goim`: names of goim's clients and services
//!
//! Other binary forms are positional (postcard) and can't skip unknown fields. So a link begins
//! with its version, and a process refuses every other version than its own.

#[cfg(feature = "directory")]
mod ask;
#[cfg(feature = "directory")]
pub mod call;
#[cfg(feature = "directory")]
pub mod client;
pub mod close;
pub mod cutoff;
#[cfg(feature = "directory")]
pub mod delivery;
#[cfg(feature = "directory")]
pub mod detached;
#[cfg(feature = "directory")]
pub mod frames;
#[cfg(feature = "directory")]
pub mod goim;
#[cfg(feature = "directory")]
mod hello;
pub mod http;
#[cfg(feature = "directory")]
pub mod inbox;
pub mod lines;
#[cfg(feature = "directory")]
mod message_id;
#[cfg(feature = "directory")]
pub mod pages;
#[cfg(feature = "directory")]
pub mod peer;
pub mod process_report;
#[cfg(feature = "directory")]
pub mod raft_group;
mod raw_value;
mod receipt;
#[cfg(feature = "directory")]
pub mod recovery;
#[cfg(feature = "directory")]
pub mod request;
#[cfg(feature = "directory")]
pub mod segments;
#[cfg(feature = "directory")]
pub mod server_ends;
pub mod session_stream;
#[cfg(feature = "directory")]
pub mod store_backup;
#[cfg(feature = "directory")]
pub mod store_link;
#[cfg(feature = "directory")]
pub mod stored;
#[cfg(feature = "directory")]
pub mod stream_report;
#[cfg(feature = "directory")]
pub mod survey;
#[cfg(feature = "directory")]
pub mod tagged;
#[cfg(feature = "directory")]
pub mod trace;
#[cfg(feature = "directory")]
pub mod watch;
