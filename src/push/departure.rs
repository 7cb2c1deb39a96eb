//! Progress of a batch of pushes, for a sender that keeps the order of its batches.

use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use tokio::sync::Notify;

/// Signals of one batch. One task waits for each of them, once.
#[derive(Debug, Default)]
pub struct Departure {
    left: Notify,
    entered: Notify,
    /// Receivers whose part has not entered its link or stream yet.
    outstanding: AtomicUsize,
}

impl Departure {
    /// Waits until the batch is resolved, and leaves for its gateways.
    pub async fn left(&self) {
        self.left.notified().await;
    }

    /// Waits until no later batch can overtake this one. Only pushes to processes get that far
    /// before their results, because they are resolved only once.
    pub async fn entered(&self) {
        self.entered.notified().await;
    }

    pub(crate) fn leave(&self) {
        self.left.notify_one();
    }

    /// Starts to count the parts of a batch that is sent only once.
    pub(crate) fn expect(&self, parts: usize) {
        self.outstanding.store(parts, SeqCst);
    }

    /// Notes that a part has entered its link or stream.
    pub(crate) fn enter(&self) {
        if self
            .outstanding
            .fetch_update(SeqCst, SeqCst, |parts| parts.checked_sub(1))
            == Ok(1)
        {
            self.entered.notify_one();
        }
    }
}
