//! Messages for clients that are away, and what both sides learn of them.

use serde_json::{Value, json};

use super::{connect, cut, post, resume};
use crate::harness::{Cluster, eventually};

/// Messages of 30 s, at 50 a second.
const WINDOW: usize = 1500;

fn continuity(welcome: &Value) -> (bool, bool) {
    (
        welcome["resumed"].as_bool().unwrap(),
        welcome["missed"].as_bool().unwrap(),
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_messages_of_a_whole_window_survive_and_subscribers_share_them() {
    const SUBSCRIBERS: usize = 10;
    let mut cluster = Cluster::start(1, 0).await;
    for gateway in ["gw-1", "gw-2"] {
        cluster
            .start_gateway_with(gateway, &["--resume-window", "60s", "--lease", "30s"])
            .await;
    }
    cluster.wait_ready().await;
    let mut welcomes = Vec::new();
    for query in (0..SUBSCRIBERS)
        .map(|n| format!("user=s{n}&topics=room"))
        .chain([String::from("user=alice")])
    {
        let (socket, welcome) = connect(&cluster, "gw-1", &query).await;
        cut(&cluster, socket, &welcome).await;
        welcomes.push(welcome);
    }
    let push = async |target: &Value, numbers: std::ops::Range<usize>| {
        let item = |n| {
            let mut item = target.clone();
            item["data"] = json!(format!("{n:0200}"));
            item
        };
        let (status, answer) = post(
            &cluster,
            "/v1/push:batch",
            json!({ "items": numbers.map(item).collect::<Vec<_>>() }),
        )
        .await;
        assert_eq!(status, 200, "{answer}");
    };
    let targets = [
        json!({ "topic": "room" }),
        json!({ "user": "alice", "ttl_ms": 60_000 }),
    ];
    for (target, before) in targets.iter().zip([&welcomes[0], &welcomes[SUBSCRIBERS]]) {
        for first in (0..WINDOW).step_by(100) {
            push(target, first..first + 100).await;
        }
        if target["topic"].is_string() {
            let kept = async || {
                Some(
                    cluster
                        .metric(
                            &cluster.gateway("gw-1").api(),
                            "switchboard_gateway_kept_bytes",
                        )
                        .await,
                )
            };
            let least = (WINDOW * (200 + 32 * SUBSCRIBERS)) as f64;
            let kept = eventually("the bytes are counted", async || {
                kept().await.filter(|kept| *kept > least)
            })
            .await;
            assert!(
                kept < least + (WINDOW * 200) as f64,
                "each payload counts once: {kept}"
            );
        }
        let query = format!("user={}", before["user"].as_str().unwrap());
        let (mut socket, welcome) = resume(&cluster, "gw-2", &query, before).await;
        assert_eq!(continuity(&welcome), (true, false), "{target}");
        push(target, WINDOW..WINDOW + 1).await;
        for n in 0..=WINDOW {
            assert_eq!(socket.expect_push().await, format!("{n:0200}"));
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_learns_of_every_push_that_did_not_wait_for_it() {
    let cluster = Cluster::start(1, 2).await;
    let _other_device = connect(&cluster, "gw-2", "user=two&device=desk").await;
    for (user, path, body, status, missed) in [
        (
            "alone",
            "/v1/users/alone/push",
            json!({ "data": 1 }),
            404,
            true,
        ),
        ("two", "/v1/users/two/push", json!({ "data": 1 }), 200, true),
        (
            "listed",
            "/v1/users:push",
            json!({ "data": 1, "users": ["listed", "nobody"] }),
            200,
            true,
        ),
        (
            "late",
            "/v1/users/late/push",
            json!({ "data": 1, "ttl_ms": 1 }),
            202,
            true,
        ),
        (
            "live",
            "/v1/topics/live/push",
            json!({ "data": 1, "ttl_ms": 0 }),
            404,
            true,
        ),
        (
            "kept",
            "/v1/users/kept/push",
            json!({ "data": 1, "ttl_ms": 60_000 }),
            202,
            false,
        ),
        (
            "unmeant",
            "/v1/users/unmeant/push",
            json!({ "data": 1, "devices": ["tv"] }),
            404,
            false,
        ),
    ] {
        let query = format!("user={user}&topics={user}&device=web");
        let (socket, welcome) = connect(&cluster, "gw-1", &query).await;
        assert_eq!(continuity(&welcome), (false, false));
        cut(&cluster, socket, &welcome).await;
        for _ in 0..2 {
            assert_eq!(post(&cluster, path, body.clone()).await.0, status, "{user}");
        }
        let (socket, back) = resume(&cluster, "gw-2", &query, &welcome).await;
        assert_eq!(continuity(&back), (true, missed), "{user}");
        cut(&cluster, socket, &back).await;
        assert_eq!(
            continuity(&resume(&cluster, "gw-2", &query, &back).await.1),
            (true, false),
            "{user} is told once"
        );
        assert_eq!(
            continuity(&resume(&cluster, "gw-1", &query, &welcome).await.1),
            (false, true),
            "{user}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_offline_topic_says_that_its_message_is_queued() {
    let cluster = Cluster::start(1, 1).await;
    let (socket, welcome) = connect(&cluster, "gw-1", "user=alice&topics=room").await;
    cut(&cluster, socket, &welcome).await;
    let (status, answer) = post(&cluster, "/v1/topics/room/push", json!({ "data": 1 })).await;
    assert_eq!(
        (status, &answer["error"]["code"], &answer["queued"]),
        (404, &json!("offline"), &json!(1)),
        "{answer}"
    );
    assert_eq!(
        post(&cluster, "/v1/topics/hall/push", json!({ "data": 2 }))
            .await
            .1
            .get("queued"),
        None
    );
    assert_eq!(
        resume(&cluster, "gw-1", "user=alice", &welcome)
            .await
            .0
            .expect_push()
            .await,
        1
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_and_an_app_have_defaults_of_ttl() {
    let mut cluster = Cluster::found(1);
    cluster.start_all(&["--push-ttl", "30s,live=0s"], 1).await;
    let app = json!({ "id": "live", "clients_without_token": true });
    assert_eq!(post(&cluster, "/v1/apps", app).await.0, 201);
    for (app, body, status) in [
        ("default", json!({ "data": 1 }), 202),
        ("default", json!({ "data": 1, "ttl_ms": 0 }), 404),
        ("live", json!({ "data": 1 }), 404),
    ] {
        let (user, waits) = (format!("u{status}"), status == 202);
        let query = format!("user={user}&app={app}");
        let (socket, welcome) = connect(&cluster, "gw-1", &query).await;
        drop(socket);
        let lookup = format!("/v1/users/{user}?app={app}");
        let is_offline = async || {
            cluster.http.get(&cluster.node(1).api(), &lookup).await.body["online"] == false
        };
        eventually("the user is offline", async || {
            is_offline().await.then_some(())
        })
        .await;
        assert_eq!(
            post(&cluster, &format!("/v1/users/{user}/push?app={app}"), body)
                .await
                .0,
            status,
            "{app}"
        );
        assert_eq!(
            continuity(&resume(&cluster, "gw-1", &query, &welcome).await.1),
            (true, !waits),
            "{app}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_announces_its_return_keeps_its_topics() {
    let cluster = Cluster::start(1, 1).await;
    let (returns, welcome) = connect(&cluster, "gw-1", "user=alice&topics=room").await;
    returns.close_with(4200).await;
    connect(&cluster, "gw-1", "user=bob&topics=hall")
        .await
        .0
        .close_with(1000)
        .await;
    let queued = async |topic: &str| {
        post(
            &cluster,
            &format!("/v1/topics/{topic}/push"),
            json!({ "data": 1 }),
        )
        .await
    };
    let is_over = |(status, answer): (u16, Value)| {
        (status == 404 && answer["queued"].is_null()).then_some(())
    };
    eventually("the topic of a client that has left ends", async || {
        is_over(queued("hall").await)
    })
    .await;
    assert_eq!(queued("room").await.1["queued"], 1);
    assert_eq!(
        continuity(&resume(&cluster, "gw-1", "user=alice", &welcome).await.1),
        (true, false)
    );
}
