//! Acknowledgement of a client, and its meaning for each push that it covers.

use std::collections::BTreeMap;
use std::sync::Arc;

use switchboard_wire::delivery::ClientReply;
use switchboard_wire::peer::ReplyError;

/// Statement that the client has every push up to a number.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Acknowledgement {
    pub(crate) seq: u64,
    /// Reply to the push with exactly this number, as JSON text.
    pub(crate) reply: Option<Arc<str>>,
    /// Pushes that lack their reply, by number. With this list, even an empty one, the client says
    /// that it has no reply to the others.
    pub(crate) errors: Option<BTreeMap<u64, ReplyError>>,
}

impl Acknowledgement {
    /// Reply to a covered push; `None` if the client has none to give.
    pub(super) fn reply_to(&self, seq: u64) -> Option<ClientReply> {
        match (&self.reply, &self.errors) {
            (Some(reply), _) if seq == self.seq => Some(Ok(Arc::clone(reply))),
            (_, Some(errors)) => errors.get(&seq).copied().map(Err),
            (_, None) => (seq != self.seq).then_some(Err(ReplyError::Missing)),
        }
    }
}
