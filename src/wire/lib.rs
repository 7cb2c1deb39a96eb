//! Wire types: everything that crosses a socket between two processes, or between a process and its
//! users, is defined here.
//!
//! - [`http`]: bodies of the HTTP API
//! - [`close`]: close codes
//!
//! With the feature `directory`:
//!
//! - `peer`: internal binary protocol (sessions, watches, delivery); `raft/` has its own frames
//! - `later`: additions of later versions to that protocol
//! - `frames`: the one type that both ends of each of its streams use
//! - `client`: JSON frames of client WebSockets
//! - `goim`: names of goim's clients and services
//!
//! Binary forms are positional (postcard) and can't skip unknown fields. So a stream begins with a
//! version byte, and a process refuses versions that it does not support.

#[cfg(feature = "directory")]
mod ask;
#[cfg(feature = "directory")]
pub mod client;
pub mod close;
#[cfg(feature = "directory")]
mod deliver;
#[cfg(feature = "directory")]
pub mod frames;
#[cfg(feature = "directory")]
pub mod goim;
#[cfg(feature = "directory")]
mod hello;
pub mod http;
#[cfg(feature = "directory")]
pub mod later;
#[cfg(feature = "directory")]
pub mod peer;
mod raw_value;
mod receipt;
