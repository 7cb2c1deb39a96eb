//! Pairs of topic and session, without the rules of the state machine.
//!
//! The search for the topics of an ended session costs about 3 ms for each million connections with
//! topics.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::ops::ControlFlow;
use std::sync::Arc;

use imbl::OrdMap;

use super::ids::Epoch;
use super::name_set::{NameSet, NameUse, Pair, count_below};
use super::scope::{app_of, lower_bound};

/// Topic with the live sessions that have subscribers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Topic {
    /// Name of the topic.
    pub topic: Arc<str>,
    /// Epochs of the sessions, in order.
    pub sessions: Vec<Epoch>,
}

/// Size of the filter of sessions in a leaf. With 35 sessions, 3 % of the others seem to be there.
const FILTER_WORDS: usize = 4;

/// Summary of the topics of one session.
#[derive(Debug, Clone, Default)]
struct SessionTopics {
    count: u64,
    /// Name below which the session has no topic.
    floor: Option<Arc<str>>,
}

/// Pairs of topic and session, packed in the order of the topics. The map knows no sessions: its
/// owner hides and removes the pairs of ended ones. Cheap to clone.
///
/// The topics of a session are needed only at its end, so a search finds them. An index would
/// double the memory, and the time of every change.
#[derive(Debug, Clone, Default)]
pub struct TopicMap {
    by_topic: NameSet<FILTER_WORDS>,
    /// Sessions that have topics.
    by_session: OrdMap<Epoch, SessionTopics>,
    /// Number of distinct topics.
    count: u64,
    /// Number of distinct topics of each app but the default one.
    app_counts: OrdMap<Arc<str>, u64>,
}

impl TopicMap {
    /// Adds a topic to a session. Returns whether the session lacked it.
    pub fn insert(&mut self, topic: &Arc<str>, epoch: Epoch) -> bool {
        let pair = Pair::new(topic, epoch);
        let Some(name_use) = self.by_topic.insert(pair) else {
            return false;
        };

        self.count_pairs(epoch, 1);
        if self.is_alone(pair, name_use) {
            self.count_topic(topic);
        }
        true
    }

    /// Adds topics to sessions. For pairs in order this is several times as fast as
    /// [`Self::insert`]. Returns whether the map lacked any of them.
    pub fn extend(&mut self, topics: &[(&str, Epoch)]) -> bool {
        let len_before = self.by_topic.len();
        for ascending in topics.chunk_by(is_before) {
            self.extend_ascending(ascending);
        }
        self.by_topic.len() > len_before
    }

    /// Like [`Self::extend`], for pairs that ascend from the last one of the map. Returns `false`
    /// and adds nothing if they do not.
    pub(super) fn append(&mut self, topics: &[(&str, Epoch)]) -> bool {
        let is_behind = topics
            .first()
            .is_none_or(|first| self.last() < Some(*first));
        let is_in_order = is_behind && topics.is_sorted_by(is_before);
        if is_in_order {
            self.extend_ascending(topics);
        }
        is_in_order
    }

    fn extend_ascending(&mut self, topics: &[(&str, Epoch)]) {
        let pairs = Vec::from_iter(topics.iter().map(|(topic, epoch)| Pair::new(topic, *epoch)));

        let mut start = 0;
        while let Some(first) = pairs.get(start) {
            let length = count_below(&pairs[start..], self.by_topic.from(*first).next());
            let run = start..start + length;
            self.count_run(&topics[run.clone()]);
            self.by_topic.extend(&pairs[run.clone()]);
            self.count_sessions(&pairs[run]);
            // The run is empty if the map has its first pair.
            start += length.max(1);
        }
    }

    /// Counts new pairs for their sessions. A small table sums them up first, because most pairs
    /// belong to a few hundred sessions, and a change of the tree takes ten times as long.
    fn count_sessions(&mut self, pairs: &[Pair<'_>]) {
        const SUMS: usize = 1021;
        let mut sums = vec![(0, 0); pairs.len().min(SUMS)];

        for pair in pairs {
            let slot = pair.number as u32 % sums.len() as u32;
            let (epoch, count) = &mut sums[slot as usize];
            if *epoch != pair.number {
                self.count_pairs(*epoch, std::mem::take(count));
                *epoch = pair.number;
            }
            *count += 1;
        }

        for (epoch, count) in sums {
            self.count_pairs(epoch, count);
        }
    }

    /// Counts new pairs of a session.
    fn count_pairs(&mut self, epoch: Epoch, count: u64) {
        if count == 0 {
            return;
        }

        let of_session = self.by_session.entry(epoch).or_default();
        of_session.count += count;
        of_session.floor = None;
    }

    /// Counts the new topics among pairs that are about to fill one gap in the order.
    fn count_run(&mut self, run: &[(&str, Epoch)]) {
        let mut topics = run
            .chunk_by(|one, next| one.0 == next.0)
            .map(|of_topic| of_topic[0]);

        // Only the topics at both ends can have pairs outside of the gap.
        for (topic, epoch) in [topics.next(), topics.next_back()].into_iter().flatten() {
            if self.is_alone(Pair::new(topic, epoch), NameUse::Unknown) {
                self.count_topic(topic);
            }
        }
        for (topic, _) in topics {
            self.count_topic(topic);
        }
    }

    fn count_topic(&mut self, topic: &str) {
        self.count += 1;
        if let Some(app) = app_of(topic) {
            *self.app_counts.entry(app.into()).or_default() += 1;
        }
    }

    /// Whether no other session has the topic of a pair.
    fn is_alone(&self, pair: Pair<'_>, name_use: NameUse) -> bool {
        match name_use {
            NameUse::Unique => true,
            NameUse::Shared => false,
            NameUse::Unknown => self
                .by_topic
                .from(Pair { number: 0, ..pair })
                .find(|other| *other != pair)
                .is_none_or(|other| other.bytes != pair.bytes),
        }
    }

    /// Removes a topic from a session. Returns whether the session had it.
    pub fn remove(&mut self, topic: &Arc<str>, epoch: Epoch) -> bool {
        let pair = Pair::new(topic, epoch);
        let Some(name_use) = self.by_topic.remove(pair) else {
            return false;
        };

        let of_session = &mut self.by_session[&epoch];
        of_session.count -= 1;
        if of_session.count == 0 {
            self.by_session.remove(&epoch);
        }

        let was_last = self.is_alone(pair, name_use);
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
    pub fn sessions(&self, topic: &str) -> impl Iterator<Item = Epoch> {
        let pairs = self.by_topic.from(Pair::new(topic, 0));
        pairs
            .take_while(|pair| pair.bytes == topic.as_bytes())
            .map(|pair| pair.number)
    }

    /// Topics of a session in order, starting after the topic `after`. The search visits the
    /// leaves of all sessions, up to the last topic that it returns.
    pub fn of_session(
        &self,
        epoch: Epoch,
        after: Option<&Arc<str>>,
    ) -> impl Iterator<Item = &str> + use<'_> {
        let after = after.cloned();
        let search = self.by_session.get(&epoch).map(|of_session| {
            let first = after.as_deref().max(of_session.floor.as_deref());
            let first = Pair::new(first.unwrap_or_default(), epoch);
            self.by_topic
                .with_number(first)
                .take(of_session.count as usize)
        });

        let topics = search.into_iter().flatten();
        topics.skip_while(move |topic| Some(*topic) == after.as_deref())
    }

    /// First `limit` topics of a session. The next search begins at these, so a caller that removes
    /// one slice after the other passes each leaf twice at most.
    pub fn first_of_session(&mut self, epoch: Epoch, limit: usize) -> Vec<Arc<str>> {
        let slice = Vec::from_iter(self.of_session(epoch, None).take(limit).map(Arc::from));
        if let Some(first) = slice.first() {
            self.by_session[&epoch].floor = Some(Arc::clone(first));
        }
        slice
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

    /// At most `limit` topics in the app of `prefix` that begin with it: those with the most shown
    /// sessions first, and then by name. The search ends when all have `most` sessions.
    pub(super) fn widest(
        &self,
        prefix: &str,
        limit: usize,
        most: usize,
        is_shown: impl Fn(Epoch) -> bool,
    ) -> Vec<Arc<str>> {
        let of_app = lower_bound(app_of(prefix));
        let first = prefix.max(&of_app);

        // The top of the heap is the last of the list. A later name needs more sessions to enter.
        let mut heap = BinaryHeap::with_capacity(limit + 1);
        let mut to_beat = 0;
        self.by_topic.visit_repeated(first, prefix, |topic| {
            let sessions = self.sessions(topic).filter(|epoch| is_shown(*epoch));
            let count = sessions.count();
            if count > to_beat {
                heap.push((Reverse(count), topic));
            }

            if heap.len() > limit {
                heap.pop();
            }
            if heap.len() == limit {
                to_beat = heap.peek().map_or(most, |(Reverse(fewest), _)| *fewest);
            }

            if to_beat < most {
                ControlFlow::Continue(to_beat)
            } else {
                ControlFlow::Break(())
            }
        });

        let sorted = heap.into_sorted_vec().into_iter();
        sorted.map(|(_, name)| name.into()).collect()
    }

    /// Pairs ordered by topic and then by session, starting with this topic.
    pub(super) fn from(&self, topic: &str) -> impl Iterator<Item = (&str, Epoch)> + use<'_> {
        self.pairs_from(topic)
            .map(|pair| (pair.name(), pair.number))
    }

    /// Like [`Self::from`], without the check that the names are text.
    pub(super) fn pairs_from(&self, topic: &str) -> impl Iterator<Item = Pair<'_>> + use<'_> {
        self.by_topic.from(Pair::new(topic, 0))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, Epoch)> {
        self.from("")
    }

    /// Sessions with topics, in order.
    pub(super) fn epochs(&self) -> impl Iterator<Item = Epoch> {
        self.by_session.keys().copied()
    }

    /// Number of topics of each session that has some.
    pub(super) fn counts_by_session(&self) -> impl Iterator<Item = (Epoch, u64)> {
        self.by_session
            .iter()
            .map(|(epoch, topics)| (*epoch, topics.count))
    }

    /// Number of topics of a session.
    pub(super) fn count_in(&self, epoch: Epoch) -> u64 {
        self.by_session.get(&epoch).map_or(0, |topics| topics.count)
    }

    /// Last pair in the order of topics.
    fn last(&self) -> Option<(&str, Epoch)> {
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
        self.by_topic.state_bytes() as u64
    }

    /// Checks that the pairs and the counts agree.
    pub(super) fn check(&self) -> Result<(), String> {
        self.by_topic.check()?;

        let mut topics = 0;
        let mut previous = None;
        let mut counts = BTreeMap::new();
        for pair in self.pairs_from("") {
            topics += u64::from(previous.replace(pair.bytes) != Some(pair.bytes));
            *counts.entry(pair.number).or_default() += 1;
        }
        if topics != self.count {
            return Err(format!(
                "there are {topics} topics, and {} are counted",
                self.count
            ));
        }

        for (epoch, of_session) in &self.by_session {
            if let Some(floor) = of_session.floor.as_deref()
                && let Some(topic) = self.by_topic.with_number(Pair::new("", *epoch)).next()
                && topic < floor
            {
                return Err(format!("the search of session {epoch} would miss {topic}"));
            }
        }

        if counts.into_iter().eq(self.counts_by_session()) {
            Ok(())
        } else {
            Err("the topics of a session differ from their count".to_owned())
        }
    }
}

fn is_before(one: &(&str, Epoch), next: &(&str, Epoch)) -> bool {
    Pair::new(one.0, one.1) < Pair::new(next.0, next.1)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::scope::stored;

    fn random_pair(rng: &mut fastrand::Rng, first: usize) -> (Arc<str>, Epoch) {
        let n = first + rng.usize(0..60);
        let width = if n.is_multiple_of(97) { 1700 } else { n % 90 };
        let topic = stored(
            (n < 100).then_some("shop"),
            &format!("{n:03}{:-<width$}", ""),
        );
        (topic, [0, 1, 200, u64::MAX][rng.usize(0..4)])
    }

    #[test]
    fn changes_in_bulk_and_single_ones_agree_with_a_tree() {
        let mut rng = fastrand::Rng::with_seed(1);
        let mut map = TopicMap::default();
        let mut model = BTreeSet::new();

        for round in 0..80 {
            let first = rng.usize(0..400);
            let mut added = Vec::from_iter((0..rng.u8(..)).map(|_| random_pair(&mut rng, first)));
            if round % 5 > 0 {
                added.sort();
                added.dedup();
            }
            let borrowed = Vec::from_iter(added.iter().map(|(topic, epoch)| (&**topic, *epoch)));
            assert_eq!(
                map.extend(&borrowed),
                added.iter().any(|pair| !model.contains(pair))
            );
            model.extend(added);

            // Most changes are removals, which leave gaps with bounds of leaves inside.
            let first = rng.usize(0..400);
            for _ in 0..600 {
                let pair = random_pair(&mut rng, first);
                if rng.u8(0..10) == 0 {
                    assert_eq!(map.insert(&pair.0, pair.1), model.insert(pair));
                } else {
                    assert_eq!(map.remove(&pair.0, pair.1), model.remove(&pair));
                }
            }

            for epoch in [0, 200, 7] {
                let of_session = model.iter().filter(|pair| pair.1 == epoch);
                let expected = Vec::from_iter(of_session.map(|pair| Arc::clone(&pair.0)));
                let (first, rest) = expected.split_at(expected.len().min(3));
                assert_eq!(map.first_of_session(epoch, 3), first);
                let found = map.of_session(epoch, first.last());
                assert!(found.eq(rest.iter().map(|topic| &**topic)));
            }

            map.check().unwrap();
            assert!(
                map.iter()
                    .eq(model.iter().map(|(topic, epoch)| (&**topic, *epoch)))
            );
            let of_app = map
                .grouped("", |_| true)
                .filter(|of| app_of(&of.topic).is_some());
            assert_eq!(map.count_of(Some("shop")), of_app.count() as u64);
        }
    }

    #[test]
    fn slices_free_each_of_many_sessions_in_the_order_of_the_names() {
        let names = Vec::from_iter((0..20_000).map(|n| format!("room:{n:05}")));
        let epoch_of = |n: u64| if n.is_multiple_of(3) { 1 } else { n % 2500 };
        let pairs = Vec::from_iter(
            names
                .iter()
                .zip(0..)
                .map(|(name, n)| (&**name, epoch_of(n))),
        );
        let mut map = TopicMap::default();
        assert!(map.append(&pairs));
        map.check().unwrap();

        for epoch in [2499, 1, 0] {
            let mut freed = Vec::new();
            while let slice @ [_, ..] = &map.first_of_session(epoch, 500)[..] {
                assert!(slice.iter().all(|topic| map.remove(topic, epoch)));
                freed.extend_from_slice(slice);
            }

            let expected = pairs.iter().filter(|pair| pair.1 == epoch);
            assert!(
                freed
                    .iter()
                    .map(|name| &**name)
                    .eq(expected.map(|pair| pair.0))
            );
            map.check().unwrap();
        }
    }

    #[test]
    fn the_widest_topics_are_those_of_a_sorted_list() {
        let mut rng = fastrand::Rng::with_seed(2);
        let mut map = TopicMap::default();
        for round in 0..12 {
            for _ in 0..1500 {
                let app = [None, Some("shop"), Some("shop2")][rng.usize(..3)];
                let topic = stored(app, &format!("t{:-<40}", rng.u16(..300)));
                // The map grows in two rounds, and shrinks in the next two.
                if rng.u8(..100) < [90, 90, 10, 0][round % 4] {
                    map.insert(&topic, rng.u64(1..=5));
                } else {
                    map.remove(&topic, rng.u64(1..=5));
                }
            }
            assert_widest_are_sorted(&map);
        }
    }

    fn assert_widest_are_sorted(map: &TopicMap) {
        let is_shown = |epoch| epoch != 3;
        for prefix in ["", "t1", "x", &crate::scope::scoped("shop", "")] {
            let mut all = Vec::from_iter(map.grouped("", is_shown));
            all.retain(|of| crate::scope::has_prefix(&of.topic, prefix));
            all.sort_by_key(|of| Reverse(of.sessions.len()));

            for limit in [1, 7, 100, 1000] {
                let first = all.iter().take(limit).map(|of| Arc::clone(&of.topic));
                let widest = map.widest(prefix, limit, 4, is_shown);
                assert_eq!(widest, Vec::from_iter(first), "{prefix:?}, {limit}");
            }
        }
    }

    #[test]
    fn only_ascending_pairs_are_appended() {
        let mut map = TopicMap::default();
        assert!(map.append(&[("a", 2), ("b", 1)]));

        assert!(!map.append(&[("b", 1)]));
        assert!(!map.append(&[("c", 1), ("c", 1)]));
        assert!(!map.append(&[("d", 1), ("c", 2)]));

        assert!(map.append(&[("b", 2)]));
        assert_eq!((map.count(), map.iter().count()), (2, 3));
    }
}
