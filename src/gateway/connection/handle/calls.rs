//! Calls to a client, and its answers.

use switchboard_directory::Epoch;
use switchboard_wire::call::{CallAnswer, CallOutcome, Obstacle};
use switchboard_wire::client::PushTail;
use tokio::sync::oneshot;

use super::Handle;
use crate::connection::outbox::AnswerReceipt;

impl Handle {
    /// Lets the client take calls, if it has asked for them.
    pub(crate) fn taking_calls(self, is_asked: bool) -> Self {
        if is_asked {
            self.outbox().enable_calls();
        }
        self
    }

    pub(crate) fn takes_calls(&self) -> bool {
        self.outbox().takes_calls()
    }

    /// Queues a call for the connection of this session, and returns the wait for its outcome.
    pub(crate) fn call(
        &self,
        epoch: Epoch,
        tail: PushTail,
    ) -> Result<oneshot::Receiver<CallOutcome>, Obstacle> {
        let queued = self.change(|outbox| {
            if outbox.is_ending()
                || !outbox.belongs_to(epoch)
                || outbox.is_moving(self.context.now_ms())
            {
                Err(Obstacle::Gone)
            } else if !self.has_lease_of(epoch) {
                Err(Obstacle::Fenced)
            } else {
                outbox.call(epoch, tail, self.context.outbox_limits)
            }
        });

        match queued {
            Ok(_) => self.wake(),
            Err(Obstacle::Busy) => self.context.metrics.limit_exceeded("open_calls"),
            Err(_) => {}
        }
        queued
    }

    /// Ends a call with the answer of the client.
    pub(crate) fn answer_call(&self, id: &str, answer: CallAnswer) -> AnswerReceipt {
        self.outbox().answer_call(id, answer)
    }

    /// Ends a call that nobody waits for any more, and tells the client this reason.
    pub(crate) fn cancel_call(&self, id: &str, reason: &str) {
        self.change(|outbox| outbox.cancel_call(id, reason));
        self.wake();
    }
}
