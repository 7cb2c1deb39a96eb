//! Decisions about the topics of one client, beside the rights of its token. Pure state.

use std::collections::BTreeSet;
use std::sync::Arc;

use switchboard_wire::peer::{TopicDecision, TopicDecisions};

/// Name that no topic has. Between gateways, a decision about it says that the connection knows all
/// topics of its client.
const ALL_TOPICS_KNOWN: &str = "";

/// Form of decisions for the next gateway of a client.
pub(super) fn for_next_gateway(
    mut decisions: TopicDecisions,
    has_unknown_topics: bool,
) -> TopicDecisions {
    decisions.remove(ALL_TOPICS_KNOWN);
    if !has_unknown_topics {
        decisions.insert(ALL_TOPICS_KNOWN.into(), TopicDecision::Authorized);
    }
    decisions
}

/// Reverses [`for_next_gateway`], and returns whether the client may have had unknown topics.
pub(crate) fn take_unknown_topics(decisions: &mut TopicDecisions) -> bool {
    decisions.remove(ALL_TOPICS_KNOWN).is_none()
}

/// Decisions of one client. Boxed, because most clients have none.
#[derive(Debug, Default)]
pub(super) struct Decisions(Option<Box<Decided>>);

#[derive(Debug, Default)]
struct Decided {
    topics: TopicDecisions,
    /// Those of the topics whose subscribers the client may see, whatever its token says.
    visible: BTreeSet<Arc<str>>,
}

impl Decisions {
    pub(super) fn all(&self) -> TopicDecisions {
        self.0
            .as_ref()
            .map(|all| all.topics.clone())
            .unwrap_or_default()
    }

    pub(super) fn of(&self, topic: &str) -> Option<TopicDecision> {
        self.0.as_ref()?.topics.get(topic).copied()
    }

    pub(super) fn visible(&self) -> impl Iterator<Item = &Arc<str>> {
        self.0.iter().flat_map(|all| &all.visible)
    }

    pub(super) fn is_visible(&self, topic: &str) -> bool {
        self.0
            .as_ref()
            .is_some_and(|all| all.visible.contains(topic))
    }

    /// Adds presence to the decision that allows a topic.
    pub(super) fn make_visible(&mut self, topic: &Arc<str>) {
        if let Some(all) = &mut self.0
            && all
                .topics
                .get(topic)
                .is_some_and(|decision| *decision != TopicDecision::Unsubscribed)
        {
            all.visible.insert(Arc::clone(topic));
        }
    }

    /// Replaces the decision about a topic. Beyond `max` decisions, one that keeps no subscription
    /// of a service makes room.
    pub(super) fn set(&mut self, topic: &Arc<str>, decision: Option<TopicDecision>, max: usize) {
        let Some(decision) = decision else {
            if let Some(all) = &mut self.0 {
                all.remove(topic);
            }
            self.0.take_if(|all| all.topics.is_empty());
            return;
        };

        let all = self.0.get_or_insert_default();
        if all.topics.len() >= max && !all.topics.contains_key(topic) {
            let spare = all
                .topics
                .iter()
                .find(|(_, decision)| **decision != TopicDecision::Subscribed);
            let Some(spare) = spare.map(|(topic, _)| Arc::clone(topic)) else {
                return;
            };
            all.remove(&spare);
        }

        if decision == TopicDecision::Unsubscribed {
            all.visible.remove(topic);
        }
        all.topics.insert(Arc::clone(topic), decision);
    }
}

impl Decided {
    fn remove(&mut self, topic: &str) {
        self.topics.remove(topic);
        self.visible.remove(topic);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decisions_are_limited_and_subscriptions_of_services_stay() {
        let mut decisions = Decisions::default();
        decisions.set(&"a".into(), Some(TopicDecision::Subscribed), 4);
        for n in 0..300 {
            decisions.set(
                &format!("b{n}").into(),
                Some(TopicDecision::Unsubscribed),
                4,
            );
        }
        let latest = (
            decisions.of("a"),
            decisions.of("b299"),
            decisions.all().len(),
        );
        assert_eq!(
            latest,
            (
                Some(TopicDecision::Subscribed),
                Some(TopicDecision::Unsubscribed),
                4
            )
        );
        for topic in decisions.all().keys() {
            decisions.set(topic, None, 4);
        }
        assert!(decisions.0.is_none());
    }
}
