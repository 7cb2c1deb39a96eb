//! Moves and compactions of the embedded store, at the node that has it and at the node that gets
//! it.
//!
//! 1. The owner copies its records, and pauses for the last of them.
//! 2. The other node confirms that the complete copy is on its disk. Until then, a failure or a
//!    crash of either node leaves the store as it was.
//! 3. The owner renames its file, which is the decision, and reports that to the leader.
//! 4. The leader records the move. The other node opens the copy, and the owner removes its file.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use switchboard_runtime::lock::Lock;
use switchboard_wire::store_copy::{CopyPiece, CopyRequest, CopyState};
use switchboard_wire::stored::StoreError;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::connection::Connection;
use super::folder::Handover;
use super::host::Host;
use super::review::PLAN_EVERY;
use super::worker::Worker;

/// Longest wait for the other node to write a piece. The store may be pausing meanwhile.
const PIECE_WITHIN: Duration = Duration::from_secs(10);

/// Copies whose results stay for their callers.
const RESULTS_MAX: usize = 16;

/// Copies that this node has begun since its start.
#[derive(Debug, Default)]
pub(super) struct Copies {
    /// Ids and states, the latest first.
    states: Lock<VecDeque<(u64, CopyState)>>,
    begun: Notify,
}

impl Copies {
    /// State of the running copy, or else of the copy with this id.
    fn find(states: &VecDeque<(u64, CopyState)>, id: Option<u64>) -> Option<CopyState> {
        let own = states.iter().find(|(known, _)| Some(*known) == id);
        let running = states
            .front()
            .filter(|(_, state)| matches!(state, CopyState::Running { .. }));
        own.or(running).map(|(_, state)| state.clone())
    }

    fn update(&self, state: CopyState) {
        if let Some((_, latest)) = self.states.lock().front_mut() {
            *latest = state;
        }
    }

    fn running(&self) -> Option<CopyState> {
        Self::find(&self.states.lock(), None)
    }
}

/// Failure of a copy, and whether its cause lies with the node that was to get the copy.
struct CopyFailure {
    why: String,
    is_of_target: bool,
}

impl From<String> for CopyFailure {
    fn from(why: String) -> Self {
        Self {
            why,
            is_of_target: false,
        }
    }
}

impl Host {
    pub(super) async fn answer(
        self: Arc<Self>,
        request: CopyRequest,
    ) -> Result<CopyState, StoreError> {
        let done = match request {
            CopyRequest::Report => return self.report(None).await,
            CopyRequest::Begin { id, to } => return self.begin(id, to).await,
            CopyRequest::TakeBack { from } => self.take_back(from).await,
            CopyRequest::Offer { id, from, bytes } => self.accept(id, from, bytes).await,
            CopyRequest::Piece(piece) => {
                self.engine
                    .run(move |worker| worker.write_piece(&piece))
                    .await
            }
        };
        done.map(|()| CopyState::Idle)
            .map_err(StoreError::Unavailable)
    }

    /// A copy counts as running until its handover is in the folder, so no report misses both.
    async fn report(&self, id: Option<u64>) -> Result<CopyState, StoreError> {
        let known = Copies::find(&self.copies.states.lock(), id);
        if let Some(state) = known.filter(|state| *state != CopyState::Idle) {
            return Ok(state);
        }
        let handover = self
            .contents()
            .await
            .map_err(StoreError::Unavailable)?
            .handover;
        Ok(
            handover.map_or(CopyState::Idle, |Handover { generation, to }| {
                CopyState::HandedOver { to, generation }
            }),
        )
    }

    async fn begin(&self, id: u64, to: Option<u64>) -> Result<CopyState, StoreError> {
        match self.report(Some(id)).await? {
            CopyState::Idle => {}
            state => return Ok(state),
        }
        let mut states = self.copies.states.lock();
        if let Some(state) = Copies::find(&states, Some(id)) {
            return Ok(state);
        }
        self.check_service()?;
        let running = CopyState::Running { id, to, bytes: 0 };
        states.push_front((id, running.clone()));
        states.truncate(RESULTS_MAX);
        self.copies.begun.notify_one();
        Ok(running)
    }

    /// Makes the copies that are begun, until the task is dropped.
    pub(super) async fn keep_copying(&self) {
        loop {
            self.copies.begun.notified().await;
            if let Some(CopyState::Running { id, to, .. }) = self.copies.running() {
                self.copy(id, to).await;
            }
        }
    }

    async fn copy(&self, id: u64, to: Option<u64>) {
        let copied = match to {
            Some(to) => self.hand_over(id, to).await,
            None => self.compact(id).await,
        };
        let state = match copied {
            Ok(state) => state,
            Err(CopyFailure { why, is_of_target }) => {
                let abandoned = self.engine.run(Worker::abandon_copy).await;
                tracing::warn!(
                    to,
                    why,
                    remains = abandoned.err(),
                    "a copy of the message store has failed"
                );
                CopyState::Failed {
                    id,
                    why,
                    is_of_target,
                }
            }
        };
        self.copies.update(state);
    }

    /// Passes all pieces to `write`. After the last one, the store pauses.
    async fn copy_pieces<F: Future<Output = Result<(), CopyFailure>>>(
        &self,
        (id, to): (u64, Option<u64>),
        write: impl Fn(CopyPiece) -> F,
    ) -> Result<(), CopyFailure> {
        let mut bytes = 0;
        loop {
            let piece = self.engine.run(Worker::next_piece).await?;
            bytes += piece
                .records
                .iter()
                .flat_map(|(_, value)| value)
                .map(|value| value.len() as u64)
                .sum::<u64>();
            let is_last = piece.is_last;
            write(piece).await?;
            self.copies.update(CopyState::Running { id, to, bytes });
            if is_last {
                return Ok(());
            }
        }
    }

    async fn hand_over(&self, id: u64, to: u64) -> Result<CopyState, CopyFailure> {
        let choice = self
            .confirmed_choice()
            .await?
            .filter(|choice| choice.node == self.id);
        let generation = choice
            .ok_or_else(|| format!("node {} does not have the message store", self.id))?
            .generation;
        let bytes = self.engine.run(move |worker| worker.begin_copy(id)).await?;
        tracing::info!(to, bytes, "copying the message store to another node");
        let target = self.connection();
        send(
            &target,
            to,
            CopyRequest::Offer {
                id,
                from: self.id,
                bytes,
            },
        )
        .await?;
        self.copy_pieces((id, Some(to)), |piece| {
            send(&target, to, CopyRequest::Piece(piece))
        })
        .await?;
        let _turn = self.turn.lock().await;
        self.engine
            .run(move |worker| worker.hand_over(Handover { generation, to }))
            .await?;
        self.suspend();
        tracing::info!(to, "the message store is handed over");
        Ok(CopyState::Idle)
    }

    /// Removes what has expired, and what the current rules and apps do not keep.
    async fn sweep(&self) -> Result<(), String> {
        let began = Instant::now();
        while self
            .engine
            .run(move |worker| Ok(worker.awaits_rules(began)))
            .await?
        {
            sleep(PLAN_EVERY).await;
            self.confirmed_choice().await?;
        }
        while self.engine.run(|worker| Ok(worker.sweep_now())).await? {}
        Ok(())
    }

    async fn compact(&self, id: u64) -> Result<CopyState, CopyFailure> {
        self.sweep().await?;
        self.engine
            .run(move |worker| {
                worker
                    .begin_copy(id)
                    .and_then(|bytes| worker.expect_copy(id, bytes))
            })
            .await?;
        let write = |piece| async move {
            Ok(self
                .engine
                .run(move |worker| worker.write_piece(&piece))
                .await?)
        };
        self.copy_pieces((id, None), write).await?;
        let (bytes_before, bytes_after) = self.engine.run(Worker::replace_file).await?;
        tracing::info!(
            bytes_before,
            bytes_after,
            "the file of the message store is compacted"
        );
        Ok(CopyState::Compacted {
            id,
            bytes_before,
            bytes_after,
        })
    }

    /// Makes room for the copy of the node that has the store.
    async fn accept(&self, id: u64, from: u64, bytes: u64) -> Result<(), String> {
        let _turn = self.turn.lock().await;
        if from == self.id
            || self
                .confirmed_choice()
                .await?
                .is_none_or(|choice| choice.node != from)
        {
            return Err(format!("node {from} does not have the message store"));
        }
        self.suspend();
        if self.copies.running().is_some() {
            return Err(String::from("it still copies a former store"));
        }
        self.engine
            .run(move |worker| {
                worker
                    .clear_folder()
                    .and_then(|()| worker.expect_copy(id, bytes))
            })
            .await
    }

    async fn take_back(&self, from: u64) -> Result<(), String> {
        let _turn = self.turn.lock().await;
        let Some(handover) = self
            .contents()
            .await?
            .handover
            .filter(|handover| handover.to == from)
        else {
            return Ok(());
        };
        tracing::warn!(
            node = from,
            "the message store stays, because the node that was to get it is no member"
        );
        self.engine
            .run(move |worker| worker.take_back(handover))
            .await
    }
}

async fn send(target: &Connection, to: u64, request: CopyRequest) -> Result<(), CopyFailure> {
    let failure = |why| CopyFailure {
        why: format!("node {to} can't take the message store: {why}"),
        is_of_target: true,
    };
    target
        .copy(to, request, PIECE_WITHIN)
        .await
        .map(drop)
        .map_err(failure)
}
