//! Frames of goim on both transports: one in each WebSocket message, or one after the other on a
//! TCP connection.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};

use super::frame::{Frame, FrameError, operation, push_header};
use super::text_as_binary::TextAsBinary;
use crate::driver::ForeignSocket;
use crate::settings::ClientLimits;
use crate::transport::frames::Frames;
use crate::transport::sink::{FrameSink, linger};
use crate::transport::websocket::{SocketEvent, WebSocket};

/// Input from a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Event {
    Frame(Frame),
    /// Control frame of a WebSocket.
    Life,
    /// Input for which the connection is closed.
    Wrong(String),
    /// End of the connection, with the code of the close frame if there was one.
    Closed(Option<u16>),
}

impl From<Result<Frame, FrameError>> for Event {
    fn from(read: Result<Frame, FrameError>) -> Self {
        read.map_or_else(|wrong| Self::Wrong(wrong.to_string()), Self::Frame)
    }
}

/// Socket of a client of goim.
pub(super) trait GoimSocket: ForeignSocket<Event = Event> {
    /// Adds one frame, which is in parts.
    fn add(frames: &mut Frames, frame: &[&[u8]]);

    /// Adds pushes, which are whole frames.
    fn add_pushes(frames: &mut Frames, pushes: &[u8]);

    /// Adds a request for a sign of life. Returns whether the transport has one.
    fn add_ping(frames: &mut Frames) -> bool;
}

/// Client that is connected by WebSocket.
#[derive(Debug)]
pub(super) struct GoimWebSocket<S>(WebSocket<TextAsBinary<S>>);

impl<S: AsyncRead + AsyncWrite + Unpin> GoimWebSocket<S> {
    pub(super) fn new(stream: S, limits: &ClientLimits) -> Self {
        Self(WebSocket::new(TextAsBinary::new(stream), limits))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> FrameSink for GoimWebSocket<S> {
    fn poll_write(&mut self, frames: &mut Frames, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.poll_write(frames, context)
    }

    fn is_torn(&self) -> bool {
        self.0.is_torn()
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> ForeignSocket for GoimWebSocket<S> {
    type Event = Event;

    async fn receive(&mut self) -> Event {
        match self.0.receive().await {
            SocketEvent::Binary(message) => Frame::in_message(message).into(),
            // Text arrives as binary messages.
            SocketEvent::Text(text) => Frame::in_message(Bytes::from(text)).into(),
            SocketEvent::Life => Event::Life,
            SocketEvent::Wrong(wrong) => Event::Wrong(format!("invalid WebSocket data: {wrong:?}")),
            SocketEvent::Closed(code) => Event::Closed(code),
        }
    }

    /// goim sends no close frames.
    async fn finish(&mut self, within: Duration) {
        self.0.linger(within).await;
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> GoimSocket for GoimWebSocket<S> {
    fn add(frames: &mut Frames, frame: &[&[u8]]) {
        frames.binary(frame);
    }

    fn add_pushes(frames: &mut Frames, pushes: &[u8]) {
        frames.binary(&[&push_header(operation::RAW, pushes.len()), pushes]);
    }

    fn add_ping(frames: &mut Frames) -> bool {
        frames.ping();
        true
    }
}

/// Client that is connected by TCP, perhaps encrypted.
#[derive(Debug)]
pub(super) struct GoimTcpSocket<S> {
    stream: S,
    /// Bytes that were read and are no whole frame yet.
    read: BytesMut,
    read_buffer_bytes: usize,
    is_torn: bool,
}

impl<S: AsyncRead + AsyncWrite + Unpin> GoimTcpSocket<S> {
    /// Creates the socket. `first` is a byte that was read already.
    pub(super) fn new(stream: S, first: Option<u8>, limits: &ClientLimits) -> Self {
        let read = first.iter().copied().collect();
        Self { stream, read, read_buffer_bytes: limits.read_buffer_bytes, is_torn: false }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> FrameSink for GoimTcpSocket<S> {
    fn poll_write(&mut self, frames: &mut Frames, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let written = frames.poll_write_to(Pin::new(&mut self.stream), context);
        self.is_torn = frames.is_torn();
        written
    }

    fn is_torn(&self) -> bool {
        self.is_torn
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> ForeignSocket for GoimTcpSocket<S> {
    type Event = Event;

    async fn receive(&mut self) -> Event {
        loop {
            if let Some(read) = Frame::split_from(&mut self.read).transpose() {
                return read.into();
            }
            self.read.reserve(self.read_buffer_bytes);
            match self.stream.read_buf(&mut self.read).await {
                Ok(0) | Err(_) => return Event::Closed(None),
                Ok(_) => {}
            }
        }
    }

    async fn finish(&mut self, within: Duration) {
        linger(&mut self.stream, within).await;
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> GoimSocket for GoimTcpSocket<S> {
    fn add(frames: &mut Frames, frame: &[&[u8]]) {
        frames.raw(frame);
    }

    fn add_pushes(frames: &mut Frames, pushes: &[u8]) {
        frames.raw(&[pushes]);
    }

    fn add_ping(_: &mut Frames) -> bool {
        false
    }
}
