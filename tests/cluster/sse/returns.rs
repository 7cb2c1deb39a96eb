//! A stock `EventSource` that returns gets its stored messages or a gap, whatever its id lacks.

use serde_json::{Value, json};
use switchboard_test_kit::released_program;

use super::stored::{add_rule, catch_up, start_storing, store};
use super::{enter, start};
use crate::harness::{Cluster, Events, eventually, in_time};
use crate::stored::redis::{PORT, Redis};

const ANN: &str = "user=ann";

const ROOM: &str = "topics/room:7";

/// Subscribes or unsubscribes `ann` as her service does, until her only connection has the change.
async fn change(cluster: &Cluster, verb: &str, topics: &[&str]) {
    let (api, path) = (
        cluster.gateway("gw-2").api(),
        format!("/v1/users/ann/{verb}"),
    );
    eventually("the service reaches her", async || {
        let answer = cluster
            .http
            .post(&api, &path, json!({ "topics": topics }))
            .await;
        (answer.body["connections"].as_u64() > Some(0)).then_some(())
    })
    .await;
}

/// Reconnects at a gateway, and checks whether the client has resumed.
async fn return_to(
    cluster: &Cluster,
    gateway: &str,
    events: Events,
    query: &str,
    resumes: bool,
) -> Events {
    let mut events = events.reopen(cluster.gateway(gateway), query).await;
    assert_eq!(events.frame("welcome").await["resumed"], resumes);
    events
}

async fn caught_up(events: &mut Events, streams: usize) -> Value {
    json!(in_time("the streams are synced", catch_up(events, streams)).await)
}

fn kill_first_gateway(cluster: &mut Cluster) {
    cluster.gateways.get_mut("gw-1").unwrap().kill();
}

/// Lets `ann` get message 1 of a topic from her service at `gw-1`, and miss 2 after its death.
async fn miss_a_message(cluster: &mut Cluster) -> Events {
    let mut events = enter(cluster, "gw-1", ANN).await;
    change(cluster, "subscribe", &["room:7"]).await;
    assert_eq!(caught_up(&mut events, 2).await, json!({}));
    store(cluster, ROOM, 1).await;
    assert_eq!(events.frame("push").await["data"], 1);
    kill_first_gateway(cluster);
    store(cluster, ROOM, 2).await;
    events
}

/// Subscribes `ann` again, and checks that she gets messages 2 and 3.
async fn expect_no_loss(cluster: &Cluster, events: &mut Events) {
    assert_eq!(caught_up(events, 1).await, json!({}));
    change(cluster, "subscribe", &["room:7"]).await;
    assert_eq!(events.frame("push").await["data"], 2);
    assert_eq!(events.frame("synced").await["recovered"], true);
    store(cluster, ROOM, 3).await;
    assert_eq!(events.frame("push").await["data"], 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_topic_from_a_service_continues_after_the_death_of_the_gateway() {
    let mut cluster = start_storing().await;
    let events = miss_a_message(&mut cluster).await;
    let mut events = return_to(&cluster, "gw-2", events, ANN, false).await;
    expect_no_loss(&cluster, &mut events).await;

    // The position serves once, and the time without a subscription is no loss.
    change(&cluster, "unsubscribe", &["room:7"]).await;
    store(&cluster, ROOM, 4).await;
    change(&cluster, "subscribe", &["room:7"]).await;
    assert_eq!(caught_up(&mut events, 1).await, json!({}));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_position_outlasts_connections_without_the_topic_also_from_the_last_release() {
    let Some(released) = released_program() else {
        return;
    };
    let mut cluster = Cluster::start(1, 0).await;
    let program = std::mem::replace(&mut cluster.program, released);
    cluster
        .start_gateway_with("gw-1", &["--lease", "30s"])
        .await;
    cluster.program = program;
    cluster
        .start_gateway_with("gw-2", &["--lease", "30s"])
        .await;
    cluster.wait_ready().await;
    add_rule(&cluster).await;
    let mut events = miss_a_message(&mut cluster).await;
    for resumes in [false, true, true] {
        events = return_to(&cluster, "gw-2", events, ANN, resumes).await;
    }
    expect_no_loss(&cluster, &mut events).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_has_read_only_its_welcome_misses_nothing() {
    let (mut cluster, query) = (start_storing().await, "user=ann&topics=room:7&inbox_last=1");
    let events = enter(&cluster, "gw-1", query).await;
    change(&cluster, "subscribe", &["room:8"]).await;
    kill_first_gateway(&mut cluster);
    for (number, target) in [
        (1, ROOM),
        (2, "users/ann"),
        (3, "users/ann"),
        (4, "topics/room:8"),
    ] {
        store(&cluster, target, number).await;
    }
    let events = return_to(&cluster, "gw-2", events, query, false).await;
    // Neither the id nor this connection knows of the topic from the service.
    let mut events = return_to(&cluster, "gw-2", events, query, true).await;
    change(&cluster, "subscribe", &["room:8"]).await;
    assert_eq!(
        caught_up(&mut events, 3).await,
        json!({ "inbox": [2, 3], "room:7": [1], "room:8": ["no_position"] })
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rule_that_came_while_the_client_was_away_is_a_gap() {
    let (mut cluster, query) = (start(&[]).await, "user=ann&topics=room:7,unstored");
    let events = enter(&cluster, "gw-1", query).await;
    change(&cluster, "subscribe", &["room:8"]).await;
    kill_first_gateway(&mut cluster);
    add_rule(&cluster).await;
    for target in [ROOM, "topics/room:8", "users/ann"] {
        store(&cluster, target, 1).await;
    }
    let mut events = return_to(&cluster, "gw-2", events, query, false).await;
    change(&cluster, "subscribe", &["room:8"]).await;
    let gap = ["no_position"];
    assert_eq!(
        caught_up(&mut events, 3).await,
        json!({ "inbox": gap, "room:7": gap, "room:8": gap })
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_rule_gives_a_connected_client_its_position_within_a_heartbeat() {
    let (mut cluster, query) = (start(&[]).await, "user=ann&topics=room:7&heartbeat_ms=1000");
    let mut events = enter(&cluster, "gw-1", query).await;
    add_rule(&cluster).await;
    assert_eq!(
        caught_up(&mut events, 2).await,
        json!({ "inbox": ["no_position"], "room:7": ["no_position"] })
    );
    kill_first_gateway(&mut cluster);
    store(&cluster, ROOM, 1).await;
    let mut events = return_to(&cluster, "gw-2", events, query, false).await;
    assert_eq!(caught_up(&mut events, 2).await, json!({ "room:7": [1] }));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_that_was_away_at_the_start_is_a_gap_also_before_the_last_messages() {
    let mut cluster = Cluster::found(1);
    let Some(redis) = Redis::start(&cluster, PORT, "", None).await else {
        return;
    };
    cluster.environment.push(redis.setting("sender"));
    cluster.start_all(&[], 0).await;
    for gateway in ["gw-1", "gw-2"] {
        cluster
            .start_gateway_with(gateway, &["--lease", "30s"])
            .await;
    }
    cluster.wait_ready().await;
    add_rule(&cluster).await;
    let query = "user=ann&topics=room:7&inbox_last=1";
    drop(redis);
    let events = enter(&cluster, "gw-1", query).await;
    kill_first_gateway(&mut cluster);
    let _redis = Redis::start(&cluster, PORT, "", None).await;
    add_rule(&cluster).await;
    for (number, target) in [(1, ROOM), (2, "users/ann"), (3, "users/ann")] {
        store(&cluster, target, number).await;
    }
    let mut events = return_to(&cluster, "gw-2", events, query, false).await;
    assert_eq!(
        caught_up(&mut events, 2).await,
        json!({ "inbox": ["no_position", 3], "room:7": ["no_position"] })
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topics_from_a_service_without_a_place_in_the_id_get_a_gap() {
    let mut cluster = start_storing().await;
    let rooms: Vec<_> = (0..20).map(|number| format!("room:{number}")).collect();
    let rooms: Vec<_> = rooms.iter().map(String::as_str).collect();
    let mut events = enter(&cluster, "gw-1", ANN).await;
    change(&cluster, "subscribe", &rooms).await;
    assert_eq!(caught_up(&mut events, 21).await, json!({}));
    kill_first_gateway(&mut cluster);
    for room in &rooms {
        store(&cluster, &format!("topics/{room}"), 1).await;
    }
    let mut events = return_to(&cluster, "gw-2", events, ANN, false).await;
    change(&cluster, "subscribe", &rooms).await;
    let got = catch_up(&mut events, 21).await;
    let count = |only: Value| got.values().filter(|all| **all == [only.clone()]).count();
    assert_eq!(
        (count(json!(1)), count(json!("no_position")), got.len()),
        (16, 4, 20),
        "{got:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_topic_of_a_client_that_has_always_resumed_begins_without_a_gap() {
    let cluster = start_storing().await;
    store(&cluster, ROOM, 1).await;
    let mut events = enter(&cluster, "gw-1", ANN).await;
    for gateway in ["gw-2", "gw-1"] {
        events = return_to(&cluster, gateway, events, ANN, true).await;
    }
    change(&cluster, "subscribe", &["room:7"]).await;
    assert_eq!(caught_up(&mut events, 2).await, json!({}));
}
