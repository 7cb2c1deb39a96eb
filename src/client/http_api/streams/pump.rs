//! Task of one stream, which opens its socket and moves messages between it and the queue.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{SplitSink, SplitStream};
use futures_util::{FutureExt, SinkExt, StreamExt};
use hyper::body::Incoming;
use hyper::header::{CONNECTION, HeaderValue, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_VERSION, UPGRADE};
use hyper::{HeaderMap, StatusCode};
use hyper_util::rt::TokioIo;
use switchboard_deadline::Deadline;
use switchboard_wire::http::{Applied, ErrorBody};
use switchboard_wire::session_stream::{ARRAY_BYTES_MAX, CarrierFrameType, Hello, PATH};
use tokio::task::coop::consume_budget;
use tokio::task::yield_now;
use tokio::time::Instant;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::Role;

use super::HELLO_WITHIN;
use super::queue::{Limits, Outcome, Queue};
use crate::http_api::ApiRequest;
use crate::random;
use crate::websocket::{self, Close, Silence, Socket};

/// Close code after which a request without a response has had no effect.
const GOING_AWAY: u16 = 1001;

/// Shortest interval of heartbeats that the task believes.
const HEARTBEAT_MIN: Duration = Duration::from_millis(100);

/// Answer to the [`handshake_request`]; `None` if there is none.
pub(in crate::http_api) type Handshake = BoxFuture<'static, Option<hyper::Response<Incoming>>>;

/// Request that opens a stream. It travels like any other request, so the same credentials, proxy
/// and rules for addresses apply.
pub(in crate::http_api) fn handshake_request() -> ApiRequest {
    let nonce = STANDARD.encode(random::bytes::<16>());
    let key = HeaderValue::try_from(nonce).expect("base64 fits into a header");
    ApiRequest {
        headers: HeaderMap::from_iter([
            (CONNECTION, HeaderValue::from_static("Upgrade")),
            (UPGRADE, HeaderValue::from_static("websocket")),
            (SEC_WEBSOCKET_VERSION, HeaderValue::from_static("13")),
            (SEC_WEBSOCKET_KEY, key),
        ]),
        ..ApiRequest::get(format!("{PATH}?session=false"), HELLO_WITHIN)
    }
}

/// Queue of a task. Dropping it ends the queue, as when the runtime shuts down.
struct OwnedQueue(Arc<Queue>);

impl Drop for OwnedQueue {
    fn drop(&mut self) {
        self.0.end(&Outcome::Lost("its task has ended".into()));
    }
}

/// Serves a queue until its socket ends, or until it is drained.
pub(super) fn run(
    queue: Arc<Queue>,
    handshake: Handshake,
    hello_within: Duration,
    on_move: impl Fn() + Send + Sync,
) -> impl Future<Output = ()> + Send {
    // The guard exists before the first poll, which may never come.
    let owned = OwnedQueue(queue);
    async move {
        let OwnedQueue(queue) = &owned;
        match Deadline::after(hello_within).limit(open(handshake)).await {
            Ok(Some((socket, hello))) => serve(queue, socket, &hello, on_move).await,
            Ok(None) | Err(_) => queue.refuse(),
        }
    }
}

async fn open(handshake: Handshake) -> Option<(Socket, Hello)> {
    // Only a response with the status 101 has an upgrade. The `hello` then identifies the server.
    let upgraded = hyper::upgrade::on(handshake.await?).await.ok()?;
    let transport = Box::new(TokioIo::new(upgraded));
    let config = Some(websocket::config());
    let mut socket = Socket::from_raw_socket(transport, Role::Client, config).await;

    let hello = websocket::hello(&mut socket).await.ok()??;
    (hello.session == Some(false)).then_some((socket, hello))
}

pub(super) async fn serve(queue: &Queue, socket: Socket, hello: &Hello, on_move: impl Fn()) {
    let limits = Limits {
        open_max: hello.pushes_max.max(1),
        message_bytes_max: hello.frame_bytes_max.min(ARRAY_BYTES_MAX),
    };
    let heartbeat = Duration::from_millis(hello.heartbeat_ms).max(HEARTBEAT_MIN);
    let (mut sink, mut source) = socket.split();
    let has_news = AtomicBool::new(false);

    // The reader comes first, because it changes the queue without waking the other branches.
    tokio::select! {
        biased;
        outcome = read(queue, &mut source, &has_news, on_move) => queue.end(&outcome),
        () = queue.drained() => {}
        () = write(queue, &mut sink, limits) => {}
        () = watch(queue, Silence::new(heartbeat, &has_news)) => {}
    }

    // The close frame is a courtesy, for which a stuck socket is not awaited.
    let _ = sink.close().now_or_never();
}

/// Reads until the socket ends, and returns the outcome of the requests without a response.
async fn read(
    queue: &Queue,
    source: &mut SplitStream<Socket>,
    has_news: &AtomicBool,
    on_move: impl Fn(),
) -> Outcome {
    let mut has_responded = false;
    let mut has_moved = false;
    loop {
        let message = match websocket::next_message(source).await {
            Ok(message) => message,
            Err(Close { code, .. }) if code == GOING_AWAY => return Outcome::NoEffect,
            Err(Close { code, reason }) => {
                return Outcome::Lost(format!("close code {code} {reason}").trim_end().into());
            }
        };
        has_news.store(true, Ordering::Relaxed);
        let Message::Text(text) = message else {
            continue;
        };

        let frames = match websocket::frames(&text) {
            Ok(frames) => frames,
            Err(error) => return Outcome::Lost(format!("a frame can't be read: {error}").into()),
        };
        for frame in frames {
            let status = frame.status.map(StatusCode::from_u16);
            match (frame.kind, frame.re, status) {
                (CarrierFrameType::Response, Some(id), Some(Ok(status))) => {
                    let body = frame.body.map_or("", |body| body.get());
                    let body = AsRef::<Bytes>::as_ref(&text).slice_ref(body.as_bytes());
                    queue.respond(id, outcome_of(queue, status, body, has_moved));
                    has_responded = true;
                }
                (CarrierFrameType::Move, ..) => {
                    has_moved = true;
                    on_move();
                    // An address that is not ready would get a new stream for each attempt.
                    if has_responded {
                        queue.retire();
                    } else {
                        queue.refuse();
                    }
                }
                _ => {}
            }
        }

        // One read can bring many messages, and the callers need their turns.
        consume_budget().await;
    }
}

/// Outcome of a response. Retires the stream if the response asks for that.
fn outcome_of(queue: &Queue, status: StatusCode, body: Bytes, has_moved: bool) -> Outcome {
    // Behind a balancer, the next stream may reach a process that works.
    let is_unavailable = status == StatusCode::SERVICE_UNAVAILABLE;
    if is_unavailable || status == StatusCode::GATEWAY_TIMEOUT {
        queue.retire();
    }

    // A closing stream refuses the frames that have crossed its `move`.
    let is_unapplied = |body: ErrorBody| body.error.applied == Some(Applied::No);
    if is_unavailable && has_moved && serde_json::from_slice(&body).is_ok_and(is_unapplied) {
        return Outcome::NoEffect;
    }
    Outcome::Response(status, body)
}

/// Never returns. After a failed write, the reader may still find responses and a close code.
async fn write(queue: &Queue, sink: &mut SplitSink<Socket, Message>, limits: Limits) {
    loop {
        queue.writable(limits).await;
        // The other callers that are ready add their frames to this write.
        yield_now().await;

        while let Some(message) = queue.take_message(limits) {
            let text = String::from_utf8(message).expect("frames are made of texts");
            if sink.send(Message::text(text)).await.is_err() {
                queue.retire();
                return pending().await;
            }
        }
    }
}

/// Never returns. Retires a stream that is silent or idle.
async fn watch(queue: &Queue, mut silence: Silence<'_>) {
    while !silence.check().await && !queue.is_spent(Instant::now()) {}

    queue.retire();
    pending().await
}
