//! Outbox of one client: a bounded queue of messages, the result of each, and the life cycle of the
//! connection. Pure state.
//!
//! Four parts of the life cycle advance independently of each other:
//!
//! ```text
//! Phase         Open <-> Stalled --close--> Closing --stop--> Stopped
//!               Open or Stalled --stop--> Stopped, if the client disconnects
//! Registration  Missing --set_granted--> Unannounced --take--> Announced
//!               Announced --set_granted--> Unannounced, in a later session
//! Resumption    None --await_resumption--> InProgress --resume--> Done
//! Replay        Possible --hand_over--> Over
//!               Possible --stop--> Over, if the client may not resume
//! ```
//!
//! [`Phase`] is about the socket, [`Registration`] about the directory, [`Resumption`] about the
//! connection that this one continues, and [`Replay`] about the connection that continues this one.
//! A client is *detached* while its phase is `Stopped` and its replay `Possible`.
//!
//! A push can arrive before the answer that grants its connection, because other processes see the
//! committed grant first. The outbox holds such a push until the `welcome` or `rebound`.
//!
//! A push gets its `seq` when it is sent, and then stays in the replay buffer for a while. A
//! volatile message does neither, and enters only a queue that is nearly empty.

mod burst;
mod calls;
mod phase;
mod registration;
mod replies;
mod resumption;
mod streams;
#[cfg(test)]
mod tests;
mod undeliverable;

use std::cell::Cell;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use switchboard_directory::{Epoch, Revision};
use switchboard_wire::client::PushTail;
use switchboard_wire::close::CloseCode;
use switchboard_wire::peer::{Ack, TargetStatus};
use tokio::sync::oneshot;

use super::acknowledgement::Acknowledgement;
use super::buffer_limits::BufferLimits;
use super::close_reason::CloseReason;
use super::decisions::Decisions;
use super::heartbeat::Pings;
use super::publication::Publication;
use crate::delivery_results::{AckTicket, Ticket};
use crate::recovery::cursors::{Cursors, Need};
use crate::transport::frames::{Frames, Framing};
use burst::InFlightTicket;
use calls::Calls;
use phase::{DrainNotice, Phase};
use registration::Registration;
use replies::Replies;
use resumption::{Replay, Resumption};

pub(crate) use burst::{Burst, InFlightPushes, OutgoingPush};
pub(crate) use calls::AnswerReceipt;
pub(crate) use registration::{ConnectionGrant, GrantNotice};
pub(crate) use resumption::ResumePosition;
pub(crate) use undeliverable::{DroppedMessage, is_rejection};

/// Bytes counted per message beside its payload: frame header, `seq`, grant and bookkeeping.
const MESSAGE_OVERHEAD: usize = 96;

/// Capacity that an empty queue keeps, so that a past burst does not cost memory for ever.
const IDLE_CAPACITY: usize = 16;

/// Largest list of tickets that a thread keeps for the next burst.
const SPARE_TICKETS_MAX: usize = 64;

thread_local! {
    /// Empty list. Nearly all bursts are written at once, so the sockets of a thread share one.
    static SPARE_TICKETS: Cell<Vec<InFlightTicket>> = const { Cell::new(Vec::new()) };
}

/// Message that waits for one client.
#[derive(Debug)]
pub(crate) struct Push {
    pub(crate) tail: Arc<PushTail>,
    pub(crate) publication: Option<Arc<Publication>>,
    pub(crate) epoch: Epoch,
    pub(crate) ticket: Option<AckTicket>,
    pub(crate) origin: Origin,
}

/// Way by which a message has come to an outbox.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    /// From its sender, or from a replay buffer.
    Live,
    Store,
    /// From the store, and only to move the cursor: the message is for other devices.
    ForOthers,
    /// From a caller that waits for the answer of the client.
    Call,
}

impl Push {
    /// Message whose sender does not wait for a result, for any session.
    fn without_ticket(tail: Arc<PushTail>) -> Self {
        Self {
            tail,
            publication: None,
            epoch: 0,
            ticket: None,
            origin: Origin::Live,
        }
    }

    /// Message from the store.
    pub(crate) fn stored(tail: Arc<PushTail>, is_meant: bool) -> Self {
        Self {
            origin: if is_meant {
                Origin::Store
            } else {
                Origin::ForOthers
            },
            ..Self::without_ticket(tail)
        }
    }

    fn bytes(&self) -> usize {
        self.tail.bytes() + MESSAGE_OVERHEAD
    }
}

/// Message that is added to an outbox.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PushContent<'a> {
    /// Encoding in our protocol, whose size counts for the limits.
    pub(crate) tail: &'a Arc<PushTail>,
    /// The message itself, for a client of another protocol.
    pub(crate) publication: Option<&'a Arc<Publication>>,
}

/// Number and size of the messages that wait or are being written.
#[derive(Debug, Clone, Copy, Default)]
struct QueueSize {
    messages: usize,
    bytes: usize,
}

impl QueueSize {
    fn plus(self, push: &Push) -> Self {
        Self {
            messages: self.messages + 1,
            bytes: self.bytes + push.bytes(),
        }
    }

    fn remove(&mut self, push: &Push) {
        self.subtract(1, push.bytes());
    }

    fn subtract(&mut self, messages: usize, bytes: usize) {
        self.messages = self.messages.saturating_sub(messages);
        self.bytes = self.bytes.saturating_sub(bytes);
    }

    fn exceeds(self, limits: BufferLimits) -> bool {
        self.messages > limits.messages || self.bytes > limits.bytes
    }
}

/// Result of adding a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EnqueueOutcome {
    Queued,
    /// The message is for another connection, or this one is ending.
    Gone,
    /// The client gets the message through its old gateway.
    Elsewhere,
    /// The message is volatile, and the client is not ready for it.
    Dropped,
    /// The queue is full, so the connection has to be closed.
    Full,
}

/// Callers that wait for a sign of life.
#[derive(Debug, Default)]
struct Probes(Vec<oneshot::Sender<()>>);

/// Messages for one client, and the life cycle of its connection.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    phase: Phase,
    /// Notice that outlives the open phases: later it decides what the client and watchers learn
    /// about the close.
    drain: Option<Box<DrainNotice>>,
    registration: Registration,
    resumption: Resumption,
    replay: Replay,
    pub(super) decisions: Decisions,
    /// Cursors in the streams of stored messages that the client follows.
    pub(super) cursors: Option<Box<Cursors>>,
    /// Whether the client follows every stream that it has or gets.
    pub(super) follows_all: bool,
    /// Whether the client may have had topics that neither this connection nor its decisions name.
    pub(super) has_unknown_topics: bool,
    /// Senders that knew this revision sent every broadcast for the client here or to its old
    /// gateway.
    since: Revision,
    pings: Pings,
    /// `None` while none waits.
    replies: Option<Box<Replies>>,
    pushes: VecDeque<Push>,
    queued: QueueSize,
    last_seq: u64,
    /// First `seq` after the last `rebound`. Without that push the client may not know the session.
    rebound_seq: u64,
    /// `seq` of the last push before the last `ping` frame.
    pinged_seq: u64,
    unacked: VecDeque<(u64, Ticket)>,
    /// Boxed, because it is rare.
    probes: Option<Box<Probes>>,
    /// `None` unless the client takes calls.
    calls: Option<Box<Calls>>,
    /// Size of the largest frame that was sent.
    largest_bytes: u32,
    /// `seq` of that frame; 0 if it is not a push.
    largest_seq: u64,
    /// Code with which the client closed the socket because of a message.
    rejection: Option<u16>,
}

impl Outbox {
    pub(super) fn grant(&self) -> Option<ConnectionGrant> {
        self.registration.grant()
    }

    /// Returns a grant that the client has not been told yet, and marks it as announced.
    pub(super) fn take_notice(&mut self) -> Option<GrantNotice> {
        self.registration.take_notice()
    }

    /// Whether the client was sent its `welcome`.
    pub(super) fn is_welcomed(&self) -> bool {
        self.registration.is_welcomed()
    }

    /// Since when the connection waits for its place, in milliseconds since the gateway started.
    pub(super) fn pending_ms(&self) -> Option<u64> {
        self.registration.pending_ms()
    }

    /// Whether the connection belongs to this session, or is being registered in it.
    pub(super) fn belongs_to(&self, epoch: Epoch) -> bool {
        self.registration.belongs_to(epoch)
    }

    /// Session under which pushes reach the connection now.
    pub(super) fn current_epoch(&self) -> Option<Epoch> {
        self.registration
            .current_epoch()
            .filter(|_| !self.is_ending())
    }

    /// Bytes that wait. Replies count from the grant on, because a connection without one may be
    /// dropped without a stop.
    pub(super) fn bytes(&self) -> usize {
        self.queued.bytes + self.grant().map_or(0, |_| self.reply_bytes())
    }

    /// Whether more can be written now. A push that waits for its grant does not count: the
    /// socket's task would run in a loop and delay that grant.
    pub(super) fn has_more(&self) -> bool {
        self.grant().is_some()
            && !self.resumption.is_in_progress()
            && (self.has_due_push() || self.replies.is_some())
    }

    pub(super) fn is_resuming(&self) -> bool {
        self.resumption.is_in_progress()
    }

    fn has_due_push(&self) -> bool {
        self.pushes
            .front()
            .is_some_and(|next| !self.registration.awaits_grant_of(next.epoch))
    }

    /// Reason for which the gateway closes the connection.
    pub(super) fn close_reason(&self) -> Option<&CloseReason> {
        self.phase.close_reason()
    }

    /// Whether the connection is closing or closed.
    pub(super) fn is_ending(&self) -> bool {
        self.phase.is_ending()
    }

    /// Whether the socket has stopped.
    pub(super) fn is_stopped(&self) -> bool {
        self.phase.is_stopped()
    }

    /// Whether the queued messages take at most a sixteenth of these limits.
    pub(super) fn is_nearly_empty(&self, limits: BufferLimits) -> bool {
        !self.queued.exceeds(BufferLimits {
            messages: limits.messages / 16,
            bytes: limits.bytes / 16,
        })
    }

    /// Whether the client does not take the current burst.
    pub(super) fn is_stalled(&self) -> bool {
        self.phase.is_stalled()
    }

    /// Whether the task of the socket writes the queued messages as soon as it runs.
    pub(super) fn is_writable(&self) -> bool {
        self.grant().is_some() && !self.is_resuming() && !self.is_stalled()
    }

    pub(super) fn set_stalled(&mut self, is_stalled: bool) {
        self.phase.set_stalled(is_stalled);
    }

    /// Asks the client to reconnect elsewhere, and serves it until `close_ms` at most. Returns
    /// `false` if it was asked before, is not registered yet, or is closing.
    pub(super) fn drain(&mut self, reason: CloseReason, grace_ms: Range<u64>) -> bool {
        let may_stay = self.grant().is_some() && self.drain.is_none() && !self.is_ending();
        if may_stay {
            self.drain = Some(Box::new(DrainNotice::new(reason, grace_ms)));
        }
        may_stay
    }

    /// Time at which the connection of a drained client is closed.
    pub(super) fn drain_close_ms(&self) -> Option<u64> {
        self.drain.as_ref().map(|drain| drain.close_ms)
    }

    /// Records that a registration in this session is on its way.
    pub(super) fn set_registering(&mut self, epoch: Epoch) {
        self.registration.request(epoch);
    }

    /// Records that the connection waits for its place; repeated or after the grant, this does
    /// nothing.
    pub(super) fn set_pending(&mut self, epoch: Epoch, now_ms: u64) {
        if !self.is_ending() {
            self.registration.set_pending(epoch, now_ms);
        }
    }

    /// Records that the registration is committed. Returns `false` if that was known: the watch and
    /// the answer both report it.
    pub(super) fn set_granted(&mut self, grant: ConnectionGrant, revision: Revision) -> bool {
        let is_news = self.registration.set_granted(grant, revision);
        if is_news {
            self.since = self.since.max(revision);
        }
        is_news
    }

    /// Adds a message.
    pub(super) fn push(
        &mut self,
        epoch: Epoch,
        content: PushContent<'_>,
        ticket: Option<AckTicket>,
        limits: BufferLimits,
    ) -> EnqueueOutcome {
        if self.is_ending() || !self.belongs_to(epoch) {
            return EnqueueOutcome::Gone;
        }

        let PushContent { tail, publication } = content;
        if tail.is_volatile() {
            let push = Push {
                publication: publication.cloned(),
                epoch,
                ..Push::without_ticket(Arc::clone(tail))
            };
            return self.push_volatile(push, limits);
        }

        // A sender may have reached the client's old connection, too.
        if self.resumption.has_replayed(tail) {
            self.attach_to_replayed(tail, ticket);
            return EnqueueOutcome::Queued;
        }
        if !self.is_due(tail) {
            settle(ticket, TargetStatus::Queued);
            return EnqueueOutcome::Elsewhere;
        }

        let push = Push {
            tail: Arc::clone(tail),
            publication: publication.cloned(),
            epoch,
            ticket,
            origin: Origin::Live,
        };

        // The replay does not count for the limits: a client that has missed much is not slow.
        let mut queued = self.queued.plus(&push);
        let backlog = self.resumption.backlog();
        queued.subtract(backlog.messages, backlog.bytes);
        // A single message fits whatever its size: the size of its body was checked on entry.
        if queued.messages > 1 && queued.exceeds(limits) {
            settle(push.ticket, TargetStatus::Slow);
            return EnqueueOutcome::Full;
        }

        self.append(push);
        EnqueueOutcome::Queued
    }

    /// Adds a volatile message, unless it would wait. Such messages get a quarter of the `limits`,
    /// so that they make no client a slow one.
    fn push_volatile(&mut self, push: Push, limits: BufferLimits) -> EnqueueOutcome {
        let quarter = BufferLimits {
            messages: limits.messages / 4,
            bytes: limits.bytes / 4,
        };
        let is_behind = self.is_stalled()
            || (self.queued.messages > 0 && self.queued.plus(&push).exceeds(quarter));
        if is_behind || self.is_resuming() {
            return EnqueueOutcome::Dropped;
        }

        self.append(push);
        EnqueueOutcome::Queued
    }

    /// Makes room for this many more messages.
    pub(super) fn reserve(&mut self, messages: usize) {
        self.pushes.reserve(messages);
    }

    fn append(&mut self, push: Push) {
        self.queued = self.queued.plus(&push);
        self.pushes.push_back(push);
    }

    fn prepend(&mut self, push: Push) {
        self.queued = self.queued.plus(&push);
        self.pushes.push_front(push);
    }

    pub(super) fn ping(&mut self, pings: Pings) {
        self.pings.frame |= pings.frame;
        self.pings.control |= pings.control;

        if pings.frame {
            // Copies that were on their way during the resume have arrived by now.
            self.resumption.take_replayed();
            if let Some(cursors) = &mut self.cursors {
                cursors.check_all(Need::Routine);
            }
        }
    }

    pub(super) fn probe(&mut self, answer: oneshot::Sender<()>) {
        self.probes.get_or_insert_default().0.push(answer);
    }

    /// Tells waiting callers that the client is there.
    pub(super) fn answer_probes(&mut self) {
        let Some(probes) = self.probes.take() else {
            return;
        };

        for probe in probes.0 {
            // The caller may have stopped waiting.
            let _ = probe.send(());
        }
    }

    /// Closes the connection. The first reason counts, unless a later one stops it at once. Pushes
    /// with a ticket are dropped, so that their senders can find the client elsewhere.
    pub(super) fn close(&mut self, reason: CloseReason) {
        if !self.phase.accepts(&reason) {
            return;
        }

        // A drained client has its `goodbye` already, and gets no second one for the same cause.
        let is_drained = self.drain.as_ref().is_some_and(|drain| drain.is_sent());
        let reason = if is_drained && reason.number() == CloseCode::Drain.code() {
            reason.with_goodbye_sent()
        } else {
            reason
        };
        self.phase = Phase::Closing(Box::new(reason));

        self.registration.stop_waiting();
        self.drop_unsent();
    }

    /// Takes about `bytes_max` of due output. The replay buffer keeps sent pushes within `limits`.
    /// `encode` adds a push to the frames, and returns `false` if the client does not want it.
    pub(super) fn take_as(
        &mut self,
        bytes_max: usize,
        limits: BufferLimits,
        framing: Framing,
        encode: impl FnMut(&mut Frames, OutgoingPush<'_>) -> bool,
    ) -> Burst {
        if let Some(reason) = self.close_reason() {
            return Burst {
                close_reason: Some(reason.clone()),
                ..Burst::new(framing)
            };
        }

        let mut burst = Burst {
            grant_notice: self.registration.take_notice(),
            ..Burst::new(framing)
        };
        if let Some(notice) = burst.grant_notice
            && !notice.is_welcome()
        {
            // While the gateway had no session, no messages came here.
            self.rebound_seq = self.last_seq + 1;
            if let Some(cursors) = &mut self.cursors {
                cursors.check_all(Need::Fresh);
            }
        }

        // All else waits for the grant and for the replay, which precedes newer pushes.
        let grant = match self.grant() {
            Some(grant) if !self.is_resuming() => grant,
            _ => {
                burst.pings = std::mem::take(&mut self.pings);
                return burst;
            }
        };

        burst.goodbye = self.drain.as_mut().and_then(|drain| drain.take_goodbye());
        burst.replies = self.take_replies(bytes_max);
        // The task of the socket writes the replies only when every push finds their topics, and
        // asks the store after that.
        if let Some(cursors) = &mut self.cursors {
            cursors.join_confirmed();
        }
        for reply in &burst.replies {
            self.note_size(0, reply.bytes());
        }

        if !self.pushes.is_empty() {
            self.send(&mut burst, grant.granted, bytes_max, limits, encode);
        }

        burst.pings = std::mem::take(&mut self.pings);
        if burst.pings.frame {
            self.pinged_seq = self.last_seq;
        }
        burst
    }

    fn send(
        &mut self,
        burst: &mut Burst,
        granted: Revision,
        bytes_max: usize,
        limits: BufferLimits,
        mut encode: impl FnMut(&mut Frames, OutgoingPush<'_>) -> bool,
    ) {
        burst
            .frames
            .reserve(self.queued.bytes.min(bytes_max + MESSAGE_OVERHEAD));
        if let Some(first) = self.pushes.front()
            && first.ticket.is_some()
        {
            burst.sent.tickets = SPARE_TICKETS.take();
            burst.sent.tickets.reserve(self.pushes.len());
        }

        let mut unnumbered_bytes = 0;
        while burst.sent.bytes + unnumbered_bytes < bytes_max && self.has_due_push() {
            let Some(push) = self.pushes.pop_front() else {
                break;
            };

            // Calls and volatile messages get no `seq`, and stay out of the replay buffer.
            let is_call = push.origin == Origin::Call;
            if is_call || push.tail.is_volatile() {
                unnumbered_bytes += push.bytes();
                self.queued.remove(&push);
                if is_call {
                    self.note_call_sent(&push);
                }
                self.note_size(0, push.tail.bytes());

                encode(
                    &mut burst.frames,
                    OutgoingPush {
                        seq: self.last_seq,
                        granted,
                        tail: &push.tail,
                        publication: push.publication.as_deref(),
                        is_call,
                    },
                );
                continue;
            }

            let Some(push) = self.in_order(push) else {
                continue;
            };
            self.last_seq += 1;
            self.note_size(self.last_seq, push.tail.bytes());

            let outgoing = OutgoingPush {
                seq: self.last_seq,
                granted,
                tail: &push.tail,
                publication: push.publication.as_deref(),
                is_call: false,
            };
            let is_wanted = encode(&mut burst.frames, outgoing);
            burst.sent.messages += 1;
            burst.sent.bytes += push.bytes();

            if !is_wanted {
                let status = if push.tail.is_shared() {
                    // The client is no target of the broadcast.
                    TargetStatus::Gone
                } else {
                    TargetStatus::Refused
                };
                settle(push.ticket, status);
                continue;
            }

            if let Some(AckTicket { ticket, ack }) = push.ticket {
                let seq = self.last_seq;
                burst.sent.tickets.push(InFlightTicket { seq, ticket, ack });
            }
            if limits.messages > 0
                && let Some(buffer) = self.replay.buffer_or_new()
            {
                buffer.sent(push.tail, limits);
            }
        }

        if self.pushes.is_empty() && self.pushes.capacity() > IDLE_CAPACITY {
            self.pushes = VecDeque::new();
        }
    }

    /// Settles a burst that is in the socket.
    pub(super) fn written(&mut self, mut sent: InFlightPushes, unacked_max: usize) {
        self.queued.subtract(sent.messages, sent.bytes);
        self.resumption.note_written(sent.messages, sent.bytes);

        for mut in_flight in sent.tickets.drain(..) {
            match in_flight.ack {
                Ack::None | Ack::Written => in_flight.ticket.settle(TargetStatus::Written),
                Ack::Client => {
                    in_flight.ticket.await_client();
                    self.await_ack(in_flight.seq, in_flight.ticket, unacked_max);
                }
            }
        }

        // A burst without tickets has not taken the spare list, and must not replace it.
        if (1..=SPARE_TICKETS_MAX).contains(&sent.tickets.capacity()) {
            SPARE_TICKETS.set(sent.tickets);
        }
    }

    /// Settles a burst whose writing failed on the way: the client may have it, and may still
    /// acknowledge it on another connection.
    pub(super) fn in_doubt(&mut self, sent: InFlightPushes, unacked_max: usize) {
        self.queued.subtract(sent.messages, sent.bytes);
        for mut in_flight in sent.tickets {
            in_flight.ticket.await_client();
            self.await_ack(in_flight.seq, in_flight.ticket, unacked_max);
        }
    }

    /// Takes back a burst of which nothing was written. Pushes with a ticket are dropped, unless
    /// the client gets them elsewhere.
    pub(super) fn unsent(&mut self, sent: InFlightPushes) {
        self.queued.subtract(sent.messages, sent.bytes);
        if !self.may_resume() {
            for in_flight in sent.tickets {
                in_flight.ticket.settle(TargetStatus::Timeout);
            }
            return;
        }

        let first = self.last_seq + 1 - sent.messages as u64;
        self.last_seq -= sent.messages as u64;
        let tails = match &mut self.replay {
            Replay::Possible(Some(buffer)) => buffer.unsent(sent.messages),
            Replay::Possible(None) | Replay::Over => Vec::new(),
        };
        // The replay buffer has dropped the oldest ones.
        let first = first + (sent.messages - tails.len()) as u64;

        let mut withdrawn = Vec::new();
        for InFlightTicket { seq, ticket, .. } in sent.tickets {
            if seq >= first && ticket.withdraw(tails[(seq - first) as usize].is_shared()) {
                withdrawn.push(seq);
            }
        }

        let others: Vec<_> = (first..)
            .zip(tails)
            .filter(|(seq, _)| !withdrawn.contains(seq))
            .collect();
        for (_, tail) in others.into_iter().rev() {
            self.prepend(Push::without_ticket(tail));
        }
    }

    fn await_ack(&mut self, seq: u64, ticket: Ticket, unacked_max: usize) {
        // A ticket that is dropped here reports a timeout.
        while let Some((_, oldest)) = self.unacked.front()
            && (self.unacked.len() >= unacked_max || oldest.is_over())
        {
            self.unacked.pop_front();
        }
        self.unacked.push_back((seq, ticket));
    }

    /// Records the answer to a ping: the client has everything that was sent before.
    pub(super) fn ponged(&mut self) {
        self.received(self.pinged_seq);
        if let Replay::Possible(Some(buffer)) = &mut self.replay {
            buffer.age_ids();
        }
    }

    /// Frees sent messages. A drained client may have told its next gateway an earlier position.
    fn received(&mut self, seq: u64) {
        if let (Replay::Possible(Some(buffer)), None) = (&mut self.replay, &self.drain) {
            buffer.received(self.last_seq.saturating_sub(seq));
        }
    }

    /// Settles the messages that an acknowledgement covers.
    pub(super) fn acked(&mut self, ack: &Acknowledgement) {
        self.received(ack.seq);

        while let Some((seq, ticket)) = self.unacked.pop_front_if(|(seq, _)| *seq <= ack.seq) {
            ticket.conclude(TargetStatus::Acked, ack.reply_to(seq));
        }

        if self.unacked.is_empty() && self.unacked.capacity() > IDLE_CAPACITY {
            self.unacked = VecDeque::new();
        }
    }

    /// Drops replies, volatile messages, and pushes whose senders wait for the result and try
    /// elsewhere. The senders of broadcasts do not.
    fn drop_unsent(&mut self) {
        self.replies = None;
        self.drop_queued_calls();
        self.drop_stored();

        let queued = &mut self.queued;
        self.pushes.retain_mut(|push| {
            let is_withdrawn = match push.ticket.take() {
                Some(AckTicket { ticket, .. }) => ticket.withdraw(push.tail.is_shared()),
                None => false,
            };

            let stays = !is_withdrawn && !push.tail.is_volatile();
            if !stays {
                queued.remove(push);
            }
            stays
        });
    }
}

/// Settles the ticket of a message that is not queued, if there is one.
pub(crate) fn settle(ticket: Option<AckTicket>, status: TargetStatus) {
    if let Some(AckTicket { ticket, ack }) = ticket {
        // The client has the message, but has not acknowledged it.
        let is_unacked = status == TargetStatus::Written && ack == Ack::Client;
        ticket.settle(if is_unacked {
            TargetStatus::Timeout
        } else {
            status
        });
    }
}
