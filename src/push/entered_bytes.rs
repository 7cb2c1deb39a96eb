//! Pauses in which the sockets of a gateway write. A burst can be larger than an outbox, and a
//! client that reads must not be taken for a slow one.

use switchboard_runtime::own_wakes;
use switchboard_wire::delivery::Delivery;
use tokio::task::yield_now;

/// Bytes that enter outboxes before the sockets may write.
const BYTES_MAX: usize = 64 << 10;

/// Bytes counted per message beside its data, because outboxes limit the number of messages, too.
const MESSAGE_OVERHEAD: usize = 512;

/// Bytes that have entered outboxes since the sockets could last write.
#[derive(Debug, Default)]
pub struct EnteredBytes(usize);

impl EnteredBytes {
    /// Bytes that a delivery counts as.
    pub fn of(delivery: &Delivery) -> usize {
        delivery.message.data.bytes() + MESSAGE_OVERHEAD
    }

    /// Counts a delivery.
    pub fn add(&mut self, delivery: &Delivery) {
        self.0 += Self::of(delivery);
    }

    /// Counts a message with this number of bytes.
    pub fn add_message(&mut self, bytes: usize) {
        self.0 += bytes + MESSAGE_OVERHEAD;
    }

    /// Whether it is time for the sockets to write.
    pub fn is_due(&self) -> bool {
        self.0 >= BYTES_MAX
    }

    /// Lets the sockets write, if it is time.
    pub async fn yield_if_due(&mut self) {
        if self.is_due() {
            self.0 = 0;
            own_wakes::must_yield();
            yield_now().await;
        }
    }
}
