//! Members of presence channels.
//!
//! A user is a member while any session has joined one of the user's memberships. Unlike a topic, a
//! membership outlives its session until the log removes it, so that the client can reconnect
//! elsewhere unnoticed. The log alone decides, so all gateways see the same arrivals and
//! departures.

use std::sync::Arc;

use crate::apps::Movement;
use crate::ids::Epoch;
use crate::limits::OP_TOPICS_MAX;
use crate::outcome::Event;
use crate::scope::Membership;
use crate::state::Directory;
use crate::topic_map::{Topic, TopicMap};

/// Memberships with their sessions, live or ended. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Members(pub(crate) TopicMap);

impl Members {
    /// Adds the topic of a membership to a session. Returns whether the session lacked it.
    pub fn insert(&mut self, topic: &Arc<str>, epoch: Epoch) -> bool {
        self.0.insert(topic, epoch)
    }

    /// Adds memberships like [`TopicMap::extend`]. Returns whether any of them is new.
    pub fn extend(&mut self, topics: &[(&str, Epoch)]) -> bool {
        self.0.extend(topics)
    }

    /// Removes the topic of a membership from a session. Returns whether the session had it.
    pub fn remove(&mut self, topic: &Arc<str>, epoch: Epoch) -> bool {
        self.0.remove(topic, epoch)
    }

    /// Whether the user is a member of the channel, with any `info`.
    pub fn contains(&self, member: &Membership<'_>) -> bool {
        let prefix = Membership::prefix(&[member.app, member.channel, member.user]);
        self.with_prefix(prefix).next().is_some()
    }

    /// Members of a channel ordered by user, each once.
    pub fn of_channel<'a>(
        &'a self,
        app: &str,
        channel: &str,
    ) -> impl Iterator<Item = Membership<'a>> + use<'a> {
        let mut last = None;
        let all = self.with_prefix(Membership::prefix(&[app, channel]));
        all.filter(move |member| last.replace(member.user) != Some(member.user))
    }

    /// All pairs of topic and session, ordered by topic. The first call after a change copies them.
    pub fn pairs(&self) -> impl Iterator<Item = &(Arc<str>, Epoch)> {
        self.0.unpacked().iter()
    }

    /// Topics of the memberships in a channel, each with its sessions.
    pub fn topics_of_channel(
        &self,
        app: &str,
        channel: &str,
    ) -> impl Iterator<Item = Topic> + use<'_> {
        let prefix = Membership::prefix(&[app, channel]);
        self.0
            .grouped(&prefix, |_| true)
            .take_while(move |of| of.topic.starts_with(&prefix))
    }

    fn with_prefix(&self, prefix: String) -> impl Iterator<Item = Membership<'_>> {
        let pairs = self
            .0
            .from(&prefix)
            .take_while(move |(topic, _)| topic.starts_with(&prefix));
        pairs.filter_map(|(topic, _)| Membership::of(topic))
    }

    /// Topics of the memberships that a session has in an app.
    fn of_session(&self, epoch: Epoch, app: &str, limit: usize) -> Vec<Arc<str>> {
        let prefix: Arc<str> = Membership::prefix(&[app]).into();
        let topics = self
            .0
            .of_session(epoch, Some(&prefix))
            .take_while(|topic| topic.starts_with(&*prefix));
        topics.take(limit).map(Arc::from).collect()
    }

    /// Apps in which a session has memberships.
    fn apps_of(&self, epoch: Epoch) -> impl Iterator<Item = Arc<str>> {
        let first_after = move |after: Option<&Arc<str>>| {
            let topic = self.0.of_session(epoch, after).next()?;
            Some(Arc::<str>::from(Membership::of(topic)?.app))
        };

        // A space sorts behind the separator, and before every character of an id.
        let behind = |app: &str| Arc::from(format!("{}{app} ", Membership::prefix(&[])));
        std::iter::successors(first_after(None), move |app| {
            first_after(Some(&behind(app)))
        })
    }
}

impl Directory {
    /// Members of all presence channels.
    pub fn members(&self) -> &Members {
        &self.members
    }

    /// Ended sessions that still have members, each with the app of these.
    pub fn absent_members(&self) -> impl Iterator<Item = (Epoch, Arc<str>)> {
        let ended = self
            .members
            .0
            .epochs()
            .filter(|epoch| !self.sessions.contains_key(epoch));
        ended.flat_map(|epoch| self.members.apps_of(epoch).map(move |app| (epoch, app)))
    }

    /// Removes a slice of the memberships of an ended session. Returns whether it had any.
    pub(crate) fn drop_members(
        &mut self,
        app: &str,
        epoch: Epoch,
        events: &mut Vec<Event>,
    ) -> bool {
        if self.sessions.contains_key(&epoch) {
            return false;
        }

        let topics = self.members.of_session(epoch, app, OP_TOPICS_MAX);
        for topic in &topics {
            self.move_topic(topic, epoch, Movement::Expiry);
            events.push(Event::TopicLeft {
                topic: Arc::clone(topic),
                epoch,
                gateway: Arc::default(),
            });
        }
        !topics.is_empty()
    }
}
