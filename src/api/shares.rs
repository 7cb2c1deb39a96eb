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
        Arc::new(Self { share, total, held: Lock::default(), returned: Notify::new() })
    }

    /// Takes an amount for an app, or with `None` for the default app, if there is room.
    pub fn try_take(self: &Arc<Self>, app: Option<&str>, amount: usize) -> Option<SharePermit> {
        let (app, mut held) = (app.unwrap_or_default(), self.held.lock());
        let own = held.by_app.get(app).copied().unwrap_or(0) + amount;
        if own > self.share || held.total + amount > self.total {
            return None;
        }
        held.total += amount;
        held.by_app.insert(app.to_owned(), own);
        Some(SharePermit { shares: Arc::clone(self), app: app.to_owned(), amount })
    }

    /// Waits for room. An amount above a share counts as a share.
    pub async fn take(self: &Arc<Self>, app: Option<&str>, amount: usize) -> SharePermit {
        loop {
            let returned = self.returned.notified();
            if let Some(permit) = self.try_take(app, amount.min(self.share)) {
                return permit;
            }
            returned.await;
        }
    }
}

impl Drop for SharePermit {
    fn drop(&mut self) {
        let mut held = self.shares.held.lock();
        held.total -= self.amount;
        match held.by_app.get_mut(&self.app) {
            Some(own) if *own > self.amount => *own -= self.amount,
            _ => drop(held.by_app.remove(&self.app)),
        }
        self.shares.returned.notify_waiters();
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
        assert!(shares.try_take(Some("d"), 1).is_none(), "all shares are in use");
        drop(first);
        assert!(waiting.now_or_never().is_some());
        drop(others);
        assert!(shares.held.lock().by_app.is_empty());
    }
}
