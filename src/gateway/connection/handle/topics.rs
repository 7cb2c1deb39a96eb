//! Rights of a client to topics: those of its token, and decisions about single topics.

use std::sync::Arc;

use switchboard_directory::scope;
use switchboard_wire::peer::{TopicDecision, TopicDecisions};

use super::Handle;
use crate::connection::decisions;

impl Handle {
    /// Whether the client may subscribe to the topic with this stored name.
    pub(crate) fn may_subscribe(&self, topic: &str) -> bool {
        self.permissions.may_subscribe(scope::bare(topic))
            || matches!(
                self.decision(topic),
                Some(TopicDecision::Subscribed | TopicDecision::Authorized)
            )
    }

    /// Whether the client may see the other subscribers of the topic with this stored name.
    pub(crate) fn may_see(&self, topic: &str) -> bool {
        self.permissions.may_see(scope::bare(topic)) || self.outbox().decisions.is_visible(topic)
    }

    /// Whether the client may show a status: it takes part in the presence of some topic.
    pub(crate) fn may_set_status(&self) -> bool {
        self.permissions.has_presence() || self.outbox().decisions.visible().next().is_some()
    }

    /// Topics for which a further token or the authorization service has allowed presence.
    pub(crate) fn authorized_presence(&self) -> Vec<Arc<str>> {
        self.outbox().decisions.visible().cloned().collect()
    }

    /// Allows presence in topics that have a decision, for as long as that lasts.
    pub(crate) fn authorize_presence(&self, topics: &[Arc<str>]) {
        let mut outbox = self.outbox();
        for topic in topics {
            outbox.decisions.make_visible(topic);
        }
    }

    pub(crate) fn decision(&self, topic: &str) -> Option<TopicDecision> {
        self.outbox().decisions.of(topic)
    }

    pub(crate) fn decisions(&self) -> TopicDecisions {
        self.outbox().decisions.all()
    }

    /// Decisions in the form in which they follow a client that resumes. Read the topics first: a
    /// connection loses them only after its replay buffer has ended or got a gap.
    pub(crate) fn decisions_for_next_gateway(&self) -> TopicDecisions {
        let outbox = self.outbox();
        let may_have_lost_topics = !outbox.may_resume() || outbox.has_gap();
        decisions::for_next_gateway(
            outbox.decisions.all(),
            outbox.has_unknown_topics || may_have_lost_topics,
        )
    }

    /// Replaces the decisions about topics. Returns `false` if the client has gone on without them.
    /// Only clients of our protocol keep decisions, because only they resume.
    pub(crate) fn decide(&self, topics: &[Arc<str>], decision: Option<TopicDecision>) -> bool {
        let mut outbox = self.outbox();
        if self.kind.can().hear_of_topics {
            // As many as the client can have topics, and as many that it has lost.
            let decisions_max = 2 * self.subscriptions_max();
            for topic in topics {
                outbox.decisions.set(topic, decision, decisions_max);
            }
        }

        outbox.may_resume()
    }
}
