//! Limits of an outbox or of a replay buffer.

/// Limits of a queue.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct BufferLimits {
    pub(crate) messages: usize,
    pub(crate) bytes: usize,
}
