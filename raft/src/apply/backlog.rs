//! Snapshot and committed entries that the application still lacks. The entries stay in the log.
//!
//! The backlog also decides who may call the machine: the applier while the backlog is empty, and
//! the loader otherwise.

use std::ops::Range;

use openraft::LogIdOptionExt;
use tokio::sync::watch;

use crate::entry::LogId;
use crate::snapshot::SnapshotFile;
use crate::status::Loading;

/// Work that the applier leaves to the loader.
#[derive(Default)]
pub(crate) struct Backlog(watch::Sender<State>);

#[derive(Default)]
struct State {
    phase: Phase,
    /// Snapshot that the loader has not begun yet.
    snapshot: Option<SnapshotFile>,
    /// Last entry that the backlog has taken.
    last: Option<LogId>,
    loading: Loading,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Empty,
    /// Further entries join the backlog.
    Open,
    /// Further entries wait for the loader. Otherwise a busy cluster could stay a step ahead of the
    /// loader forever.
    Closed,
    /// The loader has ended, and so does the replica.
    Abandoned,
}

/// Next work of the loader.
pub(super) enum Step {
    Restore(SnapshotFile),
    Replay(Range<u64>),
}

impl Backlog {
    /// A backlog that takes the entries from the start of the log.
    pub(crate) fn open() -> Backlog {
        Backlog(watch::Sender::new(State {
            phase: Phase::Open,
            ..State::default()
        }))
    }

    /// Whether the machine has everything that openraft has handed over.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.borrow().phase == Phase::Empty
    }

    /// Progress of the load, unless the backlog is empty.
    pub(crate) fn loading(&self) -> Option<Loading> {
        let state = self.0.borrow();
        (state.phase != Phase::Empty).then_some(state.loading)
    }

    /// Last entry that the backlog has taken, in this load or an earlier one.
    pub(crate) fn last(&self) -> Option<LogId> {
        self.0.borrow().last
    }

    /// Waits until the backlog is empty.
    pub(crate) async fn emptied(&self) {
        self.wait_for(|phase| phase == Phase::Empty).await;
    }

    /// Waits until the backlog has work.
    pub(super) async fn filled(&self) {
        self.wait_for(|phase| phase != Phase::Empty).await;
    }

    /// Takes the next committed entry during a load. Returns `false` if the caller must apply it.
    pub(super) async fn take(&self, id: LogId) -> bool {
        loop {
            let phase = self.change(|state| {
                if state.phase == Phase::Open {
                    state.last = Some(id);
                    state.loading.entries += 1;
                }
                state.phase
            });

            match phase {
                Phase::Empty => return false,
                Phase::Open | Phase::Abandoned => return true,
                Phase::Closed => self.wait_for(|phase| phase != Phase::Closed).await,
            }
        }
    }

    /// Replaces all work by a snapshot of this size, which covers it.
    pub(super) fn replace_with(&self, snapshot: SnapshotFile, snapshot_bytes: u64) {
        self.change(|state| {
            if state.phase != Phase::Abandoned {
                *state = State {
                    phase: Phase::Open,
                    last: snapshot.head.meta.last_log_id,
                    snapshot: Some(snapshot),
                    loading: Loading {
                        snapshot_bytes,
                        ..Loading::default()
                    },
                };
            }
        });
    }

    /// Whether a snapshot has made the current step of the loader needless.
    pub(super) fn is_replaced(&self) -> bool {
        self.0.borrow().snapshot.is_some()
    }

    /// Makes further entries wait for the end of the load.
    pub(super) fn close(&self) {
        self.change(|state| {
            if state.phase == Phase::Open {
                state.phase = Phase::Closed;
            }
        });
    }

    /// As [`close`](Self::close), unless a whole snapshot is still to be loaded.
    pub(super) fn close_near_end(&self) {
        self.change(|state| {
            if state.phase == Phase::Open && state.snapshot.is_none() {
                state.phase = Phase::Closed;
            }
        });
    }

    /// Releases the applier, because nobody will finish the load.
    pub(super) fn abandon(&self) {
        self.change(|state| {
            if state.phase != Phase::Empty {
                state.phase = Phase::Abandoned;
            }
        });
    }

    /// Next work for a machine that has `applied`. Without any, the backlog becomes empty.
    pub(super) fn next_step(&self, applied: Option<LogId>) -> Option<Step> {
        self.change(|state| {
            if let Some(snapshot) = state.snapshot.take() {
                return Some(Step::Restore(snapshot));
            }

            let missing = applied.next_index()..state.last.next_index();
            if missing.is_empty() {
                state.phase = Phase::Empty;
                return None;
            }
            Some(Step::Replay(missing))
        })
    }

    /// Records the progress of the current step, unless a snapshot has replaced that step.
    pub(super) fn record(&self, advance: impl FnOnce(&mut Loading)) {
        self.change(|state| {
            if state.snapshot.is_none() {
                advance(&mut state.loading);
            }
        });
    }

    /// Changes the state in one step. Only a new phase wakes the tasks that wait.
    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut outcome = None;
        self.0.send_if_modified(|state| {
            let before = state.phase;
            outcome = Some(change(state));
            state.phase != before
        });
        outcome.expect("the sender has called the closure")
    }

    async fn wait_for(&self, is_reached: impl Fn(Phase) -> bool) {
        let mut states = self.0.subscribe();
        // `self` owns the sender, so the wait can't fail.
        drop(states.wait_for(|state| is_reached(state.phase)).await);
    }
}
