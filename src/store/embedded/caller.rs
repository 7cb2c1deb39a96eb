//! Requests of a process to the embedded store. They follow the leader, and wait for an election.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use switchboard_deadline::Deadline;
use switchboard_directory::StoreChoice;
use switchboard_push::storage::store::STORE_TIMEOUT;
use switchboard_runtime::lock::Lock;
use switchboard_wire::store_link::{StoreOperation, StoreOutcome};
use switchboard_wire::stored::StoreError;
use tokio::time::{Instant, sleep};

use super::connection::{Connections, no_answer, send};
use super::engine::Answer;
use super::host::Host;
use super::round::NOT_REPLICATED;

/// Time limit of a call, with a margin for timers that fire late.
pub(super) const CALL_WITHIN: Duration = STORE_TIMEOUT.saturating_sub(Duration::from_millis(200));

/// Pause between two attempts, and between two looks for another leader.
const RETRY_EVERY: Duration = Duration::from_millis(40);

/// Time that must be left for another attempt. A later one might end without a known outcome.
const RETRY_TIME_MIN: Duration = Duration::from_millis(200);

/// Time in which a former leader that still runs learns the fate of its last entry, and answers.
const SETTLED_WITHIN: Duration = Duration::from_millis(600);

/// The same for a leader that has left a request without an answer for [`SILENT_AFTER`]. It is most
/// likely frozen or cut off, and the next push of the caller waits for this one.
const SILENT_SETTLED_WITHIN: Duration = Duration::from_millis(150);
const SILENT_AFTER: Duration = Duration::from_secs(1);

/// Sender of requests.
#[derive(Debug)]
pub(super) struct Caller {
    pub(super) nodes: Connections,
    /// Store of this process, if it is a node.
    local: Option<Arc<Host>>,
    /// Time since which no attempt has found a node that serves.
    failing_since: Lock<Option<Instant>>,
    /// Whether a node has said that the store is replicated, which it then stays.
    is_replicated: AtomicBool,
}

/// Whether a request that has taken effect can be sent again.
fn is_repeatable(operation: &StoreOperation) -> bool {
    match operation {
        StoreOperation::Append(appends) => appends.iter().all(|append| append.key.is_some()),
        StoreOperation::Delete(_)
        | StoreOperation::DeleteMessage(..)
        | StoreOperation::Import(_) => false,
        _ => true,
    }
}

impl Caller {
    pub(super) fn new(nodes: Connections, local: Option<Arc<Host>>) -> Self {
        Self {
            nodes,
            local,
            failing_since: Lock::default(),
            is_replicated: AtomicBool::new(false),
        }
    }

    fn choice(&self) -> Option<StoreChoice> {
        self.nodes
            .placement
            .choice()
            .filter(|choice| !choice.is_external)
    }

    /// Sends a request until a node serves it. In an outage that has lasted for longer than an
    /// election, there is only one attempt.
    pub(super) async fn call(&self, operation: StoreOperation, deadline: Deadline) -> Answer {
        if deadline.left() < RETRY_TIME_MIN {
            let why = "the message store is too slow for this many messages";
            return Err(StoreError::Unavailable(why.to_owned()));
        }

        let generation = self.choice().map(|choice| choice.generation);
        let mut is_unknown = false;
        let why = loop {
            // The keys of the request belong to one generation.
            let Some(choice) = self
                .choice()
                .filter(|choice| Some(choice.generation) == generation)
            else {
                break String::from("the cluster has begun another message store; try again");
            };

            let why = match self.checked_attempt(choice, &operation, deadline).await {
                Err(StoreError::NotServing(why)) => why,
                Err(StoreError::Unknown(why)) if is_repeatable(&operation) => {
                    is_unknown = true;
                    why
                }
                Err(StoreError::Unavailable(why)) => break why,
                Err(error) => return Err(error),
                Ok(outcome) => {
                    *self.failing_since.lock() = None;
                    return Ok(outcome);
                }
            };

            let failing_since = *self.failing_since.lock().get_or_insert_with(Instant::now);
            if failing_since.elapsed() > CALL_WITHIN || deadline.left() < RETRY_TIME_MIN {
                break why;
            }
            sleep(RETRY_EVERY).await;
        };

        Err(if is_unknown {
            StoreError::Unknown(why)
        } else {
            StoreError::Unavailable(why)
        })
    }

    /// Sends a request once. After a failure, one that can't be repeated waits for a sign that the
    /// node serves, because the end of a former leader would leave its outcome unknown. The first
    /// request also waits for that sign, which tells the form that the store takes.
    async fn checked_attempt(
        &self,
        choice: StoreChoice,
        operation: &StoreOperation,
        deadline: Deadline,
    ) -> Answer {
        let has_failed = self.failing_since.lock().is_some();
        let may_need_plain_form =
            operation.needs_replicas() && !self.is_replicated.load(Ordering::Relaxed);
        if may_need_plain_form || (has_failed && !is_repeatable(operation)) {
            match self.attempt(choice, &StoreOperation::Check, deadline).await {
                Ok(StoreOutcome::CheckedSingleCopy) if operation.needs_replicas() => {
                    let plain = operation.clone().plain();
                    let plain = plain.ok_or(StoreError::Unavailable(NOT_REPLICATED.to_owned()))?;
                    return self
                        .attempt(choice, &plain, deadline)
                        .await
                        .map(StoreOutcome::full);
                }
                Ok(StoreOutcome::CheckedSingleCopy) => {}
                Ok(_) => self.is_replicated.store(true, Ordering::Relaxed),
                Err(StoreError::Unknown(why)) => return Err(StoreError::NotServing(why)),
                Err(error) => return Err(error),
            }
        }

        self.attempt(choice, operation, deadline).await
    }

    /// Sends a request once. A frozen leader does not hold it up beyond the next election.
    async fn attempt(
        &self,
        choice: StoreChoice,
        operation: &StoreOperation,
        deadline: Deadline,
    ) -> Answer {
        let node = choice.node;
        if node == StoreChoice::NOBODY {
            return Err(StoreError::NotServing(NOT_REPLICATED.to_owned()));
        }
        if let Some(host) = self.local.as_ref().filter(|host| host.id() == node) {
            // The first wait is for room in the queue, and the second for the answer.
            let answer = async { host.submit(operation.clone()).await.await };
            return deadline.limit(answer).await.map_err(|_| no_answer(node))?;
        }

        let calls = tokio::select! {
            biased;
            calls = self.nodes.calls(node, deadline) => calls?,
            () = self.replaced(choice) => return Err(StoreError::no_leader(node)),
        };
        let given_up = async {
            let sent = Instant::now();
            self.replaced(choice).await;
            if is_repeatable(operation) {
                return;
            }

            let is_silent = sent.elapsed() >= SILENT_AFTER;
            sleep(if is_silent {
                SILENT_SETTLED_WITHIN
            } else {
                SETTLED_WITHIN
            })
            .await;
        };
        tokio::select! {
            biased;
            answer = send(&calls, node, operation.clone(), deadline) => answer,
            () = given_up => Err(no_answer(node)),
        }
    }

    /// Waits until the directory has another choice.
    async fn replaced(&self, choice: StoreChoice) {
        loop {
            sleep(RETRY_EVERY).await;
            if self.choice() != Some(choice) {
                return;
            }
        }
    }
}
