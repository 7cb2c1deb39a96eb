//! Phase of a client's socket, and the notice of a drain.

use std::ops::Range;

use crate::connection::close_reason::CloseReason;

/// Phase of a client's socket.
#[derive(Debug, Default)]
pub(super) enum Phase {
    /// Messages are written as they arrive.
    #[default]
    Open,
    /// The client does not take the current burst. New messages do not wake the socket's task.
    Stalled,
    /// The gateway closes the connection, and writes nothing but the goodbye. The reason is boxed,
    /// because this phase is short.
    Closing(Box<CloseReason>),
    /// The socket has stopped: nothing is read any more, and only the goodbye is written. There is
    /// a reason if the gateway closes the connection.
    Stopped(Option<Box<CloseReason>>),
}

impl Phase {
    pub(super) fn close_reason(&self) -> Option<&CloseReason> {
        match self {
            Self::Open | Self::Stalled => None,
            Self::Closing(reason) => Some(reason),
            Self::Stopped(reason) => reason.as_deref(),
        }
    }

    pub(super) fn is_ending(&self) -> bool {
        matches!(self, Self::Closing(_) | Self::Stopped(_))
    }

    pub(super) fn is_stopped(&self) -> bool {
        matches!(self, Self::Stopped(_))
    }

    pub(super) fn is_stalled(&self) -> bool {
        matches!(self, Self::Stalled)
    }

    pub(super) fn set_stalled(&mut self, is_stalled: bool) {
        if !self.is_ending() {
            *self = if is_stalled {
                Self::Stalled
            } else {
                Self::Open
            };
        }
    }

    /// Whether the connection can be closed for this reason: the first one counts, unless a later
    /// one stops it at once.
    pub(super) fn accepts(&self, reason: &CloseReason) -> bool {
        match self {
            Self::Open | Self::Stalled => true,
            Self::Closing(earlier) => reason.stops_at_once() && !earlier.stops_at_once(),
            Self::Stopped(_) => false,
        }
    }

    /// Records that the socket has stopped.
    pub(super) fn stop(&mut self) {
        *self = match std::mem::take(self) {
            Self::Open | Self::Stalled => Self::Stopped(None),
            Self::Closing(reason) => Self::Stopped(Some(reason)),
            stopped @ Self::Stopped(_) => stopped,
        };
    }
}

/// Notice to a client that it should reconnect elsewhere, and is still served.
#[derive(Debug)]
pub(super) struct DrainNotice {
    reason: CloseReason,
    is_sent: bool,
    /// Time from which the client should move, and latest time for that, in milliseconds since the
    /// gateway started.
    grace_ms: Range<u64>,
    /// Time at which the connection is closed. Open calls postpone it.
    pub(super) close_ms: u64,
}

impl DrainNotice {
    pub(super) fn new(reason: CloseReason, grace_ms: Range<u64>) -> Self {
        Self {
            reason,
            is_sent: false,
            close_ms: grace_ms.end,
            grace_ms,
        }
    }

    /// Time from which the client should move.
    pub(super) fn move_ms(&self) -> u64 {
        self.grace_ms.start
    }

    /// Whether the client may be opening its next connection.
    pub(super) fn is_due(&self, now_ms: u64) -> bool {
        now_ms >= self.grace_ms.start
    }

    /// Gives the client its whole grace from this time on.
    pub(super) fn postpone(&mut self, from_ms: u64) {
        self.close_ms = self
            .close_ms
            .max(from_ms.saturating_add(self.grace_ms.end - self.grace_ms.start));
    }

    pub(super) fn is_sent(&self) -> bool {
        self.is_sent
    }

    /// Returns the content of the `goodbye` frame once.
    pub(super) fn take_goodbye(&mut self) -> Option<CloseReason> {
        if self.is_sent {
            return None;
        }

        self.is_sent = true;
        Some(self.reason.clone())
    }
}
