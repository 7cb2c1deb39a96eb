//! Bridges whose pushes to different receivers share a stream.

use futures_util::future::join_all;
use redis::{Value as Reply, cmd};
use serde_json::json;

use super::{ORDERS, Redis, expect_orders};
use crate::harness::{Cluster, eventually};

const USERS: usize = 32;
const MESSAGES: u64 = 20;

/// Sends orders to many users, with an invalid one among them, and checks that each arrives
/// once and in order, also after Redis has delivered all of them again.
async fn expect_all_in_order(cluster: &Cluster, redis: &Redis) {
    let users: Vec<String> = (0..USERS).map(|n| format!("u{n}")).collect();
    let users: Vec<&str> = users.iter().map(String::as_str).collect();
    let mut clients = join_all(users.iter().map(|user| cluster.connect("gw-1", user))).await;
    redis.append("orders", &users, 0..MESSAGES / 2).await;
    let mut invalid = cmd("XADD");
    invalid
        .arg("orders")
        .arg("*")
        .arg("event")
        .arg("x".repeat(200));
    redis
        .run::<Reply>(
            invalid
                .arg("payload")
                .arg(json!({ "userId": "u7" }).to_string()),
        )
        .await;
    redis.append("orders", &users, MESSAGES / 2..MESSAGES).await;
    redis.append("orders", &["zoe"], 0..1).await;
    let mut bridge = cluster
        .bridge(
            redis,
            "bridge",
            &[&ORDERS[..], &["--dead-letters", "dead"]].concat(),
        )
        .await;
    join_all(
        clients
            .iter_mut()
            .map(|client| expect_orders(client, 0..MESSAGES)),
    )
    .await;
    eventually("everything is confirmed", async || {
        (redis.pending("orders").await == 0).then_some(())
    })
    .await;
    let outcomes = join_all(
        ["delivered", "offline", "dead"].map(|outcome| cluster.outcomes(&bridge, outcome)),
    )
    .await;
    assert_eq!(outcomes, [USERS as f64 * MESSAGES as f64, 1.0, 1.0]);
    let dead = redis.entries("dead").await;
    assert!(dead[0]["dead:reason"].contains("event"), "{dead:?}");

    bridge.terminate();
    assert_eq!(bridge.ended().await, 0);
    redis.words("XGROUP SETID orders switchboard 0").await;
    redis.append("orders", &users, MESSAGES..MESSAGES + 1).await;
    bridge.restart().await;
    join_all(
        clients
            .iter_mut()
            .map(|client| expect_orders(client, MESSAGES..MESSAGES + 1)),
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pushes_to_many_users_share_a_stream_and_keep_the_order_of_each() {
    let Some(redis) = Redis::start().await else {
        return;
    };
    let cluster = Cluster::start(1, 1).await;
    expect_all_in_order(&cluster, &redis).await;

    let api = cluster.gateway("gw-1").api();
    let on_stream = r#"switchboard_push_requests_total{route="stream",outcome="delivered"}"#;
    assert!(cluster.metric(&api, on_stream).await > 0.0);
}
