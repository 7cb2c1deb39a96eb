//! Tests of messages and notices to the upstream service.

use axum::Router;
use axum::body::Body;
use axum::http::{HeaderMap, Response, StatusCode};
use axum::routing::post;
use bytes::Bytes;
use serde_json::{Value, json};
use switchboard_api::signature::Signer;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::*;
use crate::{Handover, Per, UpstreamEvent};

/// Upstream service whose responses the test sends at any time.
pub(super) struct Service {
    pub(super) url: String,
    posts: mpsc::UnboundedReceiver<Post>,
    _tasks: JoinSet<()>,
}

/// Request that the service has received.
pub(super) struct Post {
    pub(super) headers: HeaderMap,
    pub(super) text: Bytes,
    pub(super) body: Value,
    answer: oneshot::Sender<(u16, String)>,
}

impl Service {
    pub(super) async fn start() -> Self {
        let (arrived, posts) = mpsc::unbounded_channel();
        let take = async move |headers: HeaderMap, text: Bytes| {
            let (answer, answered) = oneshot::channel();
            let body = serde_json::from_slice(&text).unwrap();
            arrived
                .send(Post {
                    headers,
                    text,
                    body,
                    answer,
                })
                .unwrap();
            // A test that has ended sends no response.
            let (status, body) = answered.await.unwrap_or((500, String::new()));
            Response::builder()
                .status(StatusCode::from_u16(status).unwrap())
                .body(Body::from(body))
                .unwrap()
        };
        let listener = Listener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/in", listener.address());
        let mut tasks = JoinSet::new();
        let routes = Router::new().route("/in", post(take));
        tasks.spawn(serve(
            listener,
            routes,
            ServeLimits::default(),
            CancellationToken::new(),
        ));
        Self {
            url,
            posts,
            _tasks: tasks,
        }
    }

    /// Returns the next request.
    pub(super) async fn post(&mut self) -> Post {
        timeout(patience(), self.posts.recv())
            .await
            .expect("a post in time")
            .unwrap()
    }

    /// Checks that no request arrives for 150 ms.
    pub(super) async fn expect_silence(&mut self) {
        let posted = timeout(Duration::from_millis(150), self.posts.recv()).await;
        assert!(posted.is_err(), "{}", posted.unwrap().unwrap().body);
    }
}

impl Post {
    pub(super) fn answer(self, status: u16, body: &Value) {
        self.answer.send((status, body.to_string())).unwrap();
    }
}

async fn with_upstream(change: impl FnOnce(&mut Settings)) -> (Bench, Service) {
    let service = Service::start().await;
    let bench = Bench::start(|settings| {
        settings.upstream.url = Some(service.url.clone());
        settings.upstream.signer = Signer::new("hush").unwrap().into();
        change(settings);
    })
    .await;
    (bench, service)
}

fn exclusively(settings: &mut Settings) {
    settings.policy = Policy::NewestWins {
        per: Per::User,
        handover: Handover::Wait,
    };
}

#[tokio::test]
async fn messages_are_posted_signed_and_in_order_and_the_client_gets_the_response() {
    let (bench, mut service) = with_upstream(|_| {}).await;
    let mut client = RawClient::open(bench.address, "/ws?user=alice&device=web").await;
    let welcome = client.expect("welcome").await;
    client
        .say(r#"{"type":"send","id":2,"event":"typing","data":{"in":"room:7"}}"#)
        .await;
    client.say(r#"{"type":"send","event":"quiet"}"#).await;
    client.say(r#"{"type":"send","id":"x"}"#).await;
    let first = service.post().await;
    let expected = json!({
        "type": "send", "user": "alice", "device": "web", "connection": welcome["connection"], "granted": welcome["granted"],
        "gateway": "gw-1", "event": "typing", "data": { "in": "room:7" },
    });
    assert_eq!(first.body, expected);
    let text = |name: &str| first.headers[name].to_str().unwrap();
    let signed = Signer::new("hush").unwrap().sign(
        text("webhook-id"),
        text("webhook-timestamp").parse().unwrap(),
        &first.text,
    );
    assert_eq!(
        first.headers["webhook-signature"],
        signed["webhook-signature"]
    );
    service.expect_silence().await;
    first.answer(200, &json!({ "data": [1], "more": true }));
    let ok = client.expect("ok").await;
    assert_eq!(
        (&ok["re"], &ok["data"], ok["revision"].is_u64()),
        (&json!(2), &json!([1]), true)
    );
    let second = service.post().await;
    assert_eq!(second.body["event"], "quiet");
    second.answer(200, &json!({ "data": "nobody asked" }));
    service.post().await.answer(
        403,
        &json!({ "error": { "code": "muted", "message": "not now" } }),
    );
    let error = client.expect("error").await;
    assert_eq!(
        (&error["re"], &error["code"], &error["message"]),
        (&json!("x"), &json!("muted"), &json!("not now"))
    );
    assert_eq!(bench.driver.upstream.as_ref().unwrap().waiting(), 0);
}

#[tokio::test]
async fn a_slow_upstream_is_late_with_its_own_answers_and_nothing_else() {
    let (bench, mut service) =
        with_upstream(|settings| settings.upstream.limits.of_connection_max = 1).await;
    let (mut slow, serial) = bench.welcomed("slow").await;
    let (mut other, _) = bench.welcomed("other").await;
    slow.say(r#"{"type":"send","id":1}"#).await;
    let held = service.post().await;
    slow.say(r#"{"type":"send","id":2}"#).await;
    slow.say(r#"{"type":"send","id":3}"#).await;
    let error = slow.expect("error").await;
    assert_eq!(
        (&error["re"], &error["code"], &error["temporary"]),
        (&json!(3), &json!("overloaded"), &json!(true))
    );
    other.say(r#"{"type":"send","id":1}"#).await;
    service.post().await.answer(204, &Value::Null);
    other.expect("ok").await;
    let notice = Arc::from(r#"{"type":"push"}"#);
    bench
        .driver
        .table()
        .get(serial)
        .unwrap()
        .notice(crate::connection::reply::Notice::Frame(notice));
    slow.expect("push").await;
    held.answer(200, &json!({}));
    assert_eq!(slow.expect("ok").await["re"], 1);
}

#[tokio::test]
async fn an_upstream_that_does_not_answer_in_time_is_not_waited_for() {
    let (bench, _service) =
        with_upstream(|settings| settings.upstream.timeout = Duration::from_millis(50)).await;
    let (mut client, _) = bench.welcomed("alice").await;
    client.say(r#"{"type":"send","id":1}"#).await;
    client.say(r#"{"type":"send","id":2}"#).await;
    for id in [1, 2] {
        let error = client.expect("error").await;
        assert_eq!(
            (&error["re"], &error["code"], &error["temporary"]),
            (&json!(id), &json!("timeout"), &json!(true))
        );
    }
}

#[tokio::test]
async fn nothing_is_passed_on_of_an_exclusive_connection_that_may_not_be_served() {
    let (bench, mut service) = with_upstream(exclusively).await;
    let (mut client, _) = bench.welcomed("alice").await;
    client.say(r#"{"type":"send","id":1}"#).await;
    let first = service.post().await;
    client.say(r#"{"type":"send","id":2}"#).await;
    client.say(r#"{"type":"what","id":3}"#).await;
    assert_eq!(
        client.expect("error").await["re"],
        3,
        "so the second one waits by now"
    );
    bench
        .driver
        .peers
        .lease
        .hold(bench.epoch, clock::boottime());
    first.answer(200, &json!({}));
    let refused = async {
        while bench.driver.upstream.as_ref().unwrap().waiting() > 0 {
            tokio::task::yield_now().await;
        }
    };
    timeout(patience(), refused).await.unwrap();
    service.expect_silence().await;
    bench.lease(bench.epoch);
    bench.driver.table().wake_all();
    for id in [1, 2] {
        let error = client.expect("error").await;
        assert_eq!(
            (&error["re"], &error["code"], &error["temporary"]),
            (&json!(id), &json!("unavailable"), &json!(true))
        );
    }
    // The same holds after another connection has taken over.
    client.say(r#"{"type":"send","id":4}"#).await;
    let under_way = service.post().await;
    client.say(r#"{"type":"send","event":"late"}"#).await;
    client.say(r#"{"type":"what","id":5}"#).await;
    client.expect("error").await;
    let mut newcomer = RawClient::open(bench.address, "/ws?user=alice").await;
    newcomer.expect("welcome").await;
    under_way.answer(200, &json!({}));
    newcomer.say(r#"{"type":"send","event":"new"}"#).await;
    assert_eq!(service.post().await.body["event"], "new");
}

#[tokio::test]
async fn before_its_welcome_a_client_sends_nothing_and_without_an_upstream_it_is_told_so() {
    let (bench, mut service) = with_upstream(|_| {}).await;
    bench.world.set_trouble(100);
    bench.world.watched_by(None);
    let mut early = RawClient::open(bench.address, "/ws?user=early").await;
    early.say(r#"{"type":"send","id":1}"#).await;
    let error = early.expect("error").await;
    assert_eq!(
        (&error["code"], &error["temporary"]),
        (&json!("unavailable"), &json!(true))
    );
    bench.world.set_trouble(0);
    early.expect("welcome").await;
    early.say(r#"{"type":"send","id":2}"#).await;
    assert_eq!(service.post().await.body["user"], "early");
    let bench = Bench::start(|_| {}).await;
    let (mut client, _) = bench.welcomed("alice").await;
    client.say(r#"{"type":"send","id":1}"#).await;
    let error = client.expect("error").await;
    assert!(
        error["message"]
            .as_str()
            .unwrap()
            .contains("--upstream-url"),
        "{error}"
    );
}

fn hearing_of_everything(settings: &mut Settings) {
    settings.upstream.events = vec![
        UpstreamEvent::Send,
        UpstreamEvent::Connect,
        UpstreamEvent::Disconnect,
    ];
}

#[tokio::test]
async fn the_upstream_receives_the_connect_then_the_messages_then_the_disconnect() {
    let (bench, mut service) = with_upstream(hearing_of_everything).await;
    let mut client = RawClient::open(bench.address, "/ws").await;
    client.expect("hello").await;
    client
        .say(r#"{"type":"connect","user":"alice","meta":{"v":1}}"#)
        .await;
    let welcome = client.expect("welcome").await;
    client.say(r#"{"type":"send","event":"last words"}"#).await;
    client.send(CLOSE, &1000_u16.to_be_bytes()).await;
    let connect = service.post().await;
    let mut expected = json!({
        "type": "connect", "user": "alice", "device": null, "connection": welcome["connection"], "granted": welcome["granted"],
        "gateway": "gw-1", "remote": "127.0.0.1", "meta": { "v": 1 }, "at": connect.body["at"],
    });
    assert_eq!(connect.body, expected);
    assert!(clock::wall_ms_of(connect.body["at"].as_str().unwrap()).is_some());
    // The gateway repeats a notice after status 503. Later posts of the connection wait for that.
    let id = connect.headers["webhook-id"].clone();
    connect.answer(503, &Value::Null);
    let again = service.post().await;
    assert_eq!(
        (&again.body, &again.headers["webhook-id"]),
        (&expected, &id)
    );
    again.answer(200, &Value::Null);
    let sent = service.post().await;
    assert_eq!(sent.body["event"], "last words");
    sent.answer(200, &Value::Null);
    let gone = service.post().await;
    for (name, value) in [
        ("type", json!("disconnect")),
        ("reason", json!("closed")),
        ("code", json!(1000)),
    ] {
        expected[name] = value;
    }
    expected["at"] = gone.body["at"].clone();
    for name in ["remote", "meta"] {
        expected.as_object_mut().unwrap().remove(name);
    }
    assert_eq!(gone.body, expected);
    // The gateway does not repeat a notice after status 400.
    gone.answer(400, &Value::Null);
    timeout(
        patience(),
        bench.driver.upstream.as_ref().unwrap().settled(),
    )
    .await
    .unwrap();
    service.expect_silence().await;
}

#[tokio::test]
async fn a_new_id_is_told_with_the_one_that_was_told_before() {
    let (bench, mut service) = with_upstream(hearing_of_everything).await;
    let (mut client, serial) = bench.welcomed("alice").await;
    service.post().await.answer(200, &Value::Null);
    bench.world.end_session(bench.epoch);
    bench.held(0).await;
    let epoch = bench.world.open_session(2);
    bench.lease(epoch);
    client.expect("rebound").await;
    let rebound = service.post().await;
    let ids = ["type", "connection", "former"]
        .map(|name| rebound.body[name].as_str().unwrap().to_owned());
    assert_eq!(
        ids,
        [
            "rebound".to_owned(),
            format!("c-{epoch}-{serial}"),
            format!("c-{}-{serial}", bench.epoch)
        ]
    );
    rebound.answer(200, &Value::Null);
    bench.driver.admission.close_all(CloseCode::Restart);
    let gone = service.post().await;
    assert_eq!(
        (&gone.body["reason"], &gone.body["code"]),
        (&json!("drained"), &json!(4203))
    );
    gone.answer(200, &Value::Null);
}
