//! Queue of the pushes of one sender, and the numbers of their runs.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use switchboard_directory::{ConnectionId, Epoch};
use switchboard_runtime::lock::Lock;
use switchboard_runtime::random;
use switchboard_wire::delivery::{Delivery, Order};
use tokio::sync::Notify;

use super::rule::SentRuns;
use super::turns::{Claim, Turns};
use super::{Line, LinePlace};
use crate::request::{PushRequest, StoredPush};

/// Most pushes that leave the queue together.
const BATCH_MAX: usize = 1024;

/// Number of lines from which those of ended sessions are removed. It doubles with the live ones.
const PRUNED_FROM: usize = 16;

/// Pushes of one sender, which reach each receiver in the order in which they are added.
/// [`Router::push_sequence`](crate::Router::push_sequence) carries them out. The sender limits
/// their number.
#[derive(Debug)]
pub struct Sequence {
    sender: u64,
    state: Lock<State>,
    added: Notify,
    /// Turns of the runs to find their receivers.
    starts: Turns,
}

#[derive(Debug, Default)]
struct State {
    waiting: VecDeque<QueuedPush>,
    /// Pushes without a result.
    open: usize,
    /// Whether the router carries the pushes out, or a caller has been told to start it.
    is_active: bool,
    latest_run: u64,
    /// Latest run that had begun before a linearizable read.
    confirmed_run: u64,
    sent: SentRuns,
    lines: BTreeMap<Epoch, Arc<Line>>,
    live_lines: usize,
}

/// Push in a sequence.
#[derive(Debug)]
pub(crate) struct QueuedPush {
    /// Number by which the sender knows the push.
    pub(crate) tag: usize,
    pub(crate) request: PushRequest,
    pub(crate) stored: Option<StoredPush>,
}

/// Neighbouring pushes of a sequence that share their number, and have their results together.
#[derive(Debug)]
pub(crate) struct Run<'a> {
    sequence: &'a Sequence,
    number: u64,
    /// Turn to find receivers. The later runs of a burst use that of the first one.
    start: Option<Claim>,
}

impl Default for Sequence {
    fn default() -> Self {
        Self {
            sender: random::number(),
            state: Lock::default(),
            added: Notify::new(),
            starts: Turns::default(),
        }
    }
}

impl Sequence {
    /// Adds a push, whose result comes with this `tag`. Returns `true` if the sequence was idle, so
    /// that the caller must have it carried out.
    pub fn add(&self, tag: usize, request: PushRequest) -> bool {
        self.add_all([(tag, request)])
    }

    /// Like [`Self::add`], for any number of pushes with their tags.
    pub fn add_all(&self, pushes: impl IntoIterator<Item = (usize, PushRequest)>) -> bool {
        let queued = |(tag, request)| QueuedPush {
            tag,
            request,
            stored: None,
        };

        let state = &mut *self.state.lock();
        let before = state.waiting.len();
        state.waiting.extend(pushes.into_iter().map(queued));
        state.open += state.waiting.len() - before;

        let was_active = std::mem::replace(&mut state.is_active, true);
        if was_active {
            self.added.notify_one();
        }
        !was_active
    }

    /// Waits for the next pushes of the queue. Cancel-safe.
    pub(crate) async fn take(&self) -> Vec<QueuedPush> {
        loop {
            let batch: Vec<_> = {
                let waiting = &mut self.state.lock().waiting;
                waiting.drain(..waiting.len().min(BATCH_MAX)).collect()
            };
            if !batch.is_empty() {
                return batch;
            }
            self.added.notified().await;
        }
    }

    /// Returns pushes to the front of the queue.
    pub(crate) fn put_back(&self, pushes: Vec<QueuedPush>) {
        let waiting = &mut self.state.lock().waiting;
        for push in pushes.into_iter().rev() {
            waiting.push_front(push);
        }
    }

    /// Records that this number of pushes has results.
    pub(crate) fn conclude(&self, count: usize) {
        self.state.lock().open -= count;
    }

    /// Makes the sequence idle if all pushes have results, and returns whether it is.
    pub(crate) fn try_become_idle(&self) -> bool {
        let state = &mut *self.state.lock();
        if state.open > 0 {
            return false;
        }

        state.is_active = false;
        state.sent.clear();
        // A line in doubt stays, because its next part may need a cutover.
        state.lines.retain(|_, line| line.is_in_doubt());
        true
    }

    /// Removes the lines of ended sessions, whenever the lines have doubled.
    pub(crate) fn prune(&self, is_live: impl Fn(Epoch) -> bool) {
        let state = &mut *self.state.lock();
        if state.lines.len() >= PRUNED_FROM.max(2 * state.live_lines) {
            state.lines.retain(|epoch, _| is_live(*epoch));
            state.live_lines = state.lines.len();
        }
    }

    /// Begins this number of runs, and returns the first one.
    pub(crate) fn begin_runs(&self, count: usize) -> Run<'_> {
        let state = &mut *self.state.lock();
        let number = state.latest_run + 1;
        state.latest_run += count as u64;

        Run {
            sequence: self,
            number,
            start: Some(self.starts.join(number)),
        }
    }

    /// Records a linearizable read that began after the runs up to this number.
    pub(crate) fn confirm(&self, number: u64) {
        let state = &mut *self.state.lock();
        state.confirmed_run = state.confirmed_run.max(number);
    }
}

impl Run<'_> {
    /// Run with this index among those that have begun together.
    pub(crate) fn nth(&self, index: usize) -> Self {
        Self {
            sequence: self.sequence,
            number: self.number + index as u64,
            start: None,
        }
    }

    /// Place of the run among all runs of the cluster's senders.
    pub(crate) fn order(&self) -> Order {
        Order {
            sender: self.sequence.sender,
            number: self.number,
        }
    }

    /// Waits until all earlier runs have their places in their lines.
    pub(crate) async fn wait_for_start(&self) {
        if let Some(start) = self.start {
            self.sequence.starts.wait(start).await;
        }
    }

    /// Whether the view has been confirmed since the run began.
    pub(crate) fn is_confirmed(&self) -> bool {
        self.number <= self.sequence.state.lock().confirmed_run
    }

    /// Awaits a linearizable read, which serves all runs that have begun. Returns its success.
    pub(crate) async fn confirm(&self, read: impl Future<Output = bool>) -> bool {
        // The read says nothing about runs that begin during it.
        let latest = self.sequence.state.lock().latest_run;
        let is_confirmed = read.await;
        if is_confirmed {
            self.sequence.confirm(latest);
        }
        is_confirmed
    }

    /// See [`SentRuns::allows`]. A first attempt is always allowed.
    pub(crate) fn may_reach(&self, receiver: Option<ConnectionId>) -> bool {
        let sent = &self.sequence.state.lock().sent;
        sent.allows(self.number, receiver)
    }

    /// Gives the part for one session a place in its line. It may have deliveries of later runs.
    pub(crate) fn join_line(&self, epoch: Epoch, deliveries: &[Delivery]) -> LinePlace {
        let state = &mut *self.sequence.state.lock();
        for delivery in deliveries {
            let order = delivery.message.order.unwrap_or(self.order());
            state.sent.note(order.number, delivery);
        }
        state.lines.entry(epoch).or_default().join(self.order())
    }

    /// Lets the next run start, because all parts of this one have their places.
    pub(crate) fn let_next_start(&self) {
        if let Some(start) = self.start {
            self.sequence.starts.leave(start);
        }
    }
}

impl Drop for Run<'_> {
    fn drop(&mut self) {
        self.let_next_start();
    }
}
