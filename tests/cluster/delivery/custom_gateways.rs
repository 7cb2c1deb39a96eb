//! Answers about the clients of custom gateways, and what such a gateway learns of a stall.

use std::sync::{Arc, Mutex};

use axum::{Json, Router};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::{connect, post};
use crate::harness::{Cluster, eventually};

/// Custom gateway with the user `carl` in the topic `room`. It answers `written` to everything.
struct CustomGateway {
    connection: Value,
    requests: Arc<Mutex<Vec<Value>>>,
    is_running: watch::Sender<bool>,
    _server: JoinSet<()>,
}

impl CustomGateway {
    async fn start(cluster: &Cluster) -> Self {
        let (requests, is_running) = (
            Arc::<Mutex<Vec<Value>>>::default(),
            watch::Sender::new(true),
        );
        let (noted, running) = (Arc::clone(&requests), is_running.subscribe());
        let routes = Router::new().fallback(async move |Json(body): Json<Value>| {
            running
                .clone()
                .wait_for(|is_running| *is_running)
                .await
                .map(drop)
                .unwrap();
            noted.lock().unwrap().push(body.clone());
            let acked = u64::from(body["data"] == "acked");
            let result = |id: &Value| json!({ "connection": id, "status": "written" });
            let results: Vec<_> = body["connections"]
                .as_array()
                .into_iter()
                .flatten()
                .map(result)
                .collect();
            Json(json!({ "results": results, "delivered": 1, "acked": acked }))
        });
        let (listener, mut server) = (
            TcpListener::bind("127.0.0.1:0").await.unwrap(),
            JoinSet::new(),
        );
        let url = format!("http://{}/", listener.local_addr().unwrap());
        server.spawn(async move { axum::serve(listener, routes).await.unwrap() });
        let session = json!({ "gateway": "custom", "lease_ms": 60_000, "deliver_url": url });
        let api = cluster.node(1).api();
        let session = cluster.http.open_session(&api, session).await;
        let ops = json!([{ "op": "register", "serial": 1, "user": "carl" }, { "op": "join", "topics": ["room"] }]);
        let connection = session.apply(&api, ops).await["results"][0]["connection"].take();
        Self {
            connection,
            requests,
            is_running,
            _server: server,
        }
    }

    /// Names in one field of all notices so far.
    fn missed(&self, field: &str) -> Vec<Value> {
        let requests = self.requests.lock().unwrap();
        requests
            .iter()
            .filter_map(|request| request["missed"][field].as_array())
            .flatten()
            .cloned()
            .collect()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_written_message_is_no_acknowledged_one_and_a_subscription_is_refused_for_good() {
    let cluster = Cluster::start(1, 0).await;
    let gateway = CustomGateway::start(&cluster).await;
    for (target, ack, data, outcome) in [
        ("users/carl", "written", "", "delivered"),
        ("users/carl", "client", "", "failed"),
        ("topics/room", "written", "", "delivered"),
        ("topics/room", "client", "", "failed"),
        ("topics/room", "client", "acked", "delivered"),
    ] {
        let body = json!({ "data": data, "ack": ack, "timeout_ms": 30_000 });
        let (_, answer) = post(&cluster, &format!("/v1/{target}/push"), body).await;
        assert_eq!(answer["outcome"], outcome, "{target} with {ack}: {answer}");
        let request = gateway.requests.lock().unwrap().pop().unwrap();
        assert_eq!(
            request["ack"] == "client" && request["timeout_ms"] == 29_900,
            ack == "client",
            "{request}"
        );
    }
    let (status, answer) = post(
        &cluster,
        "/v1/users/carl/subscribe",
        json!({ "topics": ["hall"] }),
    )
    .await;
    let refused = &answer["refused"][0];
    assert_eq!(
        (status, &refused["code"], &refused["temporary"]),
        (200, &json!("unsupported"), &json!(false)),
        "{answer}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stalled_gateway_is_waited_for_once_and_learns_what_it_missed() {
    let cluster = Cluster::start(1, 1).await;
    let gateway = CustomGateway::start(&cluster).await;
    let (mut alice, _) = connect(&cluster, "gw-1", "user=alice&topics=room").await;
    gateway.is_running.send_replace(false);
    // Waits of a minute each would outlast the patience of the test.
    for (n, timeout_ms) in [1000].into_iter().chain([60_000; 20]).enumerate() {
        let (_, answer) = post(
            &cluster,
            "/v1/topics/room/push",
            json!({ "data": n, "timeout_ms": timeout_ms }),
        )
        .await;
        assert!(
            answer["unanswered"]
                .as_array()
                .is_none_or(|all| all.contains(&json!("custom"))),
            "{answer}"
        );
        assert_eq!(alice.expect_push().await, n);
    }
    let (_, answer) = post(
        &cluster,
        "/v1/users/carl/push",
        json!({ "data": 1, "timeout_ms": 60_000 }),
    )
    .await;
    assert_eq!(answer["results"][0]["status"], "unreachable", "{answer}");
    gateway.is_running.send_replace(true);
    let is_told = || {
        gateway.missed("topics").contains(&json!("room"))
            && gateway.missed("connections").contains(&gateway.connection)
    };
    eventually("the gateway is told", async || is_told().then_some(())).await;
    // The stall lasts until the answer to that notice has arrived.
    let answer = eventually("the stall is over", async || {
        let (_, answer) = post(&cluster, "/v1/users/carl/push", json!({ "data": 2 })).await;
        (answer["results"][0]["status"] != "unreachable").then_some(answer)
    })
    .await;
    assert_eq!(answer["outcome"], "delivered", "{answer}");
    assert!(
        cluster
            .metric(
                &cluster.node(1).api(),
                "switchboard_custom_gateway_misses_total"
            )
            .await
            >= 22.0
    );
}
