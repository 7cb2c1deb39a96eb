//! Rule by which a push reaches every client that was confirmed before it was sent.
//!
//! A sender resolves its targets in a view that is at most [`VIEW_AGE_MAX`] old. A connection or a
//! subscription is confirmed to its client that long after its commit, so every later sender sees
//! it. The confirmation need not wait if no older view can lead a sender to somebody else under the
//! same name: a sender that reaches nobody reads linearizably.
//!
//! While pushes follow each other closely, the process confirms its view ahead of them, so that no
//! push waits for a read.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use switchboard_directory::{Event, Reason, Revision};
use switchboard_runtime::clock::millis;
use switchboard_runtime::expiring_map::ExpiringMap;
use switchboard_runtime::lock::Lock;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use super::View;

/// Maximum age of the view in which a sender finds its targets.
pub const VIEW_AGE_MAX: Duration = Duration::from_millis(40);

/// Shortest and longest interval between reads ahead of pushes. The rest of [`VIEW_AGE_MAX`] is the
/// time for a read: 25 ms, or less while reads are quick.
const READ_EVERY: (Duration, Duration) = (Duration::from_millis(15), Duration::from_millis(32));

/// Part of that time that is left for timers that are late.
const TIMER_SLACK: Duration = Duration::from_millis(5);

/// Longest pause between two pushes of a steady load. Rarer pushes cost fewer reads on their own.
const STEADY_PAUSE_MAX: Duration = Duration::from_millis(250);

/// Changes that senders may not see yet, and the load of pushes in this process.
#[derive(Debug, Default)]
pub struct Reachability {
    unseen: Lock<UnseenChanges>,
    load: Load,
    has_become_steady: Notify,
}

/// Times from which every sender sees the latest changes.
#[derive(Debug, Default)]
struct UnseenChanges {
    by_name: ExpiringMap<(Change, Arc<str>), Instant, Instant>,
    /// Time for changes that can concern every name.
    all: Option<Instant>,
    /// Latest time at which a session may have changed its carrier.
    attached: Option<Instant>,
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
        let (next_read, slowest_read) = (Lock::default(), Lock::new(VIEW_AGE_MAX));
        Self { began: Instant::now(), last_push: 0.into(), steady_until: 0.into(), next_read, slowest_read }
    }
}

impl Load {
    fn now(&self) -> u64 {
        millis(self.began.elapsed()) + 1
    }
}

impl Reachability {
    /// Records changes. Call this before reads show them.
    pub fn note(&self, events: &[Event]) {
        for event in events {
            let (change, name) = match event {
                Event::Opened { connection, first: false, .. } => (Change::User, &connection.user),
                Event::Closed { user, reason: Reason::Superseded, .. } => (Change::User, user),
                Event::TopicJoined { topic, .. } => (Change::Joined, topic),
                Event::TopicLeft { topic, .. } => (Change::Left, topic),
                Event::SessionOpened { .. } | Event::SessionEnded { .. } => {
                    self.unseen.lock().all = Some(Instant::now() + VIEW_AGE_MAX);
                    continue;
                }
                Event::Attached { attachment, .. } if attachment.number > 1 => {
                    self.unseen.lock().attached = Some(Instant::now());
                    continue;
                }
                _ => continue,
            };
            let (now, by_name) = (Instant::now(), &mut self.unseen.lock().by_name);
            while by_name.pop_expired(now).is_some() {}
            by_name.insert((change, Arc::clone(name)), now + VIEW_AGE_MAX, now + VIEW_AGE_MAX);
        }
    }

    /// Records that any name may have changed.
    pub fn note_gap(&self) {
        let (now, unseen) = (Instant::now(), &mut *self.unseen.lock());
        (unseen.all, unseen.attached) = (Some(now + VIEW_AGE_MAX), Some(now));
    }

    /// Whether a session may have changed its carrier within this time.
    pub(crate) fn has_attached_within(&self, time: Duration) -> bool {
        self.unseen.lock().attached.is_some_and(|at| at.elapsed() < time)
    }

    fn seen_at(&self, change: Change, name: &Arc<str>) -> Option<Instant> {
        let unseen = self.unseen.lock();
        unseen.by_name.get(&(change, Arc::clone(name))).copied().max(unseen.all)
    }

    /// Records a push that needs a young view.
    pub(crate) fn note_push(&self) {
        let (load, now) = (&self.load, self.load.now());
        let until = now + millis(STEADY_PAUSE_MAX);
        // Under load, most pushes write nothing that other threads read.
        if load.steady_until.load(SeqCst) == until {
            return;
        }
        let last = load.last_push.swap(now, SeqCst);
        if last > 0
            && now <= last + millis(STEADY_PAUSE_MAX)
            && load.steady_until.fetch_max(until, SeqCst) <= load.now()
        {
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
        *self.load.next_read.lock() = Some(Instant::now() + interval.clamp(READ_EVERY.0, READ_EVERY.1));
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
    /// Waits until every push from then on finds them: [`VIEW_AGE_MAX`] at most, or `patience` for
    /// a view that does not show the revision yet.
    pub async fn until_reachable(self, view: &dyn View, patience: Duration) {
        let latest = Instant::now() + VIEW_AGE_MAX;
        let due = match view.reach(self.revision, patience).await {
            Ok(()) => self.seen_at(view).min(Some(latest)),
            Err(_) => Some(latest),
        };
        if let Some(due) = due.filter(|due| *due > Instant::now()) {
            sleep_until(due).await;
        }
    }

    fn seen_at(self, view: &dyn View) -> Option<Instant> {
        let changes = view.reachability();
        let of_topic = |topic: &Arc<str>| {
            // In this order, a gateway that leaves the topic meanwhile counts in one of the two.
            let joined = changes.seen_at(Change::Joined, topic).filter(|at| *at > Instant::now());
            joined.filter(|_| view.subscribed(topic).value.len() > 1).max(changes.seen_at(Change::Left, topic))
        };
        let of_users = self.users.iter().map(|user| changes.seen_at(Change::User, user));
        of_users.chain(self.topics.iter().map(of_topic)).max().flatten()
    }
}
