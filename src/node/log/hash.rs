//! Hash of the state. All nodes have equal hashes at equal revisions, so a difference means a bug
//! or broken hardware.

use std::sync::{Arc, Mutex};

use switchboard_api::{StateError, StateHashRequest};
use switchboard_deadline::Deadline;
use switchboard_directory::{Directory, Revision};
use switchboard_runtime::threads;
use switchboard_wire::http::{INVARIANTS_HOLD, StateHash, hex};
use tokio::sync::Semaphore;

use super::replicated::{ReplicatedDirectory, StateCopy};

/// Maximum concurrent requests, each with a frozen copy of the state. One is computed at a time,
/// the others wait.
const WAITING_MAX: usize = 8;

/// Every node hashes the revisions that are multiples of this one, for its metric. That is twice a
/// minute at full load, each time a fraction of a second of one core for a million connections.
const EVERY: Revision = 1 << 19;

/// Computes hashes of this node's state away from the apply path.
#[derive(Debug)]
pub(crate) struct StateHasher {
    state: Arc<ReplicatedDirectory>,
    waiting: Semaphore,
    running: tokio::sync::Mutex<()>,
    /// Latest hash, because clients ask an idle cluster for the same one repeatedly.
    newest: Mutex<Option<StateHash>>,
}

impl StateHasher {
    pub(crate) fn new(state: Arc<ReplicatedDirectory>) -> Self {
        Self {
            state,
            waiting: Semaphore::new(WAITING_MAX),
            running: tokio::sync::Mutex::default(),
            newest: Mutex::default(),
        }
    }

    /// Returns the hash of the current state, or of exactly the requested revision after waiting at
    /// most `within` for it.
    pub(crate) async fn hash(&self, request: StateHashRequest) -> Result<StateHash, StateError> {
        let _permit = self.waiting.try_acquire().map_err(|_| StateError::Busy)?;
        let frozen = match request.revision {
            None => self.state.frozen(),
            Some(revision) => match self.state.frozen_at(revision) {
                StateCopy::Now(frozen) => *frozen,
                StateCopy::Passed(now) => return Err(StateError::Passed { now }),
                StateCopy::Later(copy) => match Deadline::after(request.within).limit(copy).await {
                    Ok(Ok(frozen)) => frozen,
                    Ok(Err(_)) => {
                        return Err(StateError::Passed {
                            now: self.state.read().revision(),
                        });
                    }
                    Err(_) => {
                        return Err(StateError::Later {
                            now: self.state.read().revision(),
                        });
                    }
                },
            },
        };

        self.hash_frozen(frozen, request.check).await
    }

    async fn hash_frozen(&self, frozen: Directory, check: bool) -> Result<StateHash, StateError> {
        let _running = self.running.lock().await;
        let revision = frozen.revision();

        let known = self.newest().clone();
        let known = known.filter(|newest| {
            newest.revision == revision && (newest.invariants.is_some() || !check)
        });
        if let Some(known) = known {
            return Ok(known);
        }

        // The copy is dropped on that thread as well, which takes milliseconds.
        let hash = threads::run_blocking(move || hash_of(&frozen, check)).await;
        let hash = hash.map_err(|error| {
            StateError::Unavailable(format!("the state could not be hashed: {error}"))
        })?;
        self.newest().replace(hash.clone());
        Ok(hash)
    }

    fn newest(&self) -> std::sync::MutexGuard<'_, Option<StateHash>> {
        self.newest
            .lock()
            .expect("no code panics while holding this lock")
    }

    /// Shows the hash of each multiple of [`EVERY`] as a metric, so every node shows the same
    /// revisions.
    pub(crate) async fn run(self: Arc<Self>, process: Arc<str>) {
        let show = |name: &'static str, value: u64| {
            metrics::gauge!(name, "process" => Arc::clone(&process)).set(value as f64)
        };

        loop {
            let next = (self.state.read().revision() / EVERY + 1) * EVERY;
            let StateCopy::Later(copy) = self.state.frozen_at(next) else {
                continue;
            };
            // An installed snapshot may skip the revision.
            let Ok(frozen) = copy.await else { continue };

            if let Ok(hash) = self.hash_frozen(frozen, false).await {
                show("switchboard_state_hash_revision", hash.revision);
                show("switchboard_state_hash", hash.metric());
            }
        }
    }
}

/// Computes the hash of a state, which takes as long as writing a snapshot. With `check`, a large
/// state takes seconds.
fn hash_of(frozen: &Directory, check: bool) -> StateHash {
    let stats = frozen.stats();
    let invariants = check.then(|| {
        frozen
            .check_invariants()
            .map_or_else(|broken| broken, |()| INVARIANTS_HOLD.to_owned())
    });
    StateHash {
        revision: frozen.revision(),
        sha256: hex(&frozen.digest()),
        connections: stats.connections,
        sessions: stats.sessions,
        invariants,
    }
}
