//! Decoder of received frames, which reports those that it can't read.

use std::fmt::Display;
use std::io;
use std::sync::Arc;

use bytes::BytesMut;
use futures_util::StreamExt;
use tokio_util::codec::LengthDelimitedCodecError;
use tracing::warn;

use super::frame::{self, FramedStream, Message};
use crate::counters::{ReplicaCounters, count};
use crate::log_throttle::LogThrottle;

/// Decoder of the frames of all streams of one member. Both ends of a stream have agreed on a
/// version, so a frame that can't be decoded is a bug or damage, and never just a broken stream.
pub(crate) struct Decoder {
    counters: Arc<ReplicaCounters>,
    warnings: LogThrottle,
}

impl Decoder {
    pub(crate) fn new(counters: Arc<ReplicaCounters>) -> Decoder {
        Decoder {
            counters,
            warnings: LogThrottle::default(),
        }
    }

    /// Waits for the next message of a connection. The end of the connection is an error.
    pub(super) async fn next<T: Message>(&self, wire: &mut FramedStream) -> io::Result<T> {
        self.decode(wire.next().await.ok_or(io::ErrorKind::UnexpectedEof)?)
    }

    /// Decodes the next item of a framed stream.
    pub(crate) fn decode<T: Message>(&self, received: io::Result<BytesMut>) -> io::Result<T> {
        let decoded = frame::decode(&self.frame(received)?);
        if let Err(error) = &decoded {
            self.report(error);
        }
        decoded
    }

    /// Bytes of the next item of a framed stream. Reports a length above the limit.
    pub(crate) fn frame(&self, received: io::Result<BytesMut>) -> io::Result<BytesMut> {
        if let Err(error) = &received
            && let Some(cause) = error.get_ref()
            && cause.is::<LengthDelimitedCodecError>()
        {
            self.report(error);
        }
        received
    }

    fn report(&self, error: &impl Display) {
        count(&self.counters.undecodable_frames);
        if self.warnings.is_due() {
            warn!(stream = "raft", %error, "a frame can't be decoded");
        }
    }
}
