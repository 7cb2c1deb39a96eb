//! WebSocket of a stream, with a session or without: its settings, its `hello` and its frames.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::SplitStream;
use switchboard_deadline::Deadline;
use switchboard_wire::session_stream::{CarrierFrame, Hello};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::WebSocketConfig;
use tokio_tungstenite::tungstenite::{self, Message};

/// Size of the buffer for reads, which each read clears, in bytes.
const READ_BUFFER_BYTES: usize = 16 << 10;

/// Checks for silence in each heartbeat, and the number of failed ones that make 2.5 heartbeats.
const CHECKS_PER_HEARTBEAT: u32 = 4;
const SILENT_CHECKS: u32 = 10;

/// Close code for a close frame without a code.
const NO_CODE: u16 = 1005;

/// Close code for a broken socket.
pub(crate) const BROKEN: u16 = 1006;

/// TCP, with or without TLS.
pub(crate) trait Transport: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Transport for T {}

pub(crate) type Socket = WebSocketStream<Box<dyn Transport>>;

/// End of a socket.
pub(crate) struct Close {
    pub(crate) code: u16,
    pub(crate) reason: String,
}

/// A response has the replies of any number of clients, so its size has no limit.
pub(crate) fn config() -> WebSocketConfig {
    WebSocketConfig::default()
        .read_buffer_size(READ_BUFFER_BYTES)
        .max_frame_size(None)
        .max_message_size(None)
}

/// Reads the first message; `None` if that is no `hello`.
pub(crate) async fn hello(socket: &mut Socket) -> tungstenite::Result<Option<Hello>> {
    Ok(match socket.next().await.transpose()? {
        Some(Message::Text(text)) => serde_json::from_str(&text).ok(),
        _ => None,
    })
}

/// Reads the next message, or else the end of the socket.
pub(crate) async fn next_message(source: &mut SplitStream<Socket>) -> Result<Message, Close> {
    let (code, reason) = match source.next().await {
        Some(Ok(Message::Close(Some(frame)))) => (frame.code.into(), frame.reason.to_string()),
        Some(Ok(Message::Close(None))) | None => (NO_CODE, String::new()),
        Some(Ok(message)) => return Ok(message),
        Some(Err(error)) => (BROKEN, error.to_string()),
    };
    Err(Close { code, reason })
}

/// Parses a frame, or an array of frames.
pub(crate) fn frames(text: &str) -> serde_json::Result<Vec<CarrierFrame<'_>>> {
    if text.starts_with('[') {
        serde_json::from_str(text)
    } else {
        Ok(vec![serde_json::from_str(text)?])
    }
}

/// Watch for the silence of a carrier. It counts checks instead of time, so that a process that was
/// frozen does not blame its carrier.
pub(crate) struct Silence<'a> {
    heartbeat: Duration,
    /// The reader sets this for each message.
    has_news: &'a AtomicBool,
    quiet_checks: u32,
}

impl<'a> Silence<'a> {
    pub(crate) fn new(heartbeat: Duration, has_news: &'a AtomicBool) -> Self {
        Self {
            heartbeat,
            has_news,
            quiet_checks: 0,
        }
    }

    /// Waits for the next check, and returns whether the carrier is silent.
    pub(crate) async fn check(&mut self) -> bool {
        Deadline::after(self.heartbeat / CHECKS_PER_HEARTBEAT)
            .passed()
            .await;

        self.quiet_checks = if self.has_news.swap(false, Ordering::Relaxed) {
            0
        } else {
            self.quiet_checks.saturating_add(1)
        };
        self.quiet_checks >= SILENT_CHECKS
    }
}
