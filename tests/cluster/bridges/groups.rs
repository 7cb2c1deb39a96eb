//! Bridges with different rules in one group.

use serde_json::json;

use super::mishaps::unready;
use super::{ORDERS, Redis, expect_orders, metrics};
use crate::harness::{Cluster, eventually};

const CONFLICT: &str = "with other rules";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bridge_with_other_rules_gets_no_share_of_a_source_and_ends() {
    let Some(redis) = Redis::start().await else {
        return;
    };
    let cluster = Cluster::start(1, 1).await;
    let mut ann = cluster.connect("gw-1", "ann").await;
    let flags = [&ORDERS[..], &["--stream", "refunds"]].concat();
    let _first = cluster.bridge(&redis, "first", &flags).await;

    let by_topic = ["--topic-from", "field:payload.userId", "--stream"];
    let flags = [&by_topic[..], &["orders", "--stream", "refunds"]].concat();
    let mut second = cluster.start_bridge(&redis, "second", &flags).await;
    unready(&cluster, &second, CONFLICT).await;

    // Other sources and other groups may have their own rules.
    let flags = [&by_topic[..], &["news"]].concat();
    let _apart = cluster.bridge(&redis, "apart", &flags).await;
    let flags = [&by_topic[..], &["orders", "--group", "rooms"]].concat();
    let _grouped = cluster.bridge(&redis, "grouped", &flags).await;

    for stream in ["orders", "refunds"] {
        redis.append(stream, &["ann"], 0..10).await;
        expect_orders(&mut ann, 0..10).await;
    }
    assert_eq!(second.ended().await, 2);
    assert!(second.log().contains("--group"), "{}", second.log());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bridges_for_other_clusters_apps_or_changes_share_no_source() {
    let Some(redis) = Redis::start().await else {
        return;
    };
    let cluster = Cluster::start_secured(1, 0).await;
    let api = cluster.node(1).api();
    let create = async |path: &str, body| {
        let created = async || {
            let answer = cluster.http.try_post(&api, path, &body).await;
            answer.filter(|answer| answer.status == 201)
        };
        eventually(path, created).await.body
    };
    create("/v1/apps", json!({ "id": "shop" })).await;
    let pusher = json!({ "name": "pusher", "roles": ["push"] });
    let of_default = create("/v1/keys", pusher.clone()).await;
    let of_shop = create("/v1/keys?app=shop", pusher).await;
    let admin = cluster.http.key().unwrap();

    let key = ["--key", of_default["key"].as_str().unwrap()];
    let _first = cluster
        .bridge(&redis, "first", &[&ORDERS[..], &key].concat())
        .await;
    let key = ["--key", admin, "--app", "default"];
    let _twin = cluster
        .bridge(&redis, "twin", &[&ORDERS[..], &key].concat())
        .await;
    for key in [
        &["--key", of_shop["key"].as_str().unwrap()][..],
        &["--key", admin, "--app", "shop"],
    ] {
        let flags = [&ORDERS[..], key].concat();
        let bridge = cluster.start_bridge(&redis, "shop", &flags).await;
        unready(&cluster, &bridge, CONFLICT).await;
    }

    let other = Cluster::start(1, 0).await;
    let bridge = other.start_bridge(&redis, "other", &ORDERS).await;
    unready(&other, &bridge, CONFLICT).await;

    let changes = |types| ["--changes-to", "presence", "--types", types];
    let _online = other.bridge(&redis, "on", &changes("user.online")).await;
    let flags = changes("user.offline");
    let offline = other.start_bridge(&redis, "off", &flags).await;
    unready(&other, &offline, CONFLICT).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_rules_take_over_a_channel_without_a_loss_when_the_former_bridge_dies() {
    let Some(redis) = Redis::start().await else {
        return;
    };
    let cluster = Cluster::start(1, 1).await;
    let mut ann = cluster.connect("gw-1", "ann").await;
    let flags = [&ORDERS[..], &["--channel", "user:*"]].concat();
    let mut former = cluster.bridge(&redis, "former", &flags).await;
    let flags = [&flags[..], &["--ttl", "5s"]].concat();
    let new = cluster.start_bridge(&redis, "new", &flags).await;
    unready(&cluster, &new, CONFLICT).await;

    former.kill();
    for n in 0..5 {
        assert!(redis.publish("user:ann", "ann", n).await);
    }
    expect_orders(&mut ann, 0..5).await;
    cluster.http.wait_ready(&metrics(&new)).await;
}
