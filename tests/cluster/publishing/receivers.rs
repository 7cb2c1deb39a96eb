//! Published messages beside other transports, protocols, apps and releases.

use serde_json::{Value, json};
use switchboard_test_kit::{PusherApp, PusherSocket, SocketEvent, released_program};

use super::{enter, message, mint, open, start, start_gateway, token};
use crate::harness::{Cluster, Events, GoimClient, eventually, goim_frame, in_time};
use crate::session_streams::process::Stream;

const APP: PusherApp = PusherApp {
    id: "shop",
    key: "key",
    secret: "secret",
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn event_streams_and_own_servers_learn_the_sender_and_goim_gets_nothing() {
    let mut cluster = start(&[]).await;
    cluster
        .start_gateway_with(
            "gw-3",
            &[
                "--listen-goim",
                &format!("{}:0", cluster.gateway_ip("gw-3")),
            ],
        )
        .await;
    cluster.wait_ready().await;
    let mut goim = GoimClient::tcp(cluster.gateway("gw-3")).await;
    goim.send(&goim_frame(
        7,
        1,
        json!({ "mid": 1, "room_id": "room:7" })
            .to_string()
            .as_bytes(),
    ))
    .await;
    goim.next().await.unwrap();
    let mut process = Stream::start(&cluster, "gw-3", "chat").await;
    process.register(&["ann"], &["room:7"]).await;
    let query = format!("post=true&token={}", token(&cluster, "bob").await);
    let mut events = Events::open(cluster.gateway("gw-2"), &query).await;
    let of_events = events.frame("welcome").await["connection"].take();
    let mut alice = enter(&cluster, "gw-1", "alice").await;

    alice.send(message(1, true)).await;
    let (body, from) = (
        process.take().await,
        json!({ "user": "alice", "connection": alice.id }),
    );
    assert_eq!(
        (&body["from"], &body["volatile"]),
        (&from, &json!(true)),
        "{body}"
    );
    assert_eq!(events.frame("push").await["from"], from);
    alice.frame("ok").await;

    let posted = json!({ "first": 1, "frames": [message(2, false)] });
    assert!(
        events
            .post_to(cluster.gateway("gw-2").address("clients"), posted)
            .await
            .status
            < 300
    );
    assert_eq!(
        alice.frame("push").await["from"],
        json!({ "user": "bob", "connection": of_events })
    );
    process.take().await;

    let api = cluster.node(1).api();
    tokio::join!(
        cluster.http.post(
            &api,
            "/v1/topics/room:7/push",
            json!({ "data": "of a service" })
        ),
        process.take()
    );
    assert!(goim.next().await.unwrap().ends_with(b"of a service"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_stays_in_its_app_where_pusher_clients_get_a_client_event() {
    let cluster = start(&[]).await;
    assert_eq!(
        cluster
            .http
            .post(&cluster.node(1).api(), "/v1/apps", APP.definition())
            .await
            .status,
        201
    );
    let address = cluster.gateway("gw-2").address("clients");
    let mut pusher = eventually("the app is known", async || {
        PusherSocket::connect(address, APP).await.ok()
    })
    .await;
    pusher.subscribe("private-room", None).await.unwrap();
    let of_app = mint(
        &cluster,
        "alice",
        &[
            "--topic=private-room",
            "--publish=*",
            "--claims",
            r#"{"app":"shop"}"#,
        ],
    )
    .await;
    let (mut alice, mut tab) = (
        open(&cluster, "gw-2", &of_app).await,
        open(&cluster, "gw-2", &of_app).await,
    );
    let mut outside = open(
        &cluster,
        "gw-2",
        &mint(&cluster, "bob", &["--topic=private-room"]).await,
    )
    .await;
    for (event, shown) in [
        ("pusher:error", "client-pusher:error"),
        ("client-typing", "client-typing"),
    ] {
        alice
            .send(
                json!({ "type": "publish", "id": 1, "topic": "private-room", "event": event, "data": [1] }),
            )
            .await;
        alice.frame("ok").await;
        let SocketEvent::Frame(frame) = in_time("an event", pusher.event()).await else {
            panic!("closed")
        };
        assert_eq!(
            frame,
            json!({ "event": shown, "channel": "private-room", "data": [1], "user_id": "alice" })
        );
        let push = tab.frame("push").await;
        assert_eq!(
            json!([push["topic"], push["event"], push["from"]["user"]]),
            json!(["private-room", event, "alice"])
        );
    }
    cluster
        .http
        .post(
            &cluster.node(1).api(),
            "/v1/topics/private-room/push",
            json!({ "data": "first" }),
        )
        .await;
    assert_eq!(outside.expect_push().await, "first");
}

/// Pusher client in the channel `private-room`.
async fn pusher_client(cluster: &Cluster, gateway: &str) -> PusherSocket {
    let address = cluster.gateway(gateway).address("clients");
    let mut client = eventually("the app is known", async || {
        PusherSocket::connect(address, APP).await.ok()
    })
    .await;
    client.subscribe("private-room", None).await.unwrap();
    client
}

async fn next_event(client: &mut PusherSocket) -> Value {
    let SocketEvent::Frame(frame) = in_time("an event", client.event()).await else {
        panic!("closed")
    };
    frame
}

/// Starts a cluster with an app that has client events. Returns it with the token of a subscriber.
async fn with_client_events() -> (Cluster, String) {
    let cluster = start(&[]).await;
    let mut app = APP.definition();
    app["client_events"] = json!(true);
    assert_eq!(
        cluster
            .http
            .post(&cluster.node(1).api(), "/v1/apps", app)
            .await
            .status,
        201
    );
    let flags = [
        "--topic=private-room",
        "--topic=presence-room",
        "--claims",
        r#"{"app":"shop"}"#,
    ];
    let token = mint(&cluster, "alice", &flags).await;
    (cluster, token)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_event_of_a_pusher_client_names_its_sender() {
    let (cluster, token) = with_client_events().await;
    let mut sender = pusher_client(&cluster, "gw-1").await;
    let mut other = pusher_client(&cluster, "gw-2").await;
    let mut alice = open(&cluster, "gw-2", &token).await;
    let mut whisper = async |sender: &mut PusherSocket, channel: &str| {
        sender.whisper(channel, "client-note", json!([1])).await;
        let from = alice.frame("push").await["from"].take();
        let path = format!(
            "/v1/connections/{}?app=shop",
            from["connection"].as_str().expect("a sender")
        );
        assert_eq!(
            cluster.http.get(&cluster.node(1).api(), &path).await.body["user"],
            from["user"]
        );
        from["user"].as_str().unwrap().to_owned()
    };
    let unchanged = json!({ "event": "client-note", "channel": "private-room", "data": [1] });

    assert!(
        whisper(&mut sender, "private-room")
            .await
            .starts_with("pusher:")
    );
    assert_eq!(next_event(&mut other).await, unchanged);
    sender.sign_in("ann").await.unwrap();
    assert_eq!(whisper(&mut sender, "private-room").await, "ann");
    assert_eq!(next_event(&mut other).await, unchanged);

    sender
        .subscribe("presence-room", Some("member-1"))
        .await
        .unwrap();
    other
        .subscribe("presence-room", Some("member-2"))
        .await
        .unwrap();
    assert_eq!(whisper(&mut sender, "presence-room").await, "member-1");
    assert_eq!(next_event(&mut other).await["user_id"], "member-1");

    let event = json!({ "name": "client-note", "channel": "private-room", "data": "1", "socket_id": "999999.1" });
    let api = format!("http://{}", cluster.gateway("gw-1").address("clients"));
    assert_eq!(
        cluster
            .http
            .post(&api, &APP.signed_path("events", &event), event)
            .await
            .status,
        200
    );
    assert_eq!(
        alice.frame("push").await.get("from"),
        None,
        "a service has sent it"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn events_of_pusher_clients_cross_releases_with_their_sender() {
    let Some(released) = released_program() else {
        return;
    };
    let (mut cluster, token) = with_client_events().await;
    let mut new = pusher_client(&cluster, "gw-1").await;
    let mut alice = open(&cluster, "gw-1", &token).await;
    cluster.program = released;
    start_gateway(&mut cluster, "gw-3", &[]).await;
    cluster.wait_ready().await;
    let mut old = pusher_client(&cluster, "gw-3").await;

    old.whisper("private-room", "client-note", json!([1])).await;
    let sender = alice.frame("push").await["from"]["user"].take();
    assert!(sender.as_str().unwrap().starts_with("pusher:"), "{sender}");
    assert_eq!(next_event(&mut new).await.get("user_id"), None);

    let mut at_old = open(&cluster, "gw-3", &token).await;
    new.whisper("private-room", "client-note", json!([2])).await;
    assert_eq!(next_event(&mut old).await["data"], json!([2]));
    assert!(at_old.frame("push").await["from"].is_object());
}
