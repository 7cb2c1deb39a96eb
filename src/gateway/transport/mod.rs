//! Transports: the ways in which messages travel between a client and its gateway.
//!
//! A transport implements [`Transport`] in one module. It knows neither protocols nor the life
//! cycle.

pub(crate) mod frames;
pub(crate) mod labels;
mod read_ahead;
pub(crate) mod read_throttle;
pub(crate) mod sse;
pub(crate) mod tcp;
pub(crate) mod websocket;

use std::future::poll_fn;
use std::io;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use switchboard_deadline::Deadline;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio_tungstenite::tungstenite::Utf8Bytes;

use frames::{Frames, Framing};
use sse::event_id::EventId;

/// Bytes that are read and ignored after the last ones of the server. A client that sends more is
/// cut off.
const IGNORED_BYTES_MAX: usize = 32 << 20;

/// Messages of a client that are skipped in search of its close frame.
const UNREAD_MAX: usize = 256;

/// Input from a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum SocketEvent {
    Message(ClientMessage),
    /// Control frame, which is a sign of life.
    Control,
    /// End of the connection, with the code of the close frame if there was one.
    Closed(Option<u16>),
}

/// Input that a protocol has to read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ClientMessage {
    Text(Utf8Bytes),
    Binary(Bytes),
    Invalid(FrameError),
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
}

/// Way by which the frames of a client reach its gateway.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReturnPath {
    /// The same socket.
    Socket,
    /// Requests of their own, to any gateway.
    Posts,
    /// The client only receives.
    Absent,
}

/// Socket of one client.
pub(crate) trait Transport: Send {
    /// Label of the metric.
    const NAME: &str;

    /// Form of messages on the wire.
    const FRAMING: Framing;

    /// Whether a client sees where a message ends.
    const KEEPS_MESSAGES: bool;

    /// Whether the transport evaluates the [`labels`] of frames.
    const READS_LABELS: bool = false;

    /// Way by which the frames of the client arrive.
    fn return_path(&self) -> ReturnPath {
        ReturnPath::Socket
    }

    /// Point from which the client continues, if the transport keeps that for the client.
    fn event_id(&mut self) -> Option<&mut EventId> {
        None
    }

    /// Waits for the next input. Cancel-safe.
    fn receive(&mut self) -> impl Future<Output = SocketEvent> + Send;

    /// Writes as many bytes as the socket takes now. Ready when all of them are written.
    fn poll_write(
        &mut self,
        frames: &mut Frames,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<()>>;

    /// Whether the last frames are in the socket only in part, so that no others can be written.
    fn is_torn(&self) -> bool;

    /// Ends a connection that the client has closed, or from which it reads nothing.
    fn answer_close(&mut self, within: Duration) -> impl Future<Output = ()> + Send;

    /// Closes the server's side, and waits for the client to close its own.
    fn linger(&mut self, within: Duration) -> impl Future<Output = ()> + Send;

    /// Empty buffer for this transport.
    fn frames() -> Frames {
        Frames::new(Self::FRAMING)
    }
}

/// Writes frames in one piece, within a time.
pub(crate) async fn write_within(
    socket: &mut impl Transport,
    mut frames: Frames,
    within: Duration,
) -> io::Result<()> {
    Deadline::after(within)
        .limit(poll_fn(|context| socket.poll_write(&mut frames, context)))
        .await?
}

/// Writes the last frames of the server, and ends the connection.
pub(crate) async fn finish(socket: &mut impl Transport, frames: Frames, within: Duration) {
    if write_within(socket, frames, within).await.is_ok() {
        socket.linger(within).await;
    }
}

/// Returns the code of a close frame that was not read yet, if it arrives in time.
pub(crate) async fn unread_close(socket: &mut impl Transport, within: Duration) -> Option<u16> {
    let deadline = Deadline::after(within);
    for _ in 0..UNREAD_MAX {
        match deadline.limit(socket.receive()).await.ok()? {
            SocketEvent::Closed(code) => return code,
            SocketEvent::Message(ClientMessage::Invalid(_)) => return None,
            SocketEvent::Message(_) | SocketEvent::Control => {}
        }
    }
    None
}

/// Writes frames without a total limit, as long as the client takes some bytes within each `stall`.
/// Calls `progress` each time that it does.
pub(crate) async fn write_steadily<S: Transport>(
    sink: &mut S,
    mut frames: Frames,
    stall: Duration,
    progress: impl Fn(),
) -> io::Result<()> {
    loop {
        let before = frames.written();
        let step = poll_fn(|context| match sink.poll_write(&mut frames, context) {
            Poll::Ready(written) => Poll::Ready(Some(written)),
            Poll::Pending if frames.written() > before => Poll::Ready(None),
            Poll::Pending => Poll::Pending,
        });

        match Deadline::after(stall).limit(step).await? {
            Some(written) => return written,
            None => progress(),
        }
    }
}

/// Closes the server's side of a stream, and waits for the client to close its own. A socket that
/// is closed with unread bytes is reset, and the client might never see the last ones of the
/// server.
async fn linger(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), within: Duration) {
    let ignore = async {
        stream.shutdown().await?;

        let mut ignored = vec![0; 4 << 10];
        let mut bytes = 0;
        while bytes < IGNORED_BYTES_MAX {
            match stream.read(&mut ignored).await? {
                0 => break,
                read => bytes += read,
            }
        }
        io::Result::Ok(())
    };

    // In any case the socket is dropped next.
    let _ = Deadline::after(within).limit(ignore).await;
}
