//! Messages on the socket of a session stream, and the reasons for its end.

use std::borrow::Cow;
use std::time::Duration;

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use bytes::{Buf, Bytes};
use futures_util::{FutureExt, Sink, SinkExt, Stream, StreamExt};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use serde::Deserialize;
use serde_json::value::RawValue;
use switchboard_deadline::Deadline;
use switchboard_push::carrier::Frame;
use switchboard_push::trace::Trace;
use switchboard_runtime::clock;
use switchboard_wire::peer::FRAME_BYTES_MAX;
use switchboard_wire::session_stream::{ARRAY_BYTES_MAX, Hello, VERSION};
use tokio::time::Instant;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{self, Message};

use super::open_requests::REQUESTS_MAX;
use crate::extract::strict;
use crate::extract::unknown_names::UnknownNames;
use crate::routes::push::body::Text;
use crate::{Api, Error, telemetry};

/// Size of the buffers of a socket, in bytes. Every idle process keeps them.
const BUFFER_BYTES: usize = 8 << 10;

/// Interval between heartbeats.
pub(super) const HEARTBEAT: Duration = Duration::from_secs(1);

/// Longest wait for the last frames to leave.
pub(super) const CLOSE_WITHIN: Duration = Duration::from_secs(1);

/// Longest reason in a close frame, in bytes.
const REASON_BYTES_MAX: usize = 123;

pub(super) type Socket = WebSocketStream<TokioIo<Upgraded>>;

/// Reason for the end of a stream.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum CloseReason {
    /// The process has closed the socket, or the socket has broken.
    Lost,
    /// This gateway stops.
    Stopping,
    /// A stream without a session is idle or its process stops, and all requests have responses.
    Retired,
    /// The process has not kept the protocol.
    Violation(String),
    TooLarge,
    /// The key or the app is no longer valid.
    Unauthorized,
    /// The stream is not the attachment of a live session.
    Detached,
}

impl CloseReason {
    /// Rule of the protocol that the process has broken, if that is the reason.
    pub(super) fn violation(&self) -> Option<&str> {
        match self {
            Self::Violation(why) => Some(&why[..why.floor_char_boundary(REASON_BYTES_MAX)]),
            Self::TooLarge => Some("a frame exceeds frame_bytes_max"),
            _ => None,
        }
    }

    fn frame(&self) -> Option<CloseFrame> {
        let (code, reason) = match self {
            Self::Lost => return None,
            Self::Stopping => (1001, "the gateway stops"),
            Self::Retired => (1001, "the stream is idle, or its process stops"),
            Self::Violation(_) => (1008, self.violation()?),
            Self::TooLarge => (1009, self.violation()?),
            Self::Unauthorized => (
                4401,
                "the key is revoked or has expired, or its app is disabled or removed",
            ),
            Self::Detached => (
                4410,
                "the session is over, or is not attached to this stream",
            ),
        };
        Some(CloseFrame {
            code: code.into(),
            reason: reason.into(),
        })
    }
}

pub(super) async fn socket(upgraded: Upgraded) -> Socket {
    let config = WebSocketConfig::default()
        .read_buffer_size(BUFFER_BYTES)
        .write_buffer_size(BUFFER_BYTES)
        .max_message_size(Some(FRAME_BYTES_MAX))
        .max_frame_size(Some(FRAME_BYTES_MAX));
    WebSocketStream::from_raw_socket(TokioIo::new(upgraded), Role::Server, Some(config)).await
}

/// Message of the process: a frame, or an array of frames.
#[derive(Debug)]
pub(super) struct Incoming {
    pub(super) json: Bytes,
    pub(super) payload: Option<Bytes>,
    pub(super) arrived: Instant,
}

/// Fields that frames of all types have.
#[derive(Debug, Deserialize)]
pub(super) struct Head<'a> {
    #[serde(rename = "type", borrow)]
    pub(super) kind: Cow<'a, str>,
    id: Option<u64>,
    re: Option<u64>,
    seq: Option<u64>,
    watch: Option<u64>,
    /// Monotonic clock of the process when it has written the frame, in ms.
    pub(super) clock: Option<u64>,
    /// That clock when a push was asked for.
    pub(super) began: Option<u64>,
    /// Whether a push is outside of the order of its stream.
    #[serde(default)]
    pub(super) independent: bool,
    #[serde(borrow)]
    pub(super) query: Option<Text<'a>>,
    #[serde(borrow)]
    traceparent: Option<&'a RawValue>,
    #[serde(borrow)]
    tracestate: Option<&'a RawValue>,
    #[serde(borrow)]
    body: Option<&'a RawValue>,
}

impl Incoming {
    fn of_binary(mut bytes: Bytes) -> Result<Self, CloseReason> {
        let length = bytes
            .try_get_u32()
            .ok()
            .map(|length| length as usize)
            .filter(|length| *length <= bytes.len());
        let length = length.ok_or_else(|| {
            CloseReason::Violation("a binary frame begins with the length of its JSON".into())
        })?;

        Ok(Self {
            json: bytes.split_to(length),
            payload: Some(bytes),
            arrived: Instant::now(),
        })
    }

    /// Frames of the message, in their order.
    pub(super) fn heads(&self) -> Result<impl Iterator<Item = Head<'_>>, CloseReason> {
        // Serde checks each part of bytes for UTF-8, but trusts a text.
        let text = str::from_utf8(&self.json)
            .map_err(|_| CloseReason::Violation("a frame is not UTF-8".into()))?;

        let parsed = if !text.trim_ascii_start().starts_with('[') {
            serde_json::from_str(text).map(|head| (Some(head), Vec::new()))
        } else if self.payload.is_none() && text.len() <= ARRAY_BYTES_MAX {
            serde_json::from_str(text).map(|heads| (None, heads))
        } else {
            return Err(CloseReason::Violation(format!(
                "an array is a text message of at most {ARRAY_BYTES_MAX} bytes"
            )));
        };

        let (lone, many) =
            parsed.map_err(|error| CloseReason::Violation(format!("malformed frame: {error}")))?;
        Ok(lone.into_iter().chain(many))
    }
}

impl<'a> Head<'a> {
    pub(super) fn id(&self) -> Result<u64, CloseReason> {
        self.needs("id", self.id)
    }

    pub(super) fn re(&self) -> Result<u64, CloseReason> {
        self.needs("re", self.re)
    }

    pub(super) fn seq(&self) -> Result<u64, CloseReason> {
        self.needs("seq", self.seq)
    }

    pub(super) fn watch(&self) -> Result<u64, CloseReason> {
        self.needs("watch", self.watch)
    }

    fn needs(&self, name: &str, number: Option<u64>) -> Result<u64, CloseReason> {
        number
            .ok_or_else(|| CloseReason::Violation(format!("a frame lacks `{name}`: {}", self.kind)))
    }

    /// Trace context of a push. An invalid one is ignored, as in the headers of a request.
    pub(super) fn trace(&self) -> Option<Trace> {
        let text = |value: Option<&RawValue>| serde_json::from_str::<String>(value?.get()).ok();
        let parent = text(self.traceparent)?;
        Trace::read(None, [&*parent], text(self.tracestate).as_deref())
    }

    /// Text of the body, which is a part of the frame.
    pub(super) fn body_text(&self) -> Option<&'a str> {
        self.body.map(RawValue::get)
    }

    /// Parses the body of a request.
    pub(super) fn body<T: Deserialize<'a>>(&self) -> Result<T, Error> {
        parse_body(self.body_text().unwrap_or("{}"))
    }
}

/// Parses the body of a request. Its lists may be as long as those of the largest frame.
pub(super) fn parse_body<'a, T: Deserialize<'a>>(text: &'a str) -> Result<T, Error> {
    strict::parse_body(text, FRAME_BYTES_MAX, &UnknownNames::Refused, None)
}

/// Reads the next message. Cancel-safe.
pub(super) async fn next(
    socket: &mut (impl Stream<Item = tungstenite::Result<Message>> + Unpin),
) -> Result<Incoming, CloseReason> {
    loop {
        return match socket.next().await {
            Some(Ok(Message::Text(text))) => Ok(Incoming {
                json: text.into(),
                payload: None,
                arrived: Instant::now(),
            }),
            Some(Ok(Message::Binary(bytes))) => Incoming::of_binary(bytes),
            Some(Ok(Message::Ping(_) | Message::Pong(_) | Message::Frame(_))) => continue,
            Some(Err(tungstenite::Error::Capacity(_))) => Err(CloseReason::TooLarge),
            Some(Err(tungstenite::Error::Utf8(_))) => {
                Err(CloseReason::Violation("a text frame is not UTF-8".into()))
            }
            Some(Ok(Message::Close(_)) | Err(_)) | None => Err(CloseReason::Lost),
        };
    }
}

/// First frame of a stream at the process with this name.
pub(super) fn hello(api: &Api, name: &str, session: Option<bool>) -> Vec<u8> {
    let hello = Hello {
        version: VERSION,
        gateway: name.to_owned(),
        heartbeat_ms: clock::millis(HEARTBEAT),
        frame_bytes_max: FRAME_BYTES_MAX,
        pushes_max: REQUESTS_MAX,
        push_bytes_max: api.limits.push_bytes_max,
        clock: Some(clock::boottime_ms()),
        session,
    };
    serde_json::to_vec(&hello).expect("frames have a JSON form")
}

/// Sign of life, with the clock by which this carrier states cutoffs.
pub(super) fn heartbeat() -> Vec<u8> {
    format!(r#"{{"type":"heartbeat","clock":{}}}"#, clock::boottime_ms()).into_bytes()
}

/// Joins neighbouring text frames into arrays.
pub(super) fn in_arrays(frames: Vec<Frame>) -> impl Iterator<Item = Frame> {
    let mut frames = frames.into_iter().peekable();
    std::iter::from_fn(move || {
        let mut message = frames.next()?;
        let Frame::Text(json) = &mut message else {
            return Some(message);
        };

        let first_bytes = json.len();
        // The brackets and a comma take three bytes.
        let fits = |next: &Frame, bytes| match next {
            Frame::Text(next) => bytes + next.len() + 3 <= ARRAY_BYTES_MAX,
            Frame::Binary(_) => false,
        };
        while let Some(Frame::Text(next)) = frames.next_if(|next| fits(next, json.len())) {
            json.push(b',');
            json.extend_from_slice(&next);
        }

        if json.len() > first_bytes {
            json.insert(0, b'[');
            json.push(b']');
        }
        Some(message)
    })
}

/// Writes frames with as few system calls as the buffer allows.
pub(super) async fn write(
    socket: &mut (impl Sink<Message> + Unpin),
    frames: impl IntoIterator<Item = Frame>,
) -> Result<(), CloseReason> {
    for frame in frames {
        let message = match frame {
            Frame::Text(json) => Message::Text(json.try_into().expect("JSON is UTF-8")),
            Frame::Binary(bytes) => Message::Binary(bytes.into()),
        };
        socket.feed(message).await.map_err(|_| CloseReason::Lost)?;
    }
    socket.flush().await.map_err(|_| CloseReason::Lost)
}

/// Closes the socket. Reading on keeps the kernel from resetting it before the process has the
/// last frames.
pub(super) async fn close(socket: &mut Socket, end: &CloseReason) {
    let closing = async {
        if socket.close(end.frame()).await.is_ok() {
            while let Some(Ok(_)) = socket.next().await {}
        }
    };
    // A process that never answers the close frame must not keep the socket.
    let _ = Deadline::after(CLOSE_WITHIN).limit(closing).await;
}

/// Frame with the status and the body of an HTTP response.
pub(super) fn response(api: &Api, id: u64, response: Result<Response, Error>) -> Vec<u8> {
    if let Err(Error {
        limit: Some(limit), ..
    }) = &response
    {
        telemetry::limit_exceeded(&api.process, limit);
    }

    let response = response.into_response();
    let status = response.status();
    let body = axum::body::to_bytes(response.into_body(), usize::MAX)
        .now_or_never()
        .and_then(Result::ok);
    response_of(id, status, &body.expect("these bodies are in memory"))
}

/// Frame with this status and body.
pub(super) fn response_of(id: u64, status: StatusCode, body: &[u8]) -> Vec<u8> {
    let mut frame = Vec::with_capacity(body.len() + 80);
    frame.extend_from_slice(br#"{"type":"response","re":"#);
    frame.extend_from_slice(itoa::Buffer::new().format(id).as_bytes());
    frame.extend_from_slice(br#","status":"#);
    frame.extend_from_slice(status.as_str().as_bytes());
    frame.extend_from_slice(br#","body":"#);
    frame.extend_from_slice(if body.is_empty() { b"null" } else { body });
    frame.push(b'}');
    frame
}
