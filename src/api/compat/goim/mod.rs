//! HTTP interface of goim for services that push through goim's `logic`. Every listener of the API
//! offers the interface below `/goim`.
//!
//! Statuses, envelopes and error messages are those of goim 2.0, which come from its libraries: gin
//! reads the query, and `validator` checks it. [`switchboard_wire::goim`] maps mids, keys,
//! rooms and operations to users, topics and events.

mod arguments;
pub(crate) mod envelope;
pub(crate) mod nodes;
pub(crate) mod online;
mod parameters;
pub(crate) mod push;
