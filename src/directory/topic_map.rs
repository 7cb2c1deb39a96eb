//! Pairs of topic and session, without the rules of the state machine.

use std::sync::{Arc, OnceLock};

use imbl::OrdMap;

use super::ids::Epoch;
use super::name_set::{NameSet, Pair};
use super::scope::app_of;

/// Topic with the live sessions that have subscribers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Topic {
    /// Name of the topic.
    pub topic: Arc<str>,
    /// Epochs of the sessions, in order.
    pub sessions: Vec<Epoch>,
}

/// Topic and session.
type Unpacked = (Arc<str>, Epoch);

/// Pairs of topic and session, packed and indexed from both sides. The map knows no sessions: its
/// owner hides and removes the pairs of ended ones. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct TopicMap {
    by_topic: NameSet,
    /// Topics of each session that has some, all with the number 0.
    by_session: OrdMap<Epoch, NameSet>,
    /// Number of distinct topics.
    count: u64,
    /// Number of distinct topics of each app but the default one.
    app_counts: OrdMap<Arc<str>, u64>,
    /// Copy of all pairs for the released methods that lend them, until the next change.
    unpacked: OnceLock<Arc<[Unpacked]>>,
}

impl TopicMap {
    /// Adds a topic to a session. Returns whether the session lacked it.
    pub fn insert(&mut self, topic: &Arc<str>, epoch: Epoch) -> bool {
        let added = self
            .by_session
            .entry(epoch)
            .or_default()
            .insert(Pair::new(topic, 0));
        if added {
            let is_new = self.sessions(topic).next().is_none();
            self.note_added(topic, is_new);
            self.by_topic.insert(Pair::new(topic, epoch));
        }
        added
    }

    /// Adds a pair without a search. Returns `false` for one that is not above all others.
    pub(super) fn push(&mut self, topic: &str, epoch: Epoch) -> bool {
        let pair = Pair::new(topic, epoch);
        let last = self.by_topic.last();
        if last >= Some(pair) {
            return false;
        }

        self.note_added(topic, last.is_none_or(|last| last.bytes != pair.bytes));
        self.by_topic.push(pair);
        self.by_session
            .entry(epoch)
            .or_default()
            .push(Pair::new(topic, 0));
        true
    }

    fn note_added(&mut self, topic: &str, is_new: bool) {
        self.count += u64::from(is_new);
        if is_new && let Some(app) = app_of(topic) {
            *self.app_counts.entry(app.into()).or_default() += 1;
        }
        self.unpacked.take();
    }

    /// Removes a topic from a session. Returns whether the session had it.
    pub fn remove(&mut self, topic: &Arc<str>, epoch: Epoch) -> bool {
        let Some(of_session) = self.by_session.get_mut(&epoch) else {
            return false;
        };
        if !of_session.remove(Pair::new(topic, 0)) {
            return false;
        }

        if of_session.len() == 0 {
            self.by_session.remove(&epoch);
        }
        self.by_topic.remove(Pair::new(topic, epoch));
        self.unpacked.take();

        let was_last = self.sessions(topic).next().is_none();
        self.count -= u64::from(was_last);
        if was_last && let Some(app) = app_of(topic) {
            self.app_counts[app] -= 1;
            if self.app_counts[app] == 0 {
                self.app_counts.remove(app);
            }
        }
        true
    }

    /// Epochs of the sessions of a topic, in order.
    pub fn sessions(&self, topic: &Arc<str>) -> impl Iterator<Item = Epoch> {
        let pairs = self.by_topic.from(Pair::new(topic, 0));
        pairs
            .take_while(|pair| pair.bytes == topic.as_bytes())
            .map(|pair| pair.number)
    }

    /// Topics of a session in order, starting after the topic `after`.
    pub fn of_session(
        &self,
        epoch: Epoch,
        after: Option<&Arc<str>>,
    ) -> impl Iterator<Item = &str> + use<'_> {
        let first = after.map_or(Pair::FIRST, |after| Pair::new(after, 1));
        self.by_session
            .get(&epoch)
            .map(|topics| topics.from(first))
            .into_iter()
            .flatten()
            .map(|pair| pair.name())
    }

    /// Topics in order from `first` on, each with the sessions that `is_shown` accepts. Topics
    /// without such a session are left out.
    pub fn grouped<F: Fn(Epoch) -> bool>(
        &self,
        first: &str,
        is_shown: F,
    ) -> impl Iterator<Item = Topic> + use<'_, F> {
        let mut pairs = self
            .by_topic
            .from(Pair::new(first, 0))
            .filter(move |pair| is_shown(pair.number))
            .peekable();

        std::iter::from_fn(move || {
            let first = *pairs.peek()?;
            let sessions = std::iter::from_fn(|| pairs.next_if(|pair| pair.bytes == first.bytes));
            Some(Topic {
                topic: first.name().into(),
                sessions: sessions.map(|pair| pair.number).collect(),
            })
        })
    }

    /// Pairs ordered by topic and then by session, starting with this topic.
    pub(super) fn from(&self, topic: &str) -> impl Iterator<Item = (&str, Epoch)> + use<'_> {
        self.by_topic
            .from(Pair::new(topic, 0))
            .map(|pair| (pair.name(), pair.number))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, Epoch)> {
        self.from("")
    }

    /// All pairs in order. The first call after a change copies them.
    pub(super) fn unpacked(&self) -> &[Unpacked] {
        self.unpacked.get_or_init(|| {
            self.iter()
                .map(|(topic, epoch)| (topic.into(), epoch))
                .collect()
        })
    }

    /// Sessions with topics, in order.
    pub(super) fn epochs(&self) -> impl Iterator<Item = Epoch> {
        self.by_session.keys().copied()
    }

    /// Last pair in the order of topics.
    pub(super) fn last(&self) -> Option<(&str, Epoch)> {
        self.by_topic.last().map(|pair| (pair.name(), pair.number))
    }

    /// Number of distinct topics.
    pub(super) fn count(&self) -> u64 {
        self.count
    }

    /// Number of distinct topics of an app, or with `None` of the default app.
    pub(super) fn count_of(&self, app: Option<&str>) -> u64 {
        match app {
            Some(app) => self.app_counts.get(app).copied().unwrap_or(0),
            None => self.count - self.app_counts.values().sum::<u64>(),
        }
    }

    /// Estimated memory, in bytes.
    pub(super) fn state_bytes(&self) -> u64 {
        self.by_session
            .values()
            .chain([&self.by_topic])
            .map(NameSet::state_bytes)
            .sum::<usize>() as u64
    }

    /// Checks that both indexes and the count agree.
    pub(super) fn check(&self) -> Result<(), String> {
        for names in self.by_session.values() {
            names.check()?;
        }
        self.by_topic.check()?;

        let topics = self.grouped("", |_| true).count();
        if topics as u64 != self.count {
            return Err(format!(
                "there are {topics} topics, and {} are counted",
                self.count
            ));
        }

        let of_session = |epoch| {
            self.of_session(epoch, None)
                .map(move |topic| (topic, epoch))
        };
        let mut mirrored: Vec<_> = self.epochs().flat_map(of_session).collect();
        mirrored.sort_unstable();
        if mirrored.iter().copied().eq(self.iter()) {
            return Ok(());
        }
        Err(format!(
            "topics and sessions differ: {} and {} pairs",
            self.by_topic.len(),
            mirrored.len()
        ))
    }
}
