//! Requests of the rest of the gateway that wait for the follower of the watch.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use switchboard_directory::Revision;
use switchboard_runtime::lock::Lock;
use switchboard_wire::watch::WatchRequest;
use tokio::sync::Notify;

use super::lookups::{Lookup, enqueue};

/// Maximum names in one request that keeps or forgets them.
const USERS_MAX: usize = 1024;

/// Requests that the follower has not taken yet.
#[derive(Debug, Default)]
pub(super) struct PendingRequests {
    state: Lock<State>,
    /// Notified of each new request.
    pub(super) added: Notify,
}

#[derive(Debug, Default)]
struct State {
    lookups: VecDeque<Lookup>,
    /// Users whose changes the gateway needs, whether or not the replica holds them.
    pinned: BTreeSet<Arc<str>>,
    /// The same for the users of open calls.
    called: BTreeSet<Arc<str>>,
    /// Changes of these two that the node does not know yet. A user is in one set at most.
    added: BTreeSet<Arc<str>>,
    removed: BTreeSet<Arc<str>>,
    /// Topics that the replica has to hold.
    topic_pins: BTreeSet<Arc<str>>,
    /// Those of them that the follower has not looked at yet.
    new_topic_pins: BTreeSet<Arc<str>>,
    /// Revisions that readers wait for.
    awaited: BTreeSet<Revision>,
}

impl State {
    /// Plans to tell the node of a pin, or takes back its end if that is not sent yet.
    fn keep(&mut self, user: &Arc<str>) {
        if !self.removed.remove(user) {
            self.added.insert(Arc::clone(user));
        }
    }

    /// Plans to tell the node of the end of a pin, or takes back the pin if that is not sent yet.
    fn forget(&mut self, user: &Arc<str>) {
        if !self.added.remove(user) {
            self.removed.insert(Arc::clone(user));
        }
    }
}

/// Splits users or topics into requests.
pub(super) fn in_requests(
    users: &[Arc<str>],
    request: fn(Vec<Arc<str>>) -> WatchRequest,
) -> Vec<WatchRequest> {
    users
        .chunks(USERS_MAX)
        .map(|some| request(some.to_vec()))
        .collect()
}

impl PendingRequests {
    pub(super) fn look_up(&self, lookup: Lookup) {
        enqueue(&mut self.state.lock().lookups, lookup);
        self.added.notify_one();
    }

    pub(super) fn next_lookup(&self) -> Option<Lookup> {
        let lookups = &mut self.state.lock().lookups;
        std::iter::from_fn(|| lookups.pop_front()).find(|lookup| !lookup.is_abandoned())
    }

    pub(super) fn reach(&self, revision: Revision) {
        if self.state.lock().awaited.insert(revision) {
            self.added.notify_one();
        }
    }

    pub(super) fn pin(&self, users: &[Arc<str>]) {
        let mut state = self.state.lock();
        for user in users {
            if state.pinned.insert(Arc::clone(user)) && !state.called.contains(user) {
                state.keep(user);
            }
        }
        self.added.notify_one();
    }

    pub(super) fn retain_pins(&self, is_needed: impl Fn(&str) -> bool) {
        let mut state = self.state.lock();
        let unpinned: Vec<_> = state
            .pinned
            .extract_if(.., |user| !is_needed(user))
            .collect();

        for user in &unpinned {
            if !state.called.contains(user) {
                state.forget(user);
            }
        }
        self.added.notify_one();
    }

    /// Pins a user for calls, or ends that. The node learns of it before the next eviction, so a
    /// call that ends sooner causes no request.
    pub(super) fn set_awaited(&self, user: &Arc<str>, is_awaited: bool) {
        let mut state = self.state.lock();
        let has_changed = if is_awaited {
            state.called.insert(Arc::clone(user))
        } else {
            state.called.remove(user)
        };
        if !has_changed || state.pinned.contains(user) {
            return;
        }

        if is_awaited {
            state.keep(user);
        } else {
            state.forget(user);
        }
    }

    /// Pins a topic, or ends that.
    pub(super) fn set_topic_pin(&self, topic: &Arc<str>, is_pinned: bool) {
        let State {
            topic_pins,
            new_topic_pins,
            ..
        } = &mut *self.state.lock();

        if is_pinned {
            topic_pins.insert(Arc::clone(topic));
            new_topic_pins.insert(Arc::clone(topic));
            self.added.notify_one();
        } else {
            topic_pins.remove(topic);
            new_topic_pins.remove(topic);
        }
    }

    /// Calls `look` with the pinned topics, which stay the same meanwhile.
    pub(super) fn with_topic_pins<T>(&self, look: impl FnOnce(&BTreeSet<Arc<str>>) -> T) -> T {
        look(&self.state.lock().topic_pins)
    }

    /// Takes the topics that were pinned since the last call, or since the watch began.
    pub(super) fn take_new_topic_pins(&self) -> BTreeSet<Arc<str>> {
        std::mem::take(&mut self.state.lock().new_topic_pins)
    }

    /// Prepares for a node that knows no pins.
    pub(super) fn begin_watch(&self) {
        let state = &mut *self.state.lock();
        state.added = &state.pinned | &state.called;
        state.new_topic_pins.clone_from(&state.topic_pins);
        state.removed.clear();
    }

    /// Takes the requests that have no answer.
    pub(super) fn take(&self) -> Vec<WatchRequest> {
        let mut state = self.state.lock();
        let added = Vec::from_iter(std::mem::take(&mut state.added));
        let removed = Vec::from_iter(std::mem::take(&mut state.removed));
        let awaited = std::mem::take(&mut state.awaited);

        let mut requests = in_requests(&added, WatchRequest::Keep);
        requests.extend(in_requests(&removed, WatchRequest::Forget));
        requests.extend(awaited.into_iter().map(WatchRequest::Reach));
        requests
    }
}
