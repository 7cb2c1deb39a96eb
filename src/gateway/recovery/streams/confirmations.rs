//! Confirmations of clients on their way to the store. Those of a moment share one request.
//!
//! A confirmation that is lost with its gateway causes a needless report, and hides no message.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use switchboard_directory::Stream;
use switchboard_push::storage::store::MessageStore;
use switchboard_runtime::lock::Lock;
use switchboard_runtime::random::Hashing;
use switchboard_runtime::task_set::TaskSet;
use switchboard_wire::inbox::Confirmation;
use switchboard_wire::stored::Position;
use tokio::time::sleep;

use super::RETRY_AFTER;
use crate::metrics::GatewayMetrics;

/// Time for which confirmations gather.
const GATHER_FOR: Duration = Duration::from_millis(50);

/// Confirmations in one request.
const REQUEST_MAX: usize = 500;

/// Inboxes whose confirmations wait for a store that is down.
const WAITING_MAX: usize = 250_000;

/// Confirmations of one gateway.
#[derive(Debug)]
pub(super) struct Confirmations {
    shared: Arc<SharedState>,
    tasks: TaskSet,
}

#[derive(Debug)]
struct SharedState {
    store: Arc<dyn MessageStore>,
    metrics: GatewayMetrics,
    /// `Some` while a task sends.
    waiting: Lock<Option<Waiting>>,
}

/// Latest confirmation of each inbox, by the key of the stream.
type Waiting = HashMap<Arc<str>, Confirmation, Hashing>;

impl Confirmations {
    pub(super) fn new(store: Arc<dyn MessageStore>, metrics: GatewayMetrics) -> Self {
        let shared = SharedState {
            store,
            metrics,
            waiting: Lock::default(),
        };
        Self {
            shared: Arc::new(shared),
            tasks: TaskSet::new("confirmations of inboxes"),
        }
    }

    pub(super) fn add(&self, stream: Stream, position: Position) {
        if self.shared.queue(Confirmation { stream, position }) {
            self.tasks.run(Arc::clone(&self.shared).send_all());
        }
    }
}

impl SharedState {
    /// Returns whether no task sends yet.
    fn queue(&self, confirmation: Confirmation) -> bool {
        let mut waiting = self.waiting.lock();
        let is_first = waiting.is_none();
        let waiting = waiting.get_or_insert_default();

        let has_room = waiting.len() < WAITING_MAX;
        match waiting.get_mut(&confirmation.stream.key) {
            Some(known) if known.position.offset >= confirmation.position.offset => {}
            Some(known) => *known = confirmation,
            None if has_room => {
                waiting.insert(Arc::clone(&confirmation.stream.key), confirmation);
            }
            None => self.metrics.confirmation_dropped(),
        }
        is_first
    }

    /// Sends until no confirmation waits.
    async fn send_all(self: Arc<Self>) {
        loop {
            sleep(GATHER_FOR).await;
            let Some(mut all) = self.take() else { return };

            while !all.is_empty() {
                let request = all.split_off(all.len().saturating_sub(REQUEST_MAX));
                if !self.send(request).await {
                    sleep(RETRY_AFTER).await;
                }
            }
        }
    }

    /// Takes all waiting confirmations. Without any, the task has to end.
    fn take(&self) -> Option<Vec<Confirmation>> {
        let mut waiting = self.waiting.lock();
        waiting.take_if(|waiting| waiting.is_empty());
        Some(std::mem::take(waiting.as_mut()?).into_values().collect())
    }

    /// Returns whether the store has taken any of them. The others wait again.
    async fn send(&self, request: Vec<Confirmation>) -> bool {
        let results = self.store.confirm(request.clone()).await;
        for (confirmation, result) in request.into_iter().zip(&results) {
            if result.is_err() {
                self.queue(confirmation);
            }
        }
        results.iter().any(Result::is_ok)
    }
}
