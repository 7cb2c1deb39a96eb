//! Cursors of one client in its streams of stored messages.

use std::sync::Arc;

use switchboard_wire::stored::Position;

/// Place at which a client wants a stream to begin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Start {
    Now,
    /// Before this many of the newest messages.
    Last(u32),
    Since(Position),
    /// The client has sent text that is no position.
    Invalid,
}

/// News about a stream. It keeps its order with the pushes of that stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StreamNotice {
    /// Stored name of the topic; `None` for the inbox.
    pub(crate) topic: Option<Arc<str>>,
    /// Position of the client from now on; `None` if the stream is not stored.
    pub(crate) position: Option<Position>,
}
