//! Invalid calls, and too many open ones.

use axum::http::Method;
use serde_json::json;

use super::{LONG_MS, OpenCall, answer, echo, expect_nothing_else};
use crate::harness::{Cluster, eventually};
use crate::tenancy::create_app;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_invalid_call_names_its_field_and_reaches_nobody() {
    let cluster = Cluster::start(1, 1).await;
    let (mut agent, api) = (cluster.agent("gw-1", "alice").await, cluster.node(1).api());
    let connection = format!("connections/{}", agent.id);
    for (to, body, status, word) in [
        ("users/alice", json!({}), 400, "event"),
        ("users/alice", json!({ "event": "" }), 400, "event"),
        (
            "users/alice",
            json!({ "event": "e", "timeout_ms": 0 }),
            400,
            "timeout_ms",
        ),
        (
            "users/alice",
            json!({ "event": "e", "timeout_ms": 300_001 }),
            400,
            "timeout_ms",
        ),
        (
            "users/alice",
            json!({ "event": "e", "wait_ms": u64::MAX }),
            400,
            "wait_ms",
        ),
        (
            "users/alice",
            json!({ "event": "e", "devices": "phone" }),
            400,
            "devices",
        ),
        (
            "users/alice",
            json!({ "event": "e", "data": "x".repeat(2 << 20) }),
            413,
            "bytes",
        ),
        (
            &connection,
            json!({ "event": "e", "wait_ms": 1 }),
            400,
            "wait_ms",
        ),
    ] {
        let refused = cluster
            .http
            .post(&api, &format!("/v1/{to}/call"), body)
            .await;
        let message = refused.body["error"]["message"].as_str().unwrap();
        assert!(
            refused.status == status && message.contains(word),
            "{word}: {} {message}",
            refused.status
        );
    }
    let (key, body) = ([("idempotency-key", "k")], json!({ "event": "e" }));
    let refused = cluster
        .http
        .send(
            Method::POST,
            &api,
            "/v1/users/alice/call",
            &key,
            Some(&body),
        )
        .await
        .unwrap();
    assert_eq!(refused.status, 400);
    expect_nothing_else(&cluster, &mut agent).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_with_512_open_calls_gets_no_further_one() {
    let cluster = Cluster::start(1, 1).await;
    let (mut agent, mut other) = (
        cluster.agent("gw-1", "alice").await,
        cluster.agent("gw-1", "bob").await,
    );
    let mut open = Vec::new();
    for _ in 0..512 {
        open.push((
            cluster.call_at_node("users/alice", json!({})),
            agent.frame("call").await,
        ));
    }
    assert_eq!(
        cluster
            .call_at_node("users/alice", json!({}))
            .verdict()
            .await,
        "429 no too_many_calls"
    );
    let call = cluster.call_at_node("users/bob", json!({}));
    echo(&mut other).await;
    call.answered().await;

    let (call, frame) = open.swap_remove(100);
    answer(&mut agent, &frame, json!(100)).await;
    assert_eq!(call.answered().await["reply"], 100);
    let call = cluster.call_at_node("users/alice", json!({}));
    echo(&mut agent).await;
    call.answered().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiting_calls_leave_connections_for_other_requests_and_other_apps() {
    let cluster = Cluster::start_with(
        1,
        1,
        &["--api-connections-max", "120", "--watches-max", "10"],
    )
    .await;
    let (api, patient) = (cluster.node(1).api(), json!({ "wait_ms": LONG_MS }));
    let mut waiting: Vec<_> = (0..30)
        .map(|_| cluster.call_at_node("users/alice", patient.clone()))
        .collect();
    cluster.expect_open_calls(&api, 30).await;
    for _ in 0..300 {
        assert_eq!(
            cluster
                .call_at_node("users/alice", patient.clone())
                .verdict()
                .await,
            "429 no too_many_calls"
        );
    }
    let shop = create_app(&cluster, "shop").await;
    let refused = shop
        .post(
            &api,
            "/v1/users/alice/call?app=shop",
            json!({ "event": "e" }),
        )
        .await;
    assert_eq!(refused.body["reason"], "offline");

    waiting.truncate(27);
    cluster.expect_open_calls(&api, 27).await;
    let large = json!({ "wait_ms": LONG_MS, "data": "x".repeat(60_000) });
    assert_eq!(
        cluster.call_at_node("users/alice", large).verdict().await,
        "429 no too_many_calls"
    );
    let mut agent = cluster.agent("gw-1", "alice").await;
    for _ in 0..27 {
        echo(&mut agent).await;
    }
    for call in waiting {
        call.answered().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_beyond_the_rate_of_its_key_may_be_repeated() {
    let cluster = Cluster::start_secured(1, 0).await;
    let (api, key) = (
        cluster.node(1).api(),
        json!({ "name": "slow", "roles": ["push"], "rate_per_second": 1 }),
    );
    let http = cluster.http.with_key(
        cluster.http.post(&api, "/v1/keys", key).await.body["key"]
            .as_str()
            .unwrap(),
    );
    let is_limited = async || {
        Some(
            OpenCall::begin(&http, &api, "users/alice", json!({}))
                .verdict()
                .await,
        )
        .filter(|of| of.starts_with("429"))
    };
    assert_eq!(
        eventually("the rate is exceeded", is_limited).await,
        "429 no -"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_calls_only_with_the_rights_of_a_push() {
    let cluster = Cluster::start_secured(1, 1).await;
    let (mut agent, api) = (cluster.agent("gw-1", "alice").await, cluster.node(1).api());
    let key = async |name: &str, role: &str, users: &str| {
        let key = json!({ "name": name, "roles": [role], "users": [users] });
        cluster.http.with_key(
            cluster.http.post(&api, "/v1/keys", key).await.body["key"]
                .as_str()
                .unwrap(),
        )
    };
    let (reader, of_bob, of_alice) = (
        key("r", "read", "a*").await,
        key("b", "push", "b*").await,
        key("a", "push", "a*").await,
    );
    for to in ["users/alice", &format!("connections/{}", agent.id)] {
        for http in [&reader, &of_bob] {
            assert_eq!(
                OpenCall::begin(http, &api, to, json!({}))
                    .response()
                    .await
                    .status,
                403,
                "{to}"
            );
        }
        let call = OpenCall::begin(&of_alice, &api, to, json!({ "data": to }));
        assert_eq!(echo(&mut agent).await["data"], to);
        call.answered().await;
    }
}
