//! Messages that clients publish to each other, and presence data of live connections.

mod presence;
mod presence_load;
mod receivers;

use serde_json::{Value, json};

use crate::harness::{Cluster, Socket, eventually};
use crate::logout::token_secret;

/// Starts a node and two gateways that verify tokens.
async fn start(flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::found(1);
    cluster.start_node(1).await;
    for gateway in ["gw-1", "gw-2"] {
        start_gateway(&mut cluster, gateway, flags).await;
    }
    cluster.wait_ready().await;
    cluster
}

async fn start_gateway(cluster: &mut Cluster, id: &str, flags: &[&str]) {
    let secret = token_secret(cluster);
    cluster
        .start_gateway_with(
            id,
            &[&["--client-token-hmac-secret-file", &secret], flags].concat(),
        )
        .await;
}

async fn mint(cluster: &Cluster, user: &str, flags: &[&str]) -> String {
    let secret = cluster.file("secret").display().to_string();
    let minted = cluster
        .verb(
            &[
                &["token", "mint", "--secret-file", &secret, "--user", user],
                flags,
            ]
            .concat(),
        )
        .await;
    assert_eq!(minted.code, 0, "{minted:?}");
    minted.out.trim().to_owned()
}

/// Token of a user who has the topic `room:7`, and may publish to all rooms.
async fn token(cluster: &Cluster, user: &str) -> String {
    mint(
        cluster,
        user,
        &["--topic=room:7", "--publish=room:*", "--presence=room:*"],
    )
    .await
}

async fn open(cluster: &Cluster, gateway: &str, query: &str) -> Socket {
    let mut socket = Socket::open(cluster.gateway(gateway), &format!("/ws?token={query}")).await;
    socket.welcome().await;
    socket
}

async fn enter(cluster: &Cluster, gateway: &str, user: &str) -> Socket {
    open(cluster, gateway, &token(cluster, user).await).await
}

/// Query of a client that continues this connection after `seq`.
fn resuming(token: &str, earlier: &Value, seq: u64) -> String {
    format!(
        "{token}&resume={}&seq={seq}",
        earlier["resume"].as_str().unwrap()
    )
}

fn message(data: impl Into<Value>, is_volatile: bool) -> Value {
    json!({ "type": "publish", "id": 1, "topic": "room:7", "event": "cursor", "data": data.into(), "volatile": is_volatile })
}

async fn publish(socket: &mut Socket, data: impl Into<Value>, is_volatile: bool) -> Value {
    socket.send(message(data, is_volatile)).await;
    socket.frame("ok").await
}

async fn volatile_drops(cluster: &Cluster, gateway: &str) -> f64 {
    cluster
        .metric(
            &cluster.gateway(gateway).api(),
            "switchboard_gateway_volatile_drops_total",
        )
        .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_other_subscribers_get_the_messages_in_order_with_the_sender_of_the_token() {
    let cluster = start(&[]).await;
    let mut alice = enter(&cluster, "gw-1", "al\"ice").await;
    let mut others = [
        enter(&cluster, "gw-1", "al\"ice").await,
        enter(&cluster, "gw-2", "bob").await,
    ];
    for n in 0..90 {
        let mut frame = message(n, n % 3 == 1);
        (frame["id"], frame["from"]) = (json!(n), json!({ "user": "admin" }));
        alice.send(frame).await;
    }
    for n in 0..90 {
        assert_eq!(alice.frame("ok").await["re"], n, "the sender gets no copy");
    }
    for other in &mut others {
        let mut seq = 0;
        for n in 0..90 {
            let push = other.frame("push").await;
            seq += u64::from(n % 3 != 1);
            assert_eq!(
                push["from"],
                json!({ "user": "al\"ice", "connection": alice.id })
            );
            let shown = [
                &push["topic"],
                &push["event"],
                &push["data"],
                &push["seq"],
                &push["volatile"],
            ];
            assert_eq!(
                json!(shown),
                json!(["room:7", "cursor", n, seq, (n % 3 == 1).then_some(true)])
            );
        }
    }
    alice
        .send(json!({ "type": "publish", "id": "alone", "topic": "room:8" }))
        .await;
    assert_eq!(
        alice.frame("ok").await["re"],
        "alone",
        "neither a subscription nor a subscriber is needed"
    );
    cluster
        .http
        .post(
            &cluster.node(1).api(),
            "/v1/topics/room:7/push",
            json!({ "data": 1 }),
        )
        .await;
    assert_eq!(alice.frame("push").await.get("from"), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_without_the_right_or_past_a_limit_is_refused_and_the_connection_stays() {
    let mut cluster = start(&["--messages-burst", "2000"]).await;
    cluster.start_gateway("gw-3").await;
    cluster.wait_ready().await;
    let mut reader = open(
        &cluster,
        "gw-2",
        &mint(&cluster, "bob", &["--topic=room:7", "--subscribe=*"]).await,
    )
    .await;
    let mut tokenless = cluster.connect("gw-3", "eve").await;
    for socket in [&mut reader, &mut tokenless] {
        socket.send(message("no", false)).await;
        let error = socket.frame("error").await;
        assert!(
            error["code"] == "forbidden"
                && error["message"].as_str().unwrap().contains("`publish`"),
            "{error}"
        );
    }
    let mut alice = enter(&cluster, "gw-1", "alice").await;
    for (field, value, code, words) in [
        ("topic", json!("news"), "forbidden", "\"news\""),
        (
            "topic",
            json!(["room:7"]),
            "bad_request",
            "\"topic\" is a text",
        ),
        ("topic", json!(null), "bad_request", "no \"topic\""),
        (
            "topic",
            json!("room:\u{1f}x"),
            "bad_request",
            "control characters",
        ),
        ("event", json!("e".repeat(129)), "bad_request", "128 bytes"),
        ("volatile", json!("yes"), "bad_request", "true or false"),
        ("data", json!("x".repeat(16_383)), "too_large", "16384"),
    ] {
        let mut frame = message("no", false);
        frame[field] = value;
        alice.send(frame).await;
        let error = alice.frame("error").await;
        assert!(
            error["re"] == 1 && error["code"] == code,
            "{field}: {error}"
        );
        assert!(
            error["message"].as_str().unwrap().contains(words),
            "{field}: {error}"
        );
    }
    publish(&mut alice, "x".repeat(16_382), false).await;
    assert_eq!(
        reader.expect_push().await.as_str().unwrap().len(),
        16_382,
        "no refused message has arrived"
    );

    // Each message is either refused or delivered.
    for n in 0..1000 {
        alice.send(message(n, false)).await;
    }
    let mut codes = Vec::new();
    for _ in 0..1000 {
        codes.push(alice.next().await.unwrap()["code"].take());
    }
    assert!(codes.contains(&json!("rate_limited")));
    for _ in codes.iter().filter(|code| code.is_null()) {
        reader.frame("push").await;
    }

    // The rights of a newer token replace the old ones.
    for (socket, flags, answer) in [
        (
            &mut reader,
            &["--topic=room:7", "--publish=room:{user}"][..],
            "ok",
        ),
        (&mut alice, &["--topic=room:7"], "error"),
    ] {
        let user = socket.greeting["user"].as_str().unwrap().to_owned();
        socket
            .send(
                json!({ "type": "refresh", "id": 2, "token": mint(&cluster, &user, flags).await }),
            )
            .await;
        socket.frame("ok").await;
        socket
            .send(json!({ "type": "publish", "id": 3, "topic": format!("room:{user}") }))
            .await;
        assert_ne!(socket.frame(answer).await["code"], "rate_limited");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_resumes_gets_no_volatile_message_and_has_missed_nothing() {
    let cluster = start(&[]).await;
    let (mut alice, of_bob) = (
        enter(&cluster, "gw-1", "alice").await,
        token(&cluster, "bob").await,
    );
    let bob = open(&cluster, "gw-2", &of_bob).await;
    publish(&mut alice, "written", true).await;
    publish(&mut alice, "unread", false).await;
    let (earlier, api) = (bob.greeting.clone(), cluster.gateway("gw-2").api());
    drop(bob);
    eventually("bob is away", async || {
        (cluster
            .metric(&api, "switchboard_gateway_away_clients")
            .await
            == 1.0)
            .then_some(())
    })
    .await;
    publish(&mut alice, "dropped", true).await;
    publish(&mut alice, "kept", false).await;
    assert_eq!(volatile_drops(&cluster, "gw-2").await, 1.0);
    let mut bob = open(&cluster, "gw-1", &resuming(&of_bob, &earlier, 0)).await;
    assert_eq!(
        (&bob.greeting["resumed"], &bob.greeting["missed"]),
        (&json!(true), &json!(false))
    );
    publish(&mut alice, "live", true).await;
    for (seq, data) in [(1, "unread"), (2, "kept"), (2, "live")] {
        let push = bob.frame("push").await;
        assert_eq!(
            json!([push["seq"], push["data"], push["from"]["user"]]),
            json!([seq, data, "alice"])
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn volatile_messages_do_not_close_a_client_that_is_behind() {
    let cluster = start(&[]).await;
    let (mut bob, mut sent) = (enter(&cluster, "gw-2", "bob").await, 0);
    let sender = mint(&cluster, "alice", &["--publish=room:*"]).await;
    // Bob reads nothing until the buffers of his socket are full, and twice an outbox has followed.
    while volatile_drops(&cluster, "gw-2").await < 128.0 {
        assert!(sent < 5000, "nothing is dropped");
        let mut alice = open(&cluster, "gw-1", &sender).await;
        for _ in 0..100 {
            publish(&mut alice, "x".repeat(16_000), true).await;
        }
        alice.close().await;
        sent += 100;
    }
    publish(&mut open(&cluster, "gw-1", &sender).await, "last", false).await;
    let mut arrived = 0;
    while bob.expect_push().await != "last" {
        arrived += 1;
    }
    assert_eq!(
        f64::from(sent - arrived),
        volatile_drops(&cluster, "gw-2").await
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sender_learns_of_a_gateway_that_does_not_answer() {
    let cluster = start(&["--lease", "30s"]).await;
    let mut alice = enter(&cluster, "gw-1", "alice").await;
    let (mut near, _far) = (
        enter(&cluster, "gw-1", "carol").await,
        enter(&cluster, "gw-2", "bob").await,
    );
    assert_eq!(publish(&mut alice, 1, false).await.get("data"), None);
    cluster.gateway("gw-2").freeze();
    assert_eq!(
        publish(&mut alice, 2, false).await["data"],
        json!({ "failed": 1 })
    );
    cluster.gateway("gw-2").thaw();
    assert_eq!([near.expect_push().await, near.expect_push().await], [1, 2]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_does_not_wait_for_the_answer_to_an_earlier_one() {
    let cluster = start(&["--lease", "30s"]).await;
    let mut alice = enter(&cluster, "gw-1", "alice").await;
    let mut near = enter(&cluster, "gw-1", "carol").await;
    let mut far = enter(&cluster, "gw-2", "bob").await;
    publish(&mut alice, 0, false).await;
    near.expect_push().await;

    cluster.gateway("gw-2").freeze();
    for n in 1..=3 {
        alice.send(message(n, false)).await;
        assert_eq!(near.expect_push().await, n);
    }
    cluster.gateway("gw-2").thaw();

    // A wait for the first answer would have lasted until the link was given up.
    for n in 0..=3 {
        assert_eq!(far.expect_push().await, n);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_go_on_without_a_majority() {
    let mut cluster = start(&[]).await;
    let (mut alice, mut bob) = (
        enter(&cluster, "gw-1", "alice").await,
        enter(&cluster, "gw-2", "bob").await,
    );
    publish(&mut alice, "before", false).await;
    assert_eq!(bob.expect_push().await, "before");
    cluster.nodes.values_mut().for_each(|node| node.kill());
    for n in 0..60 {
        assert_eq!(publish(&mut alice, n, n % 2 == 1).await.get("data"), None);
        assert_eq!(bob.expect_push().await, n);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_is_told_to_wait_for_its_welcome() {
    let cluster = start(&["--lease", "30s"]).await;
    let token = token(&cluster, "alice").await;
    let mut alice = Socket::open(cluster.gateway("gw-1"), "/ws").await;
    alice.frame("hello").await;
    let requests = [
        message(1, false),
        json!({ "type": "status", "id": 1, "data": "away" }),
    ];
    cluster.node(1).freeze();
    for (connect, code) in [
        (None, "bad_request"),
        (
            Some(json!({ "type": "connect", "token": token })),
            "too_early",
        ),
    ] {
        for frame in connect.into_iter().chain(requests.clone()) {
            alice.send(frame).await;
        }
        for _ in &requests {
            assert_eq!(alice.frame("error").await["code"], code);
        }
    }
    cluster.node(1).thaw();
    alice.welcome().await;
    publish(&mut alice, 2, false).await;
}
