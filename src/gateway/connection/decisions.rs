//! Decisions about the topics of one client, beside the rights of its token. Pure state.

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
pub(super) struct Decisions(Option<Box<TopicDecisions>>);

impl Decisions {
    pub(super) fn all(&self) -> TopicDecisions {
        self.0.as_deref().cloned().unwrap_or_default()
    }

    pub(super) fn of(&self, topic: &str) -> Option<TopicDecision> {
        self.0.as_ref()?.get(topic).copied()
    }

    /// Replaces the decision about a topic. Beyond `max` decisions, one that keeps no subscription
    /// of a service makes room.
    pub(super) fn set(&mut self, topic: &Arc<str>, decision: Option<TopicDecision>, max: usize) {
        let Some(decision) = decision else {
            if let Some(all) = &mut self.0
                && all.remove(topic).is_some()
                && all.is_empty()
            {
                self.0 = None;
            }
            return;
        };

        let all = self.0.get_or_insert_default();
        if all.len() >= max && !all.contains_key(topic) {
            let spare = all
                .iter()
                .find(|(_, decision)| **decision != TopicDecision::Subscribed);
            let Some(spare) = spare.map(|(topic, _)| Arc::clone(topic)) else {
                return;
            };
            all.remove(&spare);
        }

        all.insert(Arc::clone(topic), decision);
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
