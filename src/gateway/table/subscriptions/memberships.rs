//! Memberships of this gateway: topics that stand for one user in one topic.
//!
//! A client of Pusher holds and releases those of its presence channels itself. The membership of
//! a rule belongs to a subscription, and ends with it at the latest. A detached client forfeits its
//! memberships earlier if its page is gone, or if its user has left on purpose since.

use std::collections::HashMap;
use std::sync::Arc;

use switchboard_directory::scope::Membership;
use switchboard_directory::{Revision, Serial};
use switchboard_runtime::random::Hashing;

use super::{State, Subscriptions};

/// Number of clients of each membership.
pub(super) type Holders = HashMap<Arc<str>, usize, Hashing>;

/// Whether a topic stands for a membership of a member rule.
pub(crate) fn is_rule_membership(topic: &str) -> bool {
    Membership::of(topic).is_some_and(|membership| membership.is_of_rule())
}

impl Subscriptions {
    /// Adds a client to the topic of a membership. The registrar still has to join it.
    pub(crate) fn hold(&self, membership: &Arc<str>) {
        self.state().hold(membership);
    }

    /// Removes a client from the topic of a membership.
    pub(crate) fn release(&self, membership: Arc<str>) {
        let emptied = self.state().release(membership);
        self.notify_left(&[], emptied);
    }

    /// Replaces the membership of a subscription. Returns the new one, unless the subscription has
    /// ended or has forfeited it.
    pub(crate) fn set_membership(
        &self,
        serial: Serial,
        topic: &Arc<str>,
        membership: Option<Arc<str>>,
    ) -> Option<Arc<str>> {
        let mut state = self.state();
        let mut held = None;

        // The hold comes first, so that an unchanged membership never loses its last client.
        if let Some(membership) = membership
            && state.has(serial, topic)
            && !state.forfeited.contains(&(serial, Arc::clone(topic)))
        {
            held = Some(state.hold(&membership));
        }
        let emptied = state.end_membership(serial, topic);

        if let Some(membership) = &held
            && let Some((shared, _)) = state.by_topic.get_key_value(topic)
        {
            let key = (serial, Arc::clone(shared));
            state.membership_of.insert(key, Arc::clone(membership));
        }
        drop(state);

        self.notify_left(&[], emptied);
        held
    }

    /// Memberships that the subscriptions of a connection hold.
    pub(crate) fn memberships_of(&self, serial: Serial) -> Vec<Arc<str>> {
        let state = self.state();
        let topics = state.topics_of(serial);
        topics
            .filter_map(|topic| state.membership_of.get(&(serial, Arc::clone(topic))))
            .cloned()
            .collect()
    }

    /// Ends the memberships of a connection, and keeps its subscriptions.
    pub(crate) fn end_memberships(&self, serial: Serial) {
        if self.memberships_of(serial).is_empty() {
            return;
        }

        for topic in self.of_connection(serial) {
            self.set_membership(serial, &topic, None);
        }
    }

    /// Ends the memberships of a detached client in these topics for good, and keeps its
    /// subscriptions.
    pub(crate) fn forfeit(&self, serial: Serial, topics: &[Arc<str>]) {
        let mut state = self.state();
        let mut emptied = false;
        for topic in topics {
            let key = (serial, Arc::clone(topic));
            if state.membership_of.contains_key(&key) {
                emptied |= state.end_membership(serial, topic);
                state.forfeited.insert(key);
            }
        }
        drop(state);

        self.notify_left(&[], emptied);
    }

    /// Records that a client is about to leave these topics on purpose.
    pub(crate) fn note_explicit_end(
        &self,
        serial: Serial,
        topics: &[Arc<str>],
        revision: Revision,
    ) {
        let state = &mut *self.state();
        for topic in topics {
            if let Some(membership) = state.membership_of.get(&(serial, Arc::clone(topic))) {
                let latest = state
                    .explicit_ends
                    .entry(Arc::clone(membership))
                    .or_default();
                *latest = revision.max(*latest);
                self.ended_explicitly.notify_one();
            }
        }
    }

    /// Takes the memberships that clients have ended on purpose, with the revisions of the ends.
    pub(crate) fn take_explicit_ends(&self) -> Vec<(Arc<str>, Revision)> {
        self.state().explicit_ends.drain().collect()
    }
}

impl State {
    pub(super) fn is_held(&self, membership: &str) -> bool {
        self.channel_memberships.contains_key(membership)
            || self.rule_memberships.contains_key(membership)
    }

    /// Releases the membership of a subscription. Returns whether that was its last client.
    pub(super) fn end_membership(&mut self, serial: Serial, topic: &Arc<str>) -> bool {
        if self.membership_of.is_empty() {
            return false;
        }

        match self.membership_of.remove(&(serial, Arc::clone(topic))) {
            Some(membership) => self.release(membership),
            None => false,
        }
    }

    /// Adds a client, and returns the copy of the name that all clients share.
    fn hold(&mut self, membership: &Arc<str>) -> Arc<str> {
        let entry = self.holders(membership).entry(Arc::clone(membership));
        let shared = Arc::clone(entry.key());
        *entry.or_default() += 1;
        shared
    }

    /// Removes a client. Returns whether it was the last one.
    fn release(&mut self, membership: Arc<str>) -> bool {
        let holders = self.holders(&membership);
        let Some(clients) = holders.get_mut(&membership) else {
            return false;
        };

        *clients -= 1;
        if *clients > 0 {
            return false;
        }

        holders.remove(&membership);
        self.emptied.insert(membership);
        true
    }

    fn holders(&mut self, membership: &str) -> &mut Holders {
        if is_rule_membership(membership) {
            &mut self.rule_memberships
        } else {
            &mut self.channel_memberships
        }
    }
}
