//! Streams without a session, which carry the lookups and pushes for one API.
//!
//! A stream is only the transport of one attempt, and gives the response of the request's route.
//! Each runtime has its own streams, because another runtime may stop or end at any time.

mod frame;
mod pump;
mod queue;
#[cfg(test)]
mod tests;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use switchboard_deadline::Deadline;
use tokio::runtime::{self, Handle};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::{ApiRequest, Response};
use frame::Frame;
pub(super) use frame::{IDEMPOTENCY_KEY, Subject};
pub(super) use pump::{Handshake, handshake_request};
use queue::{Outcome, Queue, Ticket};

/// Time within which a second attempt opens a stream. Rarer attempts would not pay for it.
const BUSY_WITHIN: Duration = Duration::from_secs(5);

/// Maximum wait for the `hello`.
const HELLO_WITHIN: Duration = Duration::from_secs(1);

/// Streams that an attempt tries before it takes its route.
const STREAMS_PER_ATTEMPT: usize = 2;

/// Value of [`Streams::moved`] without a `move`.
const NO_TURN: usize = usize::MAX;

/// Attempt of a request at one address of the API.
pub(super) struct Attempt<'a> {
    pub(super) call: &'a ApiRequest,
    pub(super) subject: Subject<'a>,
    /// Turn of the address, and its position among the addresses of the name.
    pub(super) turn: usize,
    pub(super) position: usize,
    pub(super) began: Instant,
    pub(super) within: Duration,
}

/// Reason why a stream has given no response.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum StreamError {
    /// No stream has carried the request out, so it takes its route.
    Unused,
    /// The time of the attempt is over.
    Late { was_sent: bool },
    /// The stream ended after the frame was written.
    Broken { why: Arc<str> },
}

/// Streams to the addresses of one API. Dropping them ends their tasks.
pub(super) struct Streams {
    state: Mutex<State>,
    /// Turn of an address that has sent `move`.
    moved: Arc<AtomicUsize>,
}

#[derive(Default)]
struct State {
    slots: Vec<Slot>,
    tasks: JoinSet<()>,
}

/// Use of one address by one runtime.
struct Slot {
    runtime: runtime::Id,
    position: usize,
    latest_attempt: Instant,
    stream: Option<Arc<Queue>>,
}

impl Slot {
    fn is_busy(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.latest_attempt) < BUSY_WITHIN
    }

    fn usable_stream(&self, now: Instant) -> Option<&Arc<Queue>> {
        self.stream.as_ref().filter(|queue| !queue.is_spent(now))
    }
}

impl Streams {
    pub(super) fn new() -> Self {
        Self {
            state: Mutex::default(),
            moved: Arc::new(AtomicUsize::new(NO_TURN)),
        }
    }

    /// Turn of an address that has sent `move` since the last call.
    pub(super) fn take_move(&self) -> Option<usize> {
        // Most calls only read, which keeps the cache line shared.
        if self.moved.load(Ordering::Relaxed) == NO_TURN {
            return None;
        }
        Some(self.moved.swap(NO_TURN, Ordering::Relaxed)).filter(|turn| *turn != NO_TURN)
    }

    /// Makes an attempt on a stream. Dropping the future withdraws a frame that is still unwritten.
    pub(super) async fn send(
        &self,
        attempt: &Attempt<'_>,
        dial: impl Fn() -> Handshake,
    ) -> Result<Response, StreamError> {
        let deadline = Deadline::since(attempt.began, attempt.within);
        for _ in 0..STREAMS_PER_ATTEMPT {
            let frame = Frame::new(attempt.subject, attempt.call).ok_or(StreamError::Unused)?;
            let queue = self.stream(attempt, &dial).ok_or(StreamError::Unused)?;
            let Some(mut ticket) = Ticket::new(&queue, frame, attempt.began) else {
                continue;
            };

            match deadline.limit(ticket.outcome()).await {
                Ok(Outcome::Response(status, body)) => return Ok(frame::response(status, body)),
                Ok(Outcome::NoEffect) => {}
                Ok(Outcome::Lost(why)) => return Err(StreamError::Broken { why }),
                Err(_) => {
                    let was_sent = ticket.withdraw();
                    queue.retire();
                    return Err(StreamError::Late { was_sent });
                }
            }
        }
        Err(StreamError::Unused)
    }

    /// Finds or opens the stream for an attempt; `None` if the address is rarely used.
    fn stream(&self, attempt: &Attempt<'_>, dial: impl Fn() -> Handshake) -> Option<Arc<Queue>> {
        let now = attempt.began;
        let runtime = Handle::current().id();
        let State { slots, tasks } = &mut *locked(&self.state);

        let is_own =
            |slot: &&mut Slot| slot.runtime == runtime && slot.position == attempt.position;
        let Some(slot) = slots.iter_mut().find(is_own) else {
            slots.retain(|slot| slot.is_busy(now) || slot.usable_stream(now).is_some());
            slots.push(Slot {
                runtime,
                position: attempt.position,
                latest_attempt: now,
                stream: None,
            });
            return None;
        };

        let was_busy = slot.is_busy(now);
        slot.latest_attempt = slot.latest_attempt.max(now);
        if let Some(queue) = slot.usable_stream(now) {
            return Some(Arc::clone(queue));
        }
        if !was_busy {
            return None;
        }

        let queue = Arc::new(Queue::new(now));
        let moved = Arc::clone(&self.moved);
        let turn = attempt.turn;
        let on_move = move || moved.store(turn, Ordering::Relaxed);
        // A short attempt keeps half of its time for its route.
        let hello_within = HELLO_WITHIN.min(attempt.within / 2);

        while tasks.try_join_next().is_some() {}
        tasks.spawn(pump::run(Arc::clone(&queue), dial(), hello_within, on_move));
        slot.stream = Some(Arc::clone(&queue));
        Some(queue)
    }
}

/// Locks a state that no panic can leave half changed.
fn locked<T>(state: &Mutex<T>) -> MutexGuard<'_, T> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}
