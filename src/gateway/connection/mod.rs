//! One connected client: its outbox, heartbeat and timeouts.

pub(super) mod acknowledgement;
pub(super) mod buffer_limits;
pub(super) mod client_kind;
pub(super) mod close_reason;
pub(super) mod decisions;
pub(super) mod handle;
pub(super) mod heartbeat;
pub(super) mod outbox;
pub(super) mod permissions;
pub(super) mod publication;
pub(super) mod reply;
pub(super) mod timer_wheel;
