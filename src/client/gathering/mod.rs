//! Description of a bridge's push that may share a stream with others.

use switchboard_wire::http::Ack;

pub use crate::To as Target;
pub use crate::http_api::Reply;

/// Fields of a push that determine how long its answer may take.
#[derive(Debug, Clone, Copy, Default)]
pub struct Waits {
    /// Field `ack`.
    pub ack: Ack,
    /// Field `store`.
    pub store: Option<bool>,
}

/// Push that a frame can express.
#[derive(Debug, Clone, Copy)]
pub struct Item<'a> {
    /// Receiver.
    pub target: Target<'a>,
    /// Body for the route of the receiver.
    pub body: &'a [u8],
    /// Value of the header `Idempotency-Key`.
    pub idempotency_key: Option<&'a str>,
    /// Copies of fields of the body.
    pub waits: Waits,
}
