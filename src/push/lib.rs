//! Pushes: from a service's request to the gateways that hold the connections. Gateways and
//! directory nodes both use this package.
//!
//! A *broadcast* is a push to a topic or to all connections.
//!
//! - [`Router`] takes the pushes of a request as a unit, and sends one frame to each gateway
//! - `named` resolves users and connections, and retries once
//! - `broadcast` sends broadcasts, for which each gateway knows its own connections
//! - `unlisted` asks adapters for their rooms before a topic is called offline
//! - `processes` sends pushes to the processes behind topics
//! - `order` keeps the order of a [`Sequence`] of pushes, and `runs` carries it out
//! - `ways` chooses the way to each gateway; [`early_results`] return before slower ones
//! - `call` asks one connection, at most once, and waits for its answer
//! - `recovery` sees to clients and custom gateways that have missed a message
//! - [`Links`] are the long-lived, multiplexed streams to gateways; [`QueryLinks`] carry queries
//! - `deliver_url` reaches custom gateways by HTTP, and `session_streams` through their
//!   [`carrier`]; both send `custom_bodies`
//! - [`listeners`] of the cluster, which `deliver_url` must not reach
//! - [`storage`] appends pushes to the message store, and has the formats of stored messages
//! - [`PushTally`] counts the results of recent pushes
//! - [`trace`] puts a trace context into headers and log lines; [`hops`] logs the hops of a push
//! - [`view`] is the read access to the directory, from memory

mod broadcast;
mod call;
mod call_links;
pub mod carrier;
mod custom_bodies;
mod deliver_url;
pub mod early_results;
mod entered_bytes;
pub mod hops;
pub mod key;
mod links;
pub mod listeners;
mod named;
mod order;
mod processes;
mod reattachments;
mod recovery;
mod request;
mod router;
mod runs;
mod session_streams;
pub mod shares;
pub mod storage;
mod tally;
#[cfg(test)]
mod tests;
pub mod trace;
mod unlisted;
pub mod view;
mod ways;

pub use call::{CallFailure, CallReport, CallRequest, CallResult};
pub use call_links::CallLinks;
pub use deliver_url::TAKES_BATCHES;
pub use entered_bytes::EnteredBytes;
pub use links::{GatewayPeer, Links, QueryLinks};
pub use order::Sequence;
pub use recovery::gateway_search::SearchResult;
pub use request::{
    NotStored, Processes, PushRefused, PushReport, PushRequest, PushResult, Storage, StoredPush,
    Target,
};
pub use router::{Local, Router};
pub use runs::{FinishedPush, OnResults, RunResults};
pub use tally::PushTally;
