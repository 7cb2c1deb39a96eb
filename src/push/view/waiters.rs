//! Tasks that wait for a change in the connections of a user. They cost nothing between changes.

use std::collections::HashMap;
use std::hash::BuildHasher;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use switchboard_directory::Event;
use switchboard_runtime::lock::Lock;
use switchboard_runtime::random::Hashing;
use tokio::sync::watch;

/// Parts of the table, so that tasks on different threads seldom share a lock.
const SHARDS: usize = 16;

/// Function that learns when a user gets the first waiter (`true`), and loses the last one.
pub(super) type InterestFn = Box<dyn Fn(&Arc<str>, bool) + Send + Sync>;

type Shard = Lock<HashMap<Arc<str>, watch::Sender<()>, Hashing>>;

/// Waiters of a view, by user.
#[derive(Default)]
pub struct Waiters {
    shards: [Shard; SHARDS],
    hashing: Hashing,
    users: AtomicUsize,
    interest: Option<InterestFn>,
}

impl std::fmt::Debug for Waiters {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Waiters").field("users", &self.users).finish_non_exhaustive()
    }
}

/// Subscription to the changes of one user.
#[derive(Debug)]
pub(crate) struct UserChanges<'a> {
    waiters: &'a Waiters,
    pub(crate) user: Arc<str>,
    /// `None` only while the subscription ends.
    changes: Option<watch::Receiver<()>>,
}

impl Waiters {
    /// Creates the waiters of a view that gets only the changes of users that it asks for.
    pub fn telling(interest: InterestFn) -> Self {
        Self { interest: Some(interest), ..Self::default() }
    }

    /// Wakes the waiters that these changes concern. Call this once no read can miss them.
    pub fn note(&self, events: &[Event]) {
        if self.users.load(SeqCst) == 0 {
            return;
        }
        if events.iter().any(|event| matches!(event, Event::SessionEnded { .. } | Event::Drained { .. })) {
            return self.note_gap();
        }
        for user in events.iter().filter_map(Event::user) {
            self.shard(user).lock().get(user).into_iter().for_each(|sender| sender.send_replace(()));
        }
    }

    /// Wakes all waiters.
    pub fn note_gap(&self) {
        self.shards.iter().for_each(|shard| shard.lock().values().for_each(|sender| sender.send_replace(())));
    }

    /// Subscribes to the changes that a read after this call does not show.
    pub(crate) fn follow(&self, user: Arc<str>) -> UserChanges<'_> {
        let first = || {
            self.users.fetch_add(1, SeqCst);
            self.interest.iter().for_each(|tell| tell(&user, true));
            watch::Sender::new(())
        };
        let changes = self.shard(&user).lock().entry(Arc::clone(&user)).or_insert_with(first).subscribe();
        UserChanges { waiters: self, user, changes: Some(changes) }
    }

    fn shard(&self, user: &str) -> &Shard {
        &self.shards[self.hashing.hash_one(user) as usize % SHARDS]
    }
}

impl UserChanges<'_> {
    /// Waits for a change since the subscription or the last such wait. Cancel-safe.
    pub(crate) async fn next(&mut self) {
        let changes = self.changes.as_mut().expect("the subscription has not ended");
        changes.changed().await.expect("the table keeps a sender that has receivers");
    }
}

impl Drop for UserChanges<'_> {
    fn drop(&mut self) {
        let mut shard = self.waiters.shard(&self.user).lock();
        self.changes = None;
        if shard.get(&self.user).is_some_and(watch::Sender::is_closed) {
            shard.remove(&self.user);
            self.waiters.users.fetch_sub(1, SeqCst);
            self.waiters.interest.iter().for_each(|tell| tell(&self.user, false));
        }
    }
}
