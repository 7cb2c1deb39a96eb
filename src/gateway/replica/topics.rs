//! Topics in a replica: their sessions, and the members of those that are presence channels.

use std::sync::Arc;

use switchboard_directory::scope::{self, Membership};
use switchboard_directory::{Epoch, Members, Topic, TopicMap};

/// First membership of a user in a channel, or the end of the last one.
#[derive(Debug)]
pub(crate) struct MemberChange {
    pub(crate) topic: Arc<str>,
    pub(crate) is_added: bool,
}

/// Sessions and members of topics. Some of the sessions may have ended.
#[derive(Debug, Default)]
pub(super) struct HeldTopics {
    pub(super) sessions: TopicMap,
    pub(super) members: Members,
    /// Changes of members since they were last taken; `None` while the memberships are the same.
    pub(super) changes: Option<Vec<MemberChange>>,
}

impl HeldTopics {
    /// Records that a session has joined or left a topic or a membership.
    pub(super) fn apply(&mut self, topic: &Arc<str>, epoch: Epoch, is_added: bool) {
        let member = Membership::of(topic);
        let is_member = |held: &Self| member.is_some_and(|member| held.members.contains(&member));
        let was_member = is_member(self);

        self.set(topic, epoch, is_added);
        if is_member(self) != was_member {
            self.changes.get_or_insert_default().push(MemberChange {
                topic: Arc::clone(topic),
                is_added,
            });
        }
    }

    /// Adds topics and memberships of a snapshot, a page or a lookup. No member arrives by that.
    pub(super) fn load(&mut self, pairs: &[(&str, Epoch)]) {
        let (memberships, pairs): (Vec<_>, Vec<_>) = pairs
            .iter()
            .partition(|(topic, _)| Membership::of(topic).is_some());

        self.sessions.extend(&pairs);
        if self.members.extend(&memberships) {
            self.changes.get_or_insert_default();
        }
    }

    /// Removes a topic with its members.
    pub(super) fn evict(&mut self, topic: &Arc<str>) {
        let (app, channel) = scope::split(topic);
        let mut all: Vec<_> = app
            .into_iter()
            .flat_map(|app| self.members.topics_of_channel(app, channel))
            .collect();
        all.push(Topic {
            topic: Arc::clone(topic),
            sessions: self.sessions.sessions(topic).collect(),
        });

        for Topic { topic, sessions } in all {
            for epoch in sessions {
                self.set(&topic, epoch, false);
            }
        }
    }

    /// Frees at most `limit` topics of an ended session, and returns their number.
    pub(super) fn reclaim(&mut self, epoch: Epoch, limit: usize) -> usize {
        let slice = self.sessions.first_of_session(epoch, limit);
        for topic in &slice {
            self.sessions.remove(topic, epoch);
        }
        slice.len()
    }

    fn set(&mut self, topic: &Arc<str>, epoch: Epoch, is_added: bool) {
        let is_membership = Membership::of(topic).is_some();
        let has_changed = match (is_membership, is_added) {
            (true, true) => self.members.insert(topic, epoch),
            (true, false) => self.members.remove(topic, epoch),
            (false, true) => self.sessions.insert(topic, epoch),
            (false, false) => self.sessions.remove(topic, epoch),
        };

        if is_membership && has_changed {
            self.changes.get_or_insert_default();
        }
    }
}

/// Pairs of name and session in a list of topics.
pub(super) fn pairs_of(topics: &[(Arc<str>, Vec<Epoch>)]) -> Vec<(&str, Epoch)> {
    topics
        .iter()
        .flat_map(|(topic, epochs)| epochs.iter().map(|epoch| (&**topic, *epoch)))
        .collect()
}
