//! Members of presence channels.
//!
//! A user is a member while any session has joined one of the user's memberships. Unlike a topic, a
//! membership outlives its session until the log removes it, so that the client can reconnect
//! elsewhere unnoticed. The log alone decides, so all gateways see the same arrivals and
//! departures.

use std::sync::Arc;

use imbl::OrdMap;

use crate::apps::Movement;
use crate::ids::Epoch;
use crate::limits::OP_TOPICS_MAX;
use crate::name_set::{NameSet, Pair};
use crate::outcome::Event;
use crate::scope::Membership;
use crate::state::Directory;
use crate::topic_map::{Topic, TopicMap};

/// Memberships with their sessions, live or ended. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Members {
    pub(crate) pairs: TopicMap,
    /// Topics of each session that has some, all with the number 0. The leader looks the apps of
    /// all ended sessions up after each departure, which is too often for a search in `pairs`.
    by_session: OrdMap<Epoch, NameSet>,
}

impl Members {
    /// Adds the topic of a membership to a session. Returns whether the session lacked it.
    pub fn insert(&mut self, topic: &Arc<str>, epoch: Epoch) -> bool {
        let is_new = self.pairs.insert(topic, epoch);
        if is_new {
            self.session_mut(epoch).insert(Pair::new(topic, 0));
        }
        is_new
    }

    /// Adds memberships like [`TopicMap::extend`]. Returns whether any of them is new.
    pub fn extend(&mut self, topics: &[(&str, Epoch)]) -> bool {
        self.extend_sessions(topics);
        self.pairs.extend(topics)
    }

    /// Adds memberships like [`TopicMap::append`].
    pub(crate) fn append(&mut self, topics: &[(&str, Epoch)]) -> bool {
        let is_in_order = self.pairs.append(topics);
        if is_in_order {
            self.extend_sessions(topics);
        }
        is_in_order
    }

    fn extend_sessions(&mut self, topics: &[(&str, Epoch)]) {
        let mut mirrored = Vec::from_iter(topics.iter().map(|(topic, epoch)| (*epoch, *topic)));
        mirrored.sort_unstable();
        mirrored.dedup();

        for of_session in mirrored.chunk_by(|one, next| one.0 == next.0) {
            let names = Vec::from_iter(of_session.iter().map(|(_, topic)| Pair::new(topic, 0)));
            self.session_mut(of_session[0].0).extend(&names);
        }
    }

    fn session_mut(&mut self, epoch: Epoch) -> &mut NameSet {
        self.by_session.entry(epoch).or_default()
    }

    /// Removes the topic of a membership from a session. Returns whether the session had it.
    pub fn remove(&mut self, topic: &Arc<str>, epoch: Epoch) -> bool {
        if !self.pairs.remove(topic, epoch) {
            return false;
        }

        let of_session = self.session_mut(epoch);
        of_session.remove(Pair::new(topic, 0));
        if of_session.len() == 0 {
            self.by_session.remove(&epoch);
        }
        true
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

    /// All pairs of topic and session, ordered by topic.
    pub fn pairs(&self) -> impl Iterator<Item = (&str, Epoch)> {
        self.pairs.iter()
    }

    /// Topics of the memberships in a channel, each with its sessions.
    pub fn topics_of_channel(
        &self,
        app: &str,
        channel: &str,
    ) -> impl Iterator<Item = Topic> + use<'_> {
        let prefix = Membership::prefix(&[app, channel]);
        self.pairs
            .grouped(&prefix, |_| true)
            .take_while(move |of| of.topic.starts_with(&prefix))
    }

    fn with_prefix(&self, prefix: String) -> impl Iterator<Item = Membership<'_>> {
        let pairs = self
            .pairs
            .from(&prefix)
            .take_while(move |(topic, _)| topic.starts_with(&prefix));
        pairs.filter_map(|(topic, _)| Membership::of(topic))
    }

    /// Topics of the memberships that a session has in an app.
    fn of_session(&self, epoch: Epoch, app: &str, limit: usize) -> Vec<Arc<str>> {
        let prefix = Membership::prefix(&[app]);
        let topics = self
            .of_session_from(epoch, &prefix)
            .take_while(|topic| topic.starts_with(&prefix));
        topics.take(limit).map(Arc::from).collect()
    }

    /// Topics of the memberships of a session in order, from this name on.
    fn of_session_from(&self, epoch: Epoch, first: &str) -> impl Iterator<Item = &str> + use<'_> {
        let topics = self.by_session.get(&epoch);
        let later = topics.map(|topics| topics.from(Pair::new(first, 0)));
        later.into_iter().flatten().map(Pair::name)
    }

    /// Apps in which a session has memberships.
    fn apps_of(&self, epoch: Epoch) -> impl Iterator<Item = Arc<str>> {
        let first_from = move |first: &str| {
            let topic = self.of_session_from(epoch, first).next()?;
            Some(Arc::<str>::from(Membership::of(topic)?.app))
        };

        // A space sorts behind the separator, and before every character of an id.
        let behind = |app: &str| format!("{}{app} ", Membership::prefix(&[]));
        std::iter::successors(first_from(""), move |app| first_from(&behind(app)))
    }

    /// Estimated memory, in bytes.
    pub(crate) fn state_bytes(&self) -> u64 {
        let by_session: usize = self.by_session.values().map(NameSet::state_bytes).sum();
        self.pairs.state_bytes() + by_session as u64
    }

    /// Checks that both indexes agree.
    pub(crate) fn check(&self) -> Result<(), String> {
        self.pairs.check()?;

        let mut mirrored = Vec::new();
        for (epoch, topics) in &self.by_session {
            topics.check()?;
            mirrored.extend(topics.from(Pair::FIRST).map(|pair| (pair.name(), *epoch)));
        }
        mirrored.sort_unstable();

        if mirrored.into_iter().eq(self.pairs.iter()) {
            Ok(())
        } else {
            Err("the memberships differ from those of the sessions".to_owned())
        }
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
            .pairs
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
