//! Messages during a lasting loss of the majority: none waits for the directory.

use std::time::Duration;

use axum::http::Method;
use serde_json::{Value, json};
use switchboard_test_kit::http::Client;
use switchboard_test_kit::{PusherApp, PusherSocket, SocketEvent};

use crate::harness::{Cluster, eventually, in_time, patience, scaled};

const APP: PusherApp = PusherApp {
    id: "shop",
    key: "shop-key",
    secret: "shop-secret",
};
const CHANNEL: &str = "presence-room";

/// Messages of each kind. With a wait of 250 ms for each, they would take 50 s.
const MESSAGES: u32 = 200;
const WITHIN: Duration = Duration::from_secs(10);

/// Sends one message after the other, each when the one before has arrived.
async fn runs_at_its_rate(what: &str, mut send: impl AsyncFnMut(u32)) {
    let mut sent = 0;
    let all = async {
        while sent < MESSAGES {
            send(sent).await;
            sent += 1;
        }
    };
    let is_done = tokio::time::timeout(scaled(WITHIN), all).await.is_ok();
    assert!(is_done, "{what}: only {sent} of {MESSAGES} arrived");
}

async fn member(cluster: &Cluster, gateway: &str) -> PusherSocket {
    let joined = async {
        let mut socket = PusherSocket::connect(cluster.gateway(gateway).address("clients"), APP)
            .await
            .unwrap();
        socket.subscribe(CHANNEL, Some(gateway)).await.unwrap();
        socket
    };
    in_time("a subscription", joined).await
}

async fn next_data(socket: &mut PusherSocket, event: &str) -> Value {
    loop {
        match socket.event().await {
            SocketEvent::Frame(frame) if frame["event"] == event => return frame["data"].clone(),
            SocketEvent::Frame(_) => {}
            closed => panic!("{closed:?}"),
        }
    }
}

/// Kills the leader and a follower, and then `gw-3`, whose session nobody can end any more.
async fn lose_majority(cluster: &mut Cluster) {
    for api in cluster.apis() {
        // Every process knows all subscriptions.
        cluster.user(&api, "nobody").await;
    }
    let survivor = cluster.follower().await;
    cluster
        .nodes
        .iter_mut()
        .filter(|(id, _)| **id != survivor)
        .for_each(|(_, node)| node.kill());
    cluster.gateways.get_mut("gw-3").unwrap().kill();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn events_of_pusher_clients_and_services_keep_their_rate() {
    let mut cluster = Cluster::start(3, 3).await;
    let mut app = APP.definition();
    (app["client_events"], app["client_events_per_second"]) = (json!(true), json!(0));
    assert_eq!(
        cluster
            .http
            .post(&cluster.node(1).api(), "/v1/apps", app)
            .await
            .status,
        201
    );
    let (mut sender, mut receiver) = (
        member(&cluster, "gw-1").await,
        member(&cluster, "gw-2").await,
    );
    let _at_dead_gateway = member(&cluster, "gw-3").await;
    lose_majority(&mut cluster).await;

    runs_at_its_rate("client events", async |n| {
        sender
            .whisper(CHANNEL, "client-typing", json!({ "n": n }))
            .await;
        assert_eq!(next_data(&mut receiver, "client-typing").await["n"], n);
    })
    .await;
    let http = Client::default();
    for api in &cluster.apis()[..2] {
        runs_at_its_rate(&format!("events through {api}"), async |n| {
            let event = json!({ "name": "news", "channel": CHANNEL, "data": n.to_string() });
            let posted = APP
                .post(
                    &http,
                    api.trim_start_matches("http://"),
                    "events",
                    &event,
                    patience(),
                )
                .await;
            assert_eq!(posted.unwrap().status, 200);
            assert_eq!(next_data(&mut receiver, "news").await, n);
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pushes_keep_their_rate_and_unknown_users_are_unavailable_at_once() {
    let mut cluster = Cluster::start(3, 3).await;
    let mut client = cluster.connect("gw-2", "123").await;
    let _at_dead_gateway = cluster.connect("gw-3", "123").await;
    let subscribed = json!({ "topics": ["room"] });
    let subscribed = cluster
        .http
        .post(
            &cluster.node(1).api(),
            "/v1/users/123/subscribe",
            subscribed,
        )
        .await;
    assert_eq!(subscribed.body["connections"], 2, "{}", subscribed.body);
    lose_majority(&mut cluster).await;

    let (api, body) = (cluster.gateway("gw-1").api(), json!({ "data": 1 }));
    for path in [
        "/v1/users/123/push",
        "/v1/topics/room/push",
        "/goim/push/mids?operation=1000&mids=123",
    ] {
        runs_at_its_rate(path, async |_| {
            let pushed = cluster
                .http
                .send(Method::POST, &api, path, &[], Some(&body))
                .await
                .unwrap();
            assert_eq!(pushed.status, 200, "{}", pushed.body);
            client.frame("push").await;
        })
        .await;
    }
    runs_at_its_rate("pushes to an unknown user", async |_| {
        assert_eq!(
            cluster
                .http
                .post(&api, "/v1/users/nobody/push", body.clone())
                .await
                .status,
            503
        );
    })
    .await;

    for node in cluster.nodes.values_mut().filter(|node| !node.is_running()) {
        node.restart().await;
    }
    cluster.wait_ready().await;
    let offline = async || {
        cluster
            .http
            .try_post(&api, "/v1/users/nobody/push", &body)
            .await
            .filter(|it| it.status == 404)
    };
    eventually("an unknown user is offline again", offline).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_is_left_alone_reports_no_leases() {
    let mut cluster = Cluster::start(3, 1).await;
    let leader = cluster.leader().await;
    let (api, http) = (cluster.node(leader).api(), cluster.http.clone());
    let lease = async || {
        let listed = http.get(&api, "/v1/gateways?consistency=cached").await.body;
        listed["gateways"][0].get("lease_remaining_ms").cloned()
    };
    eventually("the leader reports the lease", async || {
        lease().await?.as_u64()
    })
    .await;
    cluster
        .nodes
        .iter_mut()
        .filter(|(id, _)| **id != leader)
        .for_each(|(_, node)| node.kill());
    eventually("the lease is unknown", async || {
        lease().await.filter(Value::is_null)
    })
    .await;
}
