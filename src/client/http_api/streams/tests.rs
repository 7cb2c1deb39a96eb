//! Stream whose carrier is the test.

use bytes::Bytes;
use futures_util::{FutureExt, SinkExt, StreamExt};
use hyper::{HeaderMap, StatusCode};
use serde_json::{Value, json};
use switchboard_wire::session_stream::ARRAY_BYTES_MAX;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role};

use super::*;
use crate::To;
use crate::websocket::Socket;

const WITHIN: Duration = Duration::from_secs(5);

struct Carrier {
    socket: Socket,
    tasks: JoinSet<()>,
}

impl Carrier {
    /// Returns the carrier, and the queue of its stream.
    async fn start(pushes_max: usize) -> (Self, Arc<Queue>) {
        let (near, far) = tokio::io::duplex(1 << 20);
        let near = Socket::from_raw_socket(Box::new(near), Role::Client, None).await;
        let socket = Socket::from_raw_socket(Box::new(far), Role::Server, None).await;
        let hello = json!({
            "type": "hello", "version": 2, "gateway": "gw-1", "heartbeat_ms": 1000,
            "frame_bytes_max": 1 << 20, "pushes_max": pushes_max, "push_bytes_max": 1 << 20,
        });
        let hello = serde_json::from_value(hello).unwrap();

        let queue = Arc::new(Queue::new(Instant::now()));
        let served = Arc::clone(&queue);
        let mut tasks = JoinSet::new();
        tasks.spawn(async move { pump::serve(&served, near, &hello, || {}).await });
        (Self { socket, tasks }, queue)
    }

    /// Reads a message, and returns the ids of its frames.
    async fn ids(&mut self) -> Vec<u64> {
        let message = self.socket.next().await.unwrap().unwrap();
        assert!(message.len() <= ARRAY_BYTES_MAX);

        let frames: Vec<Value> = serde_json::from_slice(&message.into_data()).unwrap();
        let ids = frames.iter().map(|frame| frame["id"].as_u64().unwrap());
        ids.collect()
    }

    async fn send(&mut self, text: &str) {
        self.socket.send(Message::text(text)).await.unwrap();
    }

    async fn respond(&mut self, id: u64, status: u16, body: &str) {
        let frame = format!(r#"{{"type":"response","re":{id},"status":{status},"body":{body}}}"#);
        self.send(&frame).await;
    }

    async fn expect_close(mut self) {
        let message = self.socket.next().await.unwrap().unwrap();
        assert!(message.is_close(), "{message:?}");
        self.tasks.join_next().await.unwrap().unwrap();
    }
}

fn request(path: &str, body: &str, headers: &[(&str, &str)]) -> ApiRequest {
    let header = |(name, value): &(&str, &str)| (name.parse().unwrap(), value.parse().unwrap());
    ApiRequest {
        body: Bytes::copy_from_slice(body.as_bytes()),
        headers: headers.iter().map(header).collect::<HeaderMap>(),
        ..ApiRequest::get(path.to_owned(), WITHIN)
    }
}

fn try_lookup<'a>(queue: &'a Queue, user: &str) -> Option<Ticket<'a>> {
    let frame = Frame::new(Subject::User(user), &request("/", "", &[])).unwrap();
    Ticket::new(queue, frame, Instant::now())
}

fn lookup(queue: &Queue) -> Ticket<'_> {
    try_lookup(queue, "ann").unwrap()
}

fn attempt(call: &ApiRequest) -> Attempt<'_> {
    Attempt {
        call,
        subject: Subject::User("ann"),
        turn: 0,
        position: 0,
        began: Instant::now(),
        within: WITHIN,
    }
}

async fn expect_response(mut ticket: Ticket<'_>) -> (u16, Bytes) {
    match ticket.outcome().await {
        Outcome::Response(status, body) => (status.as_u16(), body),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_frame_says_what_its_request_says() {
    let json = |subject, call: ApiRequest| {
        let mut text = Vec::new();
        Frame::new(subject, &call).unwrap().write(7, &mut text);
        serde_json::from_slice::<Value>(&text).unwrap()
    };

    assert_eq!(
        json(Subject::User("a\"?"), request("/a%22%3F?b=c", "", &[])),
        json!({ "id": 7, "type": "lookup", "query": "b=c", "body": { "user": "a\"?" } })
    );
    assert_eq!(
        json(Subject::Users, request("/", r#"{"users":[]}"#, &[])),
        json!({ "id": 7, "type": "lookup", "body": { "users": [] } })
    );

    let push = request("/", r#"{"data":1}"#, &[(IDEMPOTENCY_KEY, "k")]);
    let body = json!({ "all": true, "idempotency_key": "k", "data": 1 });
    assert_eq!(
        json(Subject::Push(To::Everybody), push),
        json!({ "id": 7, "type": "push", "independent": true, "body": body })
    );
}

#[test]
fn a_request_that_no_frame_expresses_keeps_its_route() {
    let small = r#"{"data":1}"#;
    let large = json!({ "data": "x".repeat(16 << 10) }).to_string();
    for (user, call) in [
        ("", request("/", small, &[])),
        ("ann", request("/", &large, &[])),
        ("ann", request("/", small, &[("if-match", "\"1\"")])),
        ("ann", request("/", small, &[(IDEMPOTENCY_KEY, " k")])),
    ] {
        let frame = Frame::new(Subject::Push(To::User(user)), &call);
        assert!(frame.is_none(), "{frame:?}");
    }
}

#[test]
fn a_refusal_for_now_asks_for_a_pause() {
    let pauses = |status| !frame::response(status, Bytes::new()).headers.is_empty();
    assert!(pauses(StatusCode::TOO_MANY_REQUESTS) && pauses(StatusCode::SERVICE_UNAVAILABLE));
    assert!(!pauses(StatusCode::OK));
}

#[tokio::test(start_paused = true)]
async fn frames_share_messages_of_limited_size() {
    let (mut carrier, queue) = Carrier::start(100).await;
    let user = "x".repeat(10_000);
    let _tickets: Vec<_> = (0..8).map(|_| try_lookup(&queue, &user).unwrap()).collect();

    assert_eq!(carrier.ids().await, [1, 2, 3, 4, 5, 6]);
    assert_eq!(carrier.ids().await, [7, 8]);
}

#[tokio::test(start_paused = true)]
async fn frames_beyond_the_limit_wait_and_a_withdrawn_one_is_never_written() {
    let (mut carrier, queue) = Carrier::start(2).await;
    let [mut first, second, mut third, _fourth, _fifth] = [(); 5].map(|()| lookup(&queue));
    assert_eq!(carrier.ids().await, [1, 2]);

    assert!(first.withdraw(), "it was written");
    assert!(!third.withdraw(), "it was not written");
    carrier.respond(2, 200, "2").await;
    assert_eq!(expect_response(second).await, (200, "2".into()));
    assert_eq!(carrier.ids().await, [4], "the carrier still has the first");

    carrier.respond(1, 200, "1").await;
    assert_eq!(carrier.ids().await, [5]);
}

#[tokio::test(start_paused = true)]
async fn unknown_frames_and_deep_bodies_spoil_nothing() {
    let (mut carrier, queue) = Carrier::start(100).await;
    let ticket = lookup(&queue);
    carrier.ids().await;

    let deep = "[".repeat(1000) + r#""\ud800""# + &"]".repeat(1000);
    carrier.send(r#"[{"type":"later","re":1}]"#).await;
    carrier.respond(1, 404, &deep).await;
    assert_eq!(expect_response(ticket).await, (404, deep.into()));
}

#[tokio::test(start_paused = true)]
async fn only_a_written_frame_can_be_lost_and_none_after_1001() {
    for code in [1001, 4401] {
        let (mut carrier, queue) = Carrier::start(1).await;
        let [mut written, mut unwritten] = [(); 2].map(|()| lookup(&queue));
        carrier.ids().await;

        let close = CloseFrame {
            code: code.into(),
            reason: "".into(),
        };
        carrier.socket.close(Some(close)).await.unwrap();
        let is_lost = matches!(written.outcome().await, Outcome::Lost(_));
        assert_eq!(is_lost, code != 1001);
        assert!(matches!(unwritten.outcome().await, Outcome::NoEffect));
    }
}

#[tokio::test(start_paused = true)]
async fn a_stream_that_should_be_left_closes_after_its_last_response() {
    for status in [200, 503, 504] {
        let (mut carrier, queue) = Carrier::start(100).await;
        let [first, second] = [(); 2].map(|()| lookup(&queue));
        carrier.ids().await;

        carrier.respond(1, status, "1").await;
        if status == 200 {
            carrier.send(r#"{"type":"move"}"#).await;
        }
        assert_eq!(expect_response(first).await.0, status);
        assert!(try_lookup(&queue, "ann").is_none());
        assert!(queue.is_spent(Instant::now()));

        carrier.respond(2, 200, "2").await;
        assert_eq!(expect_response(second).await.0, 200);
        carrier.expect_close().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_frame_that_has_crossed_a_move_goes_on_if_it_had_no_effect() {
    for applied in ["no", "unknown"] {
        let (mut carrier, queue) = Carrier::start(100).await;
        let mut ticket = lookup(&queue);
        carrier.ids().await;

        let error =
            json!({ "code": "unavailable", "message": "", "temporary": true, "applied": applied });
        carrier.send(r#"{"type":"move"}"#).await;
        carrier
            .respond(1, 503, &json!({ "error": error }).to_string())
            .await;
        let goes_on = matches!(ticket.outcome().await, Outcome::NoEffect);
        assert_eq!(goes_on, applied == "no");
    }
}

#[tokio::test(start_paused = true)]
async fn a_silent_stream_closes_sooner_than_an_idle_one() {
    let began = Instant::now();
    Carrier::start(100).await.0.expect_close().await;
    assert_eq!(began.elapsed().as_secs(), 2);

    let began = Instant::now();
    let (mut carrier, _) = Carrier::start(100).await;
    for _ in 0..9 {
        Deadline::after(Duration::from_secs(1)).passed().await;
        carrier.send(r#"{"type":"heartbeat"}"#).await;
    }
    carrier.expect_close().await;
    assert_eq!(began.elapsed().as_secs(), 10);
}

#[tokio::test(start_paused = true)]
async fn only_frequent_attempts_dial_and_none_soon_after_a_missing_hello() {
    let streams = Streams::new();
    let call = request("/", "", &[]);
    let dials = AtomicUsize::new(0);
    let dial = || {
        dials.fetch_add(1, Ordering::Relaxed);
        std::future::pending().boxed()
    };

    // Each row has the pause before an attempt in seconds, and the handshakes up to its end.
    for (pause, expected) in [(0, 0), (6, 0), (1, 1), (0, 1), (3, 1), (3, 2)] {
        Deadline::after(Duration::from_secs(pause)).passed().await;
        let attempt = attempt(&call);

        let error = streams.send(&attempt, dial).await.unwrap_err();
        assert_eq!(error, StreamError::Unused);
        assert!(attempt.began.elapsed() <= HELLO_WITHIN);
        assert_eq!(dials.load(Ordering::Relaxed), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn dropping_the_streams_ends_their_tasks_at_once() {
    let streams = Streams::new();
    let call = request("/", "", &[]);
    let attempt = attempt(&call);
    let queue = (0..2).find_map(|_| streams.stream(&attempt, || std::future::pending().boxed()));
    let queue = queue.unwrap();
    let mut ticket = lookup(&queue);

    drop(streams);
    assert!(matches!(ticket.outcome().await, Outcome::NoEffect));
    assert_eq!(attempt.began.elapsed(), Duration::ZERO);
}
