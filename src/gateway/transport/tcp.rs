//! TCP connection of one client, perhaps encrypted. Its protocol says where a message ends.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::BytesMut;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};

use super::frames::{FrameKind, Frames, Framing};
use super::{ClientMessage, SocketEvent, Transport, linger};
use crate::settings::ClientLimits;

/// Function that returns the length of the first message in some bytes, once it is complete. It
/// has to limit that length.
pub(crate) type LengthFn = fn(&[u8]) -> Option<usize>;

/// TCP connection of a client.
#[derive(Debug)]
pub(crate) struct TcpTransport<S> {
    stream: S,
    /// Bytes that were read and are no whole message yet.
    read: BytesMut,
    read_buffer_bytes: usize,
    first_length: LengthFn,
    is_torn: bool,
}

impl<S> TcpTransport<S> {
    /// Creates the socket. `first` is a byte that was read already.
    pub(crate) fn new(
        stream: S,
        first: Option<u8>,
        first_length: LengthFn,
        limits: &ClientLimits,
    ) -> Self {
        let read = first.iter().copied().collect();
        Self {
            stream,
            read,
            read_buffer_bytes: limits.read_buffer_bytes,
            first_length,
            is_torn: false,
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Transport for TcpTransport<S> {
    const NAME: &str = "tcp";

    const FRAMING: Framing = |bytes, kind, parts| {
        if matches!(kind, FrameKind::Text | FrameKind::Binary) {
            for part in parts {
                bytes.extend_from_slice(part);
            }
        }
    };

    const KEEPS_MESSAGES: bool = false;

    async fn receive(&mut self) -> SocketEvent {
        loop {
            if let Some(length) = (self.first_length)(&self.read) {
                return SocketEvent::Message(ClientMessage::Binary(
                    self.read.split_to(length).freeze(),
                ));
            }

            self.read.reserve(self.read_buffer_bytes);
            if !matches!(self.stream.read_buf(&mut self.read).await, Ok(1..)) {
                return SocketEvent::Closed(None);
            }
        }
    }

    fn poll_write(
        &mut self,
        frames: &mut Frames,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        let written = frames.poll_write_to(Pin::new(&mut self.stream), context);
        self.is_torn = frames.is_torn();
        written
    }

    fn is_torn(&self) -> bool {
        self.is_torn
    }

    async fn answer_close(&mut self, _: Duration) {}

    async fn linger(&mut self, within: Duration) {
        linger(&mut self.stream, within).await;
    }
}
