//! Subscriptions of this gateway's connections to topics, by serial, because a serial stays when
//! the session changes.
//!
//! Detached clients are kept apart: they do not count as subscribers and nobody sees them, but
//! messages to their topics still come here.
//!
//! One lock guards the maps for a few steps, and never during a write to a socket. A fan-out copies
//! the subscribers of a topic, which costs the same for one and for a million. A connection without
//! topics has no entry.

mod memberships;

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard};

use imbl::OrdSet;
use switchboard_directory::{Revision, Serial};
use switchboard_push::view::Waiters;
use switchboard_runtime::clock;
use switchboard_runtime::random::Hashing;
use tokio::sync::Notify;

pub(crate) use memberships::is_rule_membership;

/// Maximum number of subscribers in a plain list. Most topics have few, and a node of the set has
/// room for 64.
const FEW_MAX: usize = 16;

/// Topics by connection, and connections by topic.
#[derive(Debug, Default)]
pub(crate) struct Subscriptions {
    state: Mutex<State>,
    /// Wakes the registrar when topics may have lost their last subscribers, see
    /// [`Subscriptions::emptied`].
    pub(crate) left: Notify,
    /// Signals news for [`Subscriptions::take_explicit_ends`].
    pub(crate) ended_explicitly: Notify,
    /// Tasks that wait for a change of a topic's subscribers.
    pub(crate) changed: Waiters,
}

#[derive(Debug, Default)]
struct State {
    by_topic: HashMap<Arc<str>, Topic, Hashing>,
    by_connection: HashMap<Serial, Vec<Subscription>, Hashing>,
    /// Memberships in presence channels. No message goes to the topic of a membership.
    channel_memberships: memberships::Holders,
    /// Memberships of member rules. They can be many, so no list of all topics has them.
    rule_memberships: memberships::Holders,
    /// Membership of a rule that a subscription holds, by connection and topic.
    membership_of: HashMap<(Serial, Arc<str>), Arc<str>, Hashing>,
    /// Subscriptions of detached clients that have given their memberships up for good.
    forfeited: HashSet<(Serial, Arc<str>), Hashing>,
    /// Memberships that clients have ended on purpose since the last call of `take_explicit_ends`,
    /// each with the revision of its latest end.
    explicit_ends: HashMap<Arc<str>, Revision, Hashing>,
    /// Number of subscriptions of all connections.
    count: usize,
    /// Latest version of any topic. All topics share this counter, so no version comes back.
    version: u64,
    /// Topics that have lost their last subscriber since the last call of `emptied`.
    emptied: HashSet<Arc<str>, Hashing>,
}

/// Subscription of a connection.
#[derive(Debug)]
struct Subscription {
    topic: Arc<str>,
    /// Its start by [`clock::boottime_ms`]; 0 if it continues one of an earlier connection.
    since_ms: u64,
}

/// Subscribers of one topic.
#[derive(Debug, Default)]
struct Topic {
    subscribers: Subscribers,
    /// Detached clients that were subscribed.
    detached: Subscribers,
    /// Changes whenever the subscribers, their ids or their metadata change.
    version: u64,
    /// Start of the latest subscription.
    latest_ms: u64,
}

/// Serials of the subscribers of one topic, ascending. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) enum Subscribers {
    Few(Vec<Serial>),
    Many(OrdSet<Serial>),
}

/// Error: a connection would exceed its maximum number of subscriptions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TooManySubscriptions;

impl Subscriptions {
    /// Subscribes a connection, and returns the topics that are new to it. If it would have more
    /// than `max` topics, nothing changes.
    pub(crate) fn subscribe(
        &self,
        serial: Serial,
        topics: &[Arc<str>],
        max: usize,
    ) -> Result<Vec<Arc<str>>, TooManySubscriptions> {
        let mut state = self.state();
        let held = state
            .by_connection
            .get(&serial)
            .map_or(&[][..], Vec::as_slice);

        let mut added = Vec::new();
        let mut seen = HashSet::<_, Hashing>::default();
        for topic in topics.iter().filter(|topic| !state.has(serial, topic)) {
            if seen.insert(topic) {
                // All subscribers share one copy of the name.
                let known = state.by_topic.get_key_value(topic).map(|(known, _)| known);
                added.push(Arc::clone(known.unwrap_or(topic)));
            }
        }
        if held.len() + added.len() > max {
            return Err(TooManySubscriptions);
        }

        let since_ms = clock::boottime_ms();
        for topic in &added {
            state.version += 1;
            let version = state.version;
            let topic = state.by_topic.entry(Arc::clone(topic)).or_default();
            topic.subscribers.insert(serial);
            topic.version = version;
            topic.latest_ms = since_ms;
        }
        state.count += added.len();

        if !added.is_empty() {
            let of_connection = state.by_connection.entry(serial).or_default();
            if of_connection.capacity() < of_connection.len() + added.len() {
                of_connection.reserve_exact(added.len() + of_connection.len() / 4);
            }
            let topics = added.iter().cloned();
            of_connection.extend(topics.map(|topic| Subscription { topic, since_ms }));
            drop(state);

            for topic in &added {
                self.changed.wake(topic);
            }
        }
        Ok(added)
    }

    /// Ends subscriptions of a connection. Topics that it is not subscribed to are ignored.
    pub(crate) fn unsubscribe(&self, serial: Serial, topics: &[Arc<str>]) {
        let mut state = self.state();
        let Some(held) = state.by_connection.get_mut(&serial) else {
            return;
        };

        let mut gone = Vec::new();
        let topics = std::collections::BTreeSet::from_iter(topics);
        held.retain(|Subscription { topic, .. }| {
            let ends = topics.contains(topic);
            if ends {
                gone.push(Arc::clone(topic));
            }
            !ends
        });
        if held.is_empty() {
            state.by_connection.remove(&serial);
        }

        let emptied = state.remove(serial, &gone);
        drop(state);
        self.notify_left(&gone, emptied);
    }

    /// Keeps the subscriptions of a client that is detached now.
    pub(super) fn depart(&self, serial: Serial) {
        let mut state = self.state();
        let State {
            by_topic,
            by_connection,
            version,
            count,
            ..
        } = &mut *state;

        for Subscription { topic: name, .. } in by_connection.get(&serial).into_iter().flatten() {
            let Some(topic) = by_topic.get_mut(name) else {
                continue;
            };
            if topic.subscribers.remove(serial) {
                topic.detached.insert(serial);
                *version += 1;
                topic.version = *version;
                *count -= 1;
                self.changed.wake(name);
            }
        }
    }

    /// Ends all subscriptions of a connection.
    pub(crate) fn leave(&self, serial: Serial) {
        let mut state = self.state();
        let Some(held) = state.by_connection.remove(&serial) else {
            return;
        };

        let held: Vec<_> = held.into_iter().map(|ended| ended.topic).collect();
        let emptied = state.remove(serial, &held);
        drop(state);
        self.notify_left(&held, emptied);
    }

    /// Current subscribers of a topic.
    pub(crate) fn of(&self, topic: &str) -> Subscribers {
        self.state()
            .by_topic
            .get(topic)
            .map(|topic| topic.subscribers.clone())
            .unwrap_or_default()
    }

    /// Current subscribers of a topic, and its detached ones. No client is in both.
    pub(crate) fn of_and_detached(&self, topic: &str) -> (Subscribers, Subscribers) {
        let state = self.state();
        state
            .by_topic
            .get(topic)
            .map(|topic| (topic.subscribers.clone(), topic.detached.clone()))
            .unwrap_or_default()
    }

    /// Topics of a connection, or of a client that is detached.
    pub(crate) fn of_connection(&self, serial: Serial) -> Vec<Arc<str>> {
        self.matching(serial, |_| true)
    }

    /// Those topics of a connection that pass a test.
    pub(crate) fn matching(&self, serial: Serial, test: impl Fn(&str) -> bool) -> Vec<Arc<str>> {
        let state = self.state();
        let topics = state.topics_of(serial);
        topics.filter(|topic| test(topic)).cloned().collect()
    }

    /// Whether any subscription to a topic has begun after this time.
    pub(crate) fn has_any_after(&self, topic: &str, time_ms: u64) -> bool {
        let state = self.state();
        let topic = state.by_topic.get(topic);
        topic.is_some_and(|topic| topic.latest_ms > time_ms)
    }

    /// Whether the subscription of a connection to a topic has begun after this time.
    pub(crate) fn is_after(&self, serial: Serial, topic: &str, time_ms: u64) -> bool {
        let state = self.state();
        let mut held = state.by_connection.get(&serial).into_iter().flatten();
        held.any(|held| held.since_ms > time_ms && *held.topic == *topic)
    }

    /// Marks the subscriptions of a connection to these topics as those of an earlier connection.
    pub(crate) fn continue_earlier(&self, serial: Serial, topics: &[Arc<str>]) {
        let topics = HashSet::<_, Hashing>::from_iter(topics);
        let mut state = self.state();
        for held in state.by_connection.get_mut(&serial).into_iter().flatten() {
            if topics.contains(&held.topic) {
                held.since_ms = 0;
            }
        }
    }

    /// Serials of all connections and detached clients with topics, in no order.
    pub(crate) fn serials(&self) -> Vec<Serial> {
        self.state().by_connection.keys().copied().collect()
    }

    /// Number of subscribers of a topic.
    pub(crate) fn count(&self, topic: &str) -> usize {
        self.state()
            .by_topic
            .get(topic)
            .map_or(0, |topic| topic.subscribers.len())
    }

    /// Topics with this prefix and several subscribers, with their numbers, in no order. Most
    /// topics have one, and their names are not even read.
    pub(crate) fn shared_topics(&self, prefix: &str) -> Vec<(Arc<str>, u64)> {
        let state = self.state();
        let topics = state
            .by_topic
            .iter()
            .filter(|(name, topic)| topic.subscribers.len() > 1 && name.starts_with(prefix));
        topics
            .map(|(name, topic)| (Arc::clone(name), topic.subscribers.len() as u64))
            .collect()
    }

    /// Whether a connection is subscribed to a topic.
    pub(crate) fn has(&self, serial: Serial, topic: &Arc<str>) -> bool {
        self.state().has(serial, topic)
    }

    /// The version of a topic's subscribers.
    pub(crate) fn version(&self, topic: &str) -> u64 {
        self.state()
            .by_topic
            .get(topic)
            .map_or(0, |topic| topic.version)
    }

    /// Gives new versions to the topics of a connection whose id or metadata has changed.
    pub(crate) fn bump_versions(&self, serial: Serial) {
        let mut state = self.state();
        let State {
            by_topic,
            by_connection,
            version,
            ..
        } = &mut *state;
        let Some(held) = by_connection.get(&serial) else {
            return;
        };

        for Subscription { topic: name, .. } in held {
            if let Some(topic) = by_topic.get_mut(name) {
                *version += 1;
                topic.version = *version;
                self.changed.wake(name);
            }
        }
    }

    /// Whether this gateway has to join a topic.
    pub(crate) fn is_wanted(&self, topic: &str) -> bool {
        let state = self.state();
        state.by_topic.contains_key(topic) || state.is_held(topic)
    }

    /// All topics that this gateway has to join, in no order, without the memberships of rules.
    pub(crate) fn topics(&self) -> Vec<Arc<str>> {
        let state = self.state();
        state
            .by_topic
            .keys()
            .chain(state.channel_memberships.keys())
            .cloned()
            .collect()
    }

    /// Number of topics, and of subscriptions to them.
    pub(crate) fn totals(&self) -> (usize, usize) {
        let state = self.state();
        (state.by_topic.len(), state.count)
    }

    /// Takes the topics that have lost their last subscriber since the last call. They may have one
    /// again.
    pub(crate) fn emptied(&self) -> Vec<Arc<str>> {
        self.state().emptied.drain().collect()
    }

    fn notify_left(&self, left: &[Arc<str>], emptied: bool) {
        for topic in left {
            self.changed.wake(topic);
        }
        if emptied {
            self.left.notify_one();
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state
            .lock()
            .expect("no code panics while holding this lock")
    }
}

impl State {
    fn topics_of(&self, serial: Serial) -> impl Iterator<Item = &Arc<str>> {
        let held = self.by_connection.get(&serial).into_iter().flatten();
        held.map(|held| &held.topic)
    }

    fn has(&self, serial: Serial, topic: &str) -> bool {
        self.by_topic.get(topic).is_some_and(|topic| {
            topic.subscribers.contains(serial) || topic.detached.contains(serial)
        })
    }

    /// Removes a connection from topics. Returns whether a topic or membership is empty now.
    fn remove(&mut self, serial: Serial, topics: &[Arc<str>]) -> bool {
        let mut emptied = false;
        for topic in topics {
            emptied |= self.end_membership(serial, topic);
            if !self.forfeited.is_empty() {
                self.forfeited.remove(&(serial, Arc::clone(topic)));
            }

            let Some(held) = self.by_topic.get_mut(topic) else {
                continue;
            };

            if held.subscribers.remove(serial) {
                self.version += 1;
                held.version = self.version;
                self.count -= 1;
            } else {
                held.detached.remove(serial);
            }

            if held.subscribers.len() == 0 && held.detached.len() == 0 {
                self.by_topic.remove(topic);
                self.emptied.insert(Arc::clone(topic));
                emptied = true;
            }
        }
        emptied
    }
}

impl From<Vec<Serial>> for Subscribers {
    /// Expects ascending serials.
    fn from(serials: Vec<Serial>) -> Self {
        Self::Few(serials)
    }
}

impl Default for Subscribers {
    fn default() -> Self {
        Self::Few(Vec::new())
    }
}

impl Subscribers {
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Few(few) => few.len(),
            Self::Many(many) => many.len(),
        }
    }

    /// All serials, ascending.
    pub(crate) fn iter(&self) -> Box<dyn Iterator<Item = Serial> + Send + '_> {
        self.iter_from(0)
    }

    /// Serials from `from` on, ascending.
    pub(crate) fn iter_from(&self, from: Serial) -> Box<dyn Iterator<Item = Serial> + Send + '_> {
        match self {
            Self::Few(few) => Box::new(
                few[few.partition_point(|serial| *serial < from)..]
                    .iter()
                    .copied(),
            ),
            Self::Many(many) => Box::new(many.range(from..).copied()),
        }
    }

    pub(crate) fn contains(&self, serial: Serial) -> bool {
        match self {
            Self::Few(few) => few.binary_search(&serial).is_ok(),
            Self::Many(many) => many.contains(&serial),
        }
    }

    fn insert(&mut self, serial: Serial) {
        match self {
            Self::Few(few) => {
                if let Err(place) = few.binary_search(&serial) {
                    few.insert(place, serial);
                }
                if few.len() > FEW_MAX {
                    *self = Self::Many(few.iter().copied().collect());
                }
            }
            Self::Many(many) => {
                many.insert(serial);
            }
        }
    }

    /// Removes a serial. Returns whether it was there.
    fn remove(&mut self, serial: Serial) -> bool {
        match self {
            Self::Few(few) => {
                let Ok(place) = few.binary_search(&serial) else {
                    return false;
                };
                few.remove(place);
                true
            }
            Self::Many(many) => {
                let was_there = many.remove(&serial).is_some();
                // Half of the limit, so that one subscriber who comes and goes does not rebuild the
                // set each time.
                if many.len() <= FEW_MAX / 2 {
                    *self = Self::Few(many.iter().copied().collect());
                }
                was_there
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;

    fn topics(names: &[&str]) -> Vec<Arc<str>> {
        names.iter().map(|name| Arc::from(*name)).collect()
    }

    #[test]
    fn a_connection_has_each_topic_once_and_respects_its_limit() {
        let all = Subscriptions::default();
        assert_eq!(
            all.subscribe(7, &topics(&["a", "b", "a"]), 3),
            Ok(topics(&["a", "b"]))
        );
        assert_eq!(
            all.subscribe(7, &topics(&["b", "c"]), 3),
            Ok(topics(&["c"]))
        );
        assert_eq!(
            all.subscribe(7, &topics(&["a", "d"]), 3),
            Err(TooManySubscriptions)
        );
        assert!(!all.is_wanted("d"), "a refused request changes nothing");
        assert_eq!(all.subscribe(7, &topics(&["c"]), 3), Ok(Vec::new()));
        assert!(all.emptied().is_empty());
        all.unsubscribe(7, &topics(&["a", "x"]));
        assert_eq!((all.emptied(), all.totals()), (topics(&["a"]), (2, 2)));
        all.leave(7);
        assert_eq!((all.emptied().len(), all.totals()), (2, (0, 0)));
        assert!(
            all.state().by_connection.is_empty(),
            "a connection without topics has no entry"
        );
    }

    #[test]
    fn detached_clients_are_not_counted_and_still_get_messages() {
        let all = Subscriptions::default();
        all.subscribe(7, &topics(&["a", "b"]), 9).unwrap();
        all.subscribe(8, &topics(&["a"]), 9).unwrap();
        let version = all.version("a");
        all.depart(7);
        assert_eq!(
            (all.count("a"), all.count("b"), all.totals()),
            (1, 0, (2, 1))
        );
        assert!(all.is_wanted("b") && all.emptied().is_empty() && all.version("a") > version);
        let (there, detached) = all.of_and_detached("a");
        assert_eq!(
            [there, detached].map(|who| who.iter().collect::<Vec<_>>()),
            [[8], [7]]
        );
        assert_eq!(
            (all.shared_topics(""), all.of_connection(7)),
            (Vec::new(), topics(&["a", "b"]))
        );
        all.subscribe(9, &topics(&["a"]), 9).unwrap();
        assert_eq!(all.shared_topics(""), [("a".into(), 2)]);
        all.leave(9);
        all.leave(7);
        assert_eq!((all.emptied(), all.totals()), (topics(&["b"]), (1, 1)));
        all.leave(8);
        assert_eq!(all.totals(), (0, 0));
    }

    #[test]
    fn random_changes_keep_both_maps_equal_to_a_model() {
        let all = Subscriptions::default();
        let mut rng = fastrand::Rng::with_seed(7);
        let mut model: BTreeMap<String, BTreeSet<Serial>> = BTreeMap::new();
        for _ in 0..5000 {
            let serial = rng.u64(0..60);
            let topic = rng.u8(0..3).to_string();
            match rng.u8(0..8) {
                0 => {
                    all.leave(serial);
                    for of in model.values_mut() {
                        of.remove(&serial);
                    }
                }
                1..3 => {
                    all.unsubscribe(serial, &topics(&[&topic]));
                    model.entry(topic.clone()).or_default().remove(&serial);
                }
                _ => {
                    all.subscribe(serial, &topics(&[&topic]), 9).unwrap();
                    model.entry(topic.clone()).or_default().insert(serial);
                }
            }
            let expected = model.get(&topic).cloned().unwrap_or_default();
            let subscribers = all.of(&topic);
            assert_eq!(
                subscribers.iter().collect::<Vec<_>>(),
                expected.iter().copied().collect::<Vec<_>>()
            );
            assert_eq!(
                subscribers.iter_from(30).next(),
                expected.range(30..).next().copied()
            );
            assert_eq!(
                (all.count(&topic), all.is_wanted(&topic)),
                (expected.len(), !expected.is_empty())
            );
        }
    }
}
