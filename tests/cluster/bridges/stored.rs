//! Bridges whose pushes are stored.

use serde_json::Value;

use super::{ORDERS, Redis, metrics};
use crate::harness::eventually;
use crate::stored::services::start;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_wait_for_the_store_and_a_redelivery_stores_once() {
    let Some(redis) = Redis::start().await else {
        return;
    };
    let mut cluster = start().await;
    let flags = [&ORDERS[..], &["--store"]].concat();
    let mut bridge = cluster.bridge(&redis, "bridge", &flags).await;
    redis.append("orders", &["ann"], 0..3).await;
    eventually("all are stored", async || {
        (cluster.outcomes(&bridge, "accepted").await == 3.0).then_some(())
    })
    .await;

    // Redis forgets the confirmations.
    bridge.terminate();
    assert_eq!(bridge.ended().await, 0);
    redis.words("XGROUP SETID orders switchboard 0").await;
    bridge.restart().await;
    eventually("all are repeated", async || {
        (cluster.outcomes(&bridge, "accepted").await == 3.0).then_some(())
    })
    .await;

    cluster.nodes.get_mut(&1).unwrap().kill();
    redis.append("orders", &["ann"], 3..5).await;
    let retries = "switchboard_bridge_retries_total";
    eventually("a push waits", async || {
        (cluster.metric(&metrics(&bridge), retries).await > 0.0).then_some(())
    })
    .await;
    cluster.nodes.get_mut(&1).unwrap().restart().await;
    eventually("the rest is stored", async || {
        (cluster.outcomes(&bridge, "accepted").await == 5.0).then_some(())
    })
    .await;
    let messages = eventually("the node reads the store", async || {
        cluster
            .http
            .get(&cluster.node(1).api(), "/v1/users/ann/messages")
            .await
            .body["messages"]
            .as_array()
            .cloned()
    })
    .await;
    let numbers: Vec<&Value> = messages
        .iter()
        .map(|message| &message["data"]["n"])
        .collect();
    assert_eq!(numbers, [0, 1, 2, 3, 4]);
}
