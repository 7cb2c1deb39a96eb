//! Open calls of one client.
//!
//! A call waits in the queue of the pushes, and so keeps its order with them. It gets no `seq`, and
//! never enters the replay buffer. While it is in the queue, it can be taken back; afterwards only
//! the client knows whether it has run.
//!
//! A drained client gets no new call once it should move, and its grace begins after its last open
//! one. So a client that moves only between calls leaves none with an unknown outcome.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::json;
use switchboard_directory::Epoch;
use switchboard_runtime::limit::Limit;
use switchboard_wire::call::{CallAnswer, CallOutcome, Interruption, Obstacle};
use switchboard_wire::client::PushTail;
use tokio::sync::oneshot;

use super::{BufferLimits, Origin, Outbox, Push};
use crate::connection::reply::{Notice, Reply};

/// Open calls of one connection.
const OPEN_CALLS_MAX: Limit = Limit::new("open_calls", 512);

/// Calls of a client that takes them.
#[derive(Debug, Default)]
pub(super) struct Calls {
    open: BTreeMap<Box<str>, OpenCall>,
    /// Answers that the client may send beside its limit of frames: one for each written call.
    answers_due: usize,
}

#[derive(Debug)]
struct OpenCall {
    outcome: oneshot::Sender<CallOutcome>,
    is_queued: bool,
}

/// Result of an answer of the client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct AnswerReceipt {
    /// Whether its call was open.
    pub(crate) is_taken: bool,
    /// Whether the client owed an answer, also to a call that has ended.
    pub(crate) was_due: bool,
}

impl OpenCall {
    fn end(self, outcome: impl Into<CallOutcome>) {
        // The caller may be giving up at this moment.
        let _ = self.outcome.send(outcome.into());
    }
}

impl Outbox {
    /// Records that the client takes calls.
    pub(crate) fn enable_calls(&mut self) {
        self.calls.get_or_insert_default();
    }

    pub(crate) fn takes_calls(&self) -> bool {
        self.calls.is_some()
    }

    /// Whether the client is drained, and should move by now.
    pub(crate) fn is_moving(&self, now_ms: u64) -> bool {
        self.drain
            .as_ref()
            .is_some_and(|drain| drain.is_due(now_ms))
    }

    /// Begins the grace of a drained client again at `from_ms`, if it has an open call. Returns
    /// whether it has one.
    pub(crate) fn postpone_drain_for_calls(&mut self, from_ms: u64) -> bool {
        let is_busy = self
            .calls
            .as_ref()
            .is_some_and(|calls| !calls.open.is_empty());

        if is_busy && let Some(drain) = &mut self.drain {
            drain.postpone(from_ms);
            return true;
        }
        false
    }

    /// Queues a call. Calls get half of the `limits`, so that they alone make no client a slow one.
    pub(crate) fn call(
        &mut self,
        epoch: Epoch,
        tail: PushTail,
        limits: BufferLimits,
    ) -> Result<oneshot::Receiver<CallOutcome>, Obstacle> {
        let calls = self.calls.as_mut().ok_or(Obstacle::UnsupportedClient)?;
        let push = Push {
            epoch,
            origin: Origin::Call,
            ..Push::without_ticket(Arc::new(tail))
        };

        let queued = self.queued.plus(&push);
        let half = BufferLimits {
            messages: limits.messages / 2,
            bytes: limits.bytes / 2,
        };
        let is_full = calls.open.len() >= OPEN_CALLS_MAX.get()
            || (queued.messages > 1 && queued.exceeds(half));
        if is_full || calls.open.contains_key(push.tail.id()) {
            return Err(Obstacle::Busy);
        }

        let (outcome, receiver) = oneshot::channel();
        calls.open.insert(
            push.tail.id().into(),
            OpenCall {
                outcome,
                is_queued: true,
            },
        );
        self.append(push);
        Ok(receiver)
    }

    /// Records that a call has left the queue for the socket.
    pub(super) fn note_call_sent(&mut self, push: &Push) {
        let calls = self
            .calls
            .as_mut()
            .expect("only a client that takes calls gets one");
        calls.answers_due = (calls.answers_due + 1).min(2 * OPEN_CALLS_MAX.get());

        let call = calls
            .open
            .get_mut(push.tail.id())
            .expect("a call leaves the queue when it ends");
        call.is_queued = false;
    }

    /// Ends a call with the answer of its client.
    pub(crate) fn answer_call(&mut self, id: &str, answer: CallAnswer) -> AnswerReceipt {
        let Some(calls) = &mut self.calls else {
            return AnswerReceipt {
                is_taken: false,
                was_due: false,
            };
        };

        let receipt = AnswerReceipt {
            is_taken: calls.open.get(id).is_some_and(|call| !call.is_queued),
            was_due: calls.answers_due > 0,
        };

        calls.answers_due = calls.answers_due.saturating_sub(1);
        if receipt.is_taken
            && let Some(call) = calls.open.remove(id)
        {
            call.end(CallOutcome::Answered(answer));
        }
        receipt
    }

    /// Ends a call that nobody waits for any more. A client that has got it is told this reason.
    pub(crate) fn cancel_call(&mut self, id: &str, reason: &str) {
        let Some(call) = self.calls.as_mut().and_then(|calls| calls.open.remove(id)) else {
            return;
        };

        if call.is_queued {
            self.remove_calls(|tail| tail.id() == id);
            call.end(Obstacle::Stalled);
        } else {
            // Each burst takes these frames, so the open calls bound their number.
            let frame = format!(
                r#"{{"type":"cancel","id":{},"reason":"{reason}"}}"#,
                json!(id)
            );
            self.add_reply(Reply::Notice(Notice::Frame(frame.into())));
            call.end(Interruption::Timeout);
        }
    }

    /// Ends the calls in the queue, so that their senders can find the client elsewhere.
    pub(super) fn drop_queued_calls(&mut self) {
        let Some(calls) = &mut self.calls else { return };

        for (_, call) in calls.open.extract_if(.., |_, call| call.is_queued) {
            call.end(Obstacle::Gone);
        }
        self.remove_calls(|_| true);
    }

    /// Ends the calls that a stopped socket can't answer.
    pub(super) fn end_calls(&mut self) {
        let Some(calls) = self.calls.take() else {
            return;
        };

        for call in calls.open.into_values() {
            call.end(Interruption::Disconnected);
        }
    }

    fn remove_calls(&mut self, is_meant: impl Fn(&PushTail) -> bool) {
        let queued = &mut self.queued;
        self.pushes.retain(|push| {
            let goes = push.origin == Origin::Call && is_meant(&push.tail);
            if goes {
                queued.remove(push);
            }
            !goes
        });
    }
}
