//! Pushes of a process on its session stream: in order, bounded, and again after a lost stream.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use serde_json::value::RawValue;
use switchboard_wire::session_stream::{Hello, Receivers};
use tokio::sync::oneshot;

use super::{Moment, State, StreamId};
use crate::Error;
use crate::registry::push::{error_of, too_large};

/// Limits of the pushes that wait for the stream.
const QUEUE_PUSHES_MAX: usize = 10_000;
const QUEUE_BYTES_MAX: usize = 32 << 20;

/// Size of the pushes in flight from which later ones wait. Renewals queue behind them.
const OPEN_BYTES_MAX: usize = 8 << 20;

/// Room for the fields of a frame around its body.
const ENVELOPE_BYTES: usize = 96;

/// Shortest time between two checks of the deadlines.
const SWEEP_EVERY: Duration = Duration::from_millis(100);

/// Statuses after which only the sender can tell the receivers of the loss.
const LOST_STATUSES: [u16; 2] = [429, 503];

pub(crate) type PushResult = Result<PushResponse, Error>;

/// Success of a push, which its caller reads outside the lock.
#[derive(Debug)]
pub(crate) struct PushResponse {
    pub(crate) body: String,
    /// Whether an earlier attempt had no response.
    pub(crate) was_lost: bool,
}

/// Push that is ready for a stream.
#[derive(Debug)]
pub(crate) struct EncodedPush {
    pub(crate) to: Receivers,
    pub(crate) body: Box<RawValue>,
    pub(crate) binary: Option<Bytes>,
    /// Size of the payload, as the limit of the carrier counts it.
    pub(crate) payload_bytes: usize,
    /// Time for its result.
    pub(crate) within: Duration,
}

impl EncodedPush {
    fn bytes(&self) -> usize {
        ENVELOPE_BYTES + self.body.get().len() + self.binary.as_ref().map_or(0, Bytes::len)
    }

    fn excess(&self, hello: &Hello) -> Option<Error> {
        let sizes = [
            (self.payload_bytes, hello.push_bytes_max),
            (self.bytes(), hello.frame_bytes_max),
        ];
        let (bytes, max) = sizes.into_iter().find(|(bytes, max)| bytes > max)?;
        Some(too_large(bytes, max))
    }
}

#[derive(Debug)]
struct Outgoing {
    push: EncodedPush,
    began: Moment,
    deadline: Moment,
    /// Whether a stream has closed without its response, so that the push may have arrived.
    was_lost: bool,
    /// Way to the caller, or the reason why the caller waits no longer.
    caller: Result<oneshot::Sender<PushResult>, &'static str>,
}

#[derive(Debug, Default)]
pub(super) struct Pushes {
    queue: VecDeque<Outgoing>,
    queue_bytes: usize,
    /// Pushes without a response, by the id of their request. The carrier also counts those past
    /// their deadline.
    open: BTreeMap<u64, Outgoing>,
    open_bytes: usize,
    /// Stream that has the open pushes.
    carrying: Option<StreamId>,
    /// Number and size of the pushes without a result.
    pub(super) unsettled: usize,
    pub(super) unsettled_bytes: usize,
    pub(super) sweep_at: Option<Moment>,
}

impl Pushes {
    /// Gives the caller of a push its result, unless it has one.
    fn settle(&mut self, outgoing: &mut Outgoing, why: &'static str, result: Option<PushResult>) {
        if outgoing.caller.is_err() {
            return;
        }

        self.unsettled -= 1;
        self.unsettled_bytes -= outgoing.push.bytes();
        if let (Ok(caller), Some(result)) =
            (std::mem::replace(&mut outgoing.caller, Err(why)), result)
        {
            // A caller need not wait for the result.
            let _ = caller.send(result);
        }
    }

    fn give_up(&mut self, outgoing: &mut Outgoing, why: &'static str, is_open: bool) {
        let error = Error::without_answer(why.to_owned(), is_open || outgoing.was_lost);
        self.settle(outgoing, why, Some(Err(error)));
    }

    fn pop(&mut self) -> Option<Outgoing> {
        let outgoing = self.queue.pop_front()?;
        self.queue_bytes -= outgoing.push.bytes();
        Some(outgoing)
    }
}

impl State {
    pub(crate) fn push(&mut self, push: EncodedPush, caller: oneshot::Sender<PushResult>) {
        let bytes = push.bytes();
        let deadline = self.now + push.within;
        let mut outgoing = Outgoing {
            push,
            began: self.now,
            deadline,
            was_lost: false,
            caller: Ok(caller),
        };
        let pushes = &mut self.pushes;
        pushes.unsettled += 1;
        pushes.unsettled_bytes += bytes;

        if bytes > QUEUE_BYTES_MAX {
            return self.refuse_push(outgoing, too_large(bytes, QUEUE_BYTES_MAX));
        }
        let is_full =
            pushes.queue.len() >= QUEUE_PUSHES_MAX || pushes.queue_bytes + bytes > QUEUE_BYTES_MAX;
        if is_full || self.is_closed {
            let why = if is_full {
                "the queue of pushes is full"
            } else {
                "the registry is closed"
            };
            pushes.give_up(&mut outgoing, why, false);
            return self.losses.add(outgoing.push.to, why);
        }

        pushes.queue_bytes += bytes;
        pushes.queue.push_back(outgoing);
        pushes.sweep_at = Some(pushes.sweep_at.map_or(deadline, |at| at.min(deadline)));
    }

    /// Moves queued pushes to the current stream.
    pub(super) fn send_pushes(&mut self) {
        let Some(stream) = self.link.current else {
            return;
        };
        if self.pushes.carrying != Some(stream) {
            // Pushes on the new stream could overtake those that are open on the former one.
            if self.pushes.open.values().any(|open| open.caller.is_ok()) {
                return;
            }
            self.requeue_pushes();
            self.pushes.carrying = Some(stream);
        }

        while self.pushes.open_bytes < OPEN_BYTES_MAX
            && let Some(hello) = self.link.hello(stream)
            && self.pushes.open.len() < hello.pushes_max
            && let Some(outgoing) = self.pushes.pop()
        {
            if let Some(error) = outgoing.push.excess(hello) {
                self.refuse_push(outgoing, error);
            } else {
                let id = self.link.send_push(stream, &outgoing.push, outgoing.began);
                self.pushes.open_bytes += outgoing.push.bytes();
                self.pushes.open.insert(id, outgoing);
            }
        }
    }

    pub(super) fn settle_push(&mut self, id: u64, status: u16, body: &str) {
        let Some(mut outgoing) = self.pushes.open.remove(&id) else {
            return;
        };
        self.pushes.open_bytes -= outgoing.push.bytes();

        let is_awaited = outgoing.caller.as_ref().is_ok_and(|c| !c.is_closed());
        if status < 300 {
            let response = is_awaited.then(|| PushResponse {
                body: body.to_owned(),
                was_lost: outgoing.was_lost,
            });
            return self.pushes.settle(&mut outgoing, "", response.map(Ok));
        }

        let error = error_of(status, body, outgoing.was_lost);
        if LOST_STATUSES.contains(&status) {
            self.losses
                .add(outgoing.push.to.clone(), &error.to_string());
        }
        if matches!(error, Error::Refused { .. }) {
            self.refuse_push(outgoing, error);
        } else {
            self.pushes.settle(&mut outgoing, "", Some(Err(error)));
        }
    }

    /// Sends the open pushes of a closed stream again on the next one.
    pub(super) fn lose_pushes(&mut self, stream: StreamId) {
        if self.pushes.carrying == Some(stream) {
            self.pushes.carrying = None;
            self.requeue_pushes();
        }
    }

    /// Gives up the pushes whose deadline is `until` or earlier.
    pub(super) fn expire_pushes(&mut self, until: Moment, why: &'static str) {
        // An open push counts as lost only without its stream, because a response may still come.
        let mut open = std::mem::take(&mut self.pushes.open);
        for outgoing in open.values_mut().filter(|open| open.deadline <= until) {
            self.pushes.give_up(outgoing, why, true);
        }
        self.pushes.open = open;

        for mut outgoing in std::mem::take(&mut self.pushes.queue) {
            if outgoing.deadline <= until {
                self.pushes.queue_bytes -= outgoing.push.bytes();
                self.pushes.give_up(&mut outgoing, why, false);
                self.losses.add(outgoing.push.to, why);
            } else {
                self.pushes.queue.push_back(outgoing);
            }
        }

        let all = self.pushes.open.values().chain(&self.pushes.queue);
        let next = all.filter(|o| o.caller.is_ok()).map(|o| o.deadline).min();
        self.pushes.sweep_at = next.map(|next| next.max(self.now + SWEEP_EVERY));
    }

    /// Puts the open pushes back at the head of the queue, and reports those that were given up.
    pub(super) fn requeue_pushes(&mut self) {
        self.pushes.open_bytes = 0;
        for mut outgoing in std::mem::take(&mut self.pushes.open).into_values().rev() {
            if let Err(why) = outgoing.caller {
                self.losses.add(outgoing.push.to, why);
            } else {
                outgoing.was_lost = true;
                self.pushes.queue_bytes += outgoing.push.bytes();
                self.pushes.queue.push_front(outgoing);
            }
        }
    }

    fn refuse_push(&mut self, mut outgoing: Outgoing, error: Error) {
        let kind = format!("push {:?}", error.code());
        let line = format_args!("a push is refused: {error}");
        self.log.refusal(&kind, line, self.now);
        self.pushes.settle(&mut outgoing, "", Some(Err(error)));
    }
}
