//! Sessions of topics, in a view that may not hold them.
//!
//! A view asks a node for a topic that it lacks. If no node answers, every session counts as one of
//! the topic. Each gateway knows its own subscribers, so pushes and counts go on without a
//! majority.

use std::sync::Arc;

use switchboard_directory::{Epoch, Revision, Session, scope};

use super::{AtRevision, View};

/// Live sessions, ordered by epoch.
pub type Sessions = Vec<(Epoch, Arc<Session>)>;

/// Sessions that may have subscribers of a topic.
#[derive(Debug, Clone, Default)]
pub struct TopicSessions {
    /// All sessions with subscribers, and others unless the list is exact.
    pub sessions: Sessions,
    /// Revision of the list.
    pub revision: Revision,
    /// Whether each of the sessions has joined the topic.
    pub is_exact: bool,
}

/// Future need of a topic, which decides whether a partial replica goes on to hold it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need {
    /// The topic is used, as by a push.
    Recurring,
    /// The topic is only checked, as for a new subscriber.
    Once,
}

impl TopicSessions {
    /// Sessions of a topic from memory, without a lookup.
    pub fn now(view: &dyn View, topic: &Arc<str>) -> Self {
        view.subscribed(topic)
            .map_or_else(|| Self::all(view, topic), Self::exact)
    }

    /// Sessions of a topic.
    pub async fn find(view: &dyn View, topic: &Arc<str>) -> Self {
        Self::find_all(view, [topic], Need::Recurring)
            .await
            .swap_remove(0)
    }

    /// Sessions of each topic, in order.
    pub async fn find_all<'a>(
        view: &dyn View,
        topics: impl IntoIterator<Item = &'a Arc<str>>,
        need: Need,
    ) -> Vec<Self> {
        let mut all = Vec::new();
        let mut places = Vec::new();
        let mut missing = Vec::new();
        for topic in topics {
            let held = view.subscribed(topic);
            if held.is_none() {
                places.push(all.len());
                missing.push(Arc::clone(topic));
            }
            all.push(held.map(Self::exact).unwrap_or_default());
        }

        if !missing.is_empty() {
            let mut found = view
                .look_up_topics(&missing, need)
                .await
                .unwrap_or_default()
                .into_iter();
            for (place, topic) in places.into_iter().zip(&missing) {
                all[place] = found
                    .next()
                    .map_or_else(|| Self::now(view, topic), Self::exact);
            }
        }
        all
    }

    fn exact(found: AtRevision<Sessions>) -> Self {
        Self {
            sessions: found.value,
            revision: found.revision,
            is_exact: true,
        }
    }

    fn all(view: &dyn View, topic: &str) -> Self {
        let AtRevision { value, revision } = view.sessions();
        let serving = value
            .into_iter()
            .filter(|live| live.session.serves(scope::app_of(topic)));
        Self {
            sessions: serving.map(|live| (live.epoch, live.session)).collect(),
            revision,
            is_exact: false,
        }
    }
}
