//! Messages that make no push, and their place.

use redis::{Value as Reply, cmd};

use super::{ORDERS, Redis, expect_orders};
use crate::harness::{Cluster, Socket, eventually, verb};

/// Stream of dead letters of the group `switchboard`.
const DEAD: &str = "{switchboard:switchboard}:dead";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_flag_refused_messages_are_kept_within_the_rights_of_the_manual() {
    let Some(redis) = Redis::start().await else {
        return;
    };
    let cluster = Cluster::start(1, 1).await;
    let mut ann = cluster.connect("gw-1", "ann").await;
    let rights = "~orders ~{switchboard:switchboard}:* +@all -@dangerous";
    redis
        .words(&format!("ACL SETUSER bridge on >hush {rights}"))
        .await;
    redis.words("XADD orders * poison 1").await;
    // The API refuses the first name, and no URL can hold the second one.
    let long_names = [300, 100_000].map(|length| "x".repeat(length));
    redis
        .append("orders", &[&long_names[0], &long_names[1], "ann"], 0..1)
        .await;

    let url = redis.url.replace("//", "//bridge:hush@");
    let flags = [&ORDERS[..], &["--redis", &url]].concat();
    let _bridge = cluster.start_bridge(&redis, "bridge", &flags).await;
    expect_orders(&mut ann, 0..1).await;
    eventually("all is confirmed", async || {
        (redis.pending("orders").await == 0).then_some(())
    })
    .await;

    let dead = redis.entries(DEAD).await;
    assert_eq!(dead.len(), 3);
    assert!(dead.iter().any(|letter| letter.contains_key("poison")));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_message_reaches_more_clients_than_it_names() {
    let Some(redis) = Redis::start().await else {
        return;
    };
    let cluster = Cluster::start(1, 1).await;
    let mut ann = Socket::open(cluster.gateway("gw-1"), "/ws?user=ann&topics=room").await;
    ann.welcome().await;
    let flags = "--channel room --user-from field:to --topic-from channel --data-from field:data \
        --except-from field:sender --dead-letters dead";
    let flags: Vec<_> = flags.split(' ').collect();
    let _bridge = cluster.bridge(&redis, "bridge", &flags).await;
    let publish = async |message: &str| {
        redis
            .run::<Reply>(cmd("PUBLISH").arg("room").arg(message))
            .await;
    };

    let refused = [
        (r#"{"to":[],"data":0}"#, "field:to is an empty list"),
        (r#"{"to":"","data":1}"#, "field:to is empty"),
        (r#"{"to":"bob","data":NaN}"#, "field:to can't be read"),
        (r#"{"users":["bob"],"data":3}"#, "`users`"),
        (r#"{"to":"ann","devices":[],"data":4}"#, "`devices`"),
        (r#"{"to":"ann","devcies":["tv"],"data":5}"#, "`devcies`"),
        (r#"{"sender":"ann","data":6}"#, "\"ann\" in field:sender"),
    ];
    for (message, _) in refused {
        publish(message).await;
    }
    publish(r#"{"to":null,"at":17,"tags":["a"],"data":"for all"}"#).await;
    assert_eq!(ann.expect_push().await, "for all");

    let dead = eventually("all are dead letters", async || {
        Some(redis.entries("dead").await).filter(|dead| dead.len() == refused.len())
    })
    .await;
    for (message, reason) in refused {
        let letter = dead.iter().find(|letter| letter["payload"] == message);
        let stored = &letter.unwrap()["dead:reason"];
        assert!(stored.contains(reason), "{message}: {stored}");
    }
}

#[tokio::test]
async fn a_bridge_refuses_to_read_its_own_dead_letters() {
    let Some(redis) = Redis::start().await else {
        return;
    };
    let cluster = Cluster::start(1, 0).await;
    let line = format!(
        "bridge redis --redis {} --api {} --user-from field:user --stream {DEAD}",
        redis.url,
        cluster.node(1).api()
    );

    let output = verb(&line.split(' ').collect::<Vec<_>>(), &[]).await;
    assert_eq!(output.code, 2, "{}", output.err);
    assert!(output.err.contains("--dead-letters"), "{}", output.err);
}
