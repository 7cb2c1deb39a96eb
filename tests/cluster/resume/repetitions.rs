//! Pushes with an `Idempotency-Key` that a service repeats after their client has resumed.

use axum::http::Method;
use serde_json::{Value, json};

use super::{ResumePoint, come_back, expect_pushes};
use crate::harness::{Answer, Cluster, Events, Socket, eventually};

const TO_ALICE: &str = "/v1/users/alice/push";

/// Routes of pushes that reach alice in the topic `room`.
const ROUTES: [&str; 4] = [
    TO_ALICE,
    "/v1/topics/room/push",
    "/v1/broadcast",
    "/v1/topics:push",
];

/// Pushes with the key as its data, unless `fields` has other data.
async fn push(cluster: &Cluster, route: &str, key: &str, mut fields: Value) -> Answer {
    if fields.get("data").is_none() {
        fields["data"] = json!(key);
    }
    if route == "/v1/topics:push" {
        fields["topics"] = json!(["other", "room"]);
    }
    let headers = [("idempotency-key", key)];
    cluster
        .http
        .send(
            Method::POST,
            &cluster.node(1).api(),
            route,
            &headers,
            Some(&fields),
        )
        .await
        .unwrap()
}

/// Pushes once on each route, and returns the numbers of connections that have the messages.
async fn push_everywhere(cluster: &Cluster, key: &str) -> Vec<Value> {
    let mut delivered = Vec::new();
    for route in ROUTES {
        delivered.push(
            push(cluster, route, key, json!({ "ttl_ms": 30_000 }))
                .await
                .body["delivered"]
                .take(),
        );
    }
    delivered
}

async fn enter(cluster: &Cluster) -> Socket {
    cluster.connect("gw-1", "alice&topics=room").await
}

async fn until_offline(cluster: &Cluster) {
    let api = cluster.node(1).api();
    eventually("alice is offline", async || {
        (cluster.user(&api, "alice").await["online"] == false).then_some(())
    })
    .await;
}

/// Cuts a socket that has got all pushes up to `seq`.
async fn cut(cluster: &Cluster, socket: Socket, seq: u64) -> ResumePoint {
    let former = ResumePoint::of(&socket, seq);
    drop(socket);
    until_offline(cluster).await;
    former
}

/// Checks that nothing has followed the push before `seq`.
async fn expect_nothing_before(cluster: &Cluster, socket: &mut Socket, seq: u64) {
    cluster
        .http
        .post(&cluster.node(1).api(), TO_ALICE, json!({ "data": "last" }))
        .await;
    expect_pushes(socket, &[(seq, json!("last"))]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_push_that_was_received_replayed_or_kept_arrives_once_after_any_number_of_resumes() {
    let cluster = Cluster::start(1, 2).await;
    let mut socket = enter(&cluster).await;
    let to_connection = format!("/v1/connections/{}/push", socket.id);
    let waiting = json!({ "ttl_ms": 30_000 });

    push(&cluster, &to_connection, "received", waiting.clone()).await;
    push_everywhere(&cluster, "received").await;
    push_everywhere(&cluster, "replayed").await;
    let mut former = cut(&cluster, socket, 5).await;
    push_everywhere(&cluster, "kept").await;

    let mut missing: Vec<_> = (6..)
        .zip(
            [["replayed"; 4], ["kept"; 4]]
                .concat()
                .into_iter()
                .map(Value::from),
        )
        .collect();
    for (gateway, seq) in ["gw-2", "gw-2", "gw-1"].into_iter().zip(14..) {
        socket = come_back(&cluster, gateway, "alice", &former).await;
        assert_eq!(socket.greeting["resumed"], true);
        expect_pushes(&mut socket, &std::mem::take(&mut missing)).await;

        for key in ["received", "replayed", "kept"] {
            assert_eq!(
                push_everywhere(&cluster, key).await,
                [1; 4],
                "{key} at {gateway}"
            );
        }
        assert_eq!(
            push(&cluster, &to_connection, "received", waiting.clone())
                .await
                .body["delivered"],
            1
        );
        assert_eq!(
            push(&cluster, TO_ALICE, "received", json!({ "data": "another" }))
                .await
                .status,
            422
        );
        expect_nothing_before(&cluster, &mut socket, seq).await;

        former = cut(&cluster, socket, seq).await;
        push_everywhere(&cluster, "received").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repetition_gets_the_acknowledgement_of_either_connection() {
    let cluster = Cluster::start(1, 2).await;
    let mut socket = enter(&cluster).await;
    let asking = async |key: &str| {
        let answer = push(
            &cluster,
            TO_ALICE,
            key,
            json!({ "ack": "client", "timeout_ms": 20_000 }),
        )
        .await;
        let result = &answer.body["results"][0];
        json!([result["status"], result["reply"], result["reply_error"]])
    };

    for (gateway, first) in [("gw-1", 1), ("gw-2", 5)] {
        let [answered, lost, replayed] =
            ["answered", "lost", "replayed"].map(|word| format!("{word} {gateway}"));
        tokio::join!(asking(&answered), async {
            socket.frame("push").await;
            socket
                .send(json!({ "type": "ack", "seq": first, "data": 7 }))
                .await;
        });
        for key in [&lost, &replayed] {
            push(
                &cluster,
                TO_ALICE,
                key,
                json!({ "ack": "client", "timeout_ms": 50 }),
            )
            .await;
            socket.frame("push").await;
        }

        let former = cut(&cluster, socket, first + 1).await;
        socket = come_back(&cluster, gateway, "alice", &former).await;
        assert_eq!(asking(&answered).await, json!(["acked", 7, null]));
        assert_eq!(asking(&lost).await, json!(["acked", null, "missing"]));

        expect_pushes(&mut socket, &[(first + 2, json!(replayed))]).await;
        socket
            .send(json!({ "type": "ack", "seq": first + 2, "data": 8 }))
            .await;
        assert_eq!(asking(&replayed).await, json!(["acked", 8, null]));
        expect_nothing_before(&cluster, &mut socket, first + 3).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_push_that_has_expired_in_the_replay_buffer_arrives_with_its_repetition() {
    let cluster = Cluster::start(1, 2).await;
    let former = cut(&cluster, enter(&cluster).await, 0).await;
    assert_eq!(
        push(&cluster, TO_ALICE, "expired", json!({ "ttl_ms": 1 }))
            .await
            .status,
        202
    );

    let mut socket = come_back(&cluster, "gw-2", "alice", &former).await;
    assert_eq!(socket.greeting["missed"], true);
    push(&cluster, TO_ALICE, "expired", json!({})).await;
    expect_pushes(&mut socket, &[(1, json!("expired"))]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_event_stream_gets_a_repeated_push_once() {
    let cluster = Cluster::start(1, 2).await;
    let query = "user=alice&topics=room";
    let mut events = Events::open(cluster.gateway("gw-1"), query).await;
    events.frame("welcome").await;
    push_everywhere(&cluster, "once").await;
    for _ in ROUTES {
        events.frame("push").await;
    }

    for gateway in ["gw-1", "gw-2"] {
        let header = format!("Last-Event-ID: {}\r\n", events.last_id);
        drop(events);
        until_offline(&cluster).await;
        events =
            Events::open_with(cluster.gateway(gateway).address("clients"), query, &header).await;
        assert_eq!(events.frame("welcome").await["resumed"], true);

        assert_eq!(push_everywhere(&cluster, "once").await, [1; 4]);
        push(&cluster, TO_ALICE, gateway, json!({})).await;
        assert_eq!(events.frame("push").await["data"], gateway);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repetition_that_finds_the_socket_closed_arrives_once() {
    let mut cluster = Cluster::found(1);
    let link = cluster.start_node_behind_link().await;
    for gateway in ["gw-1", "gw-2"] {
        let flags = ["--directory", &link.address, "--lease", "30s"];
        cluster.start_gateway_with(gateway, &flags).await;
    }
    cluster.wait_ready().await;

    let mut socket = enter(&cluster).await;
    let api = cluster.node(1).api();
    let to_connection = format!("/v1/connections/{}/push", socket.id);
    let push_all = async || {
        for ack in ["none", "written", "client"] {
            let fields = json!({ "data": 1, "ttl_ms": 30_000, "ack": ack });
            for route in ROUTES.into_iter().chain([&*to_connection]) {
                push(&cluster, route, ack, fields.clone()).await;
            }

            let mut item = fields;
            item["user"] = json!("alice");
            let batch = json!({ "items": [item] });
            let headers = [("idempotency-key", &*format!("batch {ack}"))];
            let answer = cluster
                .http
                .send(Method::POST, &api, "/v1/push:batch", &headers, Some(&batch))
                .await;
            assert_eq!(answer.unwrap().status, 200);
        }
    };
    let count = 18;
    tokio::join!(push_all(), async {
        for seq in 1..=count {
            socket.frame("push").await;
            socket.ack(seq).await;
        }
    });

    // The directory still lists the connection, so the repetitions go there first.
    let former = ResumePoint::of(&socket, count);
    link.cut_off("gw-1");
    socket.close_with(4200).await;
    push_all().await;
    assert_eq!(cluster.user(&api, "alice").await["online"], true);
    link.heal();

    let mut socket = come_back(&cluster, "gw-2", "alice", &former).await;
    push_all().await;
    expect_nothing_before(&cluster, &mut socket, count + 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repetition_for_other_devices_leaves_the_first_copy_known() {
    let cluster = Cluster::start(1, 1).await;
    let former = cut(&cluster, enter(&cluster).await, 0).await;
    for mut fields in [json!({}), json!({ "devices": ["tv"] }), json!({})] {
        fields["ttl_ms"] = json!(30_000);
        push(&cluster, TO_ALICE, "once", fields).await;
    }

    let mut socket = come_back(&cluster, "gw-1", "alice", &former).await;
    expect_pushes(&mut socket, &[(1, json!("once"))]).await;
    expect_nothing_before(&cluster, &mut socket, 2).await;
}
