//! Stored messages in an outbox: each passes the cursor of its stream before it gets a `seq`.

use switchboard_wire::client::PushTail;

use super::{Origin, Outbox, Push};
use crate::recovery::cursors::{Check, CheckResult, Cursors, INBOX, StreamNotice};

impl Outbox {
    /// Cursors of the client. The first stream creates them.
    pub(crate) fn cursors(&mut self) -> &mut Cursors {
        self.cursors.get_or_insert_default()
    }

    /// Whether the client gets this message from the store if it misses it here.
    pub(crate) fn recovers(&self, tail: &PushTail) -> bool {
        let Some(cursors) = &self.cursors else {
            return false;
        };
        tail.stored()
            .is_some_and(|(topic, _)| cursors.has(topic.unwrap_or(INBOX)))
    }

    /// Returns a message that has left the queue, if it is to be written now.
    pub(super) fn in_order(&mut self, push: Push) -> Option<Push> {
        if self.cursors.is_none() && !(self.follows_all && push.tail.stored().is_some()) {
            return Some(push);
        }

        self.queued.remove(&push);
        let follows_all = self.follows_all;
        let passage = self.cursors().pass(push, follows_all);
        if let Some(next) = passage.successor {
            self.prepend(next);
        }

        let due = passage.due?;
        self.queued = self.queued.plus(&due);
        Some(due)
    }

    /// Applies the answer to a check, and returns the notices that precede the queued messages.
    pub(crate) fn apply(&mut self, check: &Check, finding: CheckResult) -> Vec<StreamNotice> {
        if self.is_ending() {
            return Vec::new();
        }

        let (notices, pushes) = self.cursors().apply(check, finding);
        for push in pushes.into_iter().rev() {
            self.prepend(push);
        }
        notices
    }

    /// Drops the messages that came from the store or wait for others.
    pub(super) fn drop_stored(&mut self) {
        let Some(cursors) = &mut self.cursors else {
            return;
        };
        cursors.drop_messages();

        for push in &self.pushes {
            if push.origin != Origin::Live {
                self.queued.remove(push);
            }
        }
        self.pushes.retain(|push| push.origin == Origin::Live);
    }
}
