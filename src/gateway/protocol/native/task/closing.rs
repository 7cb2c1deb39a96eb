//! End of a client socket: its cause, the `goodbye` frame and the close frame.

use switchboard_deadline::Deadline;
use switchboard_directory::Reason;
use switchboard_wire::client::ServerFrame;
use switchboard_wire::close::{self, CloseCode};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::oneshot;

use crate::connection::close_reason::CloseReason;
use crate::connection::handle::reason_of;
use crate::connection::outbox::is_rejection;
use crate::protocol::native::context::{ResumePolicy, SocketContext};
use crate::protocol::native::json_frames;
use crate::settings::ClientLimits;
use crate::transport::frames::Frames;
use crate::transport::websocket::{FrameError, WebSocket};

/// Close code for metrics and the upstream service if the client sent no close frame.
const NO_CODE: u16 = 1006;

/// Close codes and reasons of RFC 6455 for violations of the WebSocket protocol.
const PROTOCOL_ERROR: (u16, &str) = (1002, "protocol_error");
const INVALID_UTF8: (u16, &str) = (1007, "invalid_utf8");

/// Cause of the end of a client socket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum DisconnectCause {
    /// The gateway closes the connection.
    Closed(CloseReason),
    /// The gateway closes the connection in the middle of a frame, because the client does not
    /// read.
    Cut(CloseCode),
    /// The client violated the WebSocket protocol.
    Broken(ProtocolViolation),
    /// The client disconnected, with this code if it sent a close frame.
    Gone(Option<u16>),
}

/// Violation of the WebSocket protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ProtocolViolation {
    Protocol,
    Utf8,
}

impl DisconnectCause {
    /// Returns the cause for a frame that the gateway does not accept.
    pub(crate) fn of(wrong: FrameError, limits: &ClientLimits) -> Self {
        match wrong {
            FrameError::Protocol => Self::Broken(ProtocolViolation::Protocol),
            FrameError::Utf8 => Self::Broken(ProtocolViolation::Utf8),
            FrameError::TooLarge => {
                let why = format!("a frame of a client has at most {} bytes", limits.frame_bytes_max);
                Self::Closed(CloseReason::because(CloseCode::FrameTooLarge, why))
            }
            FrameError::Binary => {
                let why = "binary messages are not supported; frames are JSON objects in text messages";
                Self::Closed(CloseReason::because(CloseCode::BadProtocol, why.to_owned()))
            }
        }
    }
}

/// Sends `goodbye` and the close frame, and waits for the close by the client. All waits are
/// limited.
pub(super) async fn part<S>(
    context: &SocketContext,
    socket: &mut WebSocket<S>,
    end: DisconnectCause,
    forgotten: Option<oneshot::Receiver<()>>,
) where
    S: AsyncRead + AsyncWrite + Unpin,
{
    if let (DisconnectCause::Closed(close_reason), Some(forgotten)) = (&end, forgotten)
        && close_reason.waits_for_commit()
    {
        // A slower directory delays the close no further: the socket has stopped already, and other
        // gateways rely only on that.
        let _ = Deadline::after(context.settings.clients.commit_wait).limit(forgotten).await;
    }
    let wait = context.settings.clients.close_wait;
    let (code, text, goodbye) = match final_frames(&end) {
        Ok(words) => words,
        Err(code) => {
            context.meters.disconnected(code.unwrap_or(NO_CODE));
            socket.answer_close(wait).await;
            return;
        }
    };
    context.meters.disconnected(code);
    let mut frames = Frames::default();
    if !matches!(&end, DisconnectCause::Closed(close_reason) if close_reason.is_goodbye_sent()) {
        frames.text(&goodbye.to_json());
    }
    frames.close(code, &text);
    if socket.write(frames, wait).await.is_ok() {
        socket.linger(wait).await;
    }
}

/// Returns the close code, the text of the close frame and the `goodbye`. If the client has
/// disconnected or was cut off, returns only the code.
fn final_frames(end: &DisconnectCause) -> Result<(u16, String, ServerFrame), Option<u16>> {
    let close_reason = match end {
        DisconnectCause::Gone(code) => return Err(*code),
        DisconnectCause::Cut(code) => return Err(Some(code.code())),
        DisconnectCause::Closed(close_reason) => close_reason,
        DisconnectCause::Broken(broken) => {
            let ((code, word), why) = match broken {
                ProtocolViolation::Protocol => (PROTOCOL_ERROR, "the client violated the WebSocket protocol"),
                ProtocolViolation::Utf8 => (INVALID_UTF8, "a text message is not valid UTF-8"),
            };
            let (reason, message) = (word.to_owned(), Some(why.to_owned()));
            let goodbye = ServerFrame::Goodbye { code, reason, message, reconnect: false, after_ms: 0, redirect: None };
            return Ok((code, word.to_owned(), goodbye));
        }
    };
    Ok((close_reason.number(), close_reason.close_text().to_owned(), json_frames::goodbye(close_reason)))
}

/// Code with which the client rejected a message and closed the socket.
pub(super) fn refusal(end: &DisconnectCause) -> Option<u16> {
    match end {
        DisconnectCause::Gone(code) => code.filter(|code| is_rejection(*code)),
        _ => None,
    }
}

/// Whether the client may resume. Clients that must not reconnect may not, with one exception: a
/// superseded client may, because its own reconnect may have taken its place.
pub(super) fn may_return(end: &DisconnectCause) -> ResumePolicy {
    let number = match end {
        DisconnectCause::Gone(None) => return ResumePolicy::Yes,
        DisconnectCause::Gone(Some(_)) if refusal(end).is_some() => return ResumePolicy::Yes,
        DisconnectCause::Gone(Some(_)) => return ResumePolicy::WithoutTopics,
        DisconnectCause::Broken(_) => return ResumePolicy::No,
        DisconnectCause::Closed(close_reason) => close_reason.number(),
        DisconnectCause::Cut(code) => code.code(),
    };
    match close::reconnect(number) {
        true => ResumePolicy::Yes,
        false if number == CloseCode::Superseded.code() => ResumePolicy::WithoutTopics,
        false => ResumePolicy::No,
    }
}

/// Reason that watchers see for the end of the connection.
pub(crate) fn reason(end: &DisconnectCause) -> Reason {
    match end {
        DisconnectCause::Closed(close_reason) => reason_of(close_reason.code),
        DisconnectCause::Cut(code) => reason_of(*code),
        DisconnectCause::Broken(_) | DisconnectCause::Gone(_) => Reason::Closed,
    }
}

/// Close code that the upstream service receives.
pub(crate) fn code(end: &DisconnectCause) -> u16 {
    final_frames(end).map_or_else(|code| code.unwrap_or(NO_CODE), |(code, ..)| code)
}

/// Reason for the metric of clients that were never welcomed.
pub(crate) fn turned_away(end: &DisconnectCause) -> &'static str {
    match end {
        DisconnectCause::Closed(close_reason) => close_reason.code.reason(),
        DisconnectCause::Cut(code) => code.reason(),
        DisconnectCause::Broken(_) => "bad_protocol",
        DisconnectCause::Gone(_) => "left",
    }
}
