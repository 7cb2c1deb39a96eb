//! Streams that are lost, trimmed or shared, dead letters that are refused, subscribers that take
//! no data, and keys without rights.

use redis::{Value as Reply, cmd};
use serde_json::json;

use super::{ORDERS, Redis, expect_orders, metrics};
use crate::harness::{Cluster, Process, Socket, eventually};
use crate::session_streams::process::Stream;

/// Flags of [`ORDERS`] without `--from-start`.
const NEW_ORDERS: &[&str] = ORDERS.split_last().unwrap().1;

/// Waits until a bridge is not ready for this reason.
pub(super) async fn unready(cluster: &Cluster, bridge: &Process, why: &str) {
    eventually(why, async || {
        let ready = cluster.http.try_get(&metrics(bridge), "/readyz").await?;
        (ready.status == 503 && ready.body["reason"].as_str()?.contains(why)).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_group_continues_where_it_was_also_at_the_bridge_that_stood_by() {
    let Some(redis) = Redis::start().await else {
        return;
    };
    let cluster = Cluster::start(1, 1).await;
    let mut ann = cluster.connect("gw-1", "ann").await;
    redis.append("orders", &["ann"], 100..110).await;
    let mut reader = cluster.bridge(&redis, "reader", NEW_ORDERS).await;
    redis.append("orders", &["ann"], 0..5).await;
    expect_orders(&mut ann, 0..5).await;
    redis.words("XGROUP DESTROY orders switchboard").await;
    redis.append("orders", &["ann"], 5..10).await;
    expect_orders(&mut ann, 5..10).await;

    let _standby = cluster.bridge(&redis, "standby", NEW_ORDERS).await;
    reader.kill();
    redis.words("FLUSHALL").await;
    redis.append("orders", &["ann"], 10..30).await;
    expect_orders(&mut ann, 10..30).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn trimmed_entries_are_counted_and_those_of_a_former_consumer_are_pushed() {
    let Some(redis) = Redis::start().await else {
        return;
    };
    let cluster = Cluster::start(1, 1).await;
    let mut ann = cluster.connect("gw-1", "ann").await;
    redis.append("orders", &["ann"], 0..3).await;
    redis.words("XGROUP CREATE orders switchboard 0").await;
    redis
        .words("XREADGROUP GROUP switchboard former STREAMS orders >")
        .await;
    let entries: Vec<(String, Reply)> = redis
        .run(cmd("XRANGE").arg("orders").arg("-").arg("+"))
        .await;
    for (id, _) in entries {
        redis
            .words(&format!(
                "XCLAIM orders switchboard former 0 {id} IDLE 600000"
            ))
            .await;
    }
    let mut bridge = cluster.bridge(&redis, "bridge", &ORDERS).await;
    expect_orders(&mut ann, 0..3).await;
    bridge.terminate();
    assert_eq!(bridge.ended().await, 0);

    redis.append("orders", &["ann"], 0..100).await;
    redis
        .words("XREADGROUP GROUP switchboard switchboard-bridge COUNT 20 STREAMS orders >")
        .await;
    redis.words("XTRIM orders MAXLEN 10").await;
    bridge.restart().await;
    expect_orders(&mut ann, 90..100).await;
    eventually("all is confirmed", async || {
        (redis.pending("orders").await == 0).then_some(())
    })
    .await;
    assert_eq!(cluster.outcomes(&bridge, "trimmed").await, 90.0);
    assert!(bridge.log().contains("trimmed or deleted"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_dead_letter_holds_up_nobody_and_shows_as_lag() {
    let Some(redis) = Redis::start().await else {
        return;
    };
    let cluster = Cluster::start(1, 1).await;
    let mut ann = cluster.connect("gw-1", "ann").await;
    redis.words("SET dead text").await;
    let bridge = cluster
        .bridge(
            &redis,
            "bridge",
            &[&ORDERS[..], &["--dead-letters", "dead"]].concat(),
        )
        .await;
    let large = json!({ "userId": "ann", "text": "x".repeat(2 << 20) }).to_string();
    redis
        .run::<Reply>(cmd("XADD").arg("orders").arg("*").arg("payload").arg(large))
        .await;
    redis.append("orders", &["ann"], 0..3).await;
    expect_orders(&mut ann, 0..3).await;
    unready(&cluster, &bridge, "WRONGTYPE").await;
    let lag = async || {
        cluster
            .metric(&metrics(&bridge), "switchboard_bridge_lag")
            .await
    };
    eventually("one entry lags", async || {
        (lag().await == 1.0).then_some(())
    })
    .await;
    assert!(
        !bridge.log().contains("a message can't be delivered"),
        "{}",
        bridge.log()
    );
    redis.words("DEL dead").await;
    eventually("no entry lags", async || (lag().await == 0.0).then_some(())).await;
    assert_eq!(
        (
            cluster.outcomes(&bridge, "dead").await,
            redis.entries("dead").await.len()
        ),
        (1.0, 1)
    );
    cluster.http.wait_ready(&metrics(&bridge)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_subscriber_that_takes_no_data_does_not_set_the_pace_of_its_topic() {
    let Some(redis) = Redis::start().await else {
        return;
    };
    let cluster = Cluster::start(1, 1).await;
    let mut ann = Socket::open(cluster.gateway("gw-1"), "/ws?user=ann&topics=room").await;
    ann.welcome().await;
    let mut server = Stream::start(&cluster, "gw-1", "server").await;
    server.register(&[], &["room"]).await;

    redis.append("orders", &["room"], 0..50).await;
    let flags = ORDERS.map(|flag| flag.replace("--user-from", "--topic-from"));
    let flags = flags.each_ref().map(String::as_str);
    let _bridge = cluster.bridge(&redis, "bridge", &flags).await;

    // The first push waits in vain for this write, and no later one waits.
    let first = server.frame("deliver").await;
    server.acknowledge(&first).await;
    loop {
        let frame = server.next_frame().await;
        if frame["type"] == "cancel" {
            continue;
        }

        let body = &frame["body"];
        assert!(body["data"].is_null() || body["ack"] == "none", "{frame}");
        server.answer(&frame, json!({ "delivered": 1 })).await;
        if body["data"]["n"] == 49 {
            break;
        }
    }
    expect_orders(&mut ann, 0..50).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bridge_whose_key_cannot_push_is_not_ready() {
    let Some(redis) = Redis::start().await else {
        return;
    };
    let cluster = Cluster::start_secured(1, 0).await;
    let admin = cluster.http.key().unwrap();
    let (api, body) = (
        cluster.apis().remove(0),
        json!({ "name": "reader", "roles": ["read"] }),
    );
    let made = eventually("a key", async || {
        cluster
            .http
            .try_post(&api, "/v1/keys", &body)
            .await
            .filter(|made| made.status == 201)
    });
    let reader = made.await.body["key"].as_str().unwrap().to_owned();
    for (key, why) in [
        (&[][..], "role push"),
        (&["--key", &reader], "role push"),
        (&["--key", "wrong-0123456789abcdef0123456789abcdef"], "key"),
    ] {
        let bridge = cluster
            .start_bridge(&redis, "bridge", &[&ORDERS[..], key].concat())
            .await;
        unready(&cluster, &bridge, why).await;
    }
    cluster
        .bridge(&redis, "bridge", &[&ORDERS[..], &["--key", admin]].concat())
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_of_redis_with_few_rights_is_served_or_told_what_is_missing() {
    let Some(redis) = Redis::start().await else {
        return;
    };
    let cluster = Cluster::start(1, 1).await;
    let mut ann = cluster.connect("gw-1", "ann").await;
    redis
        .words("ACL SETUSER few on >hush resetchannels &user:* ~orders +@all -xinfo -publish")
        .await;
    let url = redis.url.replace("//", "//few:hush@");
    let flags = [&ORDERS[..], &["--redis", &url, "--channel", "user:*"]].concat();
    let bridge = cluster.start_bridge(&redis, "bridge", &flags).await;
    unready(&cluster, &bridge, "~{switchboard:GROUP}:*").await;
    redis
        .words("ACL SETUSER few ~{switchboard:switchboard}:*")
        .await;
    cluster.http.wait_ready(&metrics(&bridge)).await;
    redis.append("orders", &["ann"], 0..1).await;
    expect_orders(&mut ann, 0..1).await;
    assert!(redis.publish("user:ann", "ann", 1).await);
    expect_orders(&mut ann, 1..2).await;
    assert!(
        bridge
            .log()
            .contains("messages are lost when another bridge takes over"),
        "{}",
        bridge.log()
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_of_goim_reach_clients() {
    let Some(redis) = Redis::start().await else {
        return;
    };
    let cluster = Cluster::start(1, 1).await;
    let mut ann = cluster.connect("gw-1", "ann").await;
    let bridge = cluster
        .bridge(
            &redis,
            "bridge",
            &["--channel", "goim", "--message-format", "goim"],
        )
        .await;
    for record in [
        &b"\x10\x07\x32\x01k\x3a\x02no"[..],
        b"\x08\x02\x10\x07\x3a\x02hi",
        b"{}",
    ] {
        redis
            .run::<Reply>(cmd("PUBLISH").arg("goim").arg(record))
            .await;
    }
    let push = ann.frame("push").await;
    assert_eq!(
        (&push["event"], &push["data_b64"]),
        (&json!("7"), &json!("aGk="))
    );
    for outcome in ["offline", "delivered", "dead"] {
        eventually(outcome, async || {
            (cluster.outcomes(&bridge, outcome).await == 1.0).then_some(())
        })
        .await;
    }
}
