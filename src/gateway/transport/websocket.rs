//! WebSocket of one client. Tungstenite reads, and answers control frames; bursts are written past
//! it.
//!
//! Frames of a server are a short header and the payload. So a burst is built in one buffer,
//! written with one call, and freed. That is sound only between whole frames: pending output of
//! tungstenite (a pong, the answer to a close) is flushed first, and nothing is read until the
//! burst is written.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::{FutureExt, SinkExt, StreamExt};
use switchboard_deadline::Deadline;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::error::ProtocolError;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error, Message};

use super::frames::{FrameKind, Frames, Framing};
use super::read_ahead::ReadAhead;
use super::{ClientMessage, FrameError, SocketEvent, Transport, linger};
use crate::settings::ClientLimits;

/// Close code of RFC 6455 for a close frame without a code.
const NO_STATUS: u16 = 1005;

/// WebSocket of a client, after the upgrade.
#[derive(Debug)]
pub(crate) struct WebSocket<S> {
    inner: WebSocketStream<ReadAhead<S>>,
    /// Whether the last frames are in the socket only in part.
    torn: bool,
}

impl<S: AsyncRead + AsyncWrite + Unpin> WebSocket<S> {
    pub(crate) fn new(stream: S, limits: &ClientLimits) -> Self {
        let config = WebSocketConfig::default()
            .read_buffer_size(limits.read_buffer_bytes)
            .write_buffer_size(0)
            .max_write_buffer_size(64 << 10)
            .max_message_size(Some(limits.frame_bytes_max))
            .max_frame_size(Some(limits.frame_bytes_max));
        let inner =
            WebSocketStream::from_raw_socket(ReadAhead::new(stream), Role::Server, Some(config))
                .now_or_never();

        Self {
            inner: inner.expect("there is no handshake to wait for"),
            torn: false,
        }
    }
}

/// Adds the header of a server's frame.
fn header(bytes: &mut Vec<u8>, kind: FrameKind, length: usize) {
    const FINAL: u8 = 0x80;

    let opcode = match kind {
        FrameKind::Text => 1,
        FrameKind::Binary => 2,
        FrameKind::Close => 8,
        FrameKind::Ping => 9,
    };
    bytes.push(FINAL | opcode);

    match length {
        short @ 0..=125 => bytes.push(short as u8),
        medium @ 126..=0xffff => {
            bytes.push(126);
            bytes.extend_from_slice(&(medium as u16).to_be_bytes());
        }
        long => {
            bytes.push(127);
            bytes.extend_from_slice(&(long as u64).to_be_bytes());
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Transport for WebSocket<S> {
    const NAME: &str = "websocket";

    const FRAMING: Framing = |bytes, kind, parts| {
        header(bytes, kind, parts.iter().map(|part| part.len()).sum());
        for part in parts {
            bytes.extend_from_slice(part);
        }
    };

    const KEEPS_MESSAGES: bool = true;

    async fn receive(&mut self) -> SocketEvent {
        let invalid = |error| SocketEvent::Message(ClientMessage::Invalid(error));
        match self.inner.next().await {
            Some(Ok(Message::Text(text))) => SocketEvent::Message(ClientMessage::Text(text)),
            Some(Ok(Message::Binary(bytes))) => SocketEvent::Message(ClientMessage::Binary(bytes)),
            Some(Ok(Message::Close(frame))) => {
                SocketEvent::Closed(Some(frame.map_or(NO_STATUS, |frame| frame.code.into())))
            }
            Some(Ok(Message::Ping(_) | Message::Pong(_) | Message::Frame(_))) => {
                SocketEvent::Control
            }
            Some(Err(Error::Capacity(_))) => invalid(FrameError::TooLarge),
            Some(Err(Error::Utf8(_))) => invalid(FrameError::Utf8),
            Some(Err(Error::Protocol(ProtocolError::ResetWithoutClosingHandshake))) | None => {
                SocketEvent::Closed(None)
            }
            Some(Err(Error::Protocol(_))) => invalid(FrameError::Protocol),
            Some(Err(_)) => SocketEvent::Closed(None),
        }
    }

    fn poll_write(
        &mut self,
        frames: &mut Frames,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        if frames.is_empty() {
            return Poll::Ready(Ok(()));
        }

        if !frames.is_begun()
            // After a protocol error tungstenite has nothing to write.
            && let Err(Error::Io(error)) = ready!(self.inner.poll_flush_unpin(context))
        {
            return Poll::Ready(Err(error));
        }

        let written = frames.poll_write_to(Pin::new(self.inner.get_mut()), context);
        self.torn = frames.is_torn();
        written
    }

    fn is_torn(&self) -> bool {
        self.torn
    }

    async fn answer_close(&mut self, within: Duration) {
        // The client may be gone already.
        let _ = Deadline::after(within)
            .limit(async {
                let _ = self.inner.flush().await;
                self.inner.get_mut().shutdown().await
            })
            .await;
    }

    async fn linger(&mut self, within: Duration) {
        linger(self.inner.get_mut(), within).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_has_the_shortest_length_that_fits() {
        for (length, header) in [
            (0, vec![0x81, 0]),
            (125, vec![0x81, 125]),
            (126, vec![0x81, 126, 0, 126]),
            (65_535, vec![0x81, 126, 255, 255]),
        ] {
            let mut frames = WebSocket::<tokio::io::Empty>::frames();
            frames.text(&"x".repeat(length));
            assert_eq!(
                (&frames.as_bytes()[..header.len()], frames.as_bytes().len()),
                (&header[..], header.len() + length)
            );
        }
        let mut frames = WebSocket::<tokio::io::Empty>::frames();
        frames.text(&"x".repeat(65_536));
        assert_eq!(frames.as_bytes()[..10], [0x81, 127, 0, 0, 0, 0, 0, 1, 0, 0]);
    }

    #[test]
    fn a_close_frame_carries_code_and_word() {
        let mut frames = WebSocket::<tokio::io::Empty>::frames();
        frames.close(4200, "drain");
        assert_eq!(frames.as_bytes(), b"\x88\x07\x10\x68drain");
    }
}
