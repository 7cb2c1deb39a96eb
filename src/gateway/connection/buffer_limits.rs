//! Limits of an outbox or of a replay buffer.

/// Limits of a queue.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct BufferLimits {
    pub(crate) messages: usize,
    pub(crate) bytes: usize,
}

impl BufferLimits {
    pub(crate) fn times(self, factor: usize) -> Self {
        Self {
            messages: self.messages.saturating_mul(factor),
            bytes: self.bytes.saturating_mul(factor),
        }
    }
}
