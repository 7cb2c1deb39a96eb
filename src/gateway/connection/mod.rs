//! One connected client: its outbox, heartbeat, timeouts and replay buffer.

pub(super) mod acknowledgement;
pub(super) mod close_reason;
pub(super) mod cursors;
pub(super) mod decisions;
pub(super) mod handle;
pub(super) mod heartbeat;
pub(super) mod outbox;
pub(super) mod permissions;
pub(super) mod publication;
mod replay_buffer;
pub(super) mod reply;
pub(super) mod timer_wheel;

pub(crate) use replay_buffer::MISSED_BYTES_MAX;
