//! A WebSocket client that returns gets its stored messages or a gap, whatever positions it lacks.

use serde_json::{Value, json};

use super::clients::{connect, position, push, start};
use crate::harness::{Cluster, Socket, eventually};

const SECRET: &str = "a secret of the tests that is long enough";

/// Subscribes `ann` as her service does.
async fn subscribe(cluster: &Cluster, topic: &str) {
    let body = json!({ "topics": [topic] });
    let answer = cluster
        .http
        .post(&cluster.node(1).api(), "/v1/users/ann/subscribe", body)
        .await;
    assert!(answer.body["connections"].as_u64() > Some(0), "{answer:?}");
}

async fn store(cluster: &Cluster, topic: &str, number: u64) -> String {
    position(
        &push(
            cluster,
            &format!("topics/{topic}"),
            json!({ "data": number }),
        )
        .await
        .1,
    )
}

/// Payloads and reasons of gaps up to the `synced` of a topic, or of the inbox.
async fn catch_up(socket: &mut Socket, topic: Option<&str>) -> Value {
    let mut got = Vec::new();
    loop {
        let frame = socket.next().await.unwrap();
        match frame["type"].as_str().unwrap() {
            "ok" => {}
            _ if frame["topic"].as_str() != topic => panic!("{frame}"),
            "synced" => return got.into(),
            "gap" => got.push(frame["reason"].clone()),
            _ => got.push(frame["data"].clone()),
        }
    }
}

async fn leave(cluster: &Cluster, socket: Socket) {
    drop(socket);
    let is_offline = async || cluster.user(&cluster.node(1).api(), "ann").await["online"] == false;
    eventually("ann is offline", async || is_offline().await.then_some(())).await;
}

fn resume(welcome: &Value) -> String {
    format!("resume={}&seq=0", welcome["resume"].as_str().unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_position_waits_for_the_subscription_of_its_topic() {
    let cluster = start(100, &[]).await;
    let mut query = String::from("user=ann");
    for topic in ["room:1", "room:2", "room:3"] {
        query += &format!("&since={}:{topic}", store(&cluster, topic, 1).await);
        store(&cluster, topic, 2).await;
    }
    let (mut client, _) = connect(&cluster, "gw-1", &query).await;
    assert_eq!(catch_up(&mut client, None).await, json!([]));
    subscribe(&cluster, "room:1").await;
    assert_eq!(catch_up(&mut client, Some("room:1")).await, json!([2]));
    client
        .send(json!({ "type": "subscribe", "topics": ["room:2"] }))
        .await;
    assert_eq!(catch_up(&mut client, Some("room:2")).await, json!([2]));
    for topic in ["room:2", "room:3"] {
        client
            .send(json!({ "type": "unsubscribe", "topics": [topic] }))
            .await;
        client
            .send(json!({ "type": "subscribe", "topics": [topic] }))
            .await;
        assert_eq!(
            catch_up(&mut client, Some(topic)).await,
            json!([]),
            "leaving drops the position"
        );
    }
}

/// The old gateway still knows the client, but has ended its subscriptions.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_topic_that_the_old_gateway_has_let_go_begins_with_a_gap() {
    let (cluster, query) = (start(100, &[]).await, "user=ann&recover=true&topics=room:1");
    let (socket, welcome) = connect(&cluster, "gw-1", query).await;
    socket.close_with(1000).await;
    let api = cluster.node(1).api();
    let has_no_topic =
        async || cluster.http.get(&api, "/v1/topics").await.body["topics"] == json!([]);
    eventually("the subscription has ended", async || {
        has_no_topic().await.then_some(())
    })
    .await;
    store(&cluster, "room:1", 1).await;
    let (mut client, _) = connect(&cluster, "gw-2", &format!("{query}&{}", resume(&welcome))).await;
    let first = loop {
        let frame = client.next().await.unwrap();
        if frame["topic"] == "room:1" {
            break frame;
        }
    };
    assert_eq!(
        json!([first["type"], first["reason"]]),
        json!(["gap", "no_position"]),
        "{first}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_failed_resume_each_stream_without_a_position_begins_with_a_gap() {
    let mut cluster = start(100, &["--client-token-hmac-secret-key", SECRET]).await;
    let mint = [
        "token",
        "mint",
        "--secret",
        SECRET,
        "--user",
        "ann",
        "--topic",
        "room:0",
        "--subscribe",
        "room:*",
    ];
    let query = format!(
        "token={}&recover=true",
        cluster.verb(&mint).await.out.trim()
    );
    let (_, welcome) = connect(&cluster, "gw-1", &query).await;
    cluster.gateways.get_mut("gw-1").unwrap().kill();
    let (mut client, welcome) =
        connect(&cluster, "gw-2", &format!("{query}&{}", resume(&welcome))).await;
    assert_eq!(welcome["resumed"], false);
    let mut gaps = Vec::new();
    for _ in 0..4 {
        let frame = client.next().await.unwrap();
        gaps.extend((frame["type"] == "gap").then(|| frame["topic"].to_string()));
    }
    gaps.sort();
    assert_eq!(
        gaps,
        ["\"room:0\"", "null"],
        "the topic of the token, and the inbox"
    );
    subscribe(&cluster, "room:1").await;
    assert_eq!(
        catch_up(&mut client, Some("room:1")).await,
        json!(["no_position"])
    );
    for (number, (mut frame, expected)) in (2..).zip([
        (json!({}), json!(["no_position"])),
        (json!({ "since": null }), json!(["no_position"])),
        (json!({ "returning": false }), json!([])),
        (json!({ "last": 1 }), json!([1])),
        (
            json!({ "last": 1, "returning": true }),
            json!(["no_position", 1]),
        ),
    ]) {
        let topic = format!("room:{number}");
        store(&cluster, &topic, 1).await;
        (frame["type"], frame["topics"]) = (json!("subscribe"), json!([topic]));
        client.send(frame.clone()).await;
        assert_eq!(
            catch_up(&mut client, Some(&topic)).await,
            expected,
            "{frame}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_without_a_token_can_say_that_it_returns() {
    let cluster = start(100, &[]).await;
    let (mut client, _) = connect(&cluster, "gw-1", "user=ann&recover=true&returning=true").await;
    assert_eq!(catch_up(&mut client, None).await, json!(["no_position"]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_topic_that_a_service_has_subscribed_in_the_absence_of_the_client_begins_with_a_gap() {
    let cluster = start(100, &[]).await;
    let (mut client, welcome) = connect(&cluster, "gw-1", "user=ann&recover=true").await;
    let since = position(&client.frame("synced").await);
    leave(&cluster, client).await;
    let body = json!({ "topics": ["room:1"] });
    assert_eq!(
        cluster
            .http
            .post(&cluster.node(1).api(), "/v1/users/ann/subscribe", body)
            .await
            .status,
        200
    );
    store(&cluster, "room:1", 1).await;
    let (mut client, _) = connect(
        &cluster,
        "gw-2",
        &format!("user=ann&inbox_since={since}&{}", resume(&welcome)),
    )
    .await;
    let first = loop {
        let frame = client.next().await.unwrap();
        if frame["topic"] == "room:1" {
            break frame;
        }
    };
    assert_eq!(first["reason"], "no_position", "{first}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_resumed_topic_that_is_followed_again_without_a_position_begins_with_a_gap() {
    let (cluster, follow) = (
        start(100, &[]).await,
        json!({ "type": "subscribe", "topics": ["room:1"], "since": null }),
    );
    let (mut client, welcome) = connect(&cluster, "gw-1", "user=ann").await;
    client.send(follow.clone()).await;
    assert_eq!(catch_up(&mut client, Some("room:1")).await, json!([]));
    leave(&cluster, client).await;
    store(&cluster, "room:1", 1).await;
    let (mut client, welcome) =
        connect(&cluster, "gw-2", &format!("user=ann&{}", resume(&welcome))).await;
    assert_eq!(welcome["resumed"], true);
    client.send(follow).await;
    assert_eq!(
        catch_up(&mut client, Some("room:1")).await,
        json!(["no_position"])
    );
}
