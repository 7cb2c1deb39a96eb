//! Changes that a node retains, for watches, feeds and histories.
//!
//! A watcher is a cursor into the retained changes. A watcher that falls behind them gets an error,
//! so it never skips a change unnoticed.

mod gap;

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};

use switchboard_directory::{Apps, Directory, Event, InboxEvent, MemberEvent, Revision, scope};
use switchboard_runtime::threads;
use tokio::sync::{Notify, watch};

use super::change::Change;
use super::closed_connections::RetainedSessionEnd;
use super::erasure::LiveApps;
use super::feed_index::FeedIndex;
use super::interests::Interests;
use super::owners::Owners;
use super::user_index::{EventIndex, EventPlace, IndexKey};
pub(crate) use gap::Gap;
use gap::GapIndex;

/// Maximum changes that the publisher frees itself. The end of a large session can displace
/// hundreds of thousands at once, and applying must not wait for that.
const FREED_AT_ONCE: usize = 2048;

/// Latest events that stay uncompressed and also decoded, for the readers that keep up.
const DECODED_MAX: usize = 4096;

/// Index steps added or read under one lock, which takes well under a millisecond.
const SLICE: usize = 1024;

/// Reason why a node is not ready during a backfill, and why a reader of earlier changes waits.
pub(crate) const BACKFILLING: &str = "this node loads its retained events; wait for it";

/// Limits of the retained changes, of which the first one reached applies. With 0 events nothing is
/// retained, for files that are only inspected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Retention {
    /// Maximum events of the state machine.
    pub(crate) events: usize,
    /// Maximum estimated bytes.
    pub(crate) bytes: usize,
}

/// Store of the retained changes, with the position of the state machine.
#[derive(Debug)]
pub(crate) struct WatchHub {
    held: Mutex<RetainedChanges>,
    applied: watch::Sender<Position>,
    /// Revision of the oldest change with an end of a session that is not listed and indexed yet.
    unsettled: watch::Sender<Revision>,
    work: Notify,
    /// Revision of a loaded snapshot whose earlier changes are still being sought.
    backfill: watch::Sender<Option<Revision>>,
    /// Revision of the oldest request for a release that nobody has taken.
    release: watch::Sender<Option<Revision>>,
    /// Values that take milliseconds to free, which applying must not wait for.
    dropped: Mutex<Vec<Garbage>>,
    /// Apps of the state; `None` while the cluster has never had one.
    apps: watch::Sender<Option<Apps>>,
    retention: Retention,
    pub(super) key: IndexKey,
    pub(crate) interests: Arc<Interests>,
    pub(crate) feeds: Arc<FeedIndex>,
}

/// Values that only wait to be freed.
#[derive(Debug)]
enum Garbage {
    Changes { _changes: Vec<Arc<Change>> },
    Frozen { _copies: Vec<Arc<Directory>> },
    All { _held: Box<RetainedChanges> },
}

/// Position of the state machine.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Position {
    /// Last applied revision. All changes up to it have been published.
    pub(crate) applied: Revision,
    /// Number of snapshots that replaced the state. A watch from before the latest one can't go on.
    pub(crate) restarts: u64,
}

#[derive(Debug)]
struct RetainedChanges {
    changes: VecDeque<RetainedChange>,
    /// Revisions and events of the latest changes.
    decoded: VecDeque<(Revision, Arc<Vec<Event>>)>,
    decoded_events: usize,
    /// All changes after this revision are retained.
    floor: Revision,
    /// Revision of the snapshot that the state began with. Earlier changes come from segments.
    snapshot: Revision,
    /// Whether a limit has displaced a change.
    is_full: bool,
    /// Time before which changes have passed half of the maximum age.
    half_age_ms: u64,
    events: usize,
    bytes: usize,
    /// Index of the changes after the snapshot.
    by_user: EventIndex,
    /// Indexes of the earlier changes, the newest first.
    gap_indexes: Vec<GapIndex>,
    /// Changes with ends of sessions that are not listed and indexed yet.
    unsettled: VecDeque<Arc<Change>>,
    /// Revisions at which apps were created. Earlier changes belong to removed apps with these ids.
    app_starts: BTreeMap<Arc<str>, Revision>,
}

#[derive(Debug)]
struct RetainedChange {
    change: Arc<Change>,
    /// Estimated bytes that were counted for the change.
    bytes: usize,
}

/// Error: the requested changes are no longer retained.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CompactedError {
    /// All changes after this revision are retained.
    pub(crate) floor: Revision,
}

/// Size of the retained changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RetentionStats {
    pub(crate) events: usize,
    pub(crate) bytes: usize,
    pub(crate) floor: Revision,
}

impl WatchHub {
    pub(crate) fn new(retention: Retention) -> Self {
        let key = IndexKey::random();
        Self {
            held: Mutex::new(RetainedChanges::new(0, retention, key)),
            key,
            applied: watch::Sender::default(),
            unsettled: watch::Sender::new(Revision::MAX),
            work: Notify::new(),
            backfill: watch::Sender::new(None),
            release: watch::Sender::new(None),
            dropped: Mutex::default(),
            apps: watch::Sender::new(None),
            retention,
            interests: Arc::default(),
            feeds: Arc::default(),
        }
    }

    /// Retains the changes of a revision and wakes the watchers.
    pub(crate) fn publish(
        &self,
        revision: Revision,
        at_ms: u64,
        events: Vec<Event>,
        ends: Vec<RetainedSessionEnd>,
        members: Vec<MemberEvent>,
        owners: Owners,
    ) {
        if self.retention.events == 0 {
            self.held().floor = revision;
        } else if !events.is_empty() || !members.is_empty() {
            self.feeds.note(revision, &events, &members);
            let (change, events) = Change::new(revision, at_ms, events, ends, members, owners);
            self.retain(&change, &events);

            if change.concerns_replicas() {
                self.interests.route(&change, &events);
            }
            let asks_release = |event: &Event| matches!(event, Event::ReleaseAsked { .. });
            if events.iter().any(asks_release) {
                self.release
                    .send_modify(|oldest| *oldest = oldest.or(Some(revision)));
            }
        }

        // The position moves last, so that a watcher who sees it finds the change.
        self.advance(revision);
    }

    /// Retains the time of a revision without events, before that revision is published. It ends
    /// the graces of webhooks, on which all leaders must agree.
    pub(crate) fn retain_tick(&self, revision: Revision, at_ms: u64) {
        if self.retention.events > 0 {
            let change = Change::without_frame(revision, at_ms, Vec::new());
            self.retain(&change, &Arc::default());
        }
    }

    /// Retains the events about inboxes, before their revision is published. It has no others.
    pub(crate) fn retain_inboxes(&self, revision: Revision, at_ms: u64, events: Vec<InboxEvent>) {
        if self.retention.events > 0 && !events.is_empty() {
            self.feeds.note_inboxes(revision, &events);
            let change = Change::without_frame(revision, at_ms, events);
            self.retain(&change, &Arc::default());
        }
    }

    fn retain(&self, change: &Arc<Change>, events: &Arc<Vec<Event>>) {
        let bytes = change.bytes();
        let mut held = self.held();
        if !events.is_empty() {
            held.index(change, events);
        }
        held.events += change.len();
        held.bytes += bytes;
        if !change.is_settled() {
            held.unsettled.push_back(Arc::clone(change));
            self.work.notify_one();
        }

        held.changes.push_back(RetainedChange {
            change: Arc::clone(change),
            bytes,
        });
        self.shrink(&mut held);
        self.publish_unsettled(&held);
    }

    /// Drops the oldest changes while a limit is exceeded. The newest change always stays, however
    /// large it is.
    fn shrink(&self, held: &mut RetainedChanges) {
        let Retention { events, bytes } = self.retention;
        self.drop_while(held, |held| {
            (held.events > events || held.bytes > bytes) && held.changes.len() > 1
        });
    }

    /// Drops the changes that are older than `age_ms`.
    pub(super) fn expire(&self, now_ms: u64, age_ms: u64) {
        let is_old = |kept: &RetainedChange| kept.change.at_ms < now_ms.saturating_sub(age_ms);

        let mut held = self.held();
        held.half_age_ms = now_ms.saturating_sub(age_ms / 2);
        self.drop_while(&mut held, |held| held.changes.front().is_some_and(is_old));
        self.publish_unsettled(&held);
    }

    /// Whether the first change from a revision on has reached half of the maximum age.
    pub(crate) fn is_aging(&self, revision: Revision) -> bool {
        let held = self.held();
        let first = held
            .changes
            .partition_point(|kept| kept.change.revision < revision);
        held.changes
            .get(first)
            .is_some_and(|kept| kept.change.at_ms < held.half_age_ms)
    }

    fn drop_while(&self, held: &mut RetainedChanges, is_due: impl Fn(&RetainedChanges) -> bool) {
        let mut freed = 0;
        let mut later = Vec::new();

        while is_due(held) {
            let RetainedChange { change, bytes } =
                held.changes.pop_front().expect("only a change is due");
            held.floor = change.revision;
            held.is_full = true;
            held.events -= change.len();
            held.bytes -= bytes;
            freed += 1;

            held.unsettled
                .pop_front_if(|front| Arc::ptr_eq(front, &change));
            // The end of a session holds a copy of the state or a long list, which is slow to free.
            if !change.ends.is_empty() || freed > FREED_AT_ONCE {
                later.push(change);
            }
        }

        held.by_user.trim(held.floor);
        held.gap_indexes.retain(|index| index.until > held.floor);
        if !later.is_empty() {
            self.free_later(Garbage::Changes { _changes: later });
        }
    }

    /// Moves the position to a revision whose changes, if any, are published.
    pub(crate) fn advance(&self, revision: Revision) {
        self.applied
            .send_modify(|position| position.applied = revision);
    }

    /// Starts over after a snapshot replaced the state. A backfill brings the earlier changes.
    pub(crate) fn restart(&self, revision: Revision) {
        let former = {
            let mut held = self.held();
            let former = std::mem::replace(
                &mut *held,
                RetainedChanges::new(revision, self.retention, self.key),
            );
            self.publish_unsettled(&held);
            self.backfill.send_replace(Some(revision));
            former
        };
        self.free_later(Garbage::All {
            _held: Box::new(former),
        });

        self.applied.send_modify(|position| {
            *position = Position {
                applied: revision,
                restarts: position.restarts + 1,
            };
        });
        self.interests.restart(revision);
        self.feeds.restart(revision);
    }

    /// Subscribes to the position of the state machine.
    pub(crate) fn follow(&self) -> watch::Receiver<Position> {
        self.applied.subscribe()
    }

    /// Waits for requests to release connections, and returns the revision of the first one since
    /// the last call. Cancel-safe.
    pub(crate) async fn next_release(&self) -> Revision {
        // The sender lives as long as this hub.
        let _ = self.release.subscribe().wait_for(Option::is_some).await;
        self.release.send_replace(None).unwrap_or_default()
    }

    /// The changes after `cursor`, at most `limit` of them.
    pub(crate) fn after(
        &self,
        cursor: Revision,
        limit: usize,
    ) -> Result<Vec<Arc<Change>>, CompactedError> {
        let held = self.held();
        held.after(cursor, limit, held.floor)
    }

    /// Like [`Self::after`], without the changes from segments, which lack the URLs of sessions.
    pub(crate) fn for_replicas_after(
        &self,
        cursor: Revision,
        limit: usize,
    ) -> Result<Vec<Arc<Change>>, CompactedError> {
        let held = self.held();
        held.after(cursor, limit, held.floor.max(held.snapshot))
    }

    /// Revision after which all changes happened that are at most `age_ms` older than the latest
    /// change up to `revision`, as far as they are retained.
    pub(crate) fn since(&self, revision: Revision, age_ms: u64) -> Revision {
        let held = self.held();
        let until = held
            .changes
            .partition_point(|kept| kept.change.revision <= revision);
        let Some(last) = until.checked_sub(1).map(|last| &held.changes[last].change) else {
            return revision;
        };

        let from_ms = last.at_ms.saturating_sub(age_ms);
        let first = held
            .changes
            .partition_point(|kept| kept.change.at_ms <= from_ms)
            .min(until - 1);
        held.changes[first].change.revision - 1
    }

    /// Lowest revision after which a watch may begin.
    pub(crate) fn floor(&self) -> Revision {
        self.held().floor
    }

    /// Records the creation of an app, before the changes of its revision are published.
    pub(crate) fn start_app(&self, app: &Arc<str>, revision: Revision) {
        let held = &mut *self.held();
        // Now and then, so that the search costs little for each app.
        if held.app_starts.len().is_power_of_two() {
            held.app_starts.retain(|_, start| *start > held.floor);
        }
        held.app_starts.insert(Arc::clone(app), revision);
    }

    /// Records the apps of a state, before the changes of its revision are published.
    pub(crate) fn note_apps(&self, directory: &Directory) {
        let apps = directory.has_had_apps().then(|| directory.apps().clone());
        self.apps.send_replace(apps);
    }

    /// Subscribes to the apps.
    pub(super) fn follow_apps(&self) -> watch::Receiver<Option<Apps>> {
        self.apps.subscribe()
    }

    /// Apps that exist after all published changes; `None` if the cluster has never had one.
    pub(super) fn live_apps(&self) -> Option<LiveApps> {
        let apps = self.apps.borrow().clone()?;
        let starts = self.held().app_starts.clone();
        Some(LiveApps { apps, starts })
    }

    /// Revision up to which the changes under the id of an app belong to a removed app; 0 if none
    /// of these is retained.
    pub(crate) fn start_of(&self, app: Option<&str>) -> Revision {
        // The default app is never removed, and needs no lock.
        app.map_or(0, |_| self.held().start_of(app))
    }

    #[cfg(any(test, feature = "testing"))]
    pub(crate) fn retention(&self) -> Retention {
        self.retention
    }

    /// Size of the retained changes.
    pub(crate) fn retained(&self) -> RetentionStats {
        let held = self.held();
        RetentionStats {
            events: held.events,
            bytes: held.bytes,
            floor: held.floor,
        }
    }

    /// Time at which the latest connection of each user was closed, in milliseconds since 1970, as
    /// far as that change is retained. Meant for users who are offline.
    pub(crate) fn last_seen(&self, users: &[&str]) -> Vec<Option<u64>> {
        let mut seen = Vec::with_capacity(users.len());
        for users in users.chunks(SLICE) {
            let held = self.held();
            seen.extend(users.iter().map(|user| held.last_close(user)));
        }
        seen
    }

    /// Like [`Self::last_seen`]; `None` while a backfill may still bring one of the times.
    pub(crate) fn final_last_seen(&self, users: &[&str]) -> Option<Vec<Option<u64>>> {
        // A backfill can begin or end during the search.
        let was_whole = !self.awaits_backfill();
        let seen = self.last_seen(users);

        let is_whole = was_whole && !self.awaits_backfill();
        (is_whole || seen.iter().all(Option::is_some)).then_some(seen)
    }

    /// Waits for [`Self::final_last_seen`] of users who are offline at an applied `revision`.
    pub(crate) async fn last_seen_at(
        &self,
        users: &[&str],
        revision: Revision,
    ) -> Vec<Option<u64>> {
        self.reached(revision).await;
        loop {
            if let Some(seen) = self.final_last_seen(users) {
                return seen;
            }
            self.backfilled().await;
        }
    }

    /// Waits for the changes up to an applied `revision`. The state machine publishes them a moment
    /// after applying them.
    pub(crate) async fn reached(&self, revision: Revision) {
        // The sender lives as long as this hub.
        let _ = self
            .applied
            .subscribe()
            .wait_for(|position| position.applied >= revision)
            .await;
    }

    /// Waits until the changes up to `revision` are published and indexed.
    pub(crate) async fn settled(&self, revision: Revision) {
        self.reached(revision).await;
        // The sender lives as long as this hub.
        let _ = self
            .unsettled
            .subscribe()
            .wait_for(|oldest| *oldest > revision)
            .await;
    }

    /// Places of the retained events about a user, in order.
    pub(crate) async fn places(&self, user: &str) -> Vec<EventPlace> {
        let mut places = Vec::new();
        let mut walk = self.held().by_user.begin_walk(user);
        while self.held().by_user.walk(&mut walk, SLICE, &mut places) {
            tokio::task::yield_now().await;
        }

        let gap_indexes = self.held().gap_indexes.clone();
        for GapIndex { by_user, .. } in gap_indexes {
            let mut walk = by_user.begin_walk(user);
            while by_user.walk(&mut walk, SLICE, &mut places) {
                tokio::task::yield_now().await;
            }
        }

        places.sort_unstable();
        places
    }

    /// The change of a revision, if it is retained.
    pub(crate) fn change(&self, revision: Revision) -> Option<Arc<Change>> {
        let held = self.held();
        held.position(revision)
            .map(|at| Arc::clone(&held.changes[at].change))
    }

    /// Does the work that is too slow for the apply path: lists and indexes the connections of
    /// ended sessions, and frees dropped changes. Runs until the node ends.
    pub(crate) async fn settle(&self) {
        loop {
            if let Err(error) = self.settle_all().await {
                // Without a panic, the node is ending.
                if error.is_panic() {
                    tracing::error!(
                        %error,
                        "the connections of an ended session could not be listed; histories stop working"
                    );
                }
                return;
            }
            self.work.notified().await;
        }
    }

    /// Does the work of [`Self::settle`] that is pending now.
    pub(crate) async fn settle_all(&self) -> Result<(), tokio::task::JoinError> {
        loop {
            let next = self.held().unsettled.front().cloned();
            let Some(change) = next else { break };

            for end in &change.ends {
                let listed = end.closed_connections().await?;
                // Applying needs the same lock, so it is held for one slice at a time.
                for from in (0..listed.connections()).step_by(SLICE) {
                    let rows = from..listed.connections().min(from + SLICE);
                    if !self.held().index_rows(&change, end.event, rows) {
                        break;
                    }
                    tokio::task::yield_now().await;
                }
            }
            self.settled_one(&change);
        }

        let dropped = std::mem::take(&mut *self.dropped());
        if dropped.is_empty() {
            Ok(())
        } else {
            threads::run_blocking(move || drop(dropped)).await
        }
    }

    fn settled_one(&self, change: &Arc<Change>) {
        let mut held = self.held();
        // An installed snapshot may have emptied the queue.
        held.unsettled
            .pop_front_if(|front| Arc::ptr_eq(front, change));

        // From now on the index knows everything that the copies knew.
        self.free_later(Garbage::Frozen {
            _copies: change
                .ends
                .iter()
                .filter_map(RetainedSessionEnd::release)
                .collect(),
        });

        // The size of the lists was an estimate so far. The real one may exceed the retention.
        if let Some(at) = held.position(change.revision) {
            held.recount(at);
        }
        self.shrink(&mut held);
        self.publish_unsettled(&held);
    }

    fn publish_unsettled(&self, held: &RetainedChanges) {
        let oldest = held
            .unsettled
            .front()
            .map_or(Revision::MAX, |change| change.revision);
        self.unsettled
            .send_if_modified(|published| std::mem::replace(published, oldest) != oldest);
    }

    fn free_later(&self, dropped: Garbage) {
        self.dropped().push(dropped);
        self.work.notify_one();
    }

    fn dropped(&self) -> std::sync::MutexGuard<'_, Vec<Garbage>> {
        self.dropped
            .lock()
            .expect("no code panics while holding this lock")
    }

    fn held(&self) -> std::sync::MutexGuard<'_, RetainedChanges> {
        self.held
            .lock()
            .expect("no code panics while holding this lock")
    }
}

impl RetainedChanges {
    fn new(floor: Revision, retention: Retention, key: IndexKey) -> Self {
        Self {
            changes: VecDeque::new(),
            decoded: VecDeque::new(),
            decoded_events: 0,
            floor,
            snapshot: floor,
            is_full: false,
            half_age_ms: 0,
            events: 0,
            bytes: 0,
            by_user: EventIndex::new(retention.events, key),
            gap_indexes: Vec::new(),
            unsettled: VecDeque::new(),
            app_starts: BTreeMap::new(),
        }
    }

    fn after(
        &self,
        cursor: Revision,
        limit: usize,
        floor: Revision,
    ) -> Result<Vec<Arc<Change>>, CompactedError> {
        if cursor < floor {
            return Err(CompactedError { floor });
        }

        let start = self
            .changes
            .partition_point(|kept| kept.change.revision <= cursor);
        Ok(self
            .changes
            .range(start..)
            .take(limit)
            .map(|kept| Arc::clone(&kept.change))
            .collect())
    }

    fn position(&self, revision: Revision) -> Option<usize> {
        self.changes
            .binary_search_by_key(&revision, |kept| kept.change.revision)
            .ok()
    }

    /// Indexes the events of a change. The connections of ended sessions follow once they are
    /// listed.
    fn index(&mut self, change: &Change, events: &Arc<Vec<Event>>) {
        change.index_events(events, &mut self.by_user);

        self.decoded_events += events.len();
        while self.decoded_events > DECODED_MAX
            && let Some((revision, events)) = self.decoded.pop_front()
        {
            self.decoded_events -= events.len();
            if let Some(at) = self.position(revision) {
                self.changes[at].change.compress();
                self.recount(at);
            }
        }
        self.decoded
            .push_back((change.revision, Arc::clone(events)));
    }

    /// Counts the bytes of the change at this position anew.
    fn recount(&mut self, at: usize) {
        let retained = &mut self.changes[at];
        self.bytes -= retained.bytes;
        retained.bytes = retained.change.bytes();
        self.bytes += retained.bytes;
    }

    /// Indexes some of the connections that the end of a session closed. Returns `false` if the
    /// change is no longer retained.
    fn index_rows(&mut self, change: &Change, event: usize, rows: std::ops::Range<usize>) -> bool {
        if change.revision <= self.floor.max(self.snapshot) {
            return false;
        }

        change.index_rows(event, rows, &mut self.by_user);
        true
    }

    fn last_close(&self, user: &str) -> Option<u64> {
        // The index does not have the connections of sessions that have just ended.
        let in_end = |change: &&Arc<Change>| change.ends.iter().any(|end| end.closed_one_of(user));
        let unsettled = self
            .unsettled
            .iter()
            .rev()
            .find(in_end)
            .map(|change| change.revision);

        let revision = self.by_user.closed(user).max(unsettled).or_else(|| {
            let mut indexes = self.gap_indexes.iter();
            indexes.find_map(|index| index.by_user.closed(user))
        })?;
        // An earlier close is that of a user in a removed app with the same id.
        if revision <= self.start_of(scope::app_of(user)) {
            return None;
        }

        let at = self.position(revision)?;
        Some(self.changes[at].change.at_ms)
    }

    fn start_of(&self, app: Option<&str>) -> Revision {
        app.and_then(|app| self.app_starts.get(app))
            .copied()
            .unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use switchboard_directory::Reason;

    fn publish(hub: &WatchHub, revision: Revision) {
        let event = Event::SessionEnded {
            epoch: 1,
            gateway: "g".into(),
            reason: Reason::Closed,
        };
        hub.publish(
            revision,
            0,
            vec![event],
            Vec::new(),
            Vec::new(),
            Owners::default(),
        );
    }

    fn revisions(hub: &WatchHub, cursor: Revision) -> Result<Vec<Revision>, CompactedError> {
        hub.after(cursor, 10)
            .map(|changes| changes.iter().map(|change| change.revision).collect())
    }

    #[test]
    fn older_changes_take_less_memory_and_read_the_same() {
        let hub = WatchHub::new(Retention {
            events: usize::MAX,
            bytes: usize::MAX,
        });
        let joined = |n| Event::TopicJoined {
            topic: format!("room:{n}").into(),
            epoch: 1,
            gateway: "gateway-1".into(),
        };
        let events: Vec<Event> = (0..DECODED_MAX).map(joined).collect();
        hub.publish(
            1,
            0,
            events.clone(),
            Vec::new(),
            Vec::new(),
            Owners::default(),
        );
        let change = hub.change(1).unwrap();
        let bytes = hub.retained().bytes;
        let frame = change.frame();
        publish(&hub, 2);
        assert!(
            hub.retained().bytes < bytes - frame.len() / 2,
            "{} of {bytes}",
            hub.retained().bytes
        );
        assert_eq!(
            hub.retained().bytes,
            change.bytes() + hub.change(2).unwrap().bytes()
        );
        assert_eq!((&*change.frame(), &*change.events()), (&*frame, &events));
    }

    #[test]
    fn a_watcher_gets_what_comes_after_its_cursor_or_is_told_that_it_is_gone() {
        let hub = WatchHub::new(Retention {
            events: 3,
            bytes: usize::MAX,
        });
        assert_eq!(revisions(&hub, 0), Ok(vec![]));
        for revision in [2, 5, 6] {
            publish(&hub, revision);
        }
        assert_eq!(revisions(&hub, 0), Ok(vec![2, 5, 6]));
        assert_eq!(revisions(&hub, 5), Ok(vec![6]));
        publish(&hub, 9);
        assert_eq!(revisions(&hub, 1), Err(CompactedError { floor: 2 }));
        assert_eq!(revisions(&hub, 2), Ok(vec![5, 6, 9]));
        hub.restart(20);
        assert_eq!(revisions(&hub, 9), Err(CompactedError { floor: 20 }));
        assert_eq!(
            *hub.follow().borrow(),
            Position {
                applied: 20,
                restarts: 1
            }
        );
    }
}
