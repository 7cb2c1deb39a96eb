//! Order of frames across the links of one route.
//!
//! A process gives a silent link up, and opens another one. A gateway that was only paused then has
//! frames on both. The frames of the old link enter first, or not at all.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use switchboard_runtime::lock::Lock;
use switchboard_runtime::random::Hashing;
use tokio::sync::{Mutex, OwnedMutexGuard};

/// Number of the latest link of a route that has brought a frame. The link holds the lock while
/// its frames enter.
type LatestLink = Mutex<u64>;

/// Routes of the open links.
#[derive(Debug, Default)]
pub(crate) struct Routes {
    links: AtomicU64,
    by_id: Lock<HashMap<u64, Weak<LatestLink>, Hashing>>,
}

/// Right of one link to let frames with a sender enter.
#[derive(Debug)]
pub(crate) struct RouteClaim<'a> {
    routes: &'a Routes,
    link: u64,
    route: Option<Arc<LatestLink>>,
    held: Option<OwnedMutexGuard<u64>>,
}

impl Routes {
    /// Creates the claim of a link that has just been opened.
    pub(crate) fn claim(&self) -> RouteClaim<'_> {
        RouteClaim {
            routes: self,
            link: self.links.fetch_add(1, Ordering::Relaxed),
            route: None,
            held: None,
        }
    }

    fn route(&self, id: u64) -> Arc<LatestLink> {
        let by_id = &mut *self.by_id.lock();
        by_id.retain(|_, route| route.strong_count() > 0);

        let known = by_id.get(&id).and_then(Weak::upgrade);
        let route = known.unwrap_or_default();
        by_id.insert(id, Arc::downgrade(&route));
        route
    }
}

impl RouteClaim<'_> {
    /// Waits until the frames of other links have entered. Returns `false` if a later link has
    /// replaced this one.
    pub(super) async fn hold(&mut self, route: u64) -> bool {
        if self.held.is_some() {
            return true;
        }

        let route = self.route.get_or_insert_with(|| self.routes.route(route));
        let mut latest = Arc::clone(route).lock_owned().await;
        if *latest > self.link {
            return false;
        }

        *latest = self.link;
        self.held = Some(latest);
        true
    }

    /// Lets the frames of other links enter.
    pub(super) fn release(&mut self) {
        self.held = None;
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_later_link_waits_for_the_frames_of_an_earlier_one_and_then_ends_it() {
        let routes = Routes::default();
        let [mut old, mut new, mut other] = [(); 3].map(|()| routes.claim());
        assert!(old.hold(7).await);
        assert!(other.hold(8).await);
        assert_eq!(new.hold(7).now_or_never(), None);

        old.release();
        assert!(new.hold(7).await);
        new.release();
        assert!(!old.hold(7).await);
    }
}
