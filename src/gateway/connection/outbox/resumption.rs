//! Resume of a client, on both sides: the old connection keeps messages and hands them over, and
//! the new one continues there.

use std::collections::VecDeque;
use std::sync::Arc;

use switchboard_directory::Revision;
use switchboard_push::key::id_digest;
use switchboard_wire::client::PushTail;
use switchboard_wire::peer::{Ack, TargetStatus};
use switchboard_wire::recovery::{ClientState, Missed};

use super::{BufferLimits, Outbox, Push, QueueSize, settle};
use crate::connection::close_reason::CloseReason;
use crate::delivery_results::{AckTicket, Ticket};
use crate::recovery::idempotency::Inheritance;
use crate::recovery::replay_buffer::ReplayBuffer;
use crate::recovery::sent_ids::{REMEMBERED_MAX, digest_of, is_known_by_id};

/// Position from which a client continues. By default it starts over.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct ResumePosition {
    /// `seq` of the last push that the client has.
    pub(crate) seq: u64,
    /// Senders that knew this revision sent every broadcast for the client here or to its old
    /// gateway.
    pub(crate) since: Revision,
    /// Senders that knew this revision sent the broadcasts here.
    pub(crate) known_at: Revision,
}

/// [`QueueSize`] in less memory. A replay has far less than 4 GiB.
#[derive(Debug, Clone, Copy)]
pub(super) struct BacklogSize {
    messages: u32,
    bytes: u32,
}

impl From<QueueSize> for BacklogSize {
    fn from(size: QueueSize) -> Self {
        Self {
            messages: u32::try_from(size.messages).unwrap_or(u32::MAX),
            bytes: u32::try_from(size.bytes).unwrap_or(u32::MAX),
        }
    }
}

/// Continuation of the client's earlier connection.
#[derive(Debug, Default)]
pub(super) enum Resumption {
    /// The client starts over with this connection.
    #[default]
    None,
    /// Pushes wait for the outcome. This phase begins before the registration and ends after the
    /// grant.
    InProgress,
    Done {
        /// Whether the client continues without a gap. Otherwise it starts over.
        is_complete: bool,
        /// The client gets broadcasts that were resolved before this revision through its old
        /// gateway.
        known_at: Revision,
        /// Digests of the messages that were replayed, or that the client had before. Copies of
        /// them may still arrive for this connection.
        replayed: Box<[u64]>,
        /// Number and bytes of the replayed messages that are not written yet.
        backlog: BacklogSize,
    },
}

impl Resumption {
    pub(super) fn is_in_progress(&self) -> bool {
        matches!(self, Self::InProgress)
    }

    fn known_at(&self) -> Revision {
        match self {
            Self::None | Self::InProgress => 0,
            Self::Done { known_at, .. } => *known_at,
        }
    }

    /// Replayed messages in the queue. They do not count for its limits: a client that has missed
    /// much is not slow.
    pub(super) fn backlog(&self) -> QueueSize {
        match *self {
            Self::None | Self::InProgress => QueueSize::default(),
            Self::Done { backlog, .. } => QueueSize {
                messages: backlog.messages as usize,
                bytes: backlog.bytes as usize,
            },
        }
    }

    /// Records messages that have left the queue. The replayed ones leave first.
    pub(super) fn note_written(&mut self, messages: usize, bytes: usize) {
        let mut left = self.backlog();
        left.subtract(messages, bytes);
        if let Self::Done { backlog, .. } = self {
            *backlog = left.into();
        }
    }

    /// Whether the client has this message from its old connection, by the replay or before it.
    pub(super) fn has_replayed(&self, tail: &PushTail) -> bool {
        match self {
            Self::None | Self::InProgress => false,
            Self::Done { replayed, .. } => {
                !replayed.is_empty() && replayed.contains(&digest_of(tail))
            }
        }
    }

    /// Returns and forgets the digests of those messages.
    pub(super) fn take_replayed(&mut self) -> Box<[u64]> {
        match self {
            Self::None | Self::InProgress => Box::default(),
            Self::Done { replayed, .. } => std::mem::take(replayed),
        }
    }
}

/// Replay of this connection's messages when the client resumes.
#[derive(Debug)]
pub(super) enum Replay {
    /// The client may resume from here, now or after its socket is closed. The first message
    /// creates the buffer.
    Possible(Option<Box<ReplayBuffer>>),
    /// The client has resumed elsewhere, or its time is over.
    Over,
}

impl Default for Replay {
    fn default() -> Self {
        Self::Possible(None)
    }
}

impl Replay {
    fn buffer(&self) -> Option<&ReplayBuffer> {
        match self {
            Self::Possible(buffer) => buffer.as_deref(),
            Self::Over => None,
        }
    }

    /// Buffer for another message, as long as the client may resume.
    pub(super) fn buffer_or_new(&mut self) -> Option<&mut ReplayBuffer> {
        match self {
            Self::Possible(buffer) => Some(buffer.get_or_insert_default()),
            Self::Over => None,
        }
    }

    fn has_gap(&self) -> bool {
        self.buffer().is_some_and(ReplayBuffer::has_gap)
    }
}

impl Outbox {
    /// Records that the socket has stopped. The client may resume until `until_ms`; without it
    /// there is no replay buffer.
    pub(crate) fn stop(&mut self, until_ms: Option<u64>, limits: BufferLimits) {
        self.phase.stop();
        self.probes = None;
        self.registration.stop_waiting();
        self.drop_unsent();
        self.end_calls();
        self.unacked = VecDeque::new();

        let unsent = std::mem::take(&mut self.pushes);
        self.queued = QueueSize::default();
        match until_ms {
            // No sender knows that these were not written. They include replayed messages that the
            // client does not have yet.
            Some(until_ms) => {
                for push in unsent {
                    self.store_or_record_gap(&push.tail, until_ms, limits);
                }
            }
            None => self.replay = Replay::Over,
        }
    }

    /// Whether the client can still resume from here.
    pub(crate) fn may_resume(&self) -> bool {
        matches!(self.replay, Replay::Possible(_))
    }

    /// Frees sent messages that are older than `age_ms`.
    pub(crate) fn free_aged(&mut self, now_ms: u64, age_ms: u64) {
        if let Replay::Possible(Some(buffer)) = &mut self.replay {
            buffer.free_aged(now_ms, age_ms);
        }
    }

    /// Bytes in the replay buffer.
    pub(crate) fn replay_bytes(&self) -> usize {
        self.replay.buffer().map_or(0, ReplayBuffer::bytes)
    }

    /// Stores a message for a client that is detached, or about to be. Returns `false` if there is
    /// no room or the client is back.
    pub(crate) fn store(
        &mut self,
        tail: &Arc<PushTail>,
        until_ms: u64,
        limits: BufferLimits,
    ) -> bool {
        if !self.may_resume() || limits.messages == 0 {
            return false;
        }
        if self.recovers(tail) {
            return true;
        }

        if self.is_stopped() {
            return self
                .replay
                .buffer_or_new()
                .is_some_and(|buffer| buffer.store(Arc::clone(tail), until_ms, limits));
        }

        // Nothing is written any more. `stop` moves pushes without a ticket into the replay buffer.
        let push = Push::without_ticket(Arc::clone(tail));
        if !self.pushes.is_empty() && self.queued.plus(&push).exceeds(limits) {
            return false;
        }
        self.append(push);
        true
    }

    /// Like [`Self::store`], for a push that the client may have from its old connection already.
    pub(crate) fn store_push(
        &mut self,
        tail: &Arc<PushTail>,
        until_ms: u64,
        limits: BufferLimits,
    ) -> bool {
        if self.may_resume() && self.resumption.has_replayed(tail) {
            return true;
        }
        self.store(tail, until_ms, limits)
    }

    /// Stores a broadcast that a client does not get now, because it is detached or about to be;
    /// its sender does not try elsewhere. Returns `false` if the client is back, or if there is no
    /// room: then the client has to start over.
    pub(crate) fn store_broadcast(
        &mut self,
        tail: &Arc<PushTail>,
        until_ms: u64,
        limits: BufferLimits,
    ) -> bool {
        // A service that repeats a push with its key sends it again.
        if tail.is_keyed() && self.holds(tail) {
            return true;
        }
        if self.resumption.has_replayed(tail) || !self.is_due(tail) {
            return false;
        }

        self.store_or_record_gap(tail, until_ms, limits)
    }

    /// Stores a message, or makes the client start over if there is no room.
    fn store_or_record_gap(
        &mut self,
        tail: &Arc<PushTail>,
        until_ms: u64,
        limits: BufferLimits,
    ) -> bool {
        let is_pointless = tail.is_shared() && self.replay.has_gap();
        if !self.may_resume() || limits.messages == 0 || is_pointless {
            return false;
        }

        let is_stored = self.store(tail, until_ms, limits);
        if !is_stored {
            self.record_gap();
        }
        is_stored
    }

    /// Makes the client start over at its next resume, because it missed a broadcast. Returns
    /// `false` if the client can't resume from here.
    pub(crate) fn record_gap(&mut self) -> bool {
        if let Some(buffer) = self.replay.buffer_or_new() {
            buffer.record_gap();
        }
        self.may_resume()
    }

    /// Records that a push for a client that is detached, or about to be, was not kept. Returns
    /// `false` if the client can't resume from here.
    pub(crate) fn record_miss(&mut self) -> bool {
        if let Some(buffer) = self.replay.buffer_or_new() {
            buffer.record_miss();
        }
        self.may_resume()
    }

    /// Records that a gateway has begun to resume the client.
    pub(crate) fn await_hand_over(&mut self) {
        if let Some(buffer) = self.replay.buffer_or_new() {
            buffer.is_awaited = true;
        }
    }

    /// Whether a gateway has begun to resume the client.
    pub(crate) fn awaits_hand_over(&self) -> bool {
        self.replay.buffer().is_some_and(|buffer| buffer.is_awaited)
    }

    /// Time from which a drained client should resume elsewhere.
    pub(crate) fn drain_move_ms(&self) -> Option<u64> {
        self.drain.as_ref().map(|drain| drain.move_ms())
    }

    /// Whether messages wait for a detached client.
    pub(crate) fn has_waiting(&self, now_ms: u64) -> bool {
        self.replay
            .buffer()
            .is_some_and(|buffer| buffer.has_waiting(now_ms))
    }

    /// State that follows the client to its next connection.
    pub(crate) fn client_state(&self, now_ms: u64) -> ClientState {
        let has_missed = self
            .replay
            .buffer()
            .is_some_and(|buffer| buffer.has_miss(now_ms));
        ClientState {
            has_missed,
            decisions: self.decisions.all(),
            keyed: Vec::new(),
        }
    }

    /// Whether the client has resumed here from another gateway, or is about to.
    pub(crate) fn is_resumed(&self) -> bool {
        self.resumption.is_in_progress() || self.resumption.known_at() > 0
    }

    /// Whether the client has to start over at its next resume.
    pub(crate) fn has_gap(&self) -> bool {
        self.replay.has_gap()
    }

    /// Returns the messages after `seq` to a client that is back. This ends the connection, and
    /// works once.
    pub(crate) fn hand_over(&mut self, seq: u64, now_ms: u64) -> Missed {
        let Replay::Possible(buffer) = std::mem::replace(&mut self.replay, Replay::Over) else {
            return Missed::default();
        };
        let mut buffer = buffer.unwrap_or_default();
        self.drop_unsent();

        // While the gateway had no session, broadcasts did not come here, and the client does not
        // know that.
        let is_rebound_unsent = self
            .registration
            .notice()
            .is_some_and(|notice| !notice.is_welcome());
        if seq < self.rebound_seq || is_rebound_unsent {
            buffer.record_gap();
        }

        // A client that claims more than was sent can't continue, and its replay buffer is freed,
        // too.
        let missing = self.last_seq.checked_sub(seq).unwrap_or(u64::MAX);
        let mut missed = Missed {
            since: self.since,
            known_at: self.resumption.known_at(),
            ..buffer.missed(missing, now_ms)
        };
        missed.before.extend(self.resumption.take_replayed());

        for push in std::mem::take(&mut self.pushes) {
            self.queued.remove(&push);
            if missed.complete || !push.tail.is_shared() {
                missed.tails.push(push.tail);
            }
        }
        missed
    }

    /// Holds pushes back until the outcome of a resume is known.
    pub(crate) fn await_resumption(&mut self) {
        self.resumption = Resumption::InProgress;
    }

    /// Whether the client continues an earlier connection without a gap.
    pub(crate) fn has_resumed(&self) -> bool {
        matches!(
            self.resumption,
            Resumption::Done {
                is_complete: true,
                ..
            }
        )
    }

    /// Ends a resume: the client continues at `start`, and gets the missed messages next.
    pub(crate) fn resume(&mut self, start: ResumePosition, missed: Missed) {
        self.resumption = Resumption::None;
        let Some(grant) = self.grant() else { return };

        self.last_seq = start.seq;
        if start != ResumePosition::default() {
            self.since = start.since;
        }

        let Missed {
            tails: missed,
            before,
            complete: is_complete,
            ..
        } = missed;
        let replayed = missed
            .iter()
            .rev()
            .map(|tail| digest_of(tail))
            .chain(before)
            .take(REMEMBERED_MAX.get())
            .collect();

        let mut backlog = QueueSize::default();
        // Pushes to the user during the resume may have arrived at both connections.
        let mut here = std::mem::take(&mut self.pushes);
        for tail in missed {
            let mut ticket = None;
            if let Some(at) = here.iter().position(|push| push.tail.id() == tail.id())
                && let Some(duplicate) = here.remove(at)
            {
                self.queued.remove(&duplicate);
                ticket = duplicate.ticket;
            }

            // The replayed copy counts: it names earlier attempts, or says that the message was
            // dropped.
            if tail.is_notice() {
                settle(ticket.take(), TargetStatus::Refused);
            }

            let push = Push {
                epoch: grant.epoch,
                ticket,
                ..Push::without_ticket(tail)
            };
            backlog = backlog.plus(&push);
            self.append(push);
        }

        self.resumption = Resumption::Done {
            is_complete,
            known_at: start.known_at,
            replayed,
            backlog: backlog.into(),
        };

        // A client that starts over loads its state, which no earlier broadcast may overwrite.
        let is_outdated = |outbox: &Self, tail: &PushTail| {
            let is_earlier = tail
                .resolved()
                .is_some_and(|resolved| resolved < grant.granted);
            !is_complete && is_earlier && !outbox.recovers(tail)
        };
        for push in here {
            if is_known_by_id(&push.tail) && self.resumption.has_replayed(&push.tail) {
                self.queued.remove(&push);
                settle(push.ticket, TargetStatus::Written);
            } else if !is_outdated(self, &push.tail) && self.is_due(&push.tail) {
                self.pushes.push_back(push);
            } else {
                self.queued.remove(&push);
                settle(push.ticket, TargetStatus::Queued);
            }
        }
    }

    /// Applies the keyed messages of the old connection to the queue after a resume.
    pub(crate) fn inherit(&mut self, inheritance: Inheritance) {
        let Inheritance {
            mut replayed,
            repeated,
        } = inheritance;

        for mut push in std::mem::take(&mut self.pushes) {
            let id = push.tail.is_keyed().then(|| id_digest(push.tail.id()));
            if let Some(first) = id.and_then(|id| repeated.get(&id)) {
                // The client has this message already, so the sender gets the result of that copy.
                self.queued.remove(&push);
                if let Some(AckTicket { ticket, ack }) = push.ticket {
                    first.follow(ticket, ack);
                }
                continue;
            }

            if let Some(progress) = id.and_then(|id| replayed.remove(&id)) {
                if push.tail.is_notice() {
                    progress.settle(TargetStatus::Refused);
                } else if push.ticket.is_none() {
                    // No sender waits, but a later repetition needs the result of this copy.
                    let ack = if push.tail.asks_for_ack() {
                        Ack::Client
                    } else {
                        Ack::Written
                    };
                    push.ticket = Some(Ticket::without_sender(progress).with_ack(ack));
                }
            }
            self.pushes.push_back(push);
        }
    }

    /// Whether the client gets a message through this connection. A broadcast whose sender could
    /// not know yet that the client is here comes through the old gateway. If that sender did not
    /// know the client at all, nobody can tell whether the client has the broadcast, so it has to
    /// start over.
    pub(super) fn is_due(&mut self, tail: &PushTail) -> bool {
        let known_at = self.resumption.known_at();
        let Some(resolved) = tail.resolved().filter(|resolved| *resolved < known_at) else {
            return true;
        };

        // The cursor drops a second copy, and fetches a lost one.
        if self.recovers(tail) {
            return true;
        }

        if resolved < self.since {
            self.record_gap();
            self.close(CloseReason::broadcast_lost());
        }
        false
    }

    /// Whether the client gets this message at its next resume.
    fn holds(&self, tail: &PushTail) -> bool {
        let mut newest = self.pushes.iter().rev().take(REMEMBERED_MAX.get());
        let is_queued = newest.any(|push| push.tail.id() == tail.id());
        is_queued
            || self
                .replay
                .buffer()
                .is_some_and(|buffer| buffer.holds(tail))
    }

    /// Gives the ticket of a message to its replayed copy. If no queued copy can take the ticket,
    /// the message counts as written.
    pub(super) fn attach_to_replayed(&mut self, tail: &PushTail, ticket: Option<AckTicket>) {
        let replayed = self
            .pushes
            .iter_mut()
            .find(|push| push.ticket.is_none() && push.tail.id() == tail.id());
        match replayed {
            Some(push) => push.ticket = ticket,
            None => settle(ticket, TargetStatus::Written),
        }
    }
}
