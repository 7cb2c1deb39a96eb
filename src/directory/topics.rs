//! Topics and the sessions that have subscribers of them. Only the gateways know the subscribers.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use super::apps::Movement;
use super::batch::BatchContext;
use super::command::FORM_6;
use super::ids::Epoch;
use super::limits::{OP_TOPICS_MAX, SESSION_TOPICS_MAX, is_name};
use super::outcome::{Event, Invalid, OpRefused};
use super::scope::{app_of, is_app_topic};
use super::state::Directory;

/// Pairs of topic and session, indexed from both sides. The pairs of ended sessions stay until they
/// are reclaimed.
#[derive(Debug, Clone, Default)]
pub(super) struct Topics {
    by_topic: OrdSet<(Arc<str>, Epoch)>,
    by_session: OrdSet<(Epoch, Arc<str>)>,
    /// Number of distinct topics.
    count: u64,
    /// Number of distinct topics of each app but the default one.
    app_counts: OrdMap<Arc<str>, u64>,
}

impl Topics {
    pub(super) fn insert(&mut self, topic: &Arc<str>, epoch: Epoch) -> bool {
        let added = self.by_session.insert((epoch, Arc::clone(topic))).is_none();
        if added {
            let is_new = self.sessions(topic).next().is_none();
            self.count += u64::from(is_new);
            if is_new && let Some(app) = app_of(topic) {
                *self.app_counts.entry(app.into()).or_default() += 1;
            }
            self.by_topic.insert((Arc::clone(topic), epoch));
        }
        added
    }

    pub(super) fn remove(&mut self, topic: &Arc<str>, epoch: Epoch) -> bool {
        let removed = self.by_session.remove(&(epoch, Arc::clone(topic))).is_some();
        if removed {
            self.by_topic.remove(&(Arc::clone(topic), epoch));
            let was_last = self.sessions(topic).next().is_none();
            self.count -= u64::from(was_last);
            if was_last && let Some(app) = app_of(topic) {
                self.app_counts[app] -= 1;
                if self.app_counts[app] == 0 {
                    self.app_counts.remove(app);
                }
            }
        }
        removed
    }

    /// Epochs of the sessions of a topic, in order.
    pub(super) fn sessions(&self, topic: &Arc<str>) -> impl Iterator<Item = Epoch> {
        self.by_topic.range((Arc::clone(topic), 0)..=(Arc::clone(topic), Epoch::MAX)).map(|(_, epoch)| *epoch)
    }

    /// Topics of a session in order, starting after the topic `after`.
    pub(super) fn of_session(&self, epoch: Epoch, after: Option<&Arc<str>>) -> impl Iterator<Item = &Arc<str>> {
        let from = (epoch, after.cloned().unwrap_or_default());
        self.by_session
            .range(from..)
            .take_while(move |(of, _)| *of == epoch)
            .map(|(_, topic)| topic)
            .skip_while(move |topic| after == Some(topic))
    }

    /// Pairs ordered by topic and then by session, starting with this topic.
    pub(super) fn from(&self, topic: Arc<str>) -> impl Iterator<Item = &(Arc<str>, Epoch)> {
        self.by_topic.range((topic, 0)..)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &(Arc<str>, Epoch)> {
        self.by_topic.iter()
    }

    /// Sessions with topics, in order.
    pub(super) fn epochs(&self) -> impl Iterator<Item = Epoch> {
        let first_from = |epoch| self.by_session.get_next(&(epoch, Arc::default())).map(|(epoch, _)| *epoch);
        std::iter::successors(first_from(0), move |epoch| first_from(epoch.checked_add(1)?))
    }

    /// Last pair in the order of topics.
    pub(super) fn last(&self) -> Option<&(Arc<str>, Epoch)> {
        self.by_topic.get_max()
    }

    /// Number of pairs.
    pub(super) fn len(&self) -> usize {
        self.by_topic.len()
    }

    /// Number of distinct topics.
    pub(super) fn count(&self) -> u64 {
        self.count
    }

    /// Checks that both indexes and the count agree.
    pub(super) fn check(&self) -> Result<(), String> {
        let mirrored =
            self.by_topic.iter().all(|(topic, epoch)| self.by_session.contains(&(*epoch, Arc::clone(topic))));
        let mut topics: Vec<_> = self.by_topic.iter().map(|(topic, _)| topic).collect();
        topics.dedup();
        if topics.len() as u64 != self.count {
            return Err(format!("there are {} topics, and {} are counted", topics.len(), self.count));
        }
        if mirrored && self.by_topic.len() == self.by_session.len() {
            return Ok(());
        }
        Err(format!("topics and sessions differ: {} and {} pairs", self.by_topic.len(), self.by_session.len()))
    }
}

impl Directory {
    /// Like [`Self::topic_count`], for an app, or with `None` for the default app.
    pub fn topic_count_of(&self, app: Option<&str>) -> u64 {
        let Topics { count, app_counts, .. } = &self.topics;
        match app {
            Some(app) => app_counts.get(app).copied().unwrap_or(0),
            None => count - app_counts.values().sum::<u64>(),
        }
    }

    /// Records that the session of a batch has subscribers of these topics. Returns the number of
    /// topics that are new to the session.
    pub(super) fn join(&mut self, work: &mut BatchContext<'_>, topics: &[Arc<str>]) -> Result<u32, OpRefused> {
        check(topics, self.form()).map_err(OpRefused::Invalid)?;
        if work.topics + topics.len() as u64 > SESSION_TOPICS_MAX {
            return Err(OpRefused::TopicLimit);
        }
        let epoch = work.epoch;
        let joined = topics.iter().filter(|topic| self.move_topic(topic, epoch, Movement::Arrival));
        let changed = work.tell_topics(joined, |topic, epoch, gateway| Event::TopicJoined { topic, epoch, gateway });
        work.topics += u64::from(changed);
        Ok(changed)
    }

    /// Records that the session has no more subscribers of these topics. Returns the number of
    /// topics that it had joined.
    pub(super) fn leave(&mut self, work: &mut BatchContext<'_>, topics: &[Arc<str>]) -> Result<u32, OpRefused> {
        check(topics, self.form()).map_err(OpRefused::Invalid)?;
        let epoch = work.epoch;
        let left = topics.iter().filter(|topic| self.move_topic(topic, epoch, Movement::Departure));
        let changed = work.tell_topics(left, |topic, epoch, gateway| Event::TopicLeft { topic, epoch, gateway });
        work.topics -= u64::from(changed);
        Ok(changed)
    }
}

impl BatchContext<'_> {
    /// Adds an event for each changed topic, and returns their number.
    fn tell_topics<'a>(
        &mut self,
        changed: impl Iterator<Item = &'a Arc<str>>,
        event: fn(Arc<str>, Epoch, Arc<str>) -> Event,
    ) -> u32 {
        let mut count = 0;
        for topic in changed {
            count += 1;
            self.events.push(event(Arc::clone(topic), self.epoch, Arc::clone(&self.gateway)));
        }
        count
    }
}

fn check(topics: &[Arc<str>], form: u8) -> Result<(), Invalid> {
    if topics.len() > OP_TOPICS_MAX {
        return Err(Invalid::TooManyTopics);
    }
    if topics.iter().all(|topic| is_name(topic) || (form >= FORM_6 && is_app_topic(topic))) {
        Ok(())
    } else {
        Err(Invalid::Topic)
    }
}
