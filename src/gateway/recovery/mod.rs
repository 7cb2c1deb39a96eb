//! Recovery: all ways in which a client gets a message that it has missed.
//!
//! *Rule.* A message that was meant for a client reaches it once and in order, or somebody is told.
//! The client is told by `missed`, by `"resumed":false` or by a `gap`; the sender by a failure or
//! by `stale`. Whoever drops a message, at a limit or in doubt, records that first, where the
//! client's next connection finds it. No connection waits for the recovery of another one.
//!
//! | the client | the message is kept in | and found by |
//! |---|---|---|
//! | lost its socket before it had the message | [`replay_buffer`] | [`resume`] |
//! | was [`detached`] when the message came | [`replay_buffer`] | [`detached_queries`] |
//! | had moved on when a broadcast came | nothing | [`late_broadcasts`], which tells it |
//! | lacks a stored message | the store | [`cursors`], which ask [`streams`] |
//! | may have the message | its sender | a repetition, which [`idempotency`] checks |
//! | joins a cache channel | [`event_cache`] | its subscription |
//!
//! Use one of these ways for a new kind of message, and add none. The sender's side is `recovery`
//! in the package `push`. An outbox and a handle call this code from their files
//! `resumption`, `undeliverable`, `detached` and `streams`.

pub(crate) mod cursors;
pub(crate) mod detached;
mod detached_queries;
pub(crate) mod event_cache;
pub(crate) mod explicit_ends;
pub(crate) mod idempotency;
pub(crate) mod late_broadcasts;
pub(crate) mod replay_buffer;
pub(crate) mod resume;
pub(crate) mod sent_ids;
pub(crate) mod streams;
