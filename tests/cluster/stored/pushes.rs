//! A push is stored and says so, or fails with the reason.

use axum::http::Method;
use serde_json::{Value, json};

use super::clients::{connect, position, push, start};
use super::redis::{PORT, Redis};
use crate::harness::{Cluster, eventually};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rules_and_the_field_store_decide_what_is_stored() {
    let cluster = start(100, &[]).await;
    for (to, mut body, status) in [
        ("topics/room:1", json!({}), 202),
        ("topics/room:1", json!({ "store": null }), 202),
        ("topics/room:1", json!({ "store": false }), 404),
        ("topics/room:1", json!({ "store": "yes" }), 400),
        (
            "topics/room:1",
            json!({ "ack": "none", "rate_per_s": 5 }),
            400,
        ),
        (
            "topics/room:1",
            json!({ "ack": "none", "rate_per_s": 5, "store": false }),
            404,
        ),
        ("topics/hall", json!({}), 404),
        ("topics/hall", json!({ "store": true }), 409),
        ("users/alice", json!({}), 404),
        ("users/alice", json!({ "store": true }), 202),
        ("connections/c-1-1", json!({ "store": true }), 400),
    ] {
        body["data"] = json!(1);
        let (got, answer) = push(&cluster, to, body.clone()).await;
        assert_eq!(got, status, "{to} {body}: {answer}");
        assert_eq!(
            (answer["position"].is_string(), answer["offline"] == true),
            (status == 202, status == 202)
        );
    }
    let small = json!({ "topics": ["small"], "bytes": 1024 });
    cluster
        .http
        .send(
            Method::PUT,
            &cluster.node(1).api(),
            "/v1/message-rules/small",
            &[],
            Some(&small),
        )
        .await
        .unwrap();
    let (status, answer) = push(
        &cluster,
        "topics/small",
        json!({ "data": "x".repeat(2000) }),
    )
    .await;
    assert!(
        status == 413 && answer.to_string().contains("1024"),
        "{answer}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeated_push_keeps_its_position_and_a_list_has_one_for_each_user() {
    let cluster = start(100, &[]).await;
    // A client that does not ask for recovery gets stored messages like others.
    let (mut alice, _) = connect(&cluster, "gw-1", "user=alice").await;
    let mut answers = Vec::new();
    for (api, data) in cluster.apis().iter().zip([1, 1, 2]) {
        let body = json!({ "users": ["alice", "bob"], "data": data, "store": true });
        let headers = [("idempotency-key", "k")];
        answers.push(
            cluster
                .http
                .send(Method::POST, api, "/v1/users:push", &headers, Some(&body))
                .await
                .unwrap(),
        );
    }
    let results = &answers[0].body["results"];
    assert_eq!(
        (&answers[1].body["results"][0], answers[2].status),
        (&results[0], 422)
    );
    assert_eq!(
        position(&answers[1].body["results"][1]),
        position(&results[1])
    );
    assert_eq!(
        (&results[0]["outcome"], &results[0]["offline"]),
        (&json!("delivered"), &json!(false))
    );
    assert_eq!(
        (&results[1]["outcome"], &results[1]["offline"]),
        (&json!("accepted"), &json!(true))
    );
    assert_eq!(position(&alice.frame("push").await), position(&results[0]));
    push(&cluster, "users/alice", json!({ "data": "plain" })).await;
    let plain = alice.frame("push").await;
    assert_eq!(
        (&plain["data"], &plain["position"]),
        (&json!("plain"), &Value::Null)
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_the_store_a_stored_push_fails_and_clients_wait_for_it() {
    let mut cluster = Cluster::found(1);
    let Some(redis) = Redis::start(&cluster, PORT, "", None).await else {
        return;
    };
    cluster.environment.push(redis.setting("sender"));
    cluster.start_all(&[], 0).await;
    cluster.start_steady_gateways(1).await;
    let (http, api) = (cluster.http.clone(), cluster.gateway("gw-1").api());
    http.send(
        Method::PUT,
        &api,
        "/v1/message-rules/all",
        &[],
        Some(&json!({ "users": ["*"] })),
    )
    .await
    .unwrap();
    let store = async |data: u64| {
        http.post(
            &api,
            "/v1/users/alice/push",
            json!({ "data": data, "store": true }),
        )
        .await
    };
    let stored = async |data| {
        let attempt = async || {
            let answer = store(data).await;
            assert!(
                answer.status < 300 || answer.body["error"]["applied"] == "no",
                "{}",
                answer.body
            );
            (answer.status < 300).then(|| position(&answer.body))
        };
        eventually("the store takes a message", attempt).await
    };
    let (since, _) = (stored(1).await, stored(2).await);
    redis.ask::<()>("ACL SETUSER sender -eval -evalsha").await;
    let (mut alice, _) =
        connect(&cluster, "gw-1", &format!("user=alice&inbox_since={since}")).await;
    let refused = store(3).await;
    assert_eq!(
        (refused.status, &refused.body["position"]),
        (503, &Value::Null),
        "{}",
        refused.body
    );
    assert_eq!(refused.body["cause"], "message_store");
    assert_eq!(
        http.get(&api, "/v1/users/alice/messages?last=1").await.body["cause"],
        "message_store"
    );
    assert_eq!(
        http.post(&api, "/v1/users/alice/push", json!({ "data": "plain" }))
            .await
            .status,
        200
    );
    assert_eq!(alice.expect_push().await, "plain");
    redis.ask::<()>("ACL SETUSER sender +eval +evalsha").await;
    assert_eq!(alice.expect_push().await, 2);
    assert_eq!(alice.frame("synced").await["recovered"], true);
    stored(4).await;
    assert_eq!(alice.expect_push().await, 4);
}
