//! Published messages beside other transports, protocols, apps and releases.

use serde_json::json;
use switchboard_test_kit::{PusherApp, PusherSocket, RELEASES, SocketEvent, released_program};

use super::{enter, message, mint, open, publish, start, start_gateway, token};
use crate::harness::{Events, GoimClient, eventually, goim_frame, in_time};
use crate::session_streams::process::Stream;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn event_streams_and_own_servers_learn_the_sender_and_goim_gets_nothing() {
    let mut cluster = start(&[]).await;
    cluster.start_gateway_with("gw-3", &["--listen-goim", &format!("{}:0", cluster.gateway_ip("gw-3"))]).await;
    cluster.wait_ready().await;
    let mut goim = GoimClient::tcp(cluster.gateway("gw-3")).await;
    goim.send(&goim_frame(7, 1, json!({ "mid": 1, "room_id": "room:7" }).to_string().as_bytes())).await;
    goim.next().await.unwrap();
    let mut process = Stream::start(&cluster, "gw-3", "chat").await;
    process.register(&["ann"], &["room:7"]).await;
    let query = format!("post=true&token={}", token(&cluster, "bob").await);
    let mut events = Events::open(cluster.gateway("gw-2"), &query).await;
    let of_events = events.frame("welcome").await["connection"].take();
    let mut alice = enter(&cluster, "gw-1", "alice").await;

    alice.send(message(1, true)).await;
    let (body, from) = (process.take().await, json!({ "user": "alice", "connection": alice.id }));
    assert_eq!((&body["from"], &body["volatile"]), (&from, &json!(true)), "{body}");
    assert_eq!(events.frame("push").await["from"], from);
    alice.frame("ok").await;

    let posted = json!({ "first": 1, "frames": [message(2, false)] });
    assert!(events.post_to(cluster.gateway("gw-2").address("clients"), posted).await.status < 300);
    assert_eq!(alice.frame("push").await["from"], json!({ "user": "bob", "connection": of_events }));
    process.take().await;

    let api = cluster.node(1).api();
    tokio::join!(cluster.http.post(&api, "/v1/topics/room:7/push", json!({ "data": "of a service" })), process.take());
    assert!(goim.next().await.unwrap().ends_with(b"of a service"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_stays_in_its_app_where_pusher_clients_get_a_client_event() {
    const APP: PusherApp = PusherApp { id: "shop", key: "key", secret: "secret" };
    let cluster = start(&[]).await;
    assert_eq!(cluster.http.post(&cluster.node(1).api(), "/v1/apps", APP.definition()).await.status, 201);
    let address = cluster.gateway("gw-2").address("clients");
    let mut pusher = eventually("the app is known", async || PusherSocket::connect(address, APP).await.ok()).await;
    pusher.subscribe("room", None).await.unwrap();
    let of_app = mint(&cluster, "alice", &["--topic=room", "--publish=*", "--claims", r#"{"app":"shop"}"#]).await;
    let (mut alice, mut tab) = (open(&cluster, "gw-2", &of_app).await, open(&cluster, "gw-2", &of_app).await);
    let mut outside = open(&cluster, "gw-2", &mint(&cluster, "bob", &["--topic=room"]).await).await;
    for (event, shown) in [("pusher:error", "client-pusher:error"), ("client-typing", "client-typing")] {
        alice.send(json!({ "type": "publish", "id": 1, "topic": "room", "event": event, "data": [1] })).await;
        alice.frame("ok").await;
        let SocketEvent::Frame(frame) = in_time("an event", pusher.event()).await else { panic!("closed") };
        assert_eq!(frame, json!({ "event": shown, "channel": "room", "data": [1], "user_id": "alice" }));
        let push = tab.frame("push").await;
        assert_eq!(json!([push["topic"], push["event"], push["from"]["user"]]), json!(["room", event, "alice"]));
    }
    cluster.http.post(&cluster.node(1).api(), "/v1/topics/room/push", json!({ "data": "first" })).await;
    assert_eq!(outside.expect_push().await, "first");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_released_gateway_gets_no_message_without_its_sender_and_shares_presence() {
    let Some(released) = released_program(RELEASES[2]) else { return };
    let mut cluster = start(&[]).await;
    cluster.program = released;
    start_gateway(&mut cluster, "gw-3", &[]).await;
    cluster.wait_ready().await;
    let (mut old, mut alice) = (enter(&cluster, "gw-3", "bob").await, enter(&cluster, "gw-1", "alice").await);
    assert_eq!(publish(&mut alice, "of a client", false).await["data"], json!({ "failed": 1 }));
    cluster.http.post(&cluster.node(1).api(), "/v1/topics/room:7/push", json!({ "data": "of a service" })).await;
    alice.send(json!({ "type": "status", "data": "away" })).await;
    let (of_old, of_alice) = (old.id.clone(), alice.id.clone());
    for (socket, other) in [(&mut old, of_alice), (&mut alice, of_old)] {
        assert_eq!(socket.expect_push().await, "of a service");
        socket.send(json!({ "type": "subscribe", "topics": ["room:7"], "presence": true })).await;
        while !socket.frame("presence").await.to_string().contains(&other) {}
    }
}
