//! Task of an open batch: it carries out the pushes, also between the requests of their sender.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use switchboard_deadline::Deadline;
use switchboard_push::shares::SharePermit;
use switchboard_push::{Processes, PushRequest, RunResults, Sequence, Target};
use switchboard_runtime::lock::Lock;
use switchboard_wire::open_batch::{BatchProgress, Continuation, ProcessPush};
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::Instant;

use super::answers::{CompletedPush, add_line, outcome_label};
use crate::Api;
use crate::open_batches::{Ticket, Turn};

/// Longest wait of a response for results, and so of the sender's next push.
const ANSWER_WITHIN: Duration = Duration::from_millis(25);

/// Memory of a task without pushes, in bytes.
const TASK_BYTES: usize = 8 << 10;

/// Starts a batch with its first pushes. `None` if their app has no room, or this process stops.
pub(super) async fn start(api: &Api, request: Continuation) -> Option<BatchProgress> {
    let room = api
        .open_pushes
        .try_take(request.app.as_deref(), TASK_BYTES)?;

    let (answer, progress) = oneshot::channel();
    let task = BatchTask::new(api.clone()).run(Turn { request, answer }, room);
    api.backend.open_batches().start(task);
    progress.await.ok()
}

struct BatchTask {
    api: Api,
    sequence: Sequence,
    added: Notify,
    /// Memory of the pushes without a result.
    open_bytes: watch::Sender<usize>,
    /// Arrival of each of these pushes, by its index.
    arrivals: Lock<BTreeMap<usize, Instant>>,
    /// Results that no answer has carried.
    lines: Lock<Vec<u8>>,
}

impl BatchTask {
    fn new(api: Api) -> Self {
        Self {
            api,
            sequence: Sequence::default(),
            added: Notify::new(),
            open_bytes: watch::Sender::new(0),
            arrivals: Lock::default(),
            lines: Lock::default(),
        }
    }

    async fn run(self, first: Turn, mut room: SharePermit) {
        let turns = async {
            let mut next = Some(first);
            while let Some(turn) = next {
                next = self.take_turn(turn, &mut room).await;
            }
            // The sender may have exited, and counts on its last pushes.
            self.finished().await;
        };

        let conclude = |run: RunResults<'_>| self.conclude(&run);
        let pushes = async {
            loop {
                self.added.notified().await;
                let backend = &self.api.backend;
                backend.push_sequence(&self.sequence, &conclude).await;
            }
        };
        tokio::select! {
            biased;
            () = pushes => {}
            () = turns => {}
        }
    }

    /// Answers one request, and waits for the next one if pushes are still open.
    async fn take_turn(&self, turn: Turn, room: &mut SharePermit) -> Option<Turn> {
        let app = turn.request.app.clone();
        if !self.try_add(turn.request, room) {
            return None;
        }

        let waited = Deadline::after(ANSWER_WITHIN).limit(self.finished()).await;
        let batches = self.api.backend.open_batches();
        let ticket = waited.is_err().then(|| batches.ticket(app));
        let progress = BatchProgress {
            lines: std::mem::take(&mut *self.lines.lock()).into(),
            ticket: ticket.as_ref().map(Ticket::number),
        };

        turn.answer.send(progress).ok()?;
        ticket?.next_turn().await
    }

    /// Queues the pushes of a request. Returns `false` if their app has no room for them.
    fn try_add(&self, request: Continuation, room: &mut SharePermit) -> bool {
        let pushes = requests_of(request);
        let bytes: usize = pushes.iter().map(|(_, push)| push.bytes()).sum();
        let open_bytes = *self.open_bytes.borrow() + bytes;
        if !room.try_resize(TASK_BYTES + open_bytes) {
            return false;
        }

        let now = Instant::now();
        let arrivals = pushes.iter().map(|(index, _)| (*index, now));
        self.arrivals.lock().extend(arrivals);
        self.open_bytes.send_replace(open_bytes);

        if self.sequence.add_all(pushes) {
            self.added.notify_one();
        }
        true
    }

    fn conclude(&self, run: &RunResults<'_>) {
        let mut bytes = 0;
        let mut arrived = None;
        for push in run {
            let result = CompletedPush::of(push.request, &push.result);
            add_line(&mut self.lines.lock(), push.tag, result);
            bytes += push.request.bytes();
            arrived = self.arrivals.lock().remove(&push.tag);
        }
        self.open_bytes.send_modify(|open| *open -= bytes);

        let took = arrived.map(|at| at.elapsed()).unwrap_or_default();
        let outcomes = run.iter().map(|push| outcome_label(&push.result));
        self.api.metrics.pushes("batch", took, outcomes);
    }

    async fn finished(&self) {
        let mut open_bytes = self.open_bytes.subscribe();
        let finished = open_bytes.wait_for(|bytes| *bytes == 0).await;
        finished.expect("this batch holds the sender");
    }
}

/// Pushes for the router, each with its index.
fn requests_of(Continuation { pushes, trace, .. }: Continuation) -> Vec<(usize, PushRequest)> {
    let request_of = |push: ProcessPush| {
        let target = Target::Processes(Arc::new(Processes {
            topics: push.topics,
            elements: Vec::new(),
            fallback: push.fallback,
            sender: None,
        }));
        let request = PushRequest {
            trace: trace.clone(),
            ..PushRequest::new(target, Arc::unwrap_or_clone(push.message))
        };
        (push.index, request)
    };
    pushes.into_iter().map(request_of).collect()
}
