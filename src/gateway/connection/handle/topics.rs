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
