//! Erasure of deleted texts from the disks of all nodes.
//!
//! The leader first removes all records that are due. It then fills the log until each node has
//! begun another log file, because only whole files leave the disk. At last each node rewrites its
//! store and purges its log.

use std::collections::BTreeMap;
use std::fs;
use std::sync::Arc;
use std::time::Duration;

use switchboard_deadline::Deadline;
use switchboard_runtime::lock::Lock;
use switchboard_runtime::task_set::TaskSet;
use switchboard_runtime::{clock, random};
use switchboard_wire::http::MessageStoreCompacted;
use switchboard_wire::store_link::{StoreOperation, StoreOutcome};
use switchboard_wire::stored::StoreError;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

use super::caller::{CALL_WITHIN, Caller};
use super::engine::{ENTRY_BYTES, Engine, Step};
use super::error::unexpected;
use super::file::{DAMAGED, NAME, remove_files};
use super::log::Log;

/// Bytes with which an erasure fills the log. A file of the log must not be larger.
pub const PADDING_BYTES: usize = 8 << 20;

/// Interval between two looks at a step that takes time.
const POLL_EVERY: Duration = Duration::from_millis(50);

/// Erasures that a node remembers.
const ERASURES_MAX: usize = 16;

type Outcome = Result<MessageStoreCompacted, StoreError>;

/// Erases the texts at all nodes. Returns the sizes of the largest file.
pub(super) async fn erase_everywhere(caller: &Caller) -> Outcome {
    let began = Instant::now();
    let mut padded = 0;
    while padded <= PADDING_BYTES {
        let age_ms = clock::millis(began.elapsed());
        match caller
            .call(StoreOperation::Pad { age_ms }, Deadline::after(CALL_WITHIN))
            .await
        {
            Ok(StoreOutcome::Padded(true)) => padded += ENTRY_BYTES,
            Ok(StoreOutcome::Padded(false)) => sleep(POLL_EVERY).await,
            other => return Err(StoreError::Unavailable(unexpected(other).to_string())),
        }
    }

    // One node at a time, so that the disks of a majority are free for the log.
    let mut largest = MessageStoreCompacted::default();
    let mut failures = Vec::new();
    for node in caller.nodes.members().await? {
        match erase_at(caller, node).await {
            Ok(sizes) if sizes.file_bytes_before > largest.file_bytes_before => largest = sizes,
            Ok(_) => {}
            Err(error) => {
                failures.push(format!("node {node} may still have deleted texts: {error}"))
            }
        }
    }

    if failures.is_empty() {
        Ok(largest)
    } else {
        Err(StoreError::Unavailable(failures.join("; ")))
    }
}

async fn erase_at(caller: &Caller, node: u64) -> Outcome {
    let id = random::number();
    loop {
        let answer = caller.nodes.exchange(
            node,
            StoreOperation::Erase { id },
            Deadline::after(CALL_WITHIN),
        );
        match answer.await {
            Ok(StoreOutcome::Erased(Some(sizes))) => return Ok(sizes),
            Ok(StoreOutcome::Erased(None)) => sleep(POLL_EVERY).await,
            other => return Err(unexpected(other)),
        }
    }
}

/// Erasures at one node.
pub(super) struct Erasures {
    eraser: Arc<Eraser>,
    tasks: TaskSet,
}

struct Eraser {
    engine: Engine,
    log: Arc<dyn Log>,
    /// Outcomes by the id of their request; `None` until the erasure has ended.
    outcomes: Lock<BTreeMap<u64, Option<Outcome>>>,
    /// Held during an erasure.
    turn: Mutex<()>,
}

impl Erasures {
    pub(super) fn new(engine: Engine, log: Arc<dyn Log>) -> Self {
        let eraser = Eraser {
            engine,
            log,
            outcomes: Lock::default(),
            turn: Mutex::default(),
        };
        Self {
            eraser: Arc::new(eraser),
            tasks: TaskSet::new("erasures of messages"),
        }
    }

    /// Begins the erasure with this id, or returns its outcome if it has one.
    pub(super) fn poll(&self, id: u64) -> Result<Option<MessageStoreCompacted>, StoreError> {
        let mut outcomes = self.eraser.outcomes.lock();
        if let Some(outcome) = outcomes.get(&id) {
            return outcome.clone().transpose();
        }

        if outcomes.len() >= ERASURES_MAX {
            outcomes.retain(|_, outcome| outcome.is_none());
        }
        if outcomes.len() >= ERASURES_MAX {
            return Err(StoreError::Unavailable(String::from(
                "too many compactions wait",
            )));
        }

        outcomes.insert(id, None);
        let eraser = Arc::clone(&self.eraser);
        self.tasks.run(async move {
            let outcome = eraser
                .erase()
                .await
                .map_err(|error| StoreError::Unavailable(error.to_string()));
            eraser.outcomes.lock().insert(id, Some(outcome));
        });
        Ok(None)
    }
}

impl Eraser {
    async fn erase(
        &self,
    ) -> Result<MessageStoreCompacted, Box<dyn std::error::Error + Send + Sync>> {
        let _turn = self.turn.lock().await;
        self.log.confirm().await?;

        let dir = &self.engine.shared.settings.dir;
        let length = || fs::metadata(dir.join(NAME)).map(|file| file.len());
        self.engine.sync().await?;
        let file_bytes_before = length()?;

        let copy = self.engine.run(Step::BeginRewrite).await?;
        let (draft, failure) = match self.engine.receive(copy.parts()).await {
            Ok(draft) => (Some(Box::new(draft)), None),
            Err(error) => (None, Some(error)),
        };
        if !self
            .engine
            .run(|done| Step::EndRewrite(draft, done))
            .await?
        {
            return Err(failure.map_or_else(
                || "it has received a snapshot meanwhile; try again".into(),
                Into::into,
            ));
        }
        remove_files(dir, &[DAMAGED])?;

        self.log.purge().await?;
        if !self.log.can_erase() {
            return Err(
                "the log engine sled does not erase; replace the node by one with raft-log".into(),
            );
        }
        Ok(MessageStoreCompacted {
            file_bytes_before,
            file_bytes: length()?,
        })
    }
}
