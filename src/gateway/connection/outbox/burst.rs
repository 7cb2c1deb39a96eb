//! Burst: everything that is written to a client in one piece, with the tickets of its pushes.

use switchboard_directory::Revision;
use switchboard_wire::client::PushTail;
use switchboard_wire::peer::Ack;

use super::GrantNotice;
use crate::connection::close_reason::CloseReason;
use crate::connection::heartbeat::Pings;
use crate::connection::publication::Publication;
use crate::connection::reply::Reply;
use crate::delivery_results::Ticket;
use crate::transport::frames::{Frames, Framing};

/// Push that a protocol has to encode for one client.
#[derive(Debug, Clone, Copy)]
pub(crate) struct OutgoingPush<'a> {
    /// Number of the push. A volatile message repeats that of the push before it.
    pub(crate) seq: u64,
    pub(crate) granted: Revision,
    pub(crate) tail: &'a PushTail,
    /// The message, for a client of another protocol than ours.
    pub(crate) publication: Option<&'a Publication>,
    /// Whether this is a call, which has no `seq`. Only a client that has asked for calls gets one.
    pub(crate) is_call: bool,
}

/// Ticket of a push that is being written.
#[derive(Debug)]
pub(super) struct InFlightTicket {
    pub(super) seq: u64,
    pub(super) ticket: Ticket,
    pub(super) ack: Ack,
}

/// Pushes that are being written, and their tickets.
#[derive(Debug, Default)]
pub(crate) struct InFlightPushes {
    pub(super) messages: usize,
    pub(super) bytes: usize,
    pub(super) tickets: Vec<InFlightTicket>,
}

impl InFlightPushes {
    pub(crate) fn is_empty(&self) -> bool {
        self.messages == 0
    }

    /// Makes `written` the final status, for a client that can't acknowledge.
    pub(crate) fn expect_no_acks(&mut self) {
        for in_flight in &mut self.tickets {
            in_flight.ack = Ack::Written;
        }
    }
}

/// Frames that are due to be written to a client.
#[derive(Debug)]
pub(crate) struct Burst {
    pub(crate) grant_notice: Option<GrantNotice>,
    pub(crate) replies: Vec<Reply>,
    /// Encoded pushes.
    pub(crate) frames: Frames,
    pub(crate) sent: InFlightPushes,
    /// Written after the pushes.
    pub(crate) pings: Pings,
    /// `goodbye` to a client that is drained and still served.
    pub(crate) goodbye: Option<CloseReason>,
    /// Reason for which the connection is closed; nothing else is written then.
    pub(crate) close_reason: Option<CloseReason>,
}

impl Burst {
    /// Burst with nothing to write.
    pub(crate) fn new(framing: Framing) -> Self {
        Self {
            grant_notice: None,
            replies: Vec::new(),
            frames: Frames::new(framing),
            sent: InFlightPushes::default(),
            pings: Pings::default(),
            goodbye: None,
            close_reason: None,
        }
    }

    /// Newest revision that the client learns from this burst.
    pub(crate) fn confirms(&self) -> Option<Revision> {
        let granted = self.grant_notice.map(|notice| notice.revision);
        self.replies
            .iter()
            .map(Reply::revision)
            .fold(granted, Option::max)
    }
}
