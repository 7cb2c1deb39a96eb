//! Messages that a client can't process, so that it closes its socket each time it gets them.
//!
//! WebSocket libraries close the connection over such a message, and the client resumes right
//! before it. So the gateway drops the message: at once if it was too large, because then the
//! largest one is the cause; otherwise after a few attempts, because the first message that the
//! client lacks may have been lost for another reason. The client gets a short push in its place,
//! and then the newer ones.

use std::sync::Arc;

use switchboard_wire::client::PushTail;
use switchboard_wire::peer::TargetStatus;
use switchboard_wire::recovery::Missed;

use super::{Outbox, Replay};

/// Close code of RFC 6455 for a message that is too large for the client.
const TOO_LARGE: u16 = 1009;

/// Attempts to deliver a message after which the client closes its socket.
const ATTEMPTS_MAX: u32 = 3;

/// Whether client libraries close with this code because of a message: it is invalid, of an
/// unsupported type, too large, or made the program fail.
pub(crate) fn is_rejection(code: u16) -> bool {
    matches!(code, 1002 | 1003 | 1007..=1011)
}

/// Message that the gateway has given up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DroppedMessage {
    pub(crate) message: Arc<PushTail>,
    pub(crate) close_code: u16,
}

impl Outbox {
    /// Records that the client closed its socket because of a message. If the message was too
    /// large, drops and returns the largest push: a client that takes that one takes all others,
    /// too.
    pub(crate) fn record_rejection(&mut self, close_code: u16) -> Option<DroppedMessage> {
        self.rejection = Some(close_code);
        let seq = self.largest_seq;
        if close_code != TOO_LARGE || seq == 0 {
            return None;
        }

        if let Some(at) = self.unacked.iter().position(|(unacked, _)| *unacked == seq)
            && let Some((_, ticket)) = self.unacked.remove(at)
        {
            ticket.settle(TargetStatus::Refused);
        }

        let newer = usize::try_from(self.last_seq.checked_sub(seq)?).ok()?;
        let Replay::Possible(Some(buffer)) = &mut self.replay else {
            return None;
        };
        let message = buffer.replace(newer, |message| message.dropped(close_code))?;
        self.rejection = None;

        Some(DroppedMessage {
            message,
            close_code,
        })
    }

    /// Whether the client closed its socket because a frame other than a push was too large, such
    /// as the subscribers of a topic.
    pub(crate) fn rejects_notices(&self) -> bool {
        self.rejection == Some(TOO_LARGE) && self.largest_seq == 0
    }

    /// Counts another attempt for the message after `seq`, because of which the client closed its
    /// socket. Returns the message if that was the last attempt.
    pub(crate) fn count_attempt(&self, seq: u64, missed: &mut Missed) -> Option<DroppedMessage> {
        let close_code = self.rejection?;
        if !missed.complete || self.rejects_notices() || seq >= self.last_seq {
            return None;
        }
        let rejected = missed.tails.first_mut()?;

        if rejected.attempt() < ATTEMPTS_MAX
            && let Some(next) = rejected.next_attempt()
        {
            *rejected = Arc::new(next);
            return None;
        }

        let message = Arc::clone(rejected);
        match message.dropped(close_code) {
            Some(notice) => *rejected = Arc::new(notice),
            None => drop(missed.tails.remove(0)),
        }
        Some(DroppedMessage {
            message,
            close_code,
        })
    }

    /// Records the size of a frame that is sent: a push with this `seq`, or another frame if it is
    /// 0.
    pub(super) fn note_size(&mut self, seq: u64, bytes: usize) {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        if bytes > self.largest_bytes {
            self.largest_seq = seq;
            self.largest_bytes = bytes;
        }
    }
}
