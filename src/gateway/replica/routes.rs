//! Sessions that have subscribers of a topic: the gateways that get its messages.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use switchboard_directory::Epoch;
use switchboard_runtime::random::Hashing;

/// Sessions by topic, for readers. Some of them may have ended.
#[derive(Debug, Default)]
pub(super) struct TopicSessions(papaya::HashMap<Arc<str>, Arc<[Epoch]>, Hashing>);

impl TopicSessions {
    /// Sessions with subscribers of a topic, ordered by epoch.
    pub(super) fn sessions(&self, topic: &str) -> Arc<[Epoch]> {
        self.0.pin().get(topic).cloned().unwrap_or_default()
    }

    /// Topics with this prefix and a session that `is_live` accepts, in no order.
    pub(super) fn names(&self, prefix: &str, is_live: impl Fn(Epoch) -> bool) -> Vec<Arc<str>> {
        let topics = self.0.pin();
        let wanted =
            topics.iter().filter(|(name, epochs)| name.starts_with(prefix) && epochs.iter().copied().any(&is_live));
        wanted.map(|(name, _)| Arc::clone(name)).collect()
    }

    fn change(&self, topic: &Arc<str>, change: impl FnOnce(&mut Vec<Epoch>)) {
        let topics = self.0.pin();
        let mut epochs = topics.get(topic).map_or_else(Vec::new, |epochs| epochs.to_vec());
        change(&mut epochs);
        if epochs.is_empty() {
            topics.remove(topic);
        } else {
            topics.insert(Arc::clone(topic), epochs.into());
        }
    }
}

/// Topics by session, for the writer, which has to find the topics of an ended session.
#[derive(Debug, Default)]
pub(super) struct SessionTopics(HashMap<Epoch, HashSet<Arc<str>, Hashing>, Hashing>);

impl SessionTopics {
    pub(super) fn join(&mut self, by_topic: &TopicSessions, topic: &Arc<str>, epoch: Epoch) {
        if self.0.entry(epoch).or_default().insert(Arc::clone(topic)) {
            by_topic.change(topic, |epochs| {
                if let Err(place) = epochs.binary_search(&epoch) {
                    epochs.insert(place, epoch);
                }
            });
        }
    }

    pub(super) fn leave(&mut self, by_topic: &TopicSessions, topic: &Arc<str>, epoch: Epoch) {
        if self.0.get_mut(&epoch).is_some_and(|topics| topics.remove(topic)) {
            by_topic.change(topic, |epochs| epochs.retain(|other| *other != epoch));
        }
    }

    /// Frees at most `limit` topics of an ended session. Returns whether there are more.
    pub(super) fn reclaim(&mut self, by_topic: &TopicSessions, epoch: Epoch, limit: usize) -> bool {
        let Some(topics) = self.0.get(&epoch) else { return false };
        let slice: Vec<_> = topics.iter().take(limit).cloned().collect();
        for topic in &slice {
            self.leave(by_topic, topic, epoch);
        }
        let left = self.0.get(&epoch).is_some_and(|topics| !topics.is_empty());
        if !left {
            self.0.remove(&epoch);
        }
        left
    }
}
