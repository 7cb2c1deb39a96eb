//! Batches of this process that wait for the next request of their senders.
//!
//! Each has a task, which `routes/push/batch_task` starts. A ticket leads to that task once, so a
//! sender that has lost an answer can't go on as if it had all results.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use switchboard_deadline::Deadline;
use switchboard_runtime::lock::Lock;
use switchboard_runtime::random;
use switchboard_runtime::task_set::TaskSet;
use switchboard_wire::open_batch::{BatchProgress, Continuation};
use tokio::sync::{oneshot, watch};

/// Time for which a ticket is valid.
const TICKET_LIFE: Duration = Duration::from_secs(5);

/// Open batches of one process.
#[derive(Debug)]
pub struct OpenBatches {
    waiting: Lock<BTreeMap<TicketKey, oneshot::Sender<Turn>>>,
    /// Each task holds a receiver.
    is_closed: watch::Sender<bool>,
    tasks: TaskSet,
}

/// Number of a ticket, and its app.
type TicketKey = (u64, Option<Arc<str>>);

/// One request to the task of a batch.
#[derive(Debug)]
pub(crate) struct Turn {
    pub(crate) request: Continuation,
    pub(crate) answer: oneshot::Sender<BatchProgress>,
}

/// Wait of a task for its next turn. Dropping it makes the number invalid.
pub(crate) struct Ticket<'a> {
    batches: &'a OpenBatches,
    key: TicketKey,
    turn: oneshot::Receiver<Turn>,
}

impl Default for OpenBatches {
    fn default() -> Self {
        Self {
            waiting: Lock::default(),
            is_closed: watch::Sender::new(false),
            tasks: TaskSet::new("open batches"),
        }
    }
}

impl OpenBatches {
    /// Adds pushes to a batch. `None` if the ticket is not valid or the pushes have no room;
    /// none of them is sent then.
    pub async fn resume(&self, request: Continuation) -> Option<BatchProgress> {
        let key = (request.ticket, request.app.clone());
        let task = self.waiting.lock().remove(&key)?;

        let (answer, progress) = oneshot::channel();
        task.send(Turn { request, answer }).ok()?;
        progress.await.ok()
    }

    /// Takes no further pushes, and waits for the open ones, whose senders may have exited.
    pub async fn close(&self) {
        self.is_closed.send_replace(true);
        self.is_closed.closed().await;
    }

    /// Runs the task of a new batch, or drops it after the close.
    pub(crate) fn start(&self, task: impl Future<Output = ()> + Send + 'static) {
        let is_closed = self.is_closed.subscribe();
        if *is_closed.borrow() {
            return;
        }

        self.tasks.run(async move {
            task.await;
            drop(is_closed);
        });
    }

    pub(crate) fn ticket(&self, app: Option<Arc<str>>) -> Ticket<'_> {
        let key = (random::number(), app);
        let (task, turn) = oneshot::channel();
        self.waiting.lock().insert(key.clone(), task);

        Ticket {
            batches: self,
            key,
            turn,
        }
    }
}

impl Ticket<'_> {
    pub(crate) fn number(&self) -> u64 {
        self.key.0
    }

    /// Waits for the sender. `None` if it stays away, or this process stops.
    pub(crate) async fn next_turn(mut self) -> Option<Turn> {
        let mut is_closed = self.batches.is_closed.subscribe();
        tokio::select! {
            biased;
            _ = is_closed.wait_for(|is_closed| *is_closed) => None,
            turn = Deadline::after(TICKET_LIFE).limit(&mut self.turn) => turn.ok()?.ok(),
        }
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        self.batches.waiting.lock().remove(&self.key);
    }
}
