//! Rule by which a push reaches every client that was confirmed before it was sent.
//!
//! A sender resolves its targets in a view that is at most [`VIEW_AGE_MAX`] old. A connection or a
//! subscription is confirmed to its client that long after its commit, so every later sender sees
//! it. The confirmation need not wait if no older view can lead a sender to somebody else under the
//! same name: a sender that reaches nobody reads linearizably.
//!
//! A partial replica sees the joins of its own gateway. For their topics it asks a node, which
//! knows the other sessions and whether one has just left.
//!
//! While pushes are more frequent than such reads, the process confirms its view ahead of them, so
//! that no push waits for a read.

use std::hash::BuildHasher;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use switchboard_deadline::Deadline;
use switchboard_directory::{Event, Reason, Revision};
use switchboard_runtime::clock::millis;
use switchboard_runtime::expiring_map::ExpiringMap;
use switchboard_runtime::lock::Lock;
use switchboard_runtime::random::Hashing;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use super::{Need, TopicSessions, View};

/// Maximum age of the view in which a sender finds its targets.
pub const VIEW_AGE_MAX: Duration = Duration::from_millis(40);

/// Shortest and longest interval between reads ahead of pushes. The rest of [`VIEW_AGE_MAX`] is the
/// time for a read: 25 ms, or less while reads are quick.
const READ_INTERVAL_MIN: Duration = Duration::from_millis(15);
const READ_INTERVAL_MAX: Duration = Duration::from_millis(32);

/// Part of that time that is left for timers that are late.
const TIMER_SLACK: Duration = Duration::from_millis(5);

/// Longest pause between two pushes of a steady load. Rarer pushes cost fewer reads on their own.
const STEADY_PAUSE_MAX: Duration = READ_INTERVAL_MAX;

/// Changes that senders may not see yet, and the load of pushes in this process.
#[derive(Debug, Default)]
pub struct Reachability {
    unseen: Arc<Lock<UnseenChanges>>,
    load: Load,
    has_become_steady: Notify,
}

/// Times from which every sender sees the latest changes.
#[derive(Debug, Default)]
struct UnseenChanges {
    /// Times by the hash of change and name. Equal hashes only make a confirmation wait longer.
    by_name: ExpiringMap<u64, Instant, Instant>,
    hashing: Hashing,
    /// Time for changes that can concern every name.
    all: Option<Instant>,
}

impl UnseenChanges {
    /// Forgets the changes that every sender sees. Returns the time for those that are added now.
    fn advance(&mut self) -> Instant {
        let now = Instant::now();
        while self.by_name.pop_expired(now).is_some() {}
        now + VIEW_AGE_MAX
    }

    fn add(&mut self, change: Change, name: &str, seen_at: Instant) {
        let key = self.key(change, name);
        self.by_name.insert(key, seen_at, seen_at);
    }

    fn key(&self, change: Change, name: &str) -> u64 {
        self.hashing.hash_one((change, name))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Change {
    /// A user got a further connection, or lost one that its gateway may still serve.
    User,
    Joined,
    Left,
}

/// Times of pushes, in ms since `began`; 0: never.
#[derive(Debug)]
struct Load {
    began: Instant,
    last_push: AtomicU64,
    steady_until: AtomicU64,
    next_read: Lock<Option<Instant>>,
    /// Time of the slowest recent read. It shrinks by an eighth with each quicker one.
    slowest_read: Lock<Duration>,
}

impl Default for Load {
    fn default() -> Self {
        Self {
            began: Instant::now(),
            last_push: 0.into(),
            steady_until: 0.into(),
            next_read: Lock::default(),
            slowest_read: Lock::new(VIEW_AGE_MAX),
        }
    }
}

impl Load {
    fn now(&self) -> u64 {
        // The time 0 stands for never.
        millis(self.began.elapsed()) + 1
    }
}

impl Reachability {
    /// The same changes, for another view with its own load.
    #[must_use]
    pub fn for_another_view(&self) -> Self {
        Self {
            unseen: Arc::clone(&self.unseen),
            ..Self::default()
        }
    }

    /// Records changes. Call this before reads show them.
    pub fn note(&self, events: &[Event]) {
        let mut unseen = self.unseen.lock();
        let seen_at = unseen.advance();

        for event in events {
            let (change, name) = match event {
                Event::Opened {
                    connection,
                    first: false,
                    ..
                } => (Change::User, &connection.user),
                Event::Closed {
                    user,
                    reason: Reason::Superseded,
                    ..
                } => (Change::User, user),
                Event::TopicJoined { topic, .. } => (Change::Joined, topic),
                Event::TopicLeft { topic, .. } => (Change::Left, topic),
                Event::SessionOpened { .. } | Event::SessionEnded { .. } => {
                    unseen.all = Some(seen_at);
                    continue;
                }
                _ => continue,
            };
            unseen.add(change, name, seen_at);
        }
    }

    /// Whether senders may still see a session that has left this topic.
    pub fn was_just_left(&self, topic: &Arc<str>) -> bool {
        self.seen_at(Change::Left, topic)
            .is_some_and(|at| at > Instant::now())
    }

    /// Records that a node has said [`Self::was_just_left`] of a topic.
    pub fn note_left(&self, topic: &Arc<str>) {
        let mut unseen = self.unseen.lock();
        let seen_at = unseen.advance();
        unseen.add(Change::Left, topic, seen_at);
    }

    /// Records that any name may have changed.
    pub fn note_gap(&self) {
        self.unseen.lock().all = Some(Instant::now() + VIEW_AGE_MAX);
    }

    fn seen_at(&self, change: Change, name: &Arc<str>) -> Option<Instant> {
        let unseen = self.unseen.lock();
        unseen
            .by_name
            .get(&unseen.key(change, name))
            .copied()
            .max(unseen.all)
    }

    /// Records a push that needs a young view.
    pub(crate) fn note_push(&self) {
        let load = &self.load;
        let now = self.load.now();
        let until = now + millis(STEADY_PAUSE_MAX);
        // Under load, most pushes write nothing that other threads read.
        if load.steady_until.load(SeqCst) == until {
            return;
        }

        // The load is steady from the second push in quick succession.
        let last = load.last_push.swap(now, SeqCst);
        if last == 0 || now > last + millis(STEADY_PAUSE_MAX) {
            return;
        }

        let was_steady_until = load.steady_until.fetch_max(until, SeqCst);
        if was_steady_until <= load.now() {
            self.has_become_steady.notify_one();
        }
    }

    /// Waits until the view has to be confirmed ahead of further pushes. Cancel-safe.
    pub async fn read_is_due(&self) {
        while self.load.now() >= self.load.steady_until.load(SeqCst) {
            self.has_become_steady.notified().await;
        }

        let next = *self.load.next_read.lock();
        if let Some(next) = next {
            sleep_until(next).await;
        }

        let interval = VIEW_AGE_MAX.saturating_sub(*self.load.slowest_read.lock() + TIMER_SLACK);
        *self.load.next_read.lock() =
            Some(Instant::now() + interval.clamp(READ_INTERVAL_MIN, READ_INTERVAL_MAX));
    }

    /// Records the time that a read has taken.
    pub fn note_read(&self, took: Duration) {
        let slowest = &mut *self.load.slowest_read.lock();
        *slowest = took.min(VIEW_AGE_MAX).max(*slowest - *slowest / 8);
    }
}

/// Connections of users and subscriptions to topics that are committed, and not confirmed yet.
#[derive(Debug, Clone, Copy)]
pub struct Confirmation<'a> {
    /// Revision that contains them.
    pub revision: Revision,
    /// Users with a new connection.
    pub users: &'a [Arc<str>],
    /// Topics with a new subscriber.
    pub topics: &'a [Arc<str>],
}

impl Confirmation<'_> {
    /// Waits until every push from then on finds them: [`VIEW_AGE_MAX`] at most, or `wait_max` for
    /// a view that does not show the revision yet.
    pub async fn until_reachable(self, view: &dyn View, wait_max: Duration) {
        let latest = Instant::now() + VIEW_AGE_MAX;
        let due = match view.reach(self.revision, wait_max).await {
            // `None` means no wait, and is less than any time.
            Ok(()) => self.seen_at(view, latest).await.min(Some(latest)),
            Err(_) => Some(latest),
        };

        if let Some(due) = due.filter(|due| *due > Instant::now()) {
            sleep_until(due).await;
        }
    }

    /// Time from which every sender sees them. A lookup of topics lasts until `latest` at most.
    async fn seen_at(self, view: &dyn View, latest: Instant) -> Option<Instant> {
        let changes = view.reachability();
        let now = Instant::now();
        let joined = |topic| {
            let at = changes.seen_at(Change::Joined, topic)?;
            (at > now).then_some((topic, at))
        };
        let (topics, times): (Vec<_>, Vec<_>) = self.topics.iter().filter_map(joined).unzip();

        // A join waits only if an older view can show a sender other sessions of the topic.
        let mut due = None;
        if !topics.is_empty() {
            let lookup = TopicSessions::find_all(view, topics, Need::Once);
            let lookup = Deadline::since(latest, Duration::ZERO).limit(lookup);
            let Ok(found) = Box::pin(lookup).await else {
                return Some(latest);
            };
            due = found
                .iter()
                .zip(times)
                .filter(|(of, _)| !of.is_exact || of.sessions.len() > 1)
                .map(|(_, at)| at)
                .max();
        }

        // In this order, a gateway that leaves a topic meanwhile counts in one of the two.
        let left = self
            .topics
            .iter()
            .map(|topic| changes.seen_at(Change::Left, topic));
        self.users
            .iter()
            .map(|user| changes.seen_at(Change::User, user))
            .chain(left)
            .max()
            .flatten()
            .max(due)
    }
}
