//! WebSocket of one client. Tungstenite reads, and answers control frames; bursts are written past
//! it.
//!
//! Frames of a server are a short header and the payload. So a burst is built in one buffer,
//! written with one call, and freed. That is sound only between whole frames: pending output of
//! tungstenite (a pong, the answer to a close) is flushed first, and nothing is read until the
//! burst is written.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::{FutureExt, SinkExt, StreamExt};
use switchboard_deadline::Deadline;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Bytes, Error, Utf8Bytes};

use super::frames::Frames;
use super::sink::{FrameSink, linger};
use crate::settings::ClientLimits;

/// Close code of RFC 6455 for a close frame without a code.
const NO_STATUS: u16 = 1005;

/// Messages of a client that are skipped in search of its close frame.
const UNREAD_MAX: usize = 256;

/// Input from a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum SocketEvent {
    Text(Utf8Bytes),
    Binary(Bytes),
    /// Control frame, which is a sign of life.
    Life,
    /// Input for which the connection is closed.
    Wrong(FrameError),
    /// End of the connection, with the code of the close frame if there was one.
    Closed(Option<u16>),
}

/// Input for which a connection is closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FrameError {
    /// Invalid WebSocket data.
    Protocol,
    /// Text that is not UTF-8.
    Utf8,
    /// Frame or message above the size limit.
    TooLarge,
    /// Binary message.
    Binary,
}

/// WebSocket of a client, after the upgrade.
#[derive(Debug)]
pub(crate) struct WebSocket<S> {
    inner: WebSocketStream<S>,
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
        let inner = WebSocketStream::from_raw_socket(stream, Role::Server, Some(config)).now_or_never();
        Self { inner: inner.expect("there is no handshake to wait for"), torn: false }
    }

    /// Waits for the next input. Cancel-safe.
    pub(crate) async fn receive(&mut self) -> SocketEvent {
        use tokio_tungstenite::tungstenite::Message;
        use tokio_tungstenite::tungstenite::error::ProtocolError;
        match self.inner.next().await {
            Some(Ok(Message::Text(text))) => SocketEvent::Text(text),
            Some(Ok(Message::Binary(bytes))) => SocketEvent::Binary(bytes),
            Some(Ok(Message::Close(frame))) => {
                SocketEvent::Closed(Some(frame.map_or(NO_STATUS, |frame| frame.code.into())))
            }
            Some(Ok(Message::Ping(_) | Message::Pong(_) | Message::Frame(_))) => SocketEvent::Life,
            Some(Err(Error::Capacity(_))) => SocketEvent::Wrong(FrameError::TooLarge),
            Some(Err(Error::Utf8(_))) => SocketEvent::Wrong(FrameError::Utf8),
            Some(Err(Error::Protocol(ProtocolError::ResetWithoutClosingHandshake))) | None => SocketEvent::Closed(None),
            Some(Err(Error::Protocol(_))) => SocketEvent::Wrong(FrameError::Protocol),
            Some(Err(_)) => SocketEvent::Closed(None),
        }
    }

    /// Writes frames in one piece, within `stall`.
    pub(crate) async fn write(&mut self, mut frames: Frames, stall: Duration) -> io::Result<()> {
        let write = poll_fn(|context| self.poll_write(&mut frames, context));
        Deadline::after(stall).limit(write).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
    }

    /// Returns the code of a close frame that was not read yet, if it arrives in time.
    pub(crate) async fn unread_close(&mut self, within: Duration) -> Option<u16> {
        let deadline = Deadline::after(within);
        for _ in 0..UNREAD_MAX {
            match deadline.limit(self.receive()).await.ok()? {
                SocketEvent::Closed(code) => return code,
                SocketEvent::Wrong(_) => return None,
                SocketEvent::Text(_) | SocketEvent::Binary(_) | SocketEvent::Life => {}
            }
        }
        None
    }

    /// Answers the close frame of the client, unless that is done.
    pub(crate) async fn answer_close(&mut self, within: Duration) {
        // The client may be gone already.
        let _ = Deadline::after(within)
            .limit(async {
                let _ = self.inner.flush().await;
                self.inner.get_mut().shutdown().await
            })
            .await;
    }

    /// Waits for the client to close its side after the server's close frame. A socket that is
    /// closed with unread bytes is reset, and the client might never see the close frame.
    pub(crate) async fn linger(&mut self, within: Duration) {
        linger(self.inner.get_mut(), within).await;
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> FrameSink for WebSocket<S> {
    fn poll_write(&mut self, frames: &mut Frames, context: &mut Context<'_>) -> Poll<io::Result<()>> {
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
}
