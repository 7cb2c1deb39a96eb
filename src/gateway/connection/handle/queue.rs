//! Access to a client's outbox while messages are added.

use switchboard_directory::Epoch;
use switchboard_wire::client::PushTail;
use switchboard_wire::peer::TargetStatus;

use super::ConnectionContext;
use crate::connection::buffer_limits::BufferLimits;
use crate::connection::close_reason::CloseReason;
use crate::connection::outbox::{self, EnqueueOutcome, Outbox, PushContent};
use crate::delivery_results::AckTicket;

/// Factor of the limits while the socket takes data. Its task may wait for a core while another
/// thread adds a burst, and that is no fault of the client.
const BURST_FACTOR: usize = 16;

/// Outbox of a client while messages are added to it.
#[derive(Debug)]
pub(crate) struct OutboxWriter<'a> {
    outbox: &'a mut Outbox,
    /// Session of the connection that the messages are for.
    epoch: Epoch,
    /// Whether the lease that the connection needs is not held.
    fenced: bool,
    context: &'a ConnectionContext,
    user: &'a str,
}

impl<'a> OutboxWriter<'a> {
    pub(super) fn new(
        outbox: &'a mut Outbox,
        epoch: Epoch,
        fenced: bool,
        context: &'a ConnectionContext,
        user: &'a str,
    ) -> Self {
        Self {
            outbox,
            epoch,
            fenced,
            context,
            user,
        }
    }

    /// Whether nothing is written until the gateway has its lease again.
    pub(crate) fn is_fenced(&self) -> bool {
        self.fenced
    }

    /// Makes room for this many more messages.
    pub(crate) fn reserve(&mut self, messages: usize) {
        self.outbox.reserve(messages);
    }

    /// Queues a message. Its ticket is settled when the result is known; without a ticket a queued
    /// message counts as written.
    pub(crate) fn push(
        &mut self,
        content: PushContent<'_>,
        ticket: Option<AckTicket>,
    ) -> TargetStatus {
        // Without the lease, the directory may have given the place to another connection. The
        // sender learns at once that nothing was written.
        if self.fenced && !waits_for_lease(content.tail) {
            outbox::settle(ticket, TargetStatus::Fenced);
            return TargetStatus::Fenced;
        }

        // An app may allow requests above the usual limit, and one of them must not make its
        // client a slow one.
        let needed = self.outbox.bytes() + content.tail.bytes();
        let limits = BufferLimits {
            bytes: self.context.outbox_bytes_max(self.user, needed),
            ..self.context.outbox_limits
        };

        let is_burst = !self.fenced && self.outbox.is_writable() && !content.tail.is_volatile();
        let room = if is_burst {
            limits.times(BURST_FACTOR)
        } else {
            limits
        };

        match self.outbox.push(self.epoch, content, ticket, room) {
            EnqueueOutcome::Queued => TargetStatus::Written,
            // The sender has asked for this, so it is no failure.
            EnqueueOutcome::Dropped => {
                self.context.metrics.volatile_dropped();
                TargetStatus::Written
            }
            EnqueueOutcome::Gone => TargetStatus::Gone,
            EnqueueOutcome::Elsewhere => TargetStatus::Queued,
            EnqueueOutcome::Full => {
                self.outbox.close(CloseReason::slow(limits));
                self.context.metrics.slow_consumer();
                TargetStatus::Slow
            }
        }
    }
}

/// Whether a message waits in the outbox of a fenced connection. The sender of a broadcast can't
/// repeat it for one client, and the client would not learn of its loss. A stored one comes from
/// the store.
fn waits_for_lease(tail: &PushTail) -> bool {
    tail.is_shared() && !tail.is_volatile() && tail.link().is_none()
}
