//! Outcome of a push at one socket.

use serde_json::value::RawValue;
use switchboard_wire::http::{ReplyError, TargetStatus};
use switchboard_wire::session_stream::ConnectionResult;

#[derive(Debug, Clone)]
pub(crate) struct Receipt {
    pub(crate) status: TargetStatus,
    /// Reply of a client that has acknowledged the message.
    pub(crate) reply: Option<Box<RawValue>>,
    /// Reason why that reply is lacking.
    pub(crate) reply_error: Option<ReplyError>,
}

impl Receipt {
    /// Enters the outcome into the result for its connection.
    pub(super) fn enter(self, result: &mut ConnectionResult) {
        result.status = self.status;
        result.reply = self.reply;
        result.reply_error = self.reply_error;
    }
}

impl From<TargetStatus> for Receipt {
    fn from(status: TargetStatus) -> Self {
        Self {
            status,
            reply: None,
            reply_error: None,
        }
    }
}
