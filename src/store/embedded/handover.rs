//! Moves and compactions of the embedded store, at the node that has it and at the node that gets
//! it.
//!
//! 1. The owner copies its records, and pauses for the last of them.
//! 2. The other node confirms that the complete copy is on its disk. Until then, a failure or a
//!    crash of either node leaves the store as it was.
//! 3. The owner renames its file, which is the decision, and reports that to the leader.
//! 4. The leader records the move. The other node opens the copy, and the owner removes its file.

use std::sync::Arc;
use std::time::Duration;

use switchboard_wire::store_copy::{CopyPiece, CopyRequest, CopyState};
use switchboard_wire::stored::StoreError;
use tokio::time::{Instant, sleep};

use super::connection::Connection;
use super::error::HostError;
use super::folder::Handover;
use super::host::Host;
use super::move_steps::Compaction;
use super::review::PLAN_EVERY;
use super::worker::FileWorker;

/// Longest wait for the other node to write a piece. The store may be pausing meanwhile.
const PIECE_WITHIN: Duration = Duration::from_secs(10);

impl Host {
    pub(super) async fn answer(
        self: Arc<Self>,
        request: CopyRequest,
    ) -> Result<CopyState, StoreError> {
        match request {
            CopyRequest::Report => return self.report(None).await,
            CopyRequest::Begin { id, to } => return self.begin(id, to).await,
            CopyRequest::TakeBack { from } => self.take_back(from).await?,
            CopyRequest::Offer { id, from, bytes } => self.accept(id, from, bytes).await?,
            CopyRequest::Piece(piece) => self.write_piece(piece).await?,
        }
        Ok(CopyState::Idle)
    }

    async fn write_piece(&self, piece: CopyPiece) -> Result<(), HostError> {
        let step = move |worker: &mut FileWorker| worker.write_piece(&piece);
        Ok(self.engine.run(step).await?)
    }

    /// A copy counts as running until its handover is in the folder, so no report misses both.
    async fn report(&self, id: Option<u64>) -> Result<CopyState, StoreError> {
        let known = self.copies.states.lock().find(id);
        if let Some(state) = known.filter(|state| *state != CopyState::Idle) {
            return Ok(state);
        }

        match self.contents().await?.handover {
            Some(Handover { generation, to }) => Ok(CopyState::HandedOver { to, generation }),
            None => Ok(CopyState::Idle),
        }
    }

    async fn begin(&self, id: u64, to: Option<u64>) -> Result<CopyState, StoreError> {
        match self.report(Some(id)).await? {
            CopyState::Idle => {}
            state => return Ok(state),
        }

        // Another request may have begun a copy during the report.
        let mut states = self.copies.states.lock();
        if let Some(state) = states.find(Some(id)) {
            return Ok(state);
        }
        self.check_service()?;

        let running = CopyState::Running { id, to, bytes: 0 };
        states.add(id, running.clone());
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
            Err(error) => {
                let why = error.to_string();
                let abandoned = self.engine.run(FileWorker::abandon_copy).await;
                tracing::warn!(
                    to,
                    why,
                    remains = abandoned.err().map(|error| error.to_string()),
                    "a copy of the message store has failed"
                );
                CopyState::Failed {
                    id,
                    why,
                    is_of_target: matches!(error, HostError::Target { .. }),
                }
            }
        };
        self.copies.update(state);
    }

    /// Passes all pieces to `write`. After the last one, the store pauses.
    async fn copy_pieces<F: Future<Output = Result<(), HostError>>>(
        &self,
        id: u64,
        to: Option<u64>,
        write: impl Fn(CopyPiece) -> F,
    ) -> Result<(), HostError> {
        let mut bytes = 0;
        loop {
            let piece = self.engine.run(FileWorker::next_piece).await?;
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

    async fn hand_over(&self, id: u64, to: u64) -> Result<CopyState, HostError> {
        let choice = self
            .confirmed_choice()
            .await?
            .filter(|choice| choice.node == self.id);
        let generation = choice.ok_or(HostError::NotOwner(self.id))?.generation;

        let bytes = self.engine.run(move |worker| worker.begin_copy(id)).await?;
        tracing::info!(to, bytes, "copying the message store to another node");
        let target = self.connection();
        let offer = CopyRequest::Offer {
            id,
            from: self.id,
            bytes,
        };
        send(&target, to, offer).await?;
        self.copy_pieces(id, Some(to), |piece| {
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
    async fn sweep(&self) -> Result<(), HostError> {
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

    async fn compact(&self, id: u64) -> Result<CopyState, HostError> {
        self.sweep().await?;

        self.engine
            .run(move |worker| {
                let bytes = worker.begin_copy(id)?;
                worker.expect_copy(id, bytes)
            })
            .await?;
        self.copy_pieces(id, None, |piece| self.write_piece(piece))
            .await?;

        let Compaction {
            bytes_before,
            bytes_after,
        } = self.engine.run(FileWorker::replace_file).await?;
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
    async fn accept(&self, id: u64, from: u64, bytes: u64) -> Result<(), HostError> {
        let _turn = self.turn.lock().await;
        if from == self.id
            || self
                .confirmed_choice()
                .await?
                .is_none_or(|choice| choice.node != from)
        {
            return Err(HostError::NotOwner(from));
        }

        self.suspend();
        if self.copies.running().is_some() {
            return Err(HostError::StillCopying);
        }

        let step = move |worker: &mut FileWorker| {
            worker.clear_folder()?;
            worker.expect_copy(id, bytes)
        };
        Ok(self.engine.run(step).await?)
    }

    async fn take_back(&self, from: u64) -> Result<(), HostError> {
        let _turn = self.turn.lock().await;
        let handover = self.contents().await?.handover;
        let Some(handover) = handover.filter(|handover| handover.to == from) else {
            return Ok(());
        };

        tracing::warn!(
            node = from,
            "the message store stays, because the node that was to get it is no member"
        );
        self.engine
            .run(move |worker| worker.take_back(handover))
            .await?;
        Ok(())
    }
}

async fn send(target: &Connection, to: u64, request: CopyRequest) -> Result<(), HostError> {
    match target.copy(to, request, PIECE_WITHIN).await {
        Ok(_) => Ok(()),
        Err(source) => Err(HostError::Target { node: to, source }),
    }
}
