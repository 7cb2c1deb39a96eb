//! Stored messages, with the positions in event ids.

use std::collections::BTreeMap;

use axum::http::Method;
use serde_json::{Value, json};

use super::{enter, push, start};
use crate::harness::{Cluster, Events, eventually};

/// Starts a cluster that stores for all users and the topics `room:*`.
pub(super) async fn start_storing() -> Cluster {
    let cluster = start(&[]).await;
    add_rule(&cluster).await;
    cluster
}

/// Makes a cluster store for all users and the topics `room:*`.
pub(super) async fn add_rule(cluster: &Cluster) {
    let rule = json!({ "users": ["*"], "topics": ["room:*"] });
    eventually("the rule is accepted", async || {
        let api = cluster.node(1).api();
        let put = cluster
            .http
            .send(Method::PUT, &api, "/v1/message-rules/all", &[], Some(&rule))
            .await
            .unwrap();
        (put.status < 300).then_some(())
    })
    .await;
    eventually("the store works", async || {
        let (api, body) = (
            cluster.gateway("gw-2").api(),
            json!({ "data": 0, "store": true }),
        );
        (cluster
            .http
            .post(&api, "/v1/users/nobody/push", body)
            .await
            .status
            == 202)
            .then_some(())
    })
    .await;
}

pub(super) async fn store(cluster: &Cluster, target: &str, number: u64) {
    push(cluster, target, json!({ "data": number, "store": true })).await;
}

/// Reads until this many streams are synced. Returns the payloads and the reasons of gaps by topic.
pub(super) async fn catch_up(events: &mut Events, streams: usize) -> BTreeMap<String, Vec<Value>> {
    let (mut got, mut synced) = (BTreeMap::<_, Vec<_>>::new(), 0);
    while synced < streams {
        let frame = events.next().await.unwrap();
        let topic = frame["topic"].as_str().unwrap_or("inbox").to_owned();
        match frame["type"].as_str().unwrap() {
            "synced" => synced += 1,
            "push" => got.entry(topic).or_default().push(frame["data"].clone()),
            "gap" => got.entry(topic).or_default().push(frame["reason"].clone()),
            _ => panic!("{frame}"),
        }
    }
    got
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stored_messages_come_once_after_a_kill_and_after_a_cut_at_any_event() {
    // The name of the topic would fit into no header.
    let (query, room) = (
        "user=alice&topics=room:%E2%98%83.~&last=5&inbox_last=5",
        "topics/room:%E2%98%83.~",
    );
    let mut cluster = start_storing().await;
    store(&cluster, room, 1).await;
    store(&cluster, "users/alice", 1).await;
    let mut events = enter(&cluster, "gw-1", query).await;
    assert_eq!(
        json!(catch_up(&mut events, 2).await),
        json!({ "inbox": [1], "room:☃.~": [1] })
    );
    cluster.gateways.get_mut("gw-1").unwrap().kill();
    for number in 2..=4 {
        store(&cluster, room, number).await;
        store(&cluster, "users/alice", number).await;
    }
    let mut got = BTreeMap::<_, Vec<_>>::new();
    while got.values().map(Vec::len).sum::<usize>() < 6 {
        // One stream ends right after its welcome, and the next after one push.
        for _ in 0..2 {
            events = events.reopen(cluster.gateway("gw-2"), query).await;
            events.frame("welcome").await;
        }
        let mut frame = events.next().await.unwrap();
        while frame["type"] == "synced" {
            frame = events.next().await.unwrap();
        }
        assert_eq!(frame["type"], "push", "{frame}");
        got.entry(frame["topic"].as_str().unwrap_or("inbox").to_owned())
            .or_default()
            .push(frame["data"].clone());
    }
    assert_eq!(
        json!(got),
        json!({ "inbox": [2, 3, 4], "room:☃.~": [2, 3, 4] })
    );
    events = events.reopen(cluster.gateway("gw-2"), query).await;
    events.frame("welcome").await;
    assert_eq!(json!(catch_up(&mut events, 2).await), json!({}));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_without_a_place_in_the_id_gets_a_gap() {
    let mut cluster = start_storing().await;
    let rooms: Vec<_> = (0..20).map(|number| format!("room:{number}")).collect();
    let query = format!("user=alice&topics=unstored,{}", rooms.join(","));
    let mut events = enter(&cluster, "gw-1", &query).await;
    assert!(catch_up(&mut events, 21).await.is_empty() && events.last_id.len() < 1024);
    cluster.gateways.get_mut("gw-1").unwrap().kill();
    for room in &rooms {
        store(&cluster, &format!("topics/{room}"), 1).await;
    }
    let mut events = events.reopen(cluster.gateway("gw-2"), &query).await;
    events.frame("welcome").await;
    let got = catch_up(&mut events, 21).await;
    let count = |only: Value| got.values().filter(|all| **all == [only.clone()]).count();
    assert_eq!(
        (count(json!(1)), count(json!("invalid_position")), got.len()),
        (16, 4, 20),
        "{got:?}"
    );
}
