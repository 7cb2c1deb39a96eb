//! Webhooks of both kinds before one ledger: each event arrives in order, or is reported.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::post;
use bytes::Bytes;
use serde_json::{Value, json};
use switchboard_test_kit::{Ledger, PusherApp, PusherSocket, released_program};
use tokio::task::JoinSet;

use crate::harness::{Cluster, PROGRAM, eventually, let_pass, scaled};
use crate::released::rolling::replace;
use crate::restore::restart_from;
use crate::retention::story::request;

const APP: PusherApp = PusherApp {
    id: "1",
    key: "key-1",
    secret: "secret-1",
};

/// Member whose events get 404.
const REFUSED: u64 = 1000;

/// Receiver of `member_added` by channel, and of `user.online` by user. Members are numbers.
struct Receiver {
    url: String,
    ledger: Arc<Mutex<Ledger>>,
    is_down: Arc<AtomicBool>,
    _server: JoinSet<()>,
}

impl Receiver {
    /// Starts a receiver that needs the header `X-Token`.
    async fn start() -> Self {
        Self::listen(false).await
    }

    async fn listen(is_open: bool) -> Self {
        let (ledger, is_down) = (
            Arc::<Mutex<Ledger>>::default(),
            Arc::<AtomicBool>::default(),
        );
        let (noted, down) = (Arc::clone(&ledger), Arc::clone(&is_down));
        let take = async move |headers: HeaderMap, body: Bytes| {
            let body: Value = serde_json::from_slice(&body).unwrap();
            let entry = |event: &Value| {
                let user = event["user_id"].as_str().or(event["user"].as_str())?;
                Some((
                    event["channel"].as_str().unwrap_or(user).to_owned(),
                    user.parse::<u64>().ok()?,
                ))
            };
            let entries: Vec<_> = body["events"]
                .as_array()
                .unwrap()
                .iter()
                .filter_map(entry)
                .collect();
            if headers.get("x-token").is_none_or(|token| token != "hush") && !is_open {
                return StatusCode::UNAUTHORIZED;
            }
            if down.load(Ordering::Relaxed) {
                return StatusCode::SERVICE_UNAVAILABLE;
            }
            if entries.iter().any(|(_, number)| *number == REFUSED) {
                return StatusCode::NOT_FOUND;
            }
            for (key, number) in entries {
                noted.lock().unwrap().arrive(&key, number);
            }
            StatusCode::OK
        };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (url, mut server) = (
            format!("http://{}/", listener.local_addr().unwrap()),
            JoinSet::new(),
        );
        server.spawn(async move {
            axum::serve(listener, Router::new().route("/", post(take)))
                .await
                .unwrap()
        });
        Self {
            url,
            ledger,
            is_down,
            _server: server,
        }
    }

    /// Waits until only this number of events is missing, and checks the order of the others.
    async fn judge(&self, reported: usize) {
        eventually("the events arrive", async || {
            (self.ledger.lock().unwrap().missing() <= reported).then_some(())
        })
        .await;
        assert_eq!(self.ledger.lock().unwrap().judge(reported), Ok(()));
    }
}

impl Cluster {
    async fn create_app_for(&self, receiver: &Receiver, event: &str) {
        let mut app = APP.definition();
        app["webhooks"] =
            json!([{ "url": receiver.url, "events": [event], "headers": { "X-Token": "hush" } }]);
        app["client_events"] = json!(true);
        assert_eq!(
            self.http
                .post(&self.apis()[0], "/v1/apps", app)
                .await
                .status,
            201
        );
    }

    async fn member(&self, receiver: &Receiver, channel: &str, number: u64) -> PusherSocket {
        receiver.ledger.lock().unwrap().hand_over(channel, number);
        let mut socket = PusherSocket::connect(self.gateway("gw-1").address("clients"), APP)
            .await
            .unwrap();
        socket
            .subscribe(channel, Some(&number.to_string()))
            .await
            .unwrap();
        socket
    }

    /// Waits until the deliveries of the app meet a condition, and returns them.
    async fn deliveries(&self, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
        let look = async || {
            Some(
                self.http
                    .try_get(&self.gateway("gw-1").api(), "/v1/apps/1/webhooks")
                    .await?
                    .body,
            )
        };
        eventually(what, async || look().await.filter(&holds)).await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn events_of_an_app_wait_through_snapshots_and_a_rolling_restart() {
    let (mut cluster, receiver) = (Cluster::start(3, 1).await, Receiver::start().await);
    receiver.is_down.store(true, Ordering::Relaxed);
    cluster.create_app_for(&receiver, "member_added").await;
    let mut members = Vec::new();
    for number in 0..30 {
        members.push(
            cluster
                .member(&receiver, &format!("presence-{}", number % 3), number)
                .await,
        );
    }
    cluster
        .deliveries("the failure shows", |now| {
            now["webhooks"][0]["failing"].is_object()
        })
        .await;
    for id in 1..=3 {
        let node = cluster.nodes.get_mut(&id).unwrap();
        assert_eq!(
            cluster
                .http
                .post(&node.api(), "/v1/cluster/snapshot", json!({}))
                .await
                .status,
            200
        );
        node.terminate();
        assert_eq!(node.ended().await, 0);
        node.restart().await;
        cluster.wait_ready().await;
    }
    receiver.is_down.store(false, Ordering::Relaxed);
    receiver.judge(0).await;
    cluster
        .deliveries("nothing waits", |now| now["waiting"] == 0)
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_event_delays_no_other_and_becomes_a_dead_letter() {
    let (cluster, receiver) = (
        Cluster::start_with(1, 1, &["--webhook-dead-after", "4s"]).await,
        Receiver::start().await,
    );
    let api = cluster.apis().remove(0);
    cluster.create_app_for(&receiver, "member_added").await;
    let webhook =
        json!({ "url": receiver.url, "types": ["user.online"], "headers": { "X-Token": "hush" } });
    let id = cluster
        .http
        .post(&api, "/v1/webhooks?app=1", webhook)
        .await
        .body["id"]
        .as_str()
        .unwrap()
        .to_owned();
    let mut members = Vec::new();
    for (channel, number) in [("presence-a", REFUSED), ("presence-a", REFUSED + 1)]
        .into_iter()
        .chain((0..10).map(|n| ("presence-b", n)))
    {
        receiver
            .ledger
            .lock()
            .unwrap()
            .hand_over(&number.to_string(), number);
        members.push(cluster.member(&receiver, channel, number).await);
    }
    let deliveries = cluster
        .deliveries("a dead letter", |now| now["webhooks"][0]["dead"] == 1)
        .await;
    let letter = &deliveries["webhooks"][0]["letters"][0];
    assert_eq!(
        (&letter["event"]["user_id"], &letter["error"]),
        (&json!("1000"), &json!("answered 404 Not Found"))
    );
    let path = format!("/v1/webhooks/{id}?app=1");
    eventually("the other kind has one", async || {
        (cluster.http.get(&api, &path).await.body["dead"] == 1).then_some(())
    })
    .await;
    receiver.judge(2).await;
    let node = &cluster.nodes[&1];
    let dropped = r#"switchboard_app_webhook_events_total{app="1",result="dropped"} 1"#;
    eventually("it is counted", async || {
        cluster
            .http
            .text(&node.api(), "/metrics")
            .await
            .contains(dropped)
            .then_some(())
    })
    .await;
    assert!(
        node.log()
            .contains("events for a webhook of an app are dropped"),
        "{}",
        node.log()
    );

    let body = json!({});
    let path = APP.signed_path("users/3/terminate_connections", &body);
    assert_eq!(
        cluster.http.post(&node.api(), &path, body).await.status,
        200
    );
    assert!(
        node.log().contains("user.disconnect"),
        "the audit log lacks the termination: {}",
        node.log()
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_repeats_client_events_in_order_and_says_what_it_loses_at_its_end() {
    let (mut cluster, receiver) = (Cluster::start(1, 1).await, Receiver::start().await);
    receiver.is_down.store(true, Ordering::Relaxed);
    cluster.create_app_for(&receiver, "client_event").await;
    let whisper = async |cluster: &Cluster, channel: &str, number: u64| {
        let mut socket = cluster.member(&receiver, channel, number).await;
        socket.whisper(channel, "client-e", json!(1)).await;
        socket.send("pusher:ping", json!({})).await;
        socket.event().await;
    };
    whisper(&cluster, "presence-a", REFUSED).await;
    for number in 0..5 {
        whisper(&cluster, "presence-b", number).await;
    }
    receiver.is_down.store(false, Ordering::Relaxed);
    receiver.judge(1).await;
    let gateway = cluster.gateways.get_mut("gw-1").unwrap();
    gateway.terminate();
    assert_eq!(gateway.ended().await, 0);
    assert!(
        gateway
            .log()
            .contains("events for a webhook of an app are dropped"),
        "{}",
        gateway.log()
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn events_of_an_app_arrive_during_a_rolling_upgrade() {
    let Some(released) = released_program() else {
        return;
    };
    let (mut cluster, receiver) = (Cluster::found(3), Receiver::listen(true).await);
    cluster.program = released;
    cluster.start_all(&[], 1).await;
    let mut app = APP.definition();
    app["webhooks"] = json!([{ "url": receiver.url, "events": ["member_added"] }]);
    assert_eq!(
        cluster
            .http
            .post(&cluster.gateway("gw-1").api(), "/v1/apps", app)
            .await
            .status,
        201
    );
    let (mut members, mut numbers) = (Vec::new(), 0..);
    // Each program leads the other, with events that the leader before could not deliver.
    for (id, leaders) in [(1, &[1, 2][..]), (2, &[3, 1]), (3, &[3])] {
        replace(cluster.nodes.get_mut(&id).unwrap(), |launch| {
            launch.program = PROGRAM.into()
        })
        .await;
        cluster.wait_ready().await;
        for leader in leaders {
            receiver.is_down.store(true, Ordering::Relaxed);
            for number in numbers.by_ref().take(3) {
                members.push(cluster.member(&receiver, "presence-a", number).await);
            }
            cluster.transfer_leader(*leader).await;
            receiver.is_down.store(false, Ordering::Relaxed);
            receiver.judge(0).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_events_of_a_removed_app_do_not_go_out_as_those_of_the_next_one() {
    let cluster = Cluster::start(1, 1).await;
    let receiver = Receiver::start().await;
    let gateway = cluster.gateway("gw-1");
    let whisper_in_new_app = async |number: u64| {
        cluster.create_app_for(&receiver, "client_event").await;
        cluster.user(&gateway.api(), "nobody").await;
        let mut socket = cluster.member(&receiver, "presence-a", number).await;
        socket.whisper("presence-a", "client-e", json!(1)).await;
        socket.send("pusher:ping", json!({})).await;
        socket.event().await;
    };

    receiver.is_down.store(true, Ordering::Relaxed);
    whisper_in_new_app(1).await;
    let removed = cluster
        .http
        .send(
            "DELETE".parse().unwrap(),
            &gateway.api(),
            "/v1/apps/1",
            &[],
            None,
        )
        .await;
    assert_eq!(removed.unwrap().status, 204);
    whisper_in_new_app(2).await;
    receiver.is_down.store(false, Ordering::Relaxed);

    let is_dropped = async || {
        gateway
            .log()
            .contains("events for a webhook of an app are dropped")
            .then_some(())
    };
    eventually("the former event is dropped", is_dropped).await;
    receiver.judge(1).await;
    assert_eq!(receiver.ledger.lock().unwrap().missing(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_cluster_posts_no_event_of_an_app_before_the_command() {
    let (mut cluster, receiver) = (Cluster::start(1, 1).await, Receiver::start().await);
    cluster.create_app_for(&receiver, "client_event").await;
    let members = json!({ "url": receiver.url, "events": ["member_added", "client_event"] });
    let mut change = json!({ "webhooks": [members] });
    change["webhooks"][0]["headers"] = json!({ "X-Token": "hush" });
    request(
        &cluster.http,
        &cluster.node(1).api(),
        "PATCH /v1/apps/1",
        change,
    )
    .await;
    let backup = cluster.file("backup").display().to_string();
    assert_eq!(cluster.run(&["snapshot", "save", &backup]).await.0, 0);

    cluster.gateways.clear();
    restart_from(&mut cluster, &backup).await;
    cluster.start_gateway("gw-1").await;
    cluster.wait_ready().await;

    // The node would post the member, and the gateway the event of the client.
    let mut socket = cluster.member(&receiver, "presence-a", 1).await;
    socket.whisper("presence-a", "client-e", json!(1)).await;
    let_pass(scaled(Duration::from_secs(1)), "no request may come").await;
    assert_eq!(receiver.ledger.lock().unwrap().missing(), 1);

    assert_eq!(cluster.run(&["webhooks", "resume"]).await.0, 0);
    receiver.judge(0).await;
}
