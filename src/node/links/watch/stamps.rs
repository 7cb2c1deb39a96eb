//! Stamps of a watcher that wait for a linearizable read.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use tokio::time::Instant;

use super::{CONFIRM_PAUSE, Watches};

/// Stamp, and whether a reader waits for it.
#[derive(Debug, Clone, Copy)]
struct PendingStamp {
    stamp: u64,
    is_urgent: bool,
}

/// Stamps that are not echoed yet. The echo of a stamp also answers all earlier ones.
#[derive(Default)]
pub(super) struct PendingStamps {
    /// Newest stamp whose read has not begun.
    next: Option<PendingStamp>,
    /// Read under way, which resolves to whether a majority confirmed it.
    read: Option<(PendingStamp, BoxFuture<'static, bool>)>,
}

impl PendingStamps {
    pub(super) fn add(&mut self, stamp: u64, is_urgent: bool) {
        let is_urgent = is_urgent || self.next.is_some_and(|next| next.is_urgent);
        self.next = Some(PendingStamp { stamp, is_urgent });

        // An urgent stamp does not wait behind the periodic read of this node.
        if let Some((reading, _)) = &self.read
            && is_urgent
            && !reading.is_urgent
        {
            self.read = None;
        }
    }

    /// Waits for a stamp whose read is confirmed and applied. Cancel-safe.
    pub(super) async fn confirmed(&mut self, watches: &Watches) -> u64 {
        loop {
            if self.read.is_none()
                && let Some(next) = self.next.take()
            {
                self.read = Some((next, read(watches, next.is_urgent)));
            }
            let Some((reading, read)) = &mut self.read else {
                return std::future::pending().await;
            };

            let stamp = reading.stamp;
            let is_confirmed = read.await;
            self.read = None;
            if is_confirmed {
                return stamp;
            }

            self.add(self.next.map_or(stamp, |next| next.stamp), true);
        }
    }
}

/// Begins a read now, or waits for the next one of this node.
fn read(watches: &Watches, is_urgent: bool) -> BoxFuture<'static, bool> {
    let raft = watches.raft.clone();
    let confirmed = Arc::clone(&watches.confirmed);
    let began = Instant::now();

    Box::pin(async move {
        if !is_urgent {
            confirmed.after(began).await;
            return true;
        }

        let is_confirmed = raft.read_index().await.is_ok();
        if is_confirmed {
            confirmed.note(began);
        } else {
            // An election may be under way.
            tokio::time::sleep(CONFIRM_PAUSE).await;
        }
        is_confirmed
    })
}
