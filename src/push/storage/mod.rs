//! Stored messages, as senders and readers see them. The package `store` has the engines.
//!
//! - [`store`] is the interface of an engine, which numbers and keeps messages
//! - [`message`] is the form of a message in a store
//! - `append` stores a push before the router sends it
//! - [`backup`] is the file with all stored messages

pub(crate) mod append;
pub mod backup;
pub mod message;
pub mod store;
