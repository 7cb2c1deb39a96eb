//! Messages reach their clients, or somebody is told.

mod custom_gateways;
mod independent;
mod paused_links;
mod replay;
mod replies;
mod rights;
mod unseen_ends;

use serde_json::{Value, json};
use switchboard_client::{Client, Push, To};

use crate::harness::{Cluster, Socket, eventually};

/// Connects a client. Returns it with its `welcome`.
async fn connect(cluster: &Cluster, gateway: &str, query: &str) -> (Socket, Value) {
    let mut socket = Socket::open(cluster.gateway(gateway), &format!("/ws?{query}")).await;
    let welcome = socket.welcome().await;
    (socket, welcome)
}

/// Connects the client of this `welcome` again, without a push so far.
async fn resume(cluster: &Cluster, gateway: &str, query: &str, welcome: &Value) -> (Socket, Value) {
    connect(
        cluster,
        gateway,
        &format!("{query}&resume={}", welcome["resume"].as_str().unwrap()),
    )
    .await
}

/// Cuts the connection of a client, and waits until the directory has removed it.
async fn cut(cluster: &Cluster, socket: Socket, welcome: &Value) {
    drop(socket);
    let path = format!(
        "/v1/connections/{}",
        welcome["connection"].as_str().unwrap()
    );
    let is_gone = async || {
        (cluster.http.get(&cluster.node(1).api(), &path).await.status == 404).then_some(())
    };
    eventually("the connection is removed", is_gone).await;
}

/// Posts to the node. Returns status and body.
async fn post(cluster: &Cluster, path: &str, body: Value) -> (u16, Value) {
    let answer = cluster.http.post(&cluster.node(1).api(), path, body).await;
    (answer.status, answer.body)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_majority_an_answer_says_that_its_view_was_old() {
    let mut cluster = Cluster::start(1, 1).await;
    let (_alice, api) = (
        connect(&cluster, "gw-1", "user=alice&topics=room").await,
        cluster.gateway("gw-1").api(),
    );
    let http = cluster.http.clone();
    let is_stale = async |path: &str, body: Value| {
        let answer = http.post(&api, path, body).await;
        assert_eq!(answer.status, 200, "{path}: {}", answer.body);
        answer.body["stale"] == true
    };
    let expect = async |stale| {
        (is_stale("/v1/users/alice/push", json!({ "data": 1 })).await == stale).then_some(())
    };
    eventually("the view is young", async || expect(false).await).await;
    let (sdk, push) = (Client::new(&api).unwrap(), Push::json(&1).unwrap());
    let is_stale_in_sdk = async || {
        sdk.push_checked(To::User("alice"), &push)
            .await
            .unwrap()
            .is_stale
    };
    eventually("the SDK sees a young view", async || {
        (!is_stale_in_sdk().await).then_some(())
    })
    .await;
    cluster.nodes.get_mut(&1).unwrap().kill();
    eventually("the view is old", async || expect(true).await).await;
    assert!(
        is_stale_in_sdk().await
            && sdk
                .push_to_users_checked(&["alice"], &push)
                .await
                .unwrap()
                .is_stale
    );
    assert!(is_stale("/v1/topics/room/push", json!({ "data": 1 })).await);
    assert!(is_stale("/v1/users:push", json!({ "users": ["alice"], "data": 1 })).await);
    assert!(
        is_stale(
            "/v1/push:batch",
            json!({ "items": [{ "user": "alice", "data": 1 }] })
        )
        .await
    );
    assert!(
        !is_stale(
            "/v1/users/alice/push?consistency=cached",
            json!({ "data": 1 })
        )
        .await
    );
    assert!(cluster.metric(&api, "switchboard_push_stale_total").await >= 4.0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_can_ask_for_a_shorter_heartbeat() {
    let cluster = Cluster::start(1, 1).await;
    for (asked, interval) in [
        ("1", 1000),
        ("2500", 2500),
        ("9999999", 600_000),
        ("soon", 600_000),
        ("", 600_000),
    ] {
        let (_, welcome) = connect(&cluster, "gw-1", &format!("user=a&heartbeat_ms={asked}")).await;
        assert_eq!(welcome["heartbeat_ms"], interval, "{asked}");
    }
    let mut socket = Socket::open(cluster.gateway("gw-1"), "/ws").await;
    socket.frame("hello").await;
    socket
        .send(json!({ "type": "connect", "user": "a", "heartbeat_ms": 1000 }))
        .await;
    assert_eq!(socket.welcome().await["heartbeat_ms"], 1000);
    let mut ping = [0; 17];
    crate::harness::in_time(
        "a ping",
        tokio::io::AsyncReadExt::read_exact(socket.raw(), &mut ping),
    )
    .await
    .unwrap();
    assert!(ping.ends_with(br#"{"type":"ping"}"#), "{ping:?}");
}
