//! Process that speaks the protocol of the session stream without a library.

use std::time::Duration;

use serde_json::{Value, json};
use switchboard_test_kit::{Socket, SocketEvent};
use tokio::time::timeout;

use crate::crowd::PATIENCE;

/// Most frames in one array, which may have 64 KiB.
const ARRAY_MAX: usize = 128;

pub(crate) struct OwnProcess {
    socket: Socket,
}

impl OwnProcess {
    /// Opens a stream with a new session, which asks for what the libraries ask for.
    pub(crate) async fn attach(api: &str, lease: Duration) -> Self {
        let socket = Socket::open(api, "/v1/sessions:stream", PATIENCE).await;
        let socket = socket.expect("the gateway takes streams");
        let mut process = Self { socket };
        // The first frame is the `hello`.
        process.frames().await;

        let name = format!("process-{:016x}", fastrand::u64(..));
        let session = json!({
            "gateway": name,
            "nonce": name,
            "attachment": 1,
            "lease_ms": lease.as_millis(),
            "arrays": true,
            "kinds": true,
        });
        process.request("attach", session).await;
        process
    }

    /// Registers users and joins topics, as the first batch of the session.
    pub(crate) async fn register(&mut self, users: &[String], topics: &[String]) {
        let mut ops = Vec::new();
        for (serial, user) in (1..).zip(users) {
            ops.push(json!({ "op": "register", "serial": serial, "user": user }));
        }
        for topic in topics {
            ops.push(json!({ "op": "join", "topics": [topic] }));
        }

        let response = self.request("sync", json!({ "seq": 1, "ops": ops })).await;
        assert!(response["error"].is_null(), "{response}");
    }

    /// Sends a request, and returns the body of its response, which must be a success.
    pub(crate) async fn request(&mut self, kind: &str, body: Value) -> Value {
        self.send(&[json!({ "type": kind, "id": 0, "body": body })])
            .await;

        loop {
            let frames = timeout(PATIENCE, self.frames()).await;
            for mut frame in frames.expect("the carrier responds") {
                if frame["type"] == "response" {
                    assert_eq!(frame["status"], 200, "{kind}: {frame}");
                    return frame["body"].take();
                }
            }
        }
    }

    /// Sends frames in as few messages as possible.
    pub(super) async fn send(&mut self, frames: &[Value]) {
        for frames in frames.chunks(ARRAY_MAX) {
            let sent = match frames {
                [frame] => self.socket.send(frame).await,
                _ => self.socket.send(&json!(frames)).await,
            };
            sent.expect("the carrier reads");
        }
    }

    /// Frames of the next message. Cancel-safe.
    pub(super) async fn frames(&mut self) -> Vec<Value> {
        match self.socket.event().await {
            SocketEvent::Frame(Value::Array(frames)) => frames,
            SocketEvent::Frame(frame) => vec![frame],
            SocketEvent::Closed(code) => panic!("the carrier closed the stream with {code:?}"),
        }
    }
}

/// Push of 100 bytes that begin with its number. It has a key, like those of the libraries.
pub(super) fn push(number: usize, field: &str, receiver: &str) -> Value {
    let mut body =
        json!({ "data": format!("{number:<100}"), "idempotency_key": number.to_string() });
    body[field] = json!(receiver);
    json!({ "type": "push", "id": number, "body": body })
}

/// Number of the push in a delivery.
pub(super) fn number_in(delivery: &Value) -> Option<usize> {
    delivery["body"]["data"].as_str()?.trim_end().parse().ok()
}

pub(super) fn result(delivery: &Value, body: &Value) -> Value {
    json!({ "type": "result", "re": delivery["seq"], "body": body })
}

/// Names that no earlier turn had.
pub(super) fn new_names(count: usize) -> Vec<String> {
    let turn = fastrand::u32(..);
    (0..count).map(|n| format!("{turn:08x}-{n}")).collect()
}
