//! Records of sessions: live ones with their window of numbered batches, ended ones that still use
//! memory, and the process behind the name of each gateway.

use std::collections::VecDeque;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::command::Reason;
use super::ids::{Epoch, Revision, Serial};
use super::limits::BATCHES_IN_FLIGHT_MAX;
use super::outcome::{BatchDone, BatchRefused, Connection, Session};

/// Live session.
#[derive(Debug, Clone)]
pub(super) struct SessionState {
    pub(super) session: Arc<Session>,
    /// Number of its connections.
    pub(super) connections: u64,
    /// Number of exclusive ones among them.
    pub(super) exclusive: u64,
    /// Number of topics with subscribers in this session.
    pub(super) topics: u64,
    /// Version of the member rules for which the session has sent all its memberships.
    pub(super) members_version: Revision,
    /// Apps for which that report does not hold.
    pub(super) excepted_apps: Vec<Arc<str>>,
    /// Largest serial that the session has used.
    pub(super) last_serial: Option<Serial>,
    pub(super) window: BatchWindow,
}

impl SessionState {
    pub(super) fn new(session: Arc<Session>) -> Self {
        Self {
            session,
            connections: 0,
            exclusive: 0,
            topics: 0,
            members_version: 0,
            excepted_apps: Vec::new(),
            last_serial: None,
            window: BatchWindow::default(),
        }
    }
}

/// Session that has ended and still uses memory.
#[derive(Debug, Clone)]
pub(super) struct UnreclaimedSession {
    pub(super) session: Arc<Session>,
    pub(super) reason: Reason,
    /// Connections that are still in memory.
    pub(super) held: u64,
    /// Whether its exclusive connections keep their claims, because a gateway may still serve them.
    pub(super) claims: bool,
}

/// Changes to the connection counts of sessions in one entry.
#[derive(Debug, Default)]
pub(super) struct SessionDeltas(Vec<(Epoch, SessionDelta)>);

/// Change to the counts of one session.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct SessionDelta {
    pub(super) connections: i64,
    pub(super) exclusive: i64,
}

impl SessionDeltas {
    pub(super) fn opened(&mut self, epoch: Epoch, connection: &Connection) {
        self.add(epoch, connection, 1);
    }

    pub(super) fn closed(&mut self, epoch: Epoch, connection: &Connection) {
        self.add(epoch, connection, -1);
    }

    fn add(&mut self, epoch: Epoch, connection: &Connection, by: i64) {
        let known = self.0.iter().position(|(of, _)| *of == epoch);
        let at = known.unwrap_or(self.0.len());
        if known.is_none() {
            self.0.push((epoch, SessionDelta::default()));
        }

        let change = &mut self.0[at].1;
        change.connections += by;
        if connection.claim.is_some() {
            change.exclusive += by;
        }
    }

    pub(super) fn changes(self) -> impl Iterator<Item = (Epoch, SessionDelta)> {
        self.0.into_iter()
    }
}

/// Process that opened the latest session with the name of a gateway. The record outlives the
/// session, so that late copies of requests are recognised.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct GatewayRecord {
    pub(super) nonce: Arc<str>,
    pub(super) attempt: u64,
    pub(super) epoch: Epoch,
}

/// Numbered batches of a session: the outcomes of the latest ones, and so the next number.
#[derive(Debug, Clone, Default)]
pub(super) struct BatchWindow {
    /// Number of the latest batch; 0 before the first.
    last: u64,
    /// Outcomes of the batches up to `last`, oldest first, at most [`BATCHES_IN_FLIGHT_MAX`].
    done: VecDeque<BatchDone>,
}

impl BatchWindow {
    /// Number of the latest batch; 0 before the first.
    pub(super) fn last(&self) -> u64 {
        self.last
    }

    /// Remembered outcomes, oldest first.
    pub(super) fn done(&self) -> impl Iterator<Item = &BatchDone> {
        self.done.iter()
    }

    /// Answer to a batch, unless it is the next one.
    pub(super) fn answer(&self, seq: u64) -> Option<Result<BatchDone, BatchRefused>> {
        let expected = self.last + 1;
        // No underflow: the window never remembers more than `last` batches.
        let oldest = expected - self.done.len() as u64;

        match seq {
            seq if seq == expected => None,
            seq if seq > expected => Some(Err(BatchRefused::Gap { expected })),
            seq if seq < oldest || self.done.is_empty() => {
                Some(Err(BatchRefused::TooOld { oldest }))
            }
            // A repeated batch gets its first outcome, and is not applied again.
            seq => Some(Ok(self.done[(seq - oldest) as usize].clone())),
        }
    }

    /// Records the outcome of the next batch.
    pub(super) fn push(&mut self, done: BatchDone) {
        if self.done.len() == BATCHES_IN_FLIGHT_MAX {
            self.done.pop_front();
        }
        self.done.push_back(done);
        self.last += 1;
    }

    /// Creates a window with this latest number, to which [`Self::restore`] adds the outcomes.
    pub(super) fn ending_at(last: u64) -> Self {
        Self {
            last,
            done: VecDeque::new(),
        }
    }

    /// Adds a remembered outcome while a snapshot is read, oldest first.
    pub(super) fn restore(&mut self, done: BatchDone) {
        self.done.push_back(done);
    }

    /// Whether the window can result from applied batches.
    pub(super) fn is_plausible(&self) -> bool {
        self.last < u64::MAX
            && self.done.len() as u64 == self.last.min(BATCHES_IN_FLIGHT_MAX as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn done(revision: u64) -> BatchDone {
        BatchDone {
            revision,
            ops: Arc::new([]),
        }
    }

    #[test]
    fn the_window_answers_the_latest_batches_and_refuses_the_rest() {
        let mut window = BatchWindow::default();
        assert_eq!(
            window.answer(0),
            Some(Err(BatchRefused::TooOld { oldest: 1 }))
        );
        assert_eq!(
            window.answer(2),
            Some(Err(BatchRefused::Gap { expected: 1 }))
        );
        let size = BATCHES_IN_FLIGHT_MAX as u64;
        for seq in 1..=size + 1 {
            assert_eq!(window.answer(seq), None);
            window.push(done(100 + seq));
            assert!(window.is_plausible());
        }
        assert_eq!(
            window.answer(1),
            Some(Err(BatchRefused::TooOld { oldest: 2 }))
        );
        assert_eq!(window.answer(2), Some(Ok(done(102))));
        assert_eq!(window.answer(size + 1), Some(Ok(done(101 + size))));
        assert_eq!(
            window.answer(u64::MAX),
            Some(Err(BatchRefused::Gap { expected: size + 2 }))
        );
    }
}
