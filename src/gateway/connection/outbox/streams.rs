//! Stored messages in an outbox: each passes the cursor of its stream before it gets a `seq`.

use switchboard_wire::client::PushTail;

use super::{Origin, Outbox, Push};
use crate::recovery::cursors::{Check, Cursors, Finding, INBOX, StreamNotice};

impl Outbox {
    /// Cursors of the client. The first stream creates them.
    pub(crate) fn cursors(&mut self) -> &mut Cursors {
        self.cursors.get_or_insert_default()
    }

    /// Whether the client gets this message from the store if it misses it here.
    pub(crate) fn recovers(&self, tail: &PushTail) -> bool {
        let has = |(topic, _): (Option<&str>, _)| {
            self.cursors
                .as_ref()
                .is_some_and(|of| of.has(topic.unwrap_or(INBOX)))
        };
        self.cursors.is_some() && tail.stored().is_some_and(has)
    }

    /// Returns a message that has left the queue, if it is to be written now.
    pub(super) fn in_order(&mut self, push: Push) -> Option<Push> {
        if self.cursors.is_none() && !(self.follows_all && push.tail.stored().is_some()) {
            return Some(push);
        }
        self.queued.remove(&push);
        let follows_all = self.follows_all;
        let passage = self.cursors().pass(push, follows_all);
        passage
            .successor
            .into_iter()
            .for_each(|next| self.prepend(next));
        passage
            .due
            .inspect(|due| self.queued = self.queued.plus(due))
    }

    /// Applies the answer to a check, and returns the notices that precede the queued messages.
    pub(crate) fn apply(&mut self, check: &Check, finding: Finding) -> Vec<StreamNotice> {
        if self.is_ending() {
            return Vec::new();
        }
        let (notices, pushes) = self.cursors().apply(check, finding);
        pushes.into_iter().rev().for_each(|push| self.prepend(push));
        notices
    }

    /// Drops the messages that came from the store or wait for others.
    pub(super) fn drop_stored(&mut self) {
        let Some(cursors) = &mut self.cursors else {
            return;
        };
        cursors.drop_messages();
        self.pushes
            .iter()
            .filter(|push| push.origin != Origin::Live)
            .for_each(|push| self.queued.remove(push));
        self.pushes.retain(|push| push.origin == Origin::Live);
    }
}
