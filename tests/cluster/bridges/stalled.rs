//! Receivers that take no data, beside healthy ones.

use redis::{Value as Reply, cmd};
use serde_json::json;

use super::{ORDERS, Redis, expect_orders, metrics};
use crate::harness::{Cluster, Process, Socket, eventually};
use crate::session_streams::process::Stream;

async fn expect_outcomes(cluster: &Cluster, bridge: &Process, outcome: &str, count: f64) {
    eventually(outcome, async || {
        (cluster.outcomes(bridge, outcome).await == count).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_room_of_goim_waits_for_a_stalled_subscriber_only_once() {
    let Some(redis) = Redis::start().await else {
        return;
    };
    let cluster = Cluster::start(1, 1).await;
    let mut server = Stream::start(&cluster, "gw-1", "server").await;
    server.register(&[], &["live://7"]).await;
    let mut ann = Socket::open(
        cluster.gateway("gw-1"),
        "/ws?user=ann&topics=live%3A%2F%2F7",
    )
    .await;
    ann.welcome().await;
    let flags = ["--channel", "goim", "--message-format", "goim"];
    let bridge = cluster.bridge(&redis, "bridge", &flags).await;

    let record = &b"\x08\x01\x10\x07\x2a\x08live://7\x3a\x02hi"[..];
    for _ in 0..2 {
        redis
            .run::<Reply>(cmd("PUBLISH").arg("goim").arg(record))
            .await;
    }
    let first = server.frame("deliver").await;
    server.acknowledge(&first).await;
    assert_eq!(first["body"]["ack"], json!(null));

    // The notice of the missed push may come first.
    let mut second = server.take().await;
    while second["event"] != "7" {
        second = server.take().await;
    }
    assert_eq!(second["ack"], "none");
    expect_outcomes(&cluster, &bridge, "delivered", 1.0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_next_message_of_a_user_waits_for_no_other_user_of_its_batch() {
    let Some(redis) = Redis::start().await else {
        return;
    };
    let cluster = Cluster::start(1, 1).await;
    let mut ann = cluster.connect("gw-1", "ann").await;
    let mut server = Stream::start(&cluster, "gw-1", "server").await;
    let stalled = ["s1", "s2", "s3", "s4", "s5", "s6", "s7", "s8"];
    server.register(&stalled, &[]).await;

    redis.append("orders", &stalled[..6], 0..1).await;
    redis.append("orders", &["ann"], 0..2).await;
    redis.append("orders", &stalled[6..], 0..1).await;
    let bridge = cluster.start_bridge(&redis, "bridge", &ORDERS).await;

    expect_orders(&mut ann, 0..2).await;
    for _ in stalled {
        server.take().await;
    }

    // A wait for these users would have ended with their timeouts.
    expect_outcomes(&cluster, &bridge, "delivered", 10.0).await;
    let metrics = metrics(&bridge);
    assert_eq!(
        cluster
            .metric(&metrics, "switchboard_bridge_retries_total")
            .await,
        0.0
    );
}
