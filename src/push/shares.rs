//! Resource of a process of which each app has a share, so that no app takes all of it.

use std::collections::HashMap;
use std::sync::Arc;

use switchboard_directory::limits::SHARES;
use switchboard_runtime::lock::Lock;
use tokio::sync::Notify;

/// Amounts that the apps hold.
#[derive(Debug)]
pub struct Shares {
    /// Maximum amount of one app.
    share: usize,
    /// Maximum amount of all apps.
    total: usize,
    held: Lock<HeldAmounts>,
    returned: Notify,
}

#[derive(Debug, Default)]
struct HeldAmounts {
    by_app: HashMap<String, usize>,
    total: usize,
}

/// Amount that returns to its [`Shares`] when it is dropped.
#[derive(Debug)]
pub struct SharePermit {
    shares: Arc<Shares>,
    app: String,
    amount: usize,
}

impl Shares {
    /// Creates a resource of which one app may hold `share`, and all apps [`SHARES`] times as much.
    pub fn new(share: usize) -> Arc<Self> {
        Self::within(share, usize::MAX)
    }

    /// Like [`Self::new`], but all apps hold at most `total`, or one share if that is more.
    pub fn within(share: usize, total: usize) -> Arc<Self> {
        let total = total.clamp(share, share.saturating_mul(SHARES));
        Arc::new(Self {
            share,
            total,
            held: Lock::default(),
            returned: Notify::new(),
        })
    }

    /// Takes an amount for an app, or with `None` for the default app, if there is room.
    pub fn try_take(self: &Arc<Self>, app: Option<&str>, amount: usize) -> Option<SharePermit> {
        let mut permit = self.empty_permit(app);
        permit.try_resize(amount).then_some(permit)
    }

    fn empty_permit(self: &Arc<Self>, app: Option<&str>) -> SharePermit {
        SharePermit {
            shares: Arc::clone(self),
            app: app.unwrap_or_default().to_owned(),
            amount: 0,
        }
    }

    /// Waits for room. An amount above a share counts as a share.
    pub async fn take(self: &Arc<Self>, app: Option<&str>, amount: usize) -> SharePermit {
        loop {
            // The future exists before the attempt, so it misses no return in between.
            let returned = self.returned.notified();
            if let Some(permit) = self.try_take(app, amount.min(self.share)) {
                return permit;
            }
            returned.await;
        }
    }
}

impl SharePermit {
    /// Changes the amount, unless there is no room for it.
    pub fn try_resize(&mut self, amount: usize) -> bool {
        if amount == self.amount {
            return true;
        }

        let mut held = self.shares.held.lock();
        let own = held.by_app.get(&self.app).copied().unwrap_or(0) - self.amount + amount;
        let total = held.total - self.amount + amount;
        if amount > self.amount && (own > self.shares.share || total > self.shares.total) {
            return false;
        }

        held.total = total;
        if own == 0 {
            held.by_app.remove(&self.app);
        } else {
            held.by_app.insert(self.app.clone(), own);
        }
        if amount < self.amount {
            self.shares.returned.notify_waiters();
        }
        self.amount = amount;
        true
    }
}

impl Drop for SharePermit {
    fn drop(&mut self) {
        self.try_resize(0);
    }
}

/// Bytes of a queue that grows and shrinks. They count against the share of its app in whole steps,
/// and less than one step is free, so a queue that keeps up depends on no other one.
#[derive(Debug)]
pub struct QueueShare(SharePermit);

impl QueueShare {
    const STEP_BYTES: usize = 256 << 10;

    /// Creates the share of an empty queue of this app.
    pub fn new(shares: &Arc<Shares>, app: Option<&str>) -> Self {
        Self(shares.empty_permit(app))
    }

    /// Records the size of the queue, unless the app has no room for it.
    pub fn try_cover(&mut self, bytes: usize) -> bool {
        self.0.try_resize(bytes - bytes % Self::STEP_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn an_app_that_has_used_its_share_leaves_room_for_others() {
        let shares = Shares::new(10);
        let first = shares.try_take(None, 10).unwrap();
        let mut waiting = Box::pin(shares.take(None, 99));
        assert!((&mut waiting).now_or_never().is_none());
        let others = ["a", "b", "c"].map(|app| shares.try_take(Some(app), 10).unwrap());
        assert!(
            shares.try_take(Some("d"), 1).is_none(),
            "all shares are in use"
        );
        drop(first);
        assert!(waiting.now_or_never().is_some());
        drop(others);
        assert!(shares.held.lock().by_app.is_empty());
    }

    #[test]
    fn a_short_queue_has_room_beside_one_that_has_taken_the_share() {
        let shares = Shares::new(1 << 20);
        let mut long = QueueShare::new(&shares, Some("a"));
        let mut short = QueueShare::new(&shares, Some("a"));
        assert!(long.try_cover(1 << 20) && !long.try_cover(2 << 20));
        assert!(short.try_cover(100 << 10) && !short.try_cover(300 << 10));

        assert!(long.try_cover(0) && short.try_cover(1 << 20));
        drop(short);
        assert_eq!(shares.held.lock().total, 0);
    }
}
