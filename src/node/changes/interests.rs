//! Filters of watches. A change is routed once, to the watchers that it concerns, so that it costs
//! the others nothing.
//!
//! A filter only saves work: a watcher may always get more than it asked for. So a watcher whose
//! inbox overflows reads the retained changes instead, until it has caught up.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::hash::BuildHasher;
use std::sync::Arc;

use switchboard_directory::{Event, Reason, Revision};
use switchboard_runtime::limit::Limit;
use switchboard_runtime::lock::Lock;
use switchboard_runtime::net::framed::{self, Encoded};
use switchboard_runtime::random::Hashing;
use switchboard_wire::frames::WatchMessage;
use switchboard_wire::peer::WatchFrame;
use tokio::sync::Notify;

use super::change::Change;

/// Maximum events in the inbox of one watcher.
const INBOX_EVENTS_MAX: Limit = Limit::new("watcher_inbox", 16_384);

/// Names that are added or removed under one lock.
const SLICE: usize = 1024;

type WatcherId = u64;

/// Filters of all watchers of a node.
#[derive(Debug, Default)]
pub(crate) struct Interests {
    hashing: Hashing,
    routes: Lock<Routes>,
}

#[derive(Debug, Default)]
struct Routes {
    /// Revision of the latest change.
    latest: Revision,
    next_id: WatcherId,
    inboxes: BTreeMap<WatcherId, Inbox>,
    by_gateway: HashMap<Arc<str>, Vec<WatcherId>, Hashing>,
    /// Hashes of kept names. A tree, because a table would stall the apply path when it grows.
    by_name: BTreeSet<(u64, WatcherId)>,
}

/// Changes that wait for a watcher with a filter.
#[derive(Debug)]
struct Inbox {
    /// Revision after which the inbox has all changes that the watcher wants.
    from: Revision,
    changes: VecDeque<RoutedChange>,
    events: usize,
    wake: Arc<Notify>,
}

/// Part of a change for one watcher.
#[derive(Debug)]
pub(crate) struct RoutedChange {
    change: Arc<Change>,
    /// `None` for all events.
    events: Option<Vec<Event>>,
}

impl RoutedChange {
    pub(crate) fn revision(&self) -> Revision {
        self.change.revision
    }

    pub(crate) fn into_frame(self) -> Encoded<WatchMessage> {
        let Some(events) = self.events else {
            return self.change.frame();
        };

        let frame = WatchFrame::Events {
            revision: self.change.revision,
            at_ms: self.change.at_ms,
            events,
        };
        framed::encode(&frame.into())
    }

    fn len(&self) -> usize {
        self.events.as_ref().map_or(self.change.len(), Vec::len)
    }
}

/// Gateway of an event that concerns only some watchers.
fn gateway_of(event: &Event) -> Option<&str> {
    match event {
        // A confirmation waits while an older view may lead to a connection that was taken over.
        Event::Closed {
            reason: Reason::Superseded,
            ..
        } => None,
        Event::Opened { gateway, .. }
        | Event::Closed { gateway, .. }
        | Event::MetaChanged { gateway, .. }
        | Event::TopicJoined { gateway, .. }
        | Event::TopicLeft { gateway, .. } => Some(gateway),
        // Any gateway may carry the session stream of the connection.
        Event::ReleaseAsked { .. } => None,
        Event::SessionOpened { .. }
        | Event::SessionEnded { .. }
        | Event::Drained { .. }
        | Event::Attached { .. } => None,
    }
}

impl Interests {
    /// Routes a change that is retained already.
    pub(super) fn route(&self, change: &Arc<Change>, events: &[Event]) {
        let Routes {
            latest,
            inboxes,
            by_gateway,
            by_name,
            ..
        } = &mut *self.routes.lock();
        *latest = change.revision;
        if inboxes.is_empty() {
            return;
        }

        // A shared frame costs less than a copy of most events for each watcher.
        let for_all = events.iter().filter(|event| gateway_of(event).is_none());
        if 2 * for_all.count() >= events.len() {
            for inbox in inboxes.values_mut() {
                inbox.add(change, None);
            }
            return;
        }

        let mut wanted: Vec<(WatcherId, usize)> = Vec::new();
        for (position, event) in events.iter().enumerate() {
            let Some(gateway) = gateway_of(event) else {
                wanted.extend(inboxes.keys().map(|id| (*id, position)));
                continue;
            };

            let topic = event.topic();
            // Names with the same hash only give a watcher more than it asked for.
            let name = topic.as_ref().or_else(|| event.user());
            let hash = self.hashing.hash_one(name.map_or("", |name| name));
            let keepers = by_name
                .range((hash, 0)..=(hash, WatcherId::MAX))
                .map(|(_, id)| id);
            let of_gateway = by_gateway.get(gateway).into_iter().flatten();
            wanted.extend(of_gateway.chain(keepers).map(|id| (*id, position)));
        }

        // A watcher may want an event for several reasons, and gets it once, in order.
        wanted.sort_unstable();
        wanted.dedup();

        for of_watcher in wanted.chunk_by(|one, next| one.0 == next.0) {
            let Some(inbox) = inboxes.get_mut(&of_watcher[0].0) else {
                continue;
            };
            let part = || {
                of_watcher
                    .iter()
                    .map(|(_, position)| events[*position].clone())
                    .collect()
            };
            // A watcher that wants all events gets the shared frame.
            inbox.add(change, (of_watcher.len() < events.len()).then(part));
        }
    }

    /// Revision of the latest routed change.
    pub(crate) fn latest(&self) -> Revision {
        self.routes.lock().latest
    }

    /// Records that the changes up to `revision` were skipped.
    pub(super) fn restart(&self, revision: Revision) {
        self.routes.lock().latest = revision;
        self.wake_all();
    }

    /// Wakes all watchers with a filter.
    pub(crate) fn wake_all(&self) {
        for inbox in self.routes.lock().inboxes.values() {
            inbox.wake.notify_one();
        }
    }
}

impl Inbox {
    fn add(&mut self, change: &Arc<Change>, events: Option<Vec<Event>>) {
        let routed = RoutedChange {
            change: Arc::clone(change),
            events,
        };
        self.events += routed.len();
        self.changes.push_back(routed);

        // After an overflow, the watcher reads the retained changes up to this one.
        if self.events > INBOX_EVENTS_MAX.get() {
            self.from = change.revision;
            self.events = 0;
            self.changes.clear();
        }
        self.wake.notify_one();
    }
}

/// Filter of one watcher.
#[derive(Debug)]
pub(crate) struct Interest {
    interests: Arc<Interests>,
    id: WatcherId,
    /// Name of the watcher's gateway, while the filter applies.
    gateway: Option<Arc<str>>,
    /// Number of times that each hash is kept.
    kept: BTreeMap<u64, u32>,
    wake: Arc<Notify>,
}

impl Interest {
    /// Creates a filter that does not apply yet.
    pub(crate) fn new(interests: &Arc<Interests>) -> Self {
        let mut routes = interests.routes.lock();
        routes.next_id += 1;

        Self {
            interests: Arc::clone(interests),
            id: routes.next_id,
            gateway: None,
            kept: BTreeMap::new(),
            wake: Arc::default(),
        }
    }

    pub(crate) fn is_filtering(&self) -> bool {
        self.gateway.is_some()
    }

    /// Applies the filter to later changes, for the watcher of a gateway. `None` ends the filter.
    pub(crate) fn filter(&mut self, gateway: Option<Arc<str>>) {
        let routes = &mut *self.interests.routes.lock();
        if let Some(former) = std::mem::replace(&mut self.gateway, gateway) {
            routes.inboxes.remove(&self.id);
            let watchers = routes.by_gateway.entry(Arc::clone(&former)).or_default();
            watchers.retain(|id| *id != self.id);
            if watchers.is_empty() {
                routes.by_gateway.remove(&former);
            }
        }

        if let Some(gateway) = &self.gateway {
            let wake = Arc::clone(&self.wake);
            routes.inboxes.insert(
                self.id,
                Inbox {
                    from: routes.latest,
                    changes: VecDeque::new(),
                    events: 0,
                    wake,
                },
            );
            routes
                .by_gateway
                .entry(Arc::clone(gateway))
                .or_default()
                .push(self.id);
        }
    }

    /// Keeps users or topics once more.
    pub(crate) fn keep<'a>(&mut self, names: impl IntoIterator<Item = &'a Arc<str>>) {
        let by_name = &mut self.interests.routes.lock().by_name;
        for name in names {
            let hash = self.interests.hashing.hash_one(&**name);
            *self.kept.entry(hash).or_default() += 1;
            by_name.insert((hash, self.id));
        }
    }

    /// Keeps users or topics once less.
    pub(crate) fn forget(&mut self, names: &[Arc<str>]) {
        let by_name = &mut self.interests.routes.lock().by_name;
        for name in names {
            let hash = self.interests.hashing.hash_one(&**name);
            match self.kept.get_mut(&hash) {
                Some(count @ 2..) => *count -= 1,
                _ => {
                    self.kept.remove(&hash);
                    by_name.remove(&(hash, self.id));
                }
            }
        }
    }

    /// Takes the wanted changes after `cursor` and up to `until`, which is published. The error is
    /// the revision up to which the watcher has to read the retained changes first.
    pub(crate) fn take(
        &self,
        cursor: Revision,
        until: Revision,
    ) -> Result<Vec<RoutedChange>, Revision> {
        let inboxes = &mut self.interests.routes.lock().inboxes;
        let inbox = inboxes.get_mut(&self.id).ok_or(until)?;
        if cursor < inbox.from {
            return Err(inbox.from.min(until));
        }

        let count = inbox
            .changes
            .partition_point(|routed| routed.revision() <= until);
        let mut taken: Vec<_> = inbox.changes.drain(..count).collect();
        inbox.events -= taken.iter().map(RoutedChange::len).sum::<usize>();
        taken.retain(|routed| routed.revision() > cursor);
        Ok(taken)
    }

    /// Waits until there may be news for the watcher. Cancel-safe.
    pub(crate) async fn woken(&self) {
        self.wake.notified().await;
    }

    /// Forgets some names. Returns whether any are left.
    pub(crate) fn forget_some(&mut self) -> bool {
        let by_name = &mut self.interests.routes.lock().by_name;
        for _ in 0..SLICE {
            let Some((hash, _)) = self.kept.pop_first() else {
                break;
            };
            by_name.remove(&(hash, self.id));
        }
        !self.kept.is_empty()
    }
}

impl Drop for Interest {
    fn drop(&mut self) {
        self.filter(None);
        while self.forget_some() {}
    }
}
