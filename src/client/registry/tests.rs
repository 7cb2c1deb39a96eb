//! Tests of the public types against a carrier that the test plays, frame by frame.

use std::time::Duration;

use futures_util::{FutureExt, SinkExt, StreamExt};
use serde_json::{Value, json};
use switchboard_deadline::Deadline;
use tokio::net::{TcpListener, TcpStream};
use tokio_tungstenite::{WebSocketStream, accept_async};

use super::*;

mod names;

/// Time after which a wait counts as a hang.
const PATIENCE: Duration = Duration::from_secs(30);

/// Lease that outlasts every test, in ms.
const LONG_MS: u64 = 600_000;

/// Largest frame and payload of the carrier.
const FRAME_BYTES: usize = 1 << 20;

async fn soon<T>(work: impl Future<Output = T>) -> T {
    Deadline::after(PATIENCE).limit(work).await.unwrap()
}

/// Other end of a session stream.
struct Carrier {
    socket: WebSocketStream<TcpStream>,
    unread: Vec<Value>,
    seq: u64,
}

impl Carrier {
    /// Attaches the next stream. On a busy machine the registry gives some handshakes up.
    async fn accept(listener: &TcpListener) -> Self {
        loop {
            let (tcp, _) = soon(listener.accept()).await.unwrap();
            if let Some((mut carrier, attach)) = soon(Self::greet(tcp)).await {
                carrier.renew(&attach, json!({})).await;
                return carrier;
            }
        }
    }

    async fn greet(tcp: TcpStream) -> Option<(Self, Value)> {
        let mut socket = accept_async(tcp).await.ok()?;
        let hello = json!({
            "type": "hello", "version": 2, "gateway": "gw-1", "heartbeat_ms": LONG_MS,
            "frame_bytes_max": FRAME_BYTES, "pushes_max": 64, "push_bytes_max": FRAME_BYTES,
        });
        socket.send(hello.to_string().into()).await.ok()?;
        let attach = serde_json::from_slice(&socket.next().await?.ok()?.into_data()).ok()?;

        let carrier = Self {
            socket,
            unread: Vec::new(),
            seq: 0,
        };
        Some((carrier, attach))
    }

    async fn send(&mut self, frame: Value) {
        self.socket.send(frame.to_string().into()).await.unwrap();
    }

    /// Next frame of a type. Frames of other types stay unread.
    async fn next(&mut self, kind: &str) -> Value {
        loop {
            if let Some(position) = self.unread.iter().position(|frame| frame["type"] == kind) {
                return self.unread.remove(position);
            }
            let message = soon(self.socket.next()).await.unwrap().unwrap();
            match serde_json::from_slice(&message.into_data()).unwrap() {
                Value::Array(frames) => self.unread.extend(frames),
                frame => self.unread.push(frame),
            }
        }
    }

    async fn respond(&mut self, request: &Value, status: u16, body: Value) {
        let id = &request["id"];
        self.send(json!({"type": "response", "re": id, "status": status, "body": body}))
            .await;
    }

    /// Lets all operations of a request succeed. `fields` replace those of the usual response.
    async fn renew(&mut self, request: &Value, fields: Value) {
        let count = request["body"]["ops"].as_array().map_or(0, Vec::len);
        let mut body = json!({
            "session": "s-1", "serve_ms": LONG_MS, "renew_every_ms": LONG_MS, "revision": 5,
            "results": vec![json!({"granted": 5}); count], "granted": [], "requests": [],
            "draining": false,
        });
        for (name, value) in fields.as_object().unwrap() {
            body[name] = value.clone();
        }
        self.respond(request, 200, body).await;
    }

    /// Answers requests until one has had operations, and returns these.
    async fn apply(&mut self, fields: Value) -> Value {
        loop {
            let mut sync = self.next("sync").await;
            if sync["body"]["ops"] != json!([]) {
                self.renew(&sync, fields).await;
                return sync["body"]["ops"].take();
            }
            self.renew(&sync, json!({})).await;
        }
    }

    /// Sends a delivery whose result waits for the application.
    async fn deliver(&mut self, mut body: Value) {
        self.seq += 1;
        body["timeout_ms"] = LONG_MS.into();
        self.send(json!({"type": "deliver", "seq": self.seq, "body": body}))
            .await;
    }

    async fn result(&mut self) -> Value {
        self.next("result").await["body"].take()
    }
}

struct Stage {
    listener: TcpListener,
    registry: Registry,
    carrier: Carrier,
    alice: Registration,
}

/// Registry with a granted socket, which has the connection `c-1-1`.
async fn stage(options: Options) -> Stage {
    stage_with_lease(options, Duration::from_secs(60)).await
}

async fn stage_with_lease(options: Options, lease: Duration) -> Stage {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let builder = Registry::builder(&listener.local_addr().unwrap().to_string());
    let registry = builder.lease(lease).start().unwrap();
    let alice = registry.register_with("alice", options).unwrap();

    let mut carrier = Carrier::accept(&listener).await;
    carrier.apply(json!({})).await;
    soon(alice.registered()).await.unwrap();
    Stage {
        listener,
        registry,
        carrier,
        alice,
    }
}

fn push(id: &str) -> Value {
    json!({"kind": "connections", "id": id, "keyed": true, "connections": ["c-1-1"], "data": id})
}

fn with_status(status: &str) -> Value {
    json!({"results": [{"connection": "c-1-1", "status": status}]})
}

async fn message(registration: &Registration) -> Message {
    match soon(registration.next()).await {
        Ok(Event::Push(message)) => message,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_dropped_message_is_not_written_and_may_come_again() {
    let mut stage = stage(Options::new()).await;
    stage.carrier.deliver(push("m-1")).await;
    drop(message(&stage.alice).await);
    assert_eq!(stage.carrier.result().await, with_status("gone"));
    assert_eq!(stage.registry.status().dropped_writes, 1);

    stage.carrier.deliver(push("m-1")).await;
    message(&stage.alice).await.written();
    assert_eq!(stage.carrier.result().await, "written");
    assert_eq!(stage.registry.status().queued_writes, 0);
}

#[tokio::test]
async fn a_repetition_waits_for_the_first_write_and_shares_its_reply() {
    let mut stage = stage(Options::new()).await;
    let mut question = push("m-1");
    question["ack"] = "client".into();
    for delivery in [question.clone(), question, push("m-2")] {
        stage.carrier.deliver(delivery).await;
    }

    let first = message(&stage.alice).await;
    let next = message(&stage.alice).await;
    assert_eq!(next.to_json(), r#"{"data":"m-2"}"#);
    first.acknowledged(&"yes");
    for _ in 0..2 {
        assert_eq!(stage.carrier.result().await["results"][0]["reply"], "yes");
    }
}

#[tokio::test]
async fn a_cancelled_wait_loses_no_event() {
    let mut stage = stage(Options::new()).await;
    let mut waiting = Box::pin(stage.alice.next());
    assert!((&mut waiting).now_or_never().is_none());

    stage.carrier.deliver(push("m-1")).await;
    stage.carrier.next("ack").await;
    drop(waiting);
    assert_eq!(message(&stage.alice).await.json::<String>().unwrap(), "m-1");
}

#[tokio::test]
async fn a_dropped_registration_unregisters_and_fails_its_queue() {
    let mut stage = stage(Options::new().accept_calls()).await;
    stage.carrier.deliver(push("m-1")).await;
    let call = json!({"kind": "call", "id": "call-1", "connection": "c-1-1", "event": "reset"});
    stage.carrier.deliver(call).await;
    while stage.carrier.next("ack").await["seq"] != 2 {}

    drop(stage.alice);
    assert_eq!(stage.carrier.result().await, with_status("gone"));
    assert_eq!(stage.carrier.result().await["call"]["status"], "gone");
    let operations = stage.carrier.apply(json!({})).await;
    assert_eq!(operations, json!([{"op": "unregister", "serial": 1}]));
}

#[tokio::test]
async fn a_call_that_the_application_has_had_may_have_run() {
    let mut stage = stage(Options::new().accept_calls()).await;
    let call = json!({"kind": "call", "id": "call-1", "connection": "c-1-1", "event": "reset"});
    stage.carrier.deliver(call.clone()).await;
    drop(soon(stage.alice.next()).await);
    assert_eq!(
        stage.carrier.result().await["call"]["status"],
        "disconnected"
    );

    stage.carrier.deliver(call).await;
    let Ok(Event::Call(call)) = soon(stage.alice.next()).await else {
        panic!("no call");
    };
    call.reply(&"x".repeat(FRAME_BYTES));
    let result = stage.carrier.result().await;
    assert_eq!(result["call"]["error"]["code"], "too_large");
}

#[tokio::test]
async fn a_queued_push_is_fenced_if_the_lease_ends_before_its_write() {
    let mut stage = stage(Options::new().policy(Policy::OldestWins)).await;
    stage.carrier.deliver(push("m-1")).await;
    stage.carrier.next("ack").await;

    let _joining = stage.alice.join("room");
    stage.carrier.apply(json!({"serve_ms": 0})).await;
    let mut health = stage.registry.health();
    soon(health.wait_for(|health| health.outages == 1))
        .await
        .unwrap();
    assert!(stage.alice.next().now_or_never().is_none());
    assert!(stage.alice.may_serve().now_or_never().is_none());
    assert_eq!(stage.carrier.result().await, with_status("fenced"));

    stage.alice.leave("room");
    stage.carrier.apply(json!({})).await;
    assert!(matches!(soon(stage.alice.next()).await, Ok(Event::Missed)));
}

#[tokio::test]
async fn the_reason_of_a_release_fits_into_a_close_frame() {
    let mut stage = stage(Options::new()).await;
    let reason = "ü".repeat(100);
    let release = json!({"kind": "release", "connection": "c-1-1", "code": 4003, "reason": reason});
    stage.carrier.deliver(release).await;

    let closed = soon(stage.alice.closed()).await;
    assert_eq!((closed.code, &*closed.reason), (4003, &reason[..122]));
    assert_eq!(stage.alice.next().await.unwrap_err(), closed);
    assert_eq!(stage.alice.join("room").await, Err(closed.into()));
}

#[tokio::test]
async fn open_pushes_go_again_on_the_next_stream_in_order_and_with_their_keys() {
    let mut stage = stage(Options::new()).await;
    let first = Push::text("first").except_socket(&stage.alice);
    drop(stage.registry.push(To::Topic("room"), &first));
    let second = stage.registry.push(To::User("bob"), &Push::text("second"));
    let mut bodies = Vec::new();
    for _ in 0..2 {
        bodies.push(stage.carrier.next("push").await["body"].take());
    }

    assert_eq!(bodies[0]["except"], json!(["c-1-1"]));

    drop(stage.carrier);
    let mut carrier = Carrier::accept(&stage.listener).await;
    for body in bodies {
        let request = carrier.next("push").await;
        assert_eq!(request["body"], body);
        let error = json!({"code": "offline", "message": "offline", "temporary": false});
        let offline = json!({"error": error, "as_of_revision": 7});
        carrier.respond(&request, 404, offline).await;
    }
    assert!(
        matches!(soon(second).await, Err(Error::Unknown { .. })),
        "the first attempt may have arrived"
    );
}

#[tokio::test]
async fn the_checked_result_of_a_push_says_that_it_is_stale_and_which_replies_lack() {
    let mut stage = stage(Options::new()).await;
    let pending = stage.registry.push(To::User("bob"), &Push::text("hello"));

    let request = stage.carrier.next("push").await;
    let result = json!({
        "connection": "c-2-1", "gateway": "gw-2", "epoch": 2, "status": "acked",
        "reply_error": "too_large",
    });
    let answer = json!({
        "id": "m-1", "outcome": "delivered", "delivered": 1, "failed": 0, "queued": 0,
        "revision": 7, "stale": true, "results": [result],
    });
    stage.carrier.respond(&request, 200, answer).await;

    let checked = soon(pending.checked()).await.unwrap();
    assert!(checked.is_stale);
    assert_eq!(checked.answer.delivered, 1);
    let reason = checked.reply_errors.connections["c-2-1"];
    assert_eq!(reason, crate::ReplyError::TooLarge);
}

#[tokio::test]
async fn a_carrier_that_stops_reading_is_replaced() {
    let mut stage = stage_with_lease(Options::new(), Duration::from_secs(4)).await;
    let large = Push::text(&"x".repeat(FRAME_BYTES / 2));
    for _ in 0..32 {
        stage.registry.push(To::User("bob"), &large);
    }
    stage.carrier.next("push").await;

    // The request for this topic can't leave, because the pushes fill the socket.
    let _joining = stage.alice.join("room");
    let mut next = Carrier::accept(&stage.listener).await;
    let operations = next.apply(json!({})).await;
    assert_eq!(operations, json!([{"op": "join", "topics": ["room"]}]));
}

#[tokio::test]
async fn a_drain_closes_open_and_new_sockets() {
    let mut stage = stage(Options::new()).await;
    let _joining = stage.alice.join("room");
    stage.carrier.apply(json!({"draining": true})).await;

    assert_eq!(soon(stage.alice.closed()).await.code, 1012);
    let late = stage.registry.register("bob").unwrap();
    assert_eq!(late.end().unwrap().code, 1012);
    assert!(stage.registry.health().borrow().is_draining);
}

#[tokio::test]
async fn invalid_values_never_enter_a_batch() {
    let stage = stage(Options::new()).await;
    let refusal = |user: &str, options| stage.registry.register_with(user, options).unwrap_err();
    let long = "x".repeat(256);

    assert_eq!(refusal("", Options::new()), RegisterError::User);
    assert_eq!(refusal(&long, Options::new()), RegisterError::User);
    assert_eq!(
        refusal("a", Options::new().device(&long)),
        RegisterError::Device
    );
    assert_eq!(refusal("a", Options::new().meta(&[1])), RegisterError::Meta);
    assert_eq!(refusal("a", Options::new().max(0)), RegisterError::Max);
    let join = stage.alice.join("two\nlines").await;
    assert!(matches!(join, Err(JoinError::Refused(_))));
    assert_eq!(stage.registry.status().pending_changes, 0);
}
