//! Subscriptions of sockets, and the memberships that follow from them.

use std::sync::Arc;

use switchboard_wire::session_stream::Failure;

use super::{Effect, Session};
use crate::registry::state::members::{MemberKey, Members};
use crate::registry::state::topics::{Listing, Ticket};
use crate::registry::state::{Moment, Serial};

/// Sockets and topics that one request compares with changed rules.
const SCAN_STEPS_MAX: usize = 5000;

impl Session {
    /// Subscribes an open socket, or adds a claim to its subscription.
    pub(crate) fn join(&mut self, serial: Serial, name: &str, now: Moment) -> Option<Ticket> {
        let socket = self.sockets.get_mut(&serial)?;
        if self.topics.get(serial, name).is_none() {
            let name = self.topics.add(serial, name, now);
            socket.topics.push(Arc::clone(&name));
            self.update_member(serial, &name);
        }

        let subscription = self.topics.get_mut(serial, name)?;
        subscription.claims = subscription.claims.saturating_add(1);
        Some(Arc::clone(&subscription.ticket))
    }

    /// Unsubscribes a socket, and returns whether it had the topic.
    pub(crate) fn leave(&mut self, serial: Serial, name: &str) -> bool {
        let Some(socket) = self.sockets.get_mut(&serial) else {
            return false;
        };
        let Some(position) = socket.topics.iter().position(|topic| **topic == *name) else {
            return false;
        };

        let name = socket.topics.swap_remove(position);
        let user = Arc::clone(&socket.user);
        self.end_subscription(serial, &user, &name);
        self.effects.push(Effect::Resume(serial));
        true
    }

    /// Whether the directory has the topic of a subscription, and has decided about its member.
    pub(crate) fn is_confirmed(&self, serial: Serial, name: &str) -> bool {
        let rules = &self.members.rules;
        if !self.topics.is_joined(name) || rules.is_outdated {
            return false;
        }
        if !rules.covers(name) {
            return true;
        }

        let is_member = self.topics.get(serial, name).is_some_and(|s| s.is_member);
        let key = self.member_key(serial, name);
        is_member && key.is_some_and(|key| self.members.is_settled(&key))
    }

    /// Whether the application may confirm a subscription to its client, which it then does.
    pub(crate) fn admit_subscription(&mut self, serial: Serial, name: &str, now: Moment) -> bool {
        let is_decided = self.is_confirmed(serial, name) || self.is_outage();
        if !is_decided || !self.admit(serial, now) {
            return false;
        }

        let is_joined = self.topics.is_joined(name);
        if let Some(subscription) = self.topics.get_mut(serial, name) {
            subscription.is_early |= !is_joined;
            subscription.is_accepted = true;
        }
        true
    }

    /// Forgets the member rules. The directory must have no member of the current session.
    pub(super) fn forget_member_rules(&mut self) {
        if self.members.rules.version > 0 {
            self.topics.forget_members();
        }
        self.members = Members::default();
    }

    pub(super) fn end_subscription(&mut self, serial: Serial, user: &Arc<str>, topic: &Arc<str>) {
        let Some(subscription) = self.topics.remove(serial, topic) else {
            return;
        };

        if subscription.is_watched {
            self.effects
                .push(Effect::Unwatched(serial, Arc::clone(topic)));
        }
        if subscription.is_member {
            let key = MemberKey {
                topic: Arc::clone(topic),
                user: Arc::clone(user),
            };
            self.members.remove(&key, serial);
        }
    }

    /// Compares all topics of a socket with the rules, and returns their number.
    pub(super) fn update_members(&mut self, serial: Serial) -> usize {
        let has_rules = self.members.rules.version > 0;
        let Some(socket) = self.socket(serial).filter(|_| has_rules) else {
            return 0;
        };
        let topics = socket.topics.clone();
        let is_served = socket.is_served;

        for topic in &topics {
            self.update_member(serial, topic);
            // New sockets stay out of the backlog, or a stream of them would hold up the report.
            if is_served && let Some(key) = self.member_key(serial, topic) {
                self.members.await_listing(key);
            }
        }
        topics.len()
    }

    /// Compares further sockets with changed rules.
    pub(super) fn continue_scan(&mut self) {
        let mut steps = 0;
        while steps < SCAN_STEPS_MAX
            && let Some(from) = self.members.scan_from
        {
            let next = self.sockets.range(from..).next().map(|(serial, _)| *serial);
            self.members.scan_from = next.map(|serial| serial + 1);
            steps += 1 + next.map_or(0, |serial| self.update_members(serial));
        }
    }

    /// Removes all subscribers of a topic that the directory has refused.
    pub(super) fn refuse_topic(&mut self, name: &Arc<str>, failure: &Failure) {
        let why = format!("the topic {name:?} is refused: {}", failure.message);
        self.topics.settle(name, Listing::Absent);

        let subscribers: Vec<_> = self.topics.subscribers(name, 0).collect();
        for serial in subscribers {
            self.refuse_subscription(serial, name, &why);
        }
        self.effects.push(Effect::Refusal("topic", why));
    }

    /// Undoes the new subscriptions of a member that the directory has refused.
    pub(super) fn refuse_member(&mut self, key: &MemberKey, failure: &Failure, now: Moment) {
        let MemberKey { topic, user } = key;
        let why = format!(
            "{user:?} is refused as a member of the topic {topic:?}: {}",
            failure.message
        );

        for serial in self.members.refuse(key, now) {
            let subscription = self.topics.get(serial, topic);
            if subscription.is_some_and(|subscription| subscription.is_accepted) {
                let line = format!("{why}. The socket keeps the topic, and lists are incomplete");
                self.effects.push(Effect::Refusal("unlisted member", line));
            } else {
                self.refuse_subscription(serial, topic, &why);
                self.effects.push(Effect::Refusal("member", why.clone()));
            }
        }
    }

    fn refuse_subscription(&mut self, serial: Serial, name: &Arc<str>, why: &str) {
        let Some(subscription) = self.topics.get(serial, name) else {
            return;
        };

        subscription.ticket.get_or_init(|| why.to_owned());
        if subscription.is_accepted {
            let ended = Effect::Unsubscribed(serial, Arc::clone(name));
            self.effects.push(ended);
        }
        self.leave(serial, name);
    }

    fn member_key(&self, serial: Serial, topic: &str) -> Option<MemberKey> {
        Some(MemberKey {
            topic: Arc::clone(self.topics.name(topic)?),
            user: Arc::clone(&self.socket(serial)?.user),
        })
    }

    /// Starts or ends the part that a subscription has in the membership of its user.
    fn update_member(&mut self, serial: Serial, topic: &str) {
        let is_granted = self.socket(serial).is_some_and(|socket| socket.is_granted);
        let is_wanted = is_granted && self.members.rules.covers(topic);
        let Some(subscription) = self.topics.get_mut(serial, topic) else {
            return;
        };
        if std::mem::replace(&mut subscription.is_member, is_wanted) == is_wanted {
            return;
        }

        let key = self
            .member_key(serial, topic)
            .expect("a subscriber is open");
        if is_wanted {
            self.members.add(&key, serial);
        } else {
            self.members.remove(&key, serial);
        }
    }
}
