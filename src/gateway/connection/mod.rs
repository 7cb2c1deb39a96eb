//! One connected client: its outbox, heartbeat, timeouts and WebSocket.

pub(super) mod close_reason;
pub(super) mod handle;
mod heartbeat;
pub(super) mod outbox;
pub(super) mod permissions;
mod replay_buffer;
pub(super) mod reply;
pub(super) mod timer_wheel;
