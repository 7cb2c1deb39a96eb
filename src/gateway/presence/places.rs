//! Limit of the topics whose presence a gateway shows, of which each app has a share.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use switchboard_directory::scope;
use switchboard_push::shares::{SharePermit, Shares};
use switchboard_runtime::lock::Lock;
use switchboard_runtime::random::Hashing;

type Index = Lock<HashMap<Arc<str>, Weak<TopicPlace>, Hashing>>;

/// Places of all apps.
#[derive(Debug)]
pub(super) struct TopicPlaces {
    shares: Arc<Shares>,
    by_topic: Arc<Index>,
}

/// Place of one topic. Its viewers and the subscriptions that are under way share it.
#[derive(Debug)]
pub(crate) struct TopicPlace {
    pub(super) topic: Arc<str>,
    by_topic: Arc<Index>,
    _permit: SharePermit,
}

impl TopicPlaces {
    /// Creates places of which one app may hold `share`.
    pub(super) fn new(share: usize) -> Self {
        Self {
            shares: Shares::new(share),
            by_topic: Arc::default(),
        }
    }

    /// Place of a topic. `None` if the topic has none, and its app has no room.
    pub(super) fn of(&self, topic: &Arc<str>) -> Option<Arc<TopicPlace>> {
        let mut by_topic = self.by_topic.lock();
        if let Some(place) = by_topic.get(topic).and_then(Weak::upgrade) {
            return Some(place);
        }

        let _permit = self.shares.try_take(scope::app_of(topic), 1)?;
        let place = Arc::new(TopicPlace {
            topic: Arc::clone(topic),
            by_topic: Arc::clone(&self.by_topic),
            _permit,
        });
        by_topic.insert(Arc::clone(topic), Arc::downgrade(&place));
        Some(place)
    }
}

impl Drop for TopicPlace {
    fn drop(&mut self) {
        let mut by_topic = self.by_topic.lock();
        // The topic may have a new place by now.
        if by_topic
            .get(&self.topic)
            .is_some_and(|place| place.strong_count() == 0)
        {
            by_topic.remove(&self.topic);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_has_one_place_in_the_share_of_its_app() {
        let places = TopicPlaces::new(2);
        let of = |app, topic| places.of(&scope::scoped(app, topic));

        let held = [of("shop", "a"), of("shop", "a"), of("shop", "b")];
        assert!(held.iter().all(Option::is_some));
        assert!(of("shop", "c").is_none());
        assert!(of("blog", "c").is_some());

        drop(held);
        assert!(of("shop", "c").is_some());
        assert!(places.by_topic.lock().is_empty());
    }
}
