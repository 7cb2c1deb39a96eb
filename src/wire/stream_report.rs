//! Report of a carrier about its session streams.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use switchboard_directory::AttachmentId;

use super::http::RefusedStream;

/// Open, recently closed and recently refused streams of one gateway.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CarrierReport {
    /// Open and recently closed streams.
    pub streams: Vec<StreamReport>,
    /// Recent refusals.
    pub refused: Vec<RefusedStream>,
}

/// Facts from the handshake of a stream. Only `app`, `key` and `remote` are verified.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamOrigin {
    /// App of the stream; `None` for the default app.
    pub app: Option<String>,
    /// Name of its key, as `APP/NAME` for a key of an app.
    pub key: Option<String>,
    /// IP address of the caller.
    pub remote: String,
    /// Name of the program.
    pub application: Option<String>,
    /// Name of the machine.
    pub host: Option<String>,
    /// Process ID.
    pub pid: Option<u64>,
    /// Name of the library.
    pub library: Option<String>,
    /// Version of the library.
    pub version: Option<String>,
}

/// One stream at its carrier.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamReport {
    /// Session and attachment.
    pub id: AttachmentId,
    /// Name of the session.
    pub name: Arc<str>,
    /// Facts from the handshake.
    pub origin: Arc<StreamOrigin>,
    /// Time since the `attach`, in ms.
    pub age_ms: u64,
    /// Whether the process has stopped acknowledging frames.
    pub is_stalled: bool,
    /// Time since a drain of the carrier has asked the stream to move, in ms.
    pub draining_ms: Option<u64>,
    /// `None` while the stream is open.
    pub close: Option<StreamClose>,
}

/// End of a stream, with its age.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamClose {
    /// Way in which the stream has ended.
    pub end: StreamEnd,
    /// Time since then, in ms.
    pub age_ms: u64,
}

/// Way in which a stream has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum StreamEnd {
    /// The process has ended its session.
    Closed,
    /// The session has a later attachment.
    Moved,
    /// The session has ended while the stream was open.
    SessionOver,
    /// The socket has closed while the session was attached to it.
    Lost,
    /// The carrier stops.
    CarrierStopped,
    /// The process has not kept the protocol.
    Violation,
    /// The key or the app is no longer valid.
    KeyRevoked,
}
