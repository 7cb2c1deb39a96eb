//! Requests of a process to the embedded store: directly on the chosen node, over a peer link
//! elsewhere, and again after a pause.

use std::sync::Arc;
use std::time::Duration;

use switchboard_deadline::Deadline;
use switchboard_directory::StoreChoice;
use switchboard_peer::links::Routes;
use switchboard_push::storage::store::{PAUSE_MAX, Pause, STORE_TIMEOUT};
use switchboard_runtime::lock::Lock;
use switchboard_runtime::{clock, random};
use switchboard_wire::peer::Hello;
use switchboard_wire::store_copy::PlannedStop;
use switchboard_wire::store_link::{Checkpoint, StoreOperation, StoreOutcome, StoreRequest};
use switchboard_wire::stored::StoreError;
use tokio::sync::{OnceCell, Semaphore};
use tokio::time::{Instant, sleep};

use super::connection::Connection;
use super::engine::weight;
use super::host::Host;
use super::pauses::Pauses;
use super::placement::Placement;
use super::worker::Answer;

/// Time limit of an attempt, with a margin for timers that fire late.
pub(super) const CALL_WITHIN: Duration = STORE_TIMEOUT.saturating_sub(Duration::from_millis(200));

/// Interval between two exchanges of checkpoints while the store answers.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Interval of the checks while the node is out of reach, and after the start of this process.
const RECONNECT_EVERY: Duration = Duration::from_millis(150);

/// Interval of the checks while calls wait.
const PAUSE_CHECK_EVERY: Duration = Duration::from_millis(20);

/// Time after its start in which a process may still be loading the choice of the cluster. It
/// connects soon after, because the store's node may be the next one to restart.
const STARTING_FOR: Duration = Duration::from_secs(10);

/// Maximum weight of the messages that wait for the end of a pause.
const WAITING_BYTES: usize = 256 << 20;

/// Sender of requests.
#[derive(Debug)]
pub(super) struct Caller {
    placement: Arc<dyn Placement>,
    /// Store of this process, if it is a node.
    local: Option<Arc<Host>>,
    connection: Connection,
    seen: Lock<Option<SeenCheckpoint>>,
    pauses: Pauses,
    waiting: Semaphore,
    /// Set when this process has asked for a stop that was announced before its start.
    has_asked: OnceCell<()>,
}

/// Latest checkpoint, with the generation of the store that it came from.
#[derive(Debug, Clone, Copy)]
struct SeenCheckpoint {
    generation: u32,
    checkpoint: Checkpoint,
}

fn unavailable(why: &str) -> StoreError {
    StoreError::Unavailable(why.to_owned())
}

fn no_answer(node: u64) -> StoreError {
    StoreError::Unknown(format!(
        "node {node} has the message store, and did not answer"
    ))
}

impl Caller {
    pub(super) fn new(
        placement: Arc<dyn Placement>,
        routes: Routes,
        hello: Hello,
        local: Option<Arc<Host>>,
    ) -> Self {
        let connection = Connection::new(routes, hello, Arc::clone(&placement));
        Self {
            placement,
            local,
            connection,
            seen: Lock::default(),
            pauses: Pauses::default(),
            waiting: Semaphore::new(WAITING_BYTES),
            has_asked: OnceCell::new(),
        }
    }

    /// Makes every process a witness of the store's state, also an idle one. The checks also open
    /// the file after a start, end pauses, and reconnect to a node that callers have given up.
    pub(super) async fn keep_checking(self: Arc<Self>) {
        let starting = Deadline::after(STARTING_FOR);
        loop {
            let is_settled = match self.placement.choice() {
                Some(choice) => self.check(choice).await,
                None => starting.has_passed(),
            };

            let interval = if is_settled {
                CHECK_EVERY
            } else {
                RECONNECT_EVERY
            };
            let interval = random::jittered(interval, 0.2);
            // A pause cuts the interval short, because calls wait for the check that ends it.
            sleep(PAUSE_CHECK_EVERY).await;
            let _ = Deadline::after(interval - PAUSE_CHECK_EVERY)
                .limit(self.pauses.begun())
                .await;
        }
    }

    /// Returns whether the node was reached.
    async fn check(&self, choice: StoreChoice) -> bool {
        // A new link replaces the one with the notice.
        self.read_stop_notice(choice);
        if self.host(choice).is_none() && self.connection.connect(choice.node).await.is_err() {
            self.look_for_stop(choice).await;
            self.connection.refresh_address(choice.node).await;
            return false;
        }

        // Callers report the failures of the store.
        let _ = self
            .attempt(StoreOperation::Check, Deadline::after(CALL_WITHIN))
            .await;
        true
    }

    fn host(&self, choice: StoreChoice) -> Option<&Arc<Host>> {
        self.local.as_ref().filter(|host| host.id == choice.node)
    }

    pub(super) fn pause(&self) -> Option<Pause> {
        self.pauses.current()
    }

    /// Whether the store has paused for longer than calls wait.
    pub(super) fn is_overdue(&self) -> bool {
        self.pauses.is_overdue()
    }

    pub(super) fn planned_stop(&self) -> Option<PlannedStop> {
        let choice = self.placement.choice()?;
        self.read_stop_notice(choice);

        let stop = self.pauses.stop()?;
        Some(PlannedStop {
            node: choice.node,
            age_ms: clock::millis(stop.at.elapsed()),
            incarnation: stop.incarnation,
        })
    }

    fn read_stop_notice(&self, choice: StoreChoice) {
        if let Some(at) = self.connection.stopped_at(choice.node) {
            self.note_stop(choice, at);
        }
    }

    fn note_stop(&self, choice: StoreChoice, at: Instant) {
        let incarnation = self.seen_in(choice).map(|seen| seen.incarnation);
        self.pauses.note_stop(choice.generation, at, incarnation);
    }

    /// Begins a pause if a node that is out of reach has announced its stop.
    async fn look_for_stop(&self, choice: StoreChoice) {
        self.read_stop_notice(choice);

        let ask = async || {
            let stop = self
                .placement
                .planned_stop()
                .await
                .filter(|stop| stop.node == choice.node);
            if let Some(stop) = stop
                && let Some(at) = Instant::now().checked_sub(Duration::from_millis(stop.age_ms))
            {
                self.pauses
                    .note_stop(choice.generation, at, stop.incarnation);
            }
        };
        // A process that has reached the store gets the notice itself. Any other asks once.
        if self.seen_in(choice).is_none() {
            self.has_asked.get_or_init(ask).await;
        }
    }

    /// Sends a request, and waits while the store pauses. A wait begins the deadline again.
    pub(super) async fn call(
        &self,
        operation: StoreOperation,
        deadline: &mut Deadline,
    ) -> Result<StoreOutcome, StoreError> {
        let generation = || self.placement.choice().map(|choice| choice.generation);
        let first_generation = generation();
        let patience = Deadline::after(PAUSE_MAX);

        loop {
            if self.pauses.current().is_some() {
                let bytes = if matches!(operation, StoreOperation::Append(_)) {
                    weight(&operation)
                } else {
                    0
                };
                let permit = self.waiting.try_acquire_many(bytes);
                let _permit = permit
                    .map_err(|_| unavailable("too many messages wait for the message store"))?;

                // Even if the pause outlasts this wait, the attempt below yields the error.
                let _ = patience.limit(self.pauses.over()).await;
                *deadline = Deadline::after(CALL_WITHIN);

                // The keys of the request belong to the former store.
                if generation() != first_generation {
                    return Err(unavailable(
                        "the cluster has begun another message store; try again",
                    ));
                }
            }

            match self.attempt(operation.clone(), *deadline).await {
                Err(StoreError::Paused(why))
                    if self.pauses.is_overdue() || patience.has_passed() =>
                {
                    return Err(StoreError::Unavailable(why));
                }
                Err(StoreError::Paused(_)) => {}
                result => return result,
            }
        }
    }

    /// Sends a request once. Fails with [`StoreError::Paused`] if the store is expected back.
    pub(super) async fn attempt(
        &self,
        operation: StoreOperation,
        deadline: Deadline,
    ) -> Result<StoreOutcome, StoreError> {
        let choice = self
            .placement
            .choice()
            .ok_or_else(|| unavailable("the cluster has no embedded message store"))?;
        if deadline.has_passed() {
            return Err(unavailable(
                "the message store is too slow for this many messages",
            ));
        }

        let has_checkpoint = !matches!(
            operation,
            StoreOperation::Copy(_) | StoreOperation::FirstAppend { .. }
        );
        let answer = match self.host(choice) {
            Some(host) if host.stopping.is_cancelled() => {
                return Err(unavailable(
                    "this node has the message store, and stops; ask another process",
                ));
            }
            Some(host) => {
                // The first wait is for room in the queue, and the second for the answer.
                let answer = async { host.submit(self.seen_in(choice), operation).await.await };
                deadline
                    .limit(answer)
                    .await
                    .map_err(|_| no_answer(choice.node))?
            }
            None => self.exchange(choice, operation, deadline).await?,
        };

        match &answer {
            Err(StoreError::Paused(_)) => self.pauses.note_refusal(choice.generation),
            _ if has_checkpoint => {
                self.pauses.end();
                // The answer may be the last one before a notice.
                self.read_stop_notice(choice);
            }
            _ => {}
        }

        let (outcome, checkpoint) = answer?;
        let mut seen = self.seen.lock();
        let is_newer = |known: SeenCheckpoint| {
            known.checkpoint.incarnation != checkpoint.incarnation
                || known.checkpoint.commit < checkpoint.commit
        };
        if has_checkpoint && seen.is_none_or(is_newer) {
            *seen = Some(SeenCheckpoint {
                generation: choice.generation,
                checkpoint,
            });
        }
        Ok(outcome)
    }

    /// Answer of another node, or the reason why there is none.
    async fn exchange(
        &self,
        choice: StoreChoice,
        operation: StoreOperation,
        deadline: Deadline,
    ) -> Result<Answer, StoreError> {
        let node = choice.node;
        // A node that stops still accepts links, and may end before it has refused a request.
        self.read_stop_notice(choice);
        if self.pauses.stop().is_some() && !matches!(operation, StoreOperation::Check) {
            return Err(StoreError::Paused(format!(
                "node {node} has the message store, and restarts"
            )));
        }

        let why = match deadline.limit(self.connection.calls(node)).await {
            Ok(Ok(calls)) => {
                let seen = self.seen_in(choice);
                let answer = async {
                    let sent = calls
                        .send(|id| StoreRequest {
                            id,
                            seen,
                            operation,
                        })
                        .await;
                    calls.answer(sent, CALL_WITHIN).await
                };
                match (deadline.limit(answer).await, calls.farewell()) {
                    (Ok(Ok(response)), _) => return Ok(response.result),
                    // After the deadline, the answer may have come before the notice and unseen.
                    (Ok(Err(_)), Some(at)) if !deadline.has_passed() => {
                        self.note_stop(choice, at);
                        String::from("stops")
                    }
                    _ => return Err(no_answer(node)),
                }
            }
            Ok(Err(why)) => format!("can't be reached: {why}"),
            Err(_) => String::from("does not answer"),
        };

        // An announced stop turns this failure into a pause.
        let _ = deadline.limit(Box::pin(self.look_for_stop(choice))).await;
        let why = format!("node {node} has the message store, and {why}");

        // A node that has handed the store over may end before this process has seen the move.
        let has_moved = self
            .placement
            .choice()
            .is_some_and(|now| now.node != node && now.generation == choice.generation);
        Err(if self.pauses.current().is_some() || has_moved {
            StoreError::Paused(why)
        } else {
            StoreError::Unavailable(why)
        })
    }

    fn seen_in(&self, choice: StoreChoice) -> Option<Checkpoint> {
        self.seen
            .lock()
            .filter(|seen| seen.generation == choice.generation)
            .map(|seen| seen.checkpoint)
    }
}
