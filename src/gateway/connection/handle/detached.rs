//! Detached clients: the socket is closed, and the client may resume.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use switchboard_directory::scope;
use switchboard_wire::client::PushTail;
use switchboard_wire::close;
use switchboard_wire::recovery::{ClientState, KeyedMessage, Missed};
use tokio::time::Instant;

use super::{ConnectionContext, Handle, Outbox};
use crate::connection::buffer_limits::BufferLimits;
use crate::connection::close_reason::CloseReason;
use crate::connection::outbox::{DroppedMessage, ResumePosition};
use crate::recovery::idempotency::KeyedMessages;

/// Limits of a connected client's sent messages while replay buffers are scarce. They cover the
/// messages on their way in a drain.
const SCARCE_REPLAY_LIMITS: BufferLimits = BufferLimits {
    messages: 256,
    bytes: 256 << 10,
};

impl ConnectionContext {
    /// Counts a broadcast toward the size of all replay buffers, once for all of its receivers.
    pub(crate) fn charge(&self, tail: &PushTail) {
        tail.charge(&self.replay_bytes);
    }

    /// Time that a client has to resume, in milliseconds. With 0 there are no replay buffers.
    pub(crate) fn resume_window_ms(&self) -> u64 {
        self.resume_window_ms
    }

    /// Limits of one client's replay buffer now: one message at most while all buffers together are
    /// too large.
    fn current_replay_limits(&self) -> BufferLimits {
        if self.replay_bytes() <= self.replay_bytes_max {
            return self.replay_limits;
        }

        BufferLimits {
            messages: self.replay_limits.messages.min(1),
            bytes: 0,
        }
    }

    /// Adjusts the size of all replay buffers by this number of bytes.
    pub(super) fn add_replay_bytes(&self, bytes: i64) {
        if bytes != 0 {
            self.replay_bytes.fetch_add(bytes, Ordering::Relaxed);
        }
    }

    /// Bytes in all replay buffers.
    pub(crate) fn replay_bytes(&self) -> i64 {
        self.replay_bytes.load(Ordering::Relaxed)
    }
}

impl Handle {
    /// Limits of the replay buffer now. Only clients of our protocol have one.
    pub(super) fn replay_limits(&self) -> BufferLimits {
        if self.kind.can().resume {
            self.context.current_replay_limits()
        } else {
            BufferLimits::default()
        }
    }

    /// Limits of the replay buffer while the client is connected. Most of these clients have their
    /// messages, so half of the gateway's budget is reserved for detached ones.
    pub(super) fn sent_limits(&self) -> BufferLimits {
        let limits = self.replay_limits();
        if self.context.replay_bytes() <= self.context.replay_bytes_max / 2 {
            return limits;
        }

        BufferLimits {
            messages: limits.messages.min(SCARCE_REPLAY_LIMITS.messages),
            bytes: limits.bytes.min(SCARCE_REPLAY_LIMITS.bytes),
        }
    }

    /// Records that a push for a client that is detached, or about to be, was not kept. Returns
    /// `false` if the client has resumed with another connection, or can't resume.
    pub(crate) fn record_miss(&self) -> bool {
        self.change(Outbox::record_miss)
    }

    /// Records that the socket has stopped. The client may resume until `until_ms`, or not at all.
    pub(crate) fn stop(&self, until_ms: Option<u64>) {
        self.change(|outbox| outbox.stop(until_ms, self.replay_limits()));
    }

    /// Whether the gateway closes the socket of a client that is expected back.
    pub(crate) fn is_about_to_detach(&self) -> bool {
        self.kind.can().resume
            && self
                .close_reason()
                .is_some_and(|reason| close::reconnect(reason.number()))
    }

    /// Whether another connection has taken the place of this one.
    pub(crate) fn is_superseded(&self) -> bool {
        self.close_reason()
            .is_some_and(|reason| reason.number() == close::CloseCode::Superseded.code())
    }

    /// Whether the client can still resume from here: it has not resumed elsewhere, and its time is
    /// not over.
    pub(crate) fn may_resume(&self) -> bool {
        self.outbox().may_resume()
    }

    /// Stores a message for a detached client, for `keep_ms` at most. Returns `false` if the replay
    /// buffer is full or the client is back.
    pub(crate) fn store(&self, tail: &Arc<PushTail>, keep_ms: u64) -> bool {
        let until_ms = self.context.now_ms().saturating_add(keep_ms);
        self.change(|outbox| outbox.store_push(tail, until_ms, self.replay_limits()))
    }

    /// Stores a broadcast that a detached client, or one about to be, does not get now; its sender
    /// does not try elsewhere. Returns `false` if the client is back, or if the replay buffer is
    /// full: then the client has to start over.
    pub(crate) fn store_broadcast(&self, tail: &Arc<PushTail>, keep_ms: u64) -> bool {
        let until_ms = self.context.now_ms().saturating_add(keep_ms);
        self.change(|outbox| outbox.store_broadcast(tail, until_ms, self.replay_limits()))
    }

    /// Records that a gateway has begun to resume the client. Its topics then stay for the whole
    /// resume window, however its socket ends.
    pub(crate) fn await_hand_over(&self) {
        self.change(Outbox::await_hand_over);
    }

    /// Whether a gateway has begun to resume the client.
    pub(crate) fn awaits_hand_over(&self) -> bool {
        self.outbox().awaits_hand_over()
    }

    /// Time from which a drained client should resume elsewhere.
    pub(crate) fn drain_move_ms(&self) -> Option<u64> {
        self.outbox().drain_move_ms()
    }

    /// Whether messages wait for a detached client.
    pub(crate) fn has_waiting(&self) -> bool {
        self.outbox().has_waiting(self.context.now_ms())
    }

    /// Returns the messages after `seq` and the state of a client that is back on another socket,
    /// and closes this connection.
    pub(crate) fn hand_over(&self, seq: u64) -> (Missed, ClientState) {
        self.close(if self.is_drained() {
            CloseReason::superseded_in_drain()
        } else {
            CloseReason::resumed()
        });

        let now_ms = self.context.now_ms();
        let (missed, state, dropped) = self.change(|outbox| {
            let mut state = outbox.client_state(now_ms);
            let mut missed = outbox.hand_over(seq, now_ms);
            let dropped = outbox.count_attempt(seq, &mut missed);
            // Under the lock of the outbox no message is between its entry and its refusal.
            state.keyed = self.with_keyed(|keyed, now| keyed.hand_over(self.serial(), now));
            (missed, state, dropped)
        });

        self.note_dropped(dropped);
        (missed, state)
    }

    /// Records that the client closed its socket because of a message.
    pub(crate) fn record_rejection(&self, close_code: u16) {
        let dropped = self.change(|outbox| outbox.record_rejection(close_code));
        self.note_dropped(dropped);
    }

    fn note_dropped(&self, dropped: Option<DroppedMessage>) {
        let Some(DroppedMessage {
            message,
            close_code,
        }) = dropped
        else {
            return;
        };

        let id = message.id();
        let bytes = message.bytes();
        let attempts = message.attempt();
        let serial = self.serial();
        tracing::warn!(
            id,
            bytes,
            attempts,
            close_code,
            serial,
            "message dropped, because its client rejects it"
        );
        self.context.metrics.message_dropped();
    }

    /// Whether the client closed its socket because a frame other than a push was too large.
    pub(crate) fn rejects_notices(&self) -> bool {
        self.outbox().rejects_notices()
    }

    /// Makes the client start over at its next resume, because it may have missed a broadcast.
    /// Returns `false` if the client has resumed with another connection, or can't resume.
    pub(crate) fn record_gap(&self) -> bool {
        self.change(Outbox::record_gap)
    }

    /// Applies `record_gap` to a client that has resumed here, or is about to, and closes the
    /// connection, so that the client learns of the gap. A client that has started over here misses
    /// nothing.
    pub(crate) fn close_for_gap(&self) -> bool {
        if !self.outbox().is_resumed() {
            return true;
        }
        self.start_over()
    }

    /// Applies `record_gap` and closes the connection, so that the client learns of the gap.
    pub(crate) fn start_over(&self) -> bool {
        let is_here = self.record_gap();
        if is_here {
            self.close(CloseReason::broadcast_lost());
        }
        is_here
    }

    /// Whether the client has to start over at its next resume.
    #[cfg(test)]
    pub(crate) fn has_gap(&self) -> bool {
        self.outbox().has_gap()
    }

    /// Closes the connection of a client that is back on another socket, where the policy has no
    /// place for both.
    pub(crate) fn close_resumed(&self) {
        self.close(CloseReason::resumed());
    }

    /// Holds pushes back until the outcome of a resume is known.
    pub(crate) fn await_resumption(&self) {
        self.change(Outbox::await_resumption);
    }

    /// Whether pushes are held back for a resume.
    pub(crate) fn is_resuming(&self) -> bool {
        self.outbox().is_resuming()
    }

    /// Whether the client has been here for less than this time, and continues no earlier
    /// connection.
    pub(crate) fn is_newer_than(&self, age_ms: u64) -> bool {
        let open_ms = self.context.now_ms().saturating_sub(self.opened_ms.get());
        open_ms < age_ms && !self.outbox().has_resumed()
    }

    /// Ends a resume: the client continues at this position, and gets the missed messages next.
    /// `earlier` has the keyed messages of its old connection.
    pub(crate) fn resume(&self, start: ResumePosition, missed: Missed, earlier: Vec<KeyedMessage>) {
        for tail in &missed.tails {
            self.context.charge(tail);
        }

        self.change(|outbox| {
            let limits = &self.context.key_limits;
            let inheritance = self.with_keyed(|keyed, now| {
                keyed.inherit(self.serial(), earlier, &missed, now, limits)
            });
            outbox.resume(start, missed);
            outbox.inherit(inheritance);
        });
        self.wake();
    }

    /// Calls `change` with the keyed messages of the client's app, and the time.
    fn with_keyed<T>(&self, change: impl FnOnce(&mut KeyedMessages, Instant) -> T) -> T {
        let now = Instant::now();
        let mut of_apps = self.context.keyed.lock();
        let app = scope::app_of(&self.client.user);
        change(of_apps.of(app, now, &self.context.key_limits), now)
    }
}
