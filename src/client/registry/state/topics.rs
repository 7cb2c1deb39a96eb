//! Subscribers of the topics of one process. The directory knows only that the session has some, so
//! the first subscriber causes a `join`, and the last one a `leave`.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, OnceLock};

use switchboard_wire::session_stream::Operation;

use super::{Moment, Serial, clock_ms};

/// State of a topic or a member in the directory.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Listing {
    #[default]
    Absent,
    Joining,
    Joined,
    Leaving,
    /// Only for a member beyond the limit of its app.
    Refused,
}

/// Identity of a subscription, which also brings its refusal to the requests that wait for it.
pub(crate) type Ticket = Arc<OnceLock<String>>;

#[derive(Debug, Default)]
pub(super) struct Subscription {
    pub(super) ticket: Ticket,
    /// Time of the first request for it.
    pub(super) began_ms: u64,
    /// Requests for it that have not failed.
    pub(super) claims: u32,
    /// Whether the application was told of it before the directory had the topic.
    pub(super) is_early: bool,
    /// Whether a request for it has succeeded, so that no limit of members ends it.
    pub(super) is_accepted: bool,
    /// Whether it counts for the membership of its user.
    pub(super) is_member: bool,
    /// Whether the socket has asked for the members of the topic.
    pub(super) is_watched: bool,
}

#[derive(Debug, Default)]
struct Topic {
    subscribers: BTreeMap<Serial, Subscription>,
    listing: Listing,
    /// Number that changes with the subscribers.
    version: u64,
}

#[derive(Debug, Default)]
pub(super) struct Topics {
    topics: HashMap<Arc<str>, Topic>,
    /// Topics that need an operation.
    unsent: BTreeSet<Arc<str>>,
    version: u64,
    /// Topics whose subscribers have changed, for the queries that wait for that.
    pub(super) changed: Vec<Arc<str>>,
}

impl Topics {
    pub(super) fn unsent_count(&self) -> usize {
        self.unsent.len()
    }

    /// Shared copy of a name, if the process has that topic.
    pub(super) fn name(&self, name: &str) -> Option<&Arc<str>> {
        self.topics.get_key_value(name).map(|(name, _)| name)
    }

    /// Subscribers with a serial above `after`, in order.
    pub(super) fn subscribers(&self, name: &str, after: Serial) -> impl Iterator<Item = Serial> {
        let later = self.topics.get(name).into_iter();
        let later = later.flat_map(move |topic| topic.subscribers.range(after.saturating_add(1)..));
        later.map(|(serial, _)| *serial)
    }

    pub(super) fn count(&self, name: &str) -> usize {
        let topic = self.topics.get(name);
        topic.map_or(0, |topic| topic.subscribers.len())
    }

    pub(super) fn counts(&self) -> impl Iterator<Item = (&str, usize)> {
        let all = self.topics.iter();
        all.map(|(name, topic)| (&**name, topic.subscribers.len()))
    }

    /// Whether every push to a topic finds this process.
    pub(super) fn is_joined(&self, name: &str) -> bool {
        let topic = self.topics.get(name);
        topic.is_some_and(|topic| topic.listing == Listing::Joined)
    }

    pub(super) fn version(&self, name: &str) -> u64 {
        let topic = self.topics.get(name);
        let used = topic.filter(|topic| !topic.subscribers.is_empty());
        used.map_or(0, |topic| topic.version)
    }

    pub(super) fn get(&self, serial: Serial, name: &str) -> Option<&Subscription> {
        self.topics.get(name)?.subscribers.get(&serial)
    }

    pub(super) fn get_mut(&mut self, serial: Serial, name: &str) -> Option<&mut Subscription> {
        self.topics.get_mut(name)?.subscribers.get_mut(&serial)
    }

    /// Subscription of a ticket, unless it has ended.
    pub(super) fn current(
        &mut self,
        serial: Serial,
        name: &str,
        ticket: &Ticket,
    ) -> Option<&mut Subscription> {
        let subscription = self.get_mut(serial, name);
        subscription.filter(|subscription| Arc::ptr_eq(&subscription.ticket, ticket))
    }

    /// Adds a subscriber, and returns the shared copy of the name.
    pub(super) fn add(&mut self, serial: Serial, name: &str, now: Moment) -> Arc<str> {
        let name = self.name(name).cloned().unwrap_or_else(|| name.into());
        let topic = self.topics.entry(Arc::clone(&name)).or_default();
        let subscription = Subscription {
            began_ms: clock_ms(now),
            ..Subscription::default()
        };
        topic.subscribers.insert(serial, subscription);

        self.note_change(&name);
        name
    }

    pub(super) fn remove(&mut self, serial: Serial, name: &Arc<str>) -> Option<Subscription> {
        let subscription = self.topics.get_mut(name)?.subscribers.remove(&serial)?;
        self.note_change(name);
        Some(subscription)
    }

    /// Takes operations for a batch. All earlier ones have their results.
    pub(super) fn take(&mut self, max: usize) -> Vec<Operation> {
        let mut operations = Vec::new();
        while operations.len() < max
            && let Some(name) = self.unsent.pop_first()
        {
            let topic = self.topics.get_mut(&name).expect("an unsent topic exists");
            if topic.listing == Listing::Absent {
                topic.listing = Listing::Joining;
                operations.push(Operation::Join { topics: [name] });
            } else {
                topic.listing = Listing::Leaving;
                operations.push(Operation::Leave { topics: [name] });
            }
        }
        operations
    }

    /// Notes the state of a topic in the directory, after the result of its operation.
    pub(super) fn settle(&mut self, name: &Arc<str>, listing: Listing) {
        if let Some(topic) = self.topics.get_mut(name) {
            topic.listing = listing;
            self.review(name);
        }
    }

    /// Subscribers that were confirmed before the directory had the topic.
    pub(super) fn take_early(&mut self, name: &str) -> Vec<Serial> {
        let mut early = Vec::new();
        let topic = self.topics.get_mut(name);
        for (serial, subscription) in topic.into_iter().flat_map(|topic| &mut topic.subscribers) {
            if std::mem::take(&mut subscription.is_early) {
                early.push(*serial);
            }
        }
        early
    }

    /// Joins all topics in a new session.
    pub(super) fn restart(&mut self) {
        self.topics.retain(|_, topic| !topic.subscribers.is_empty());
        self.unsent = self.topics.keys().cloned().collect();
        for topic in self.topics.values_mut() {
            topic.listing = Listing::Absent;
        }
    }

    /// Notes that no subscription counts for a membership.
    pub(super) fn forget_members(&mut self) {
        for topic in self.topics.values_mut() {
            for subscription in topic.subscribers.values_mut() {
                subscription.is_member = false;
            }
        }
    }

    fn note_change(&mut self, name: &Arc<str>) {
        self.version += 1;
        if let Some(topic) = self.topics.get_mut(name) {
            topic.version = self.version;
        }

        self.changed.push(Arc::clone(name));
        self.review(name);
    }

    /// Queues a topic while the directory disagrees with its subscribers. So a topic that comes and
    /// goes during an outage leaves nothing behind.
    fn review(&mut self, name: &Arc<str>) {
        let topic = &self.topics[name];
        let is_wanted = !topic.subscribers.is_empty();
        if is_wanted == matches!(topic.listing, Listing::Joining | Listing::Joined) {
            self.unsent.remove(name);
        } else {
            self.unsent.insert(Arc::clone(name));
        }

        if !is_wanted && topic.listing == Listing::Absent {
            self.topics.remove(name);
        }
    }
}
