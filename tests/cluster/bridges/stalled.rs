//! Receivers that take no data, beside healthy ones.

use redis::{Value as Reply, cmd};
use serde_json::json;

use super::{ORDERS, Redis, expect_orders, metrics};
use crate::harness::{Cluster, Process, eventually};
use crate::session_streams::process::Stream;

async fn expect_outcomes(cluster: &Cluster, bridge: &Process, outcome: &str, count: f64) {
    eventually(outcome, async || {
        (cluster.outcomes(bridge, outcome).await == count).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_topic_waits_for_its_subscribers_only_if_the_operator_asks_for_that() {
    let Some(redis) = Redis::start().await else {
        return;
    };
    let cluster = Cluster::start(1, 1).await;
    let mut server = Stream::start(&cluster, "gw-1", "server").await;
    server.register(&[], &["live://7"]).await;
    let usual = ["--topic-from", "field:room"];
    let written = ["--topic-from", "field:room", "--ack", "written"];
    let goim = ["--message-format", "goim"];
    let text = br#"{"room":"live://7"}"#;
    let record = b"\x08\x01\x10\x07\x2a\x08live://7\x3a\x02hi";

    for (name, flags, message, ack) in [
        ("usual", &usual[..], &text[..], json!("none")),
        ("written", &written, text, json!(null)),
        ("goim", &goim, record, json!("none")),
    ] {
        let flags = [&["--channel", name], flags].concat();
        let bridge = cluster.bridge(&redis, name, &flags).await;

        for (failed, outcome) in [(0, "delivered"), (1, "partial")] {
            redis
                .run::<Reply>(cmd("PUBLISH").arg(name).arg(message))
                .await;
            let frame = server.frame("deliver").await;
            assert_eq!(frame["body"]["ack"], ack, "{name}");

            server
                .answer(&frame, json!({ "delivered": 1, "failed": failed }))
                .await;
            expect_outcomes(&cluster, &bridge, outcome, 1.0).await;
        }
    }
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
