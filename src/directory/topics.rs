//! Topics and the sessions that have subscribers of them. Only the gateways know the subscribers.

use std::sync::Arc;

use super::apps::Movement;
use super::batch::BatchContext;
use super::command::FORMAT_6;
use super::limits::{OP_TOPICS_MAX, SESSION_TOPICS_MAX, is_name};
use super::outcome::{Event, Invalid, OpRefused};
use super::scope::{self, Membership, is_app_topic};
use super::state::Directory;
use super::topic_map::Topic;

impl Directory {
    /// Like [`Self::topic_count`], for an app, or with `None` for the default app.
    pub fn topic_count_of(&self, app: Option<&str>) -> u64 {
        self.topics.count_of(app)
    }

    /// Memberships in one topic and then that topic, each with its sessions.
    pub fn topic_and_members(&self, topic: &Arc<str>) -> impl Iterator<Item = Topic> {
        let (app, channel) = scope::split(topic);
        let members = app
            .into_iter()
            .flat_map(|app| self.members.topics_of_channel(app, channel));
        let own = Topic {
            topic: Arc::clone(topic),
            sessions: self.sessions_of(topic),
        };

        members.chain(Some(own).filter(|own| !own.sessions.is_empty()))
    }

    /// Records that the session of a batch has subscribers of these topics. Returns the number of
    /// topics that are new to the session.
    pub(super) fn join(
        &mut self,
        context: &mut BatchContext<'_>,
        topics: &[Arc<str>],
    ) -> Result<u32, OpRefused> {
        self.check_topics(topics).map_err(OpRefused::Invalid)?;
        if !self.may_join(context.topics, topics) {
            return Err(OpRefused::TopicLimit);
        }

        let mut changed = 0;
        for topic in topics {
            if let Some(member) = self.rule_membership(topic) {
                changed += u32::from(self.join_member(&member, context.epoch));
            } else if self.move_topic(topic, context.epoch, Movement::Arrival) {
                context.topics += 1;
                changed += 1;
                context.events.push(Event::TopicJoined {
                    topic: Arc::clone(topic),
                    epoch: context.epoch,
                    gateway: Arc::clone(&context.gateway),
                });
            }
        }

        Ok(changed)
    }

    /// Records that the session has no more subscribers of these topics. Returns the number of
    /// topics that it had joined.
    pub(super) fn leave(
        &mut self,
        context: &mut BatchContext<'_>,
        topics: &[Arc<str>],
    ) -> Result<u32, OpRefused> {
        self.check_topics(topics).map_err(OpRefused::Invalid)?;

        let mut changed = 0;
        for topic in topics {
            if let Some(member) = self.rule_membership(topic) {
                changed += u32::from(self.leave_member(&member, context.epoch));
            } else if self.move_topic(topic, context.epoch, Movement::Departure) {
                context.topics -= 1;
                changed += 1;
                context.events.push(Event::TopicLeft {
                    topic: Arc::clone(topic),
                    epoch: context.epoch,
                    gateway: Arc::clone(&context.gateway),
                });
            }
        }

        Ok(changed)
    }

    fn check_topics(&self, topics: &[Arc<str>]) -> Result<(), Invalid> {
        if topics.len() > OP_TOPICS_MAX {
            return Err(Invalid::TooManyTopics);
        }

        if topics.iter().all(|topic| self.is_topic(topic)) {
            Ok(())
        } else {
            Err(Invalid::Topic)
        }
    }

    /// Whether a name is a valid topic or membership in this state.
    fn is_topic(&self, name: &str) -> bool {
        if self.is_rule_membership(name) {
            return Membership::of(name).is_some_and(|member| {
                member.is_of_rule() && scope::is_member(member.app, member.channel, member.user)
            });
        }
        is_name(name) || (self.format() >= FORMAT_6 && is_app_topic(name))
    }

    /// Whether a session with `held` topics may join these. Memberships of rules count for their
    /// app, and not for the session.
    fn may_join(&self, held: u64, names: &[Arc<str>]) -> bool {
        let topics = names
            .iter()
            .filter(|name| !self.is_rule_membership(name))
            .count();
        held + topics as u64 <= SESSION_TOPICS_MAX
            && (topics == names.len() || self.has_room_for_members(names))
    }
}
