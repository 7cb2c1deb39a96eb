//! Tasks that wait for a change of a user or of a topic. They cost nothing between changes.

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

/// Function that learns when a name gets the first waiter (`true`), and loses the last one.
pub(super) type InterestFn = Box<dyn Fn(&Arc<str>, bool) + Send + Sync>;

type Shard = Lock<HashMap<Arc<str>, watch::Sender<()>, Hashing>>;

/// Waiters, by the name of their user or topic.
#[derive(Default)]
pub struct Waiters(Arc<Table>);

#[derive(Default)]
struct Table {
    shards: [Shard; SHARDS],
    hashing: Hashing,
    names: AtomicUsize,
    interest: Option<InterestFn>,
}

impl std::fmt::Debug for Waiters {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Waiters")
            .field("names", &self.0.names)
            .finish_non_exhaustive()
    }
}

/// Subscription to the changes of one name.
#[derive(Debug)]
pub struct NameChanges {
    waiters: Waiters,
    /// User or topic.
    pub name: Arc<str>,
    /// `None` only while the subscription ends.
    changes: Option<watch::Receiver<()>>,
}

impl Waiters {
    /// Creates the waiters of a view that gets only the changes of names that it asks for.
    pub fn with_interest(interest: InterestFn) -> Self {
        Self(Arc::new(Table {
            interest: Some(interest),
            ..Table::default()
        }))
    }

    /// Wakes the waiters for the users of these changes. Call this once no read can miss them.
    pub fn note(&self, events: &[Event]) {
        let concerns_all =
            |event: &Event| matches!(event, Event::SessionEnded { .. } | Event::Drained { .. });
        self.note_names(events, concerns_all, |event| event.user().cloned());
    }

    /// Like [`Self::note`], for waiters for topics.
    pub fn note_topics(&self, events: &[Event]) {
        self.note_names(
            events,
            |event| matches!(event, Event::SessionEnded { .. }),
            Event::topic,
        );
    }

    fn note_names(
        &self,
        events: &[Event],
        concerns_all: fn(&Event) -> bool,
        name: fn(&Event) -> Option<Arc<str>>,
    ) {
        if self.0.names.load(SeqCst) == 0 {
            return;
        }
        if events.iter().any(concerns_all) {
            self.note_gap();
            return;
        }

        for name in events.iter().filter_map(name) {
            self.wake(&name);
        }
    }

    /// Wakes the waiters for a name.
    pub fn wake(&self, name: &str) {
        if self.0.names.load(SeqCst) > 0
            && let Some(sender) = self.shard(name).lock().get(name)
        {
            sender.send_replace(());
        }
    }

    /// Wakes all waiters.
    pub fn note_gap(&self) {
        for shard in &self.0.shards {
            for sender in shard.lock().values() {
                sender.send_replace(());
            }
        }
    }

    /// Subscribes to the changes that a read after this call does not show.
    pub fn follow(&self, name: Arc<str>) -> NameChanges {
        let first = || {
            self.0.names.fetch_add(1, SeqCst);
            if let Some(on_interest) = &self.0.interest {
                on_interest(&name, true);
            }
            watch::Sender::new(())
        };
        let changes = self
            .shard(&name)
            .lock()
            .entry(Arc::clone(&name))
            .or_insert_with(first)
            .subscribe();

        NameChanges {
            waiters: Self(Arc::clone(&self.0)),
            name,
            changes: Some(changes),
        }
    }

    fn shard(&self, name: &str) -> &Shard {
        &self.0.shards[self.0.hashing.hash_one(name) as usize % SHARDS]
    }
}

impl NameChanges {
    /// Waits for a change since the subscription or the last such wait. Cancel-safe.
    pub async fn next(&mut self) {
        let changes = self
            .changes
            .as_mut()
            .expect("the subscription has not ended");
        changes
            .changed()
            .await
            .expect("the table keeps a sender that has receivers");
    }
}

impl Drop for NameChanges {
    fn drop(&mut self) {
        let mut shard = self.waiters.shard(&self.name).lock();
        // The receiver goes first, so that the sender shows whether it was the last one.
        self.changes = None;

        if shard.get(&self.name).is_some_and(watch::Sender::is_closed) {
            shard.remove(&self.name);
            self.waiters.0.names.fetch_sub(1, SeqCst);
            if let Some(on_interest) = &self.waiters.0.interest {
                on_interest(&self.name, false);
            }
        }
    }
}
