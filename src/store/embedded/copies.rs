//! Progress and results of the moves and compactions that a node has begun.

use std::collections::VecDeque;

use switchboard_runtime::lock::Lock;
use switchboard_wire::store_copy::CopyState;
use tokio::sync::Notify;

/// Copies whose results stay for their callers.
const RESULTS_MAX: usize = 16;

/// Copies that this node has begun since its start.
#[derive(Debug, Default)]
pub(super) struct Copies {
    pub(super) states: Lock<CopyStates>,
    pub(super) begun: Notify,
}

/// Recent copies, the latest first.
#[derive(Debug, Default)]
pub(super) struct CopyStates(VecDeque<CopyRecord>);

#[derive(Debug)]
struct CopyRecord {
    id: u64,
    state: CopyState,
}

impl CopyStates {
    /// State of the copy with this id, or else of the running copy.
    pub(super) fn find(&self, id: Option<u64>) -> Option<CopyState> {
        let own = self.0.iter().find(|copy| Some(copy.id) == id);
        let running = self
            .0
            .front()
            .filter(|copy| matches!(copy.state, CopyState::Running { .. }));
        own.or(running).map(|copy| copy.state.clone())
    }

    pub(super) fn add(&mut self, id: u64, state: CopyState) {
        self.0.push_front(CopyRecord { id, state });
        self.0.truncate(RESULTS_MAX);
    }
}

impl Copies {
    /// Sets the state of the latest copy.
    pub(super) fn update(&self, state: CopyState) {
        if let Some(latest) = self.states.lock().0.front_mut() {
            latest.state = state;
        }
    }

    pub(super) fn running(&self) -> Option<CopyState> {
        self.states.lock().find(None)
    }
}
