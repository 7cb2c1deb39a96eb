//! Open requests of one stream, which its task shares with the callers.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::mem;
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use futures_util::task::AtomicWaker;
use hyper::StatusCode;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::frame::Frame;
use super::locked;

/// Time without a request after which a stream takes no further ones.
const IDLE_MAX: Duration = Duration::from_secs(10);

/// Time for which attempts take their routes after an address has refused a stream.
const PAUSE_AFTER_REFUSAL: Duration = Duration::from_secs(5);

/// End of a request on a stream.
#[derive(Debug, Clone)]
pub(super) enum Outcome {
    Response(StatusCode, Bytes),
    /// The frame was never written, or the carrier has not carried it out.
    NoEffect,
    /// The stream ended for this reason, and the request may have had an effect.
    Lost(Arc<str>),
}

type Caller = oneshot::Sender<Outcome>;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The stream takes frames, which wait for the `hello` if necessary.
    Open,
    /// The stream only waits for its responses, and a new one may open.
    Retired,
    /// Like `Retired`, but no new stream opens before this time.
    Refused { until: Instant },
}

/// Limits from the `hello`.
#[derive(Clone, Copy)]
pub(super) struct Limits {
    pub(super) open_max: usize,
    pub(super) message_bytes_max: usize,
}

pub(super) struct Queue {
    state: Mutex<State>,
    task: AtomicWaker,
}

struct State {
    phase: Phase,
    latest_request: Instant,
    next_id: u64,
    /// Empty unless the phase is `Open`.
    unwritten: BTreeMap<u64, (Frame, Caller)>,
    written: BTreeMap<u64, Caller>,
    /// Written frames without a response. The carrier also counts those whose callers are gone.
    open_at_carrier: usize,
}

impl State {
    fn is_idle(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.latest_request) >= IDLE_MAX
    }

    fn can_write(&self, limits: Limits) -> bool {
        !self.unwritten.is_empty() && self.open_at_carrier < limits.open_max
    }
}

impl Queue {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            state: Mutex::new(State {
                phase: Phase::Open,
                latest_request: now,
                next_id: 1,
                unwritten: BTreeMap::new(),
                written: BTreeMap::new(),
                open_at_carrier: 0,
            }),
            task: AtomicWaker::new(),
        }
    }

    /// Whether another stream may take the place of this one. The callers check for idleness, too,
    /// because the task does not run while its runtime stands still.
    pub(super) fn is_spent(&self, now: Instant) -> bool {
        let state = locked(&self.state);
        match state.phase {
            Phase::Open => state.is_idle(now),
            Phase::Retired => true,
            Phase::Refused { until } => now >= until,
        }
    }

    /// Takes no further frames, and gives the unwritten ones back.
    pub(super) fn retire(&self) {
        self.stop_taking(Phase::Retired);
    }

    /// Like [`Self::retire`], and keeps further streams from opening for a while.
    pub(super) fn refuse(&self) {
        let until = Instant::now() + PAUSE_AFTER_REFUSAL;
        self.stop_taking(Phase::Refused { until });
    }

    fn stop_taking(&self, next: Phase) {
        let mut state = locked(&self.state);
        if state.phase == Phase::Open {
            state.phase = next;
        }
        let unwritten = mem::take(&mut state.unwritten);
        drop(state);

        for (_, caller) in unwritten.into_values() {
            settle(caller, Outcome::NoEffect);
        }
        self.task.wake();
    }

    /// Ends the stream, with this outcome for the written requests.
    pub(super) fn end(&self, outcome: &Outcome) {
        self.retire();

        let written = mem::take(&mut locked(&self.state).written);
        for caller in written.into_values() {
            settle(caller, outcome.clone());
        }
    }

    /// Waits until the stream takes no frames, and no caller waits for it.
    pub(super) async fn drained(&self) {
        self.until(|state| state.phase != Phase::Open && state.written.is_empty())
            .await;
    }

    /// Waits until [`Self::take_message`] has something to do.
    pub(super) async fn writable(&self, limits: Limits) {
        self.until(|state| state.can_write(limits)).await;
    }

    async fn until(&self, condition: impl Fn(&State) -> bool) {
        poll_fn(|cx| {
            self.task.register(cx.waker());
            if condition(&locked(&self.state)) {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;
    }

    /// Takes the oldest frames that fit into one array. From here on they count as written.
    pub(super) fn take_message(&self, limits: Limits) -> Option<Vec<u8>> {
        let mut message = Vec::new();
        let mut state = locked(&self.state);
        while state.can_write(limits) {
            let oldest = state.unwritten.first_entry()?;
            let size = oldest.get().0.size_max() + "[]".len();
            if !message.is_empty() && message.len() + size > limits.message_bytes_max {
                break;
            }

            let (id, (frame, caller)) = oldest.remove_entry();
            if size > limits.message_bytes_max {
                settle(caller, Outcome::NoEffect);
                continue;
            }

            message.reserve(size);
            message.push(if message.is_empty() { b'[' } else { b',' });
            frame.write(id, &mut message);
            state.written.insert(id, caller);
            state.open_at_carrier += 1;
        }

        if message.is_empty() {
            return None;
        }
        message.push(b']');
        Some(message)
    }

    /// Passes the outcome of a response to its caller, unless that one has given up.
    pub(super) fn respond(&self, id: u64, outcome: Outcome) {
        let mut state = locked(&self.state);
        state.open_at_carrier = state.open_at_carrier.saturating_sub(1);
        let caller = state.written.remove(&id);
        drop(state);

        if let Some(caller) = caller {
            settle(caller, outcome);
        }
    }
}

fn settle(caller: Caller, outcome: Outcome) {
    // The caller may be gone.
    drop(caller.send(outcome));
}

/// Place of a request in a queue. Dropping it withdraws the request.
pub(super) struct Ticket<'a> {
    queue: &'a Queue,
    /// `None` once the queue no longer has the request.
    id: Option<u64>,
    outcome: oneshot::Receiver<Outcome>,
}

impl<'a> Ticket<'a> {
    /// Adds a frame to the queue; `None` if the stream takes no further frames.
    pub(super) fn new(queue: &'a Queue, frame: Frame, now: Instant) -> Option<Self> {
        let (caller, outcome) = oneshot::channel();
        let mut state = locked(&queue.state);
        if state.phase != Phase::Open {
            return None;
        }

        let id = state.next_id;
        state.next_id += 1;
        state.latest_request = state.latest_request.max(now);
        let is_first = state.unwritten.is_empty();
        state.unwritten.insert(id, (frame, caller));
        drop(state);

        if is_first {
            queue.task.wake();
        }
        Some(Self {
            queue,
            id: Some(id),
            outcome,
        })
    }

    pub(super) async fn outcome(&mut self) -> Outcome {
        let outcome = (&mut self.outcome).await;
        self.id = None;
        outcome.expect("a queue settles each request that it gives up")
    }

    /// Gives the request up, and returns whether its frame may have been written.
    pub(super) fn withdraw(&mut self) -> bool {
        let Some(id) = self.id.take() else {
            return true;
        };

        let mut state = locked(&self.queue.state);
        let was_unwritten = state.unwritten.remove(&id).is_some();
        state.written.remove(&id);
        let is_retired = state.phase != Phase::Open;
        drop(state);

        if is_retired {
            self.queue.task.wake();
        }
        !was_unwritten
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        self.withdraw();
    }
}
