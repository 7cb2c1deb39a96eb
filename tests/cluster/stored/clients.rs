//! Clients get stored messages once and in order, or are told of the gap.

use std::ops::Range;

use axum::http::Method;
use futures_util::future::join_all;
use serde_json::{Value, json};

use crate::harness::{Cluster, Socket, eventually, in_time};

const SECRET: &str = "a secret of the tests that is long enough";

/// One node, which holds the store, and two gateways. Rules cover all users and `room:*`.
pub(super) async fn start(count: u32, flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::start(1, 0).await;
    for gateway in ["gw-1", "gw-2"] {
        cluster.start_gateway_with(gateway, flags).await;
    }
    cluster.wait_ready().await;
    let rule = json!({ "topics": ["room:*"], "users": ["*"], "count": count, "bytes": 16 << 20 });
    let put = cluster
        .http
        .send(
            Method::PUT,
            &cluster.node(1).api(),
            "/v1/message-rules/all",
            &[],
            Some(&rule),
        )
        .await;
    assert!(put.as_ref().is_ok_and(|put| put.status < 300), "{put:?}");
    for api in cluster.apis() {
        let is_usable = async || {
            cluster
                .http
                .get(&api, "/v1/topics/room:0/messages")
                .await
                .status
                == 200
        };
        eventually("the store answers", async || {
            is_usable().await.then_some(())
        })
        .await;
    }
    cluster
}

/// Pushes through the node, and returns status and answer.
pub(super) async fn push(cluster: &Cluster, to: &str, body: Value) -> (u16, Value) {
    let answer = cluster
        .http
        .post(&cluster.node(1).api(), &format!("/v1/{to}/push"), body)
        .await;
    (answer.status, answer.body)
}

/// Stores these numbers in `room:1`, each with a text, and returns their positions.
async fn fill(cluster: &Cluster, numbers: Range<u64>, text: &str) -> Vec<String> {
    let items: Vec<_> = numbers
        .map(|n| json!({ "topic": "room:1", "data": [n, text] }))
        .collect();
    let mut positions = Vec::new();
    for items in items.chunks(100) {
        let answer = cluster
            .http
            .post(
                &cluster.node(1).api(),
                "/v1/push:batch",
                json!({ "items": items }),
            )
            .await;
        positions.extend(
            answer.body["results"]
                .as_array()
                .unwrap()
                .iter()
                .map(position),
        );
    }
    positions
}

pub(super) fn position(of: &Value) -> String {
    of["position"]
        .as_str()
        .unwrap_or_else(|| panic!("no position: {of}"))
        .to_owned()
}

pub(super) async fn connect(cluster: &Cluster, gateway: &str, query: &str) -> (Socket, Value) {
    let mut socket = Socket::open(cluster.gateway(gateway), &format!("/ws?{query}")).await;
    let welcome = socket.welcome().await;
    (socket, welcome)
}

/// Connects a client that follows `room:1` alone, from the start that `fields` name.
async fn follow(cluster: &Cluster, gateway: &str, user: &str, mut fields: Value) -> Socket {
    let (mut socket, _) = connect(cluster, gateway, &format!("user={user}")).await;
    (fields["type"], fields["id"], fields["topics"]) =
        (json!("subscribe"), json!(1), json!(["room:1"]));
    socket.send(fields).await;
    socket.frame("ok").await;
    socket
}

async fn expect_numbers(socket: &mut Socket, numbers: Range<u64>) {
    for number in numbers {
        assert_eq!(socket.expect_push().await[0], number);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_device_catches_up_with_its_inbox_after_its_gateway_was_killed() {
    let mut cluster = start(100, &[]).await;
    let mut devices = Vec::new();
    for device in ["phone", "web"] {
        let (mut socket, _) = connect(
            &cluster,
            "gw-1",
            &format!("user=alice&device={device}&recover=true"),
        )
        .await;
        let synced = socket.frame("synced").await;
        assert_eq!(
            (&synced["recovered"], &synced["topic"]),
            (&json!(false), &Value::Null)
        );
        devices.push((socket, position(&synced)));
    }
    let (status, first) = push(&cluster, "users/alice", json!({ "data": 1, "store": true })).await;
    assert_eq!(
        (status, &first["offline"], &first["delivered"]),
        (200, &json!(false), &json!(2)),
        "{first}"
    );
    let seen = devices[0].0.frame("push").await;
    assert_eq!(
        (&seen["id"], position(&seen)),
        (&first["id"], position(&first))
    );
    cluster.gateways.get_mut("gw-1").unwrap().kill();
    let is_offline =
        async || cluster.user(&cluster.node(1).api(), "alice").await["online"] == false;
    eventually("alice is offline", async || {
        is_offline().await.then_some(())
    })
    .await;
    let (status, second) = push(&cluster, "users/alice", json!({ "data": 2, "store": true })).await;
    assert_eq!(
        (status, &second["offline"], &second["outcome"]),
        (202, &json!(true), &json!("accepted")),
        "{second}"
    );
    let (_, last) = push(
        &cluster,
        "users/alice",
        json!({ "data": 3, "store": true, "devices": ["web"] }),
    )
    .await;
    for (device, since, wanted) in [
        ("phone", position(&seen), &[2][..]),
        ("web", devices[1].1.clone(), &[1, 2, 3]),
    ] {
        let query = format!("user=alice&device={device}&inbox_since={since}");
        let (mut socket, _) = connect(&cluster, "gw-2", &query).await;
        for (seq, data) in (1..).zip(wanted) {
            let push = socket.frame("push").await;
            assert_eq!((&push["seq"], &push["data"]), (&json!(seq), &json!(data)));
        }
        let synced = socket.frame("synced").await;
        assert_eq!(
            (&synced["recovered"], position(&synced)),
            (&json!(true), position(&last))
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn racing_senders_reach_all_clients_in_one_order() {
    let cluster = start(1000, &[]).await;
    let mut clients = Vec::new();
    for gateway in ["gw-1", "gw-2"] {
        clients.push(follow(&cluster, gateway, gateway, json!({ "last": 0 })).await);
        clients.last_mut().unwrap().frame("synced").await;
    }
    let send = async |api: String| {
        let mut positions = Vec::new();
        for _ in 0..40 {
            positions.push(position(
                &cluster
                    .http
                    .post(&api, "/v1/topics/room:1/push", json!({ "data": 1 }))
                    .await
                    .body,
            ));
        }
        positions
    };
    let mut stored = join_all(
        cluster
            .apis()
            .into_iter()
            .flat_map(|api| [send(api.clone()), send(api)]),
    )
    .await
    .concat();
    // The offsets of one stream have equally many digits.
    stored.sort();
    for client in &mut clients {
        for wanted in &stored {
            assert_eq!(position(&client.frame("push").await), *wanted);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_start_that_the_store_cannot_serve_is_told_before_the_messages() {
    let cluster = start(5, &[]).await;
    let positions = fill(&cluster, 0..9, "").await;
    for (start, gap, numbers) in [
        (json!({ "since": positions[3] }), None, 4..9),
        (
            json!({ "since": { "room:1": positions[8] }, "last": 3 }),
            None,
            9..9,
        ),
        (json!({ "last": 2 }), None, 7..9),
        (json!({ "last": 99 }), None, 4..9),
        (json!({ "since": positions[2] }), Some("lost"), 4..9),
        (
            json!({ "since": format!("{}-00000000", positions[6].split('-').next().unwrap()) }),
            Some("lost"),
            7..9,
        ),
        (
            json!({ "since": "yesterday" }),
            Some("invalid_position"),
            9..9,
        ),
    ] {
        let mut client = follow(&cluster, "gw-1", "alice", start.clone()).await;
        if let Some(reason) = gap {
            let gap = client.frame("gap").await;
            assert_eq!(
                (&gap["reason"], &gap["topic"]),
                (&json!(reason), &json!("room:1")),
                "{start}"
            );
        }
        expect_numbers(&mut client, numbers).await;
        let synced = client.frame("synced").await;
        assert_eq!(
            (&synced["recovered"], position(&synced)),
            (&json!(gap.is_none()), positions[8].clone()),
            "{start}"
        );
        client
            .send(json!({ "type": "subscribe", "topics": ["hall"], "last": 1 }))
            .await;
        assert_eq!(
            client.frame("gap").await,
            json!({ "type": "gap", "topic": "hall", "reason": "not_stored" })
        );
        assert_eq!(
            client.frame("synced").await,
            json!({ "type": "synced", "topic": "hall", "recovered": false })
        );
    }
    for nothing in [json!(null), json!(""), json!({ "room:2": positions[0] })] {
        let synced = follow(&cluster, "gw-2", "bob", json!({ "since": nothing }))
            .await
            .frame("synced")
            .await;
        assert_eq!(
            (&synced["recovered"], position(&synced)),
            (&json!(false), positions[8].clone()),
            "{nothing}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn returning_clients_share_reads_and_get_more_than_an_outbox_holds() {
    let cluster = start(2000, &[]).await;
    let positions = fill(&cluster, 0..1200, &"x".repeat(1000)).await;
    let reads = async || {
        let name = "switchboard_gateway_stream_reads_total";
        let text = cluster
            .http
            .text(&cluster.gateway("gw-1").api(), "/metrics")
            .await;
        let line = text
            .lines()
            .find(|line| line.starts_with(name) && line.contains("\"page\""))
            .unwrap()
            .to_owned();
        line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()
    };
    let catch_up = async |first: u64| {
        let since = json!({ "since": positions[first as usize - 1] });
        let mut client = follow(&cluster, "gw-1", &format!("user-{first}"), since).await;
        expect_numbers(&mut client, first..1200).await;
        assert_eq!(client.frame("synced").await["recovered"], true);
    };
    join_all((1140..1200).map(&catch_up)).await;
    assert!(
        reads().await <= 30,
        "{} reads for 60 clients",
        reads().await
    );
    catch_up(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_last_message_that_was_never_routed_comes_with_the_heartbeat() {
    let cluster = start(100, &["--lease", "60s"]).await;
    let (mut client, _) = connect(
        &cluster,
        "gw-1",
        "user=alice&recover=true&heartbeat_ms=1000",
    )
    .await;
    client.frame("synced").await;

    // The gateway reads the head once more after the welcome, which could find the message, too.
    in_time("a ping", client.raw().peek(&mut [0]))
        .await
        .unwrap();

    // The node has no link to the gateway yet, and a frozen gateway does not complete one.
    cluster.gateway("gw-1").freeze();
    let (status, answer) = push(&cluster, "users/alice", json!({ "data": 1, "store": true })).await;
    cluster.gateway("gw-1").thaw();
    assert_eq!((status, &answer["delivered"]), (202, &json!(0)), "{answer}");
    assert_ne!(answer["offline"], true);

    // Each ping would begin the time limit of `frame` anew.
    let frame = in_time("the message", client.frame("push")).await;
    assert_eq!(position(&frame), position(&answer));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_resume_repeats_no_stored_message_and_misses_none() {
    let cluster = start(100, &[]).await;
    let (mut client, mut welcome) = connect(&cluster, "gw-1", "user=alice&recover=true").await;
    let (mut since, mut seq) = (position(&client.frame("synced").await), 0);
    for (round, gateway) in ["gw-2", "gw-1", "gw-1", "gw-2"].into_iter().enumerate() {
        // The first message is in the replay buffer, and the second only in the store.
        push(
            &cluster,
            "users/alice",
            json!({ "data": [0, round], "store": true }),
        )
        .await;
        drop(client);
        let is_offline =
            async || cluster.user(&cluster.node(1).api(), "alice").await["online"] == false;
        eventually("alice is offline", async || {
            is_offline().await.then_some(())
        })
        .await;
        let body = json!({ "data": [1, round], "store": true, "ttl_ms": round % 2 * 30_000 });
        assert_eq!(push(&cluster, "users/alice", body).await.1["offline"], true);
        let query = format!(
            "user=alice&inbox_since={since}&seq={seq}&resume={}",
            welcome["resume"].as_str().unwrap()
        );
        (client, welcome) = connect(&cluster, gateway, &query).await;
        assert_eq!(
            (&welcome["resumed"], &welcome["missed"]),
            (&json!(true), &json!(false)),
            "round {round}"
        );
        expect_numbers(&mut client, 0..2).await;
        (since, seq) = (position(&client.frame("synced").await), seq + 2);
    }
    let query = format!(
        "user=alice&recover=true&seq={seq}&resume={}",
        welcome["resume"].as_str().unwrap()
    );
    drop(client);
    let (mut without_position, _) = connect(&cluster, "gw-1", &query).await;
    assert_eq!(without_position.frame("gap").await["reason"], "no_position");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stored_messages_need_the_right_to_their_topic() {
    let cluster = start(100, &["--client-token-hmac-secret-key", SECRET]).await;
    let positions = fill(&cluster, 0..3, "").await;
    let token = cluster
        .verb(&["token", "mint", "--secret", SECRET, "--user", "alice"])
        .await
        .out;
    let query = format!(
        "token={}&topics=room:1&since={}:room:1&last=9",
        token.trim(),
        positions[0]
    );
    let (mut client, _) = connect(&cluster, "gw-1", &query).await;
    assert_eq!(client.frame("error").await["code"], "forbidden");
    assert_eq!(client.frame("synced").await["topic"], Value::Null);
    client
        .send(json!({ "type": "subscribe", "topics": ["room:1"], "last": 9 }))
        .await;
    assert_eq!(client.frame("error").await["code"], "forbidden");

    let change = async |verb: &str| {
        let (path, body) = (
            format!("/v1/users/alice/{verb}"),
            json!({ "topics": ["room:1"] }),
        );
        assert_eq!(
            cluster
                .http
                .post(&cluster.node(1).api(), &path, body)
                .await
                .status,
            200
        );
    };
    change("subscribe").await;
    assert_eq!(position(&client.frame("synced").await), positions[2]);
    fill(&cluster, 3..4, "").await;
    expect_numbers(&mut client, 3..4).await;
    change("unsubscribe").await;
    fill(&cluster, 4..5, "").await;
    push(&cluster, "users/alice", json!({ "data": ["end"] })).await;
    assert_eq!(client.expect_push().await[0], "end");
}
