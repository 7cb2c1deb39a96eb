//! Readers of member events: watches, webhooks, the bridge, the command line and the Rust SDK.

use std::process::Stdio;
use std::time::Duration;

use serde_json::json;
use switchboard_client::{ChangeKind, Client, ErrorCode, WatchItem};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;

use super::{MemberWatch, TYPES, put_rule, until_users};
use crate::bridges::Redis;
use crate::harness::{Cluster, Http, PROGRAM, Socket, eventually, in_time, patience};
use crate::tenancy::create_app;
use crate::webhooks::{REFUSED, Receiver};

/// Connects a user, and subscribes it to a topic.
async fn enter(cluster: &Cluster, user: &str, topic: &str) -> Socket {
    let mut socket = cluster.connect("gw-1", user).await;
    let subscribe = json!({ "type": "subscribe", "id": 1, "topics": [topic] });
    socket.send(subscribe).await;
    socket.frame("ok").await;
    socket
}

/// First line of `switchboard watch` for the joins in a topic.
async fn printed_join(api: &str, from: &str, topic: &str) -> String {
    let mut watch = Command::new(PROGRAM)
        .args(["watch", "--api", api, "--from", from])
        .args(["--types", "member.joined", "--topic", topic])
        .env_remove("SWITCHBOARD_CONFIG")
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .unwrap();

    let mut lines = BufReader::new(watch.stdout.take().unwrap()).lines();
    in_time("a line", lines.next_line()).await.unwrap().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_sdk_the_command_line_and_a_bridge_follow_a_room() {
    const ROOM: &str = "room:\"a/b%&<é>";
    let cluster = Cluster::start(1, 1).await;
    let api = cluster.gateway("gw-1").api();
    let client = Client::builder(&api)
        .wait_at_most(patience())
        .build()
        .unwrap();

    let uncovered = client.topic_users(ROOM).await.unwrap_err();
    assert_eq!(uncovered.code(), Some(ErrorCode::Conflict));
    let rule = client.set_member_rule("rooms", &["room:*"], Some(Duration::ZERO));
    assert_eq!(rule.await.unwrap().grace_ms, 0);
    assert_eq!(client.member_rules().await.unwrap()[0].topics, ["room:*"]);
    let start = client.topic_users(ROOM).await.unwrap().revision.to_string();

    let _bob = enter(&cluster, "bob", "room:8").await;
    until_users(&cluster.http, &api, "room:8", &["bob"]).await;
    let ann = enter(&cluster, "ann", ROOM).await;
    let list = client.topic_users(ROOM).await.unwrap();
    assert_eq!(list.users, ["ann"]);
    let occupied = client.rule_topics("rooms").await.unwrap();
    assert_eq!(occupied.topics, [ROOM, "room:8"]);
    let topics = client.user_topics("ann").await.unwrap().topics;
    assert!(topics[0].topic == ROOM && topics[0].member, "{topics:?}");

    ann.close().await;
    let kinds = [ChangeKind::MemberLeft, ChangeKind::TopicVacated];
    let mut watch = client
        .watch()
        .only(kinds.clone())
        .topic(ROOM)
        .after(list.revision);
    for kind in kinds {
        let change = async {
            loop {
                if let WatchItem::Change(change) = watch.next().await.unwrap() {
                    return change;
                }
            }
        };
        let change = in_time("a change", change).await;
        assert_eq!(change.kind, kind);
        assert_eq!(change.topic.as_deref(), Some(ROOM));
    }

    let line = printed_join(&api, &start, ROOM).await;
    assert!(line.contains("  ann  room:"), "{line}");

    if let Some(redis) = Redis::start().await {
        let flags = [
            "--changes-to",
            "rooms",
            "--types",
            TYPES,
            "--changes-from",
            &start,
        ];
        let _bridge = cluster.bridge(&redis, "bridge", &flags).await;
        let entries = eventually("the stream has all events", async || {
            Some(redis.entries("rooms").await).filter(|entries| entries.len() == 6)
        })
        .await;

        let of_room = entries.iter().filter(|entry| entry["topic"] == ROOM);
        let types: Vec<&str> = of_room.map(|entry| entry["type"].as_str()).collect();
        assert_eq!(
            types,
            [
                "topic.occupied",
                "member.joined",
                "member.left",
                "topic.vacated"
            ]
        );
    }

    assert!(client.remove_member_rule("rooms").await.unwrap());
    assert!(!client.remove_member_rule("rooms").await.unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_webhook_keeps_the_order_of_a_topic_across_refusals_and_leaders() {
    const SECRET: &str = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";
    let cluster = Cluster::start(3, 1).await;
    let http = &cluster.http;
    let api = cluster.gateway("gw-1").api();
    let receiver = Receiver::start(SECRET).await;
    put_rule(http, &api, "rooms", &["room:*"], Duration::ZERO).await;

    let types: Vec<&str> = TYPES.split(',').collect();
    let webhook = json!({ "url": receiver.url, "secret": SECRET, "types": types });
    let added = http.post(&api, "/v1/webhooks", webhook).await;
    assert_eq!(added.status, 201, "{}", added.body);

    let mut watch = MemberWatch::open(http, &api, "&topic=room:7").await;
    let refused = enter(&cluster, REFUSED, "room:7").await;
    until_users(http, &api, "room:7", &[REFUSED]).await;
    enter(&cluster, "ann", "room:7").await.close().await;
    refused.close().await;
    let mut expected = Vec::new();
    for _ in 0..6 {
        expected.push(watch.next().await);
    }
    assert_eq!(expected[5]["type"], "topic.vacated");

    // The refusal holds back its own topic, and no other one.
    let _bob = enter(&cluster, "bob", "room:8").await;
    let path = format!("/v1/webhooks/{}", added.body["id"].as_str().unwrap());
    eventually("the log records the topic as behind", async || {
        let status = http.try_get(&api, &path).await?.body;
        (receiver.has("bob") && status["behind"][0]["user"] == "room:7").then_some(())
    })
    .await;

    cluster.transfer_leader(cluster.follower().await).await;
    assert!(!receiver.has("ann"));
    receiver.accept_all();
    let posted = eventually("the new leader posts the rest", async || {
        let mut events = receiver.first_copies();
        events.retain(|event| event["topic"] == "room:7");
        (events.len() >= expected.len()).then_some(events)
    })
    .await;
    assert_eq!(posted, expected);
}

/// Creates a reading key of the default app, with one pattern for `users` or `topics`.
async fn limited_key(cluster: &Cluster, users: &str, topics: &str) -> Http {
    let key = json!({ "name": users, "roles": ["read"], "users": [users], "topics": [topics] });
    let api = cluster.node(1).api();
    let created = cluster.http.post(&api, "/v1/keys", key).await;
    assert_eq!(created.status, 201, "{}", created.body);

    let http = cluster.http.with_key(created.body["key"].as_str().unwrap());
    cluster.wait_for_key(&http).await;
    http
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_shows_only_the_members_that_its_app_and_key_reach() {
    let cluster = Cluster::start_secured(1, 1).await;
    let api = cluster.gateway("gw-1").api();
    let shop = create_app(&cluster, "shop").await;
    let of_rooms = limited_key(&cluster, "*", "room:*").await;
    let of_ann = limited_key(&cluster, "ann", "*").await;

    for (http, query, status) in [
        (&of_rooms, "", "403"),
        (&of_rooms, "&topic=r*", "403"),
        (&of_rooms, "&user=ann", "403"),
        (&of_rooms, "&prefix=a&topic=hall", "403"),
        (&of_ann, "&topic=room:7&user=bob", "403"),
        (&cluster.http, "&topic=%1Fshop%1Froom:7", "400"),
    ] {
        let path = format!("/v1/watch?types={TYPES}{query}");
        let opened = http.try_lines(&api, &path).await;
        assert!(opened.is_err_and(|why| why.starts_with(status)), "{query}");
    }

    for http in [&cluster.http, &shop] {
        put_rule(http, &api, "all", &["*"], Duration::ZERO).await;
    }
    let mut shop_watch = MemberWatch::open(&shop, &api, "&topic=*").await;
    let mut room_watch = MemberWatch::open(&of_rooms, &api, "&topic=room:7*").await;
    let mut ann_watch = MemberWatch::open(&of_ann, &api, "&user=ann").await;

    // Each watch passes over an event of somebody else before it gets its own.
    let _bob = cluster.connect("gw-1", "bob&topics=hall").await;
    until_users(&cluster.http, &api, "hall", &["bob"]).await;
    let _customer = cluster.connect("gw-1", "ann&app=shop&topics=room:70").await;
    shop_watch
        .expect(&["topic.occupied room:70", "member.joined room:70 ann"])
        .await;

    let _ann = cluster.connect("gw-1", "ann&topics=room:7").await;
    room_watch
        .expect(&["topic.occupied room:7", "member.joined room:7 ann"])
        .await;
    ann_watch.expect(&["member.joined room:7 ann"]).await;
}
