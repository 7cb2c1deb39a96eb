//! Room of the embedded store: shares, removed apps, lowered limits, and the list of streams.

use axum::http::Method;
use serde_json::{Value, json};

use super::services::set_rule;
use crate::harness::{Answer, Cluster, Http, eventually};
use crate::tenancy::create_app;

const SIZE_MAX: f64 = 1_048_576.0;

/// Starts a node with a store of 1 MiB, and a gateway. Both check keys.
async fn start() -> (Cluster, String) {
    let mut cluster = Cluster::secured(1);
    cluster
        .start_all(&["--message-store-max-size", "1MiB"], 1)
        .await;
    cluster.wait_for_key(&cluster.http).await;
    let api = cluster.gateway("gw-1").api();
    (cluster, api)
}

fn rule(count: u32, age_s: u32) -> Value {
    json!({ "users": ["*"], "topics": ["room:*"], "count": count, "age_s": age_s, "bytes": 1 << 30 })
}

fn widest() -> Value {
    rule(100_000, 366 * 86_400)
}

async fn push(http: &Http, api: &str, user: &str, bytes: usize) -> Answer {
    http.post(
        api,
        &format!("/v1/users/{user}/push"),
        json!({ "data": "x".repeat(bytes), "store": true }),
    )
    .await
}

/// Pushes to 8 users in turn until the store refuses, and returns the reason.
async fn fill(http: &Http, api: &str) -> String {
    for n in 0..100 {
        let answer = push(http, api, &format!("u{}", n % 8), 20_000).await;
        if answer.status == 503 && answer.body["error"]["applied"] == "no" {
            return answer.body["error"]["message"].as_str().unwrap().to_owned();
        }
    }
    panic!("the store is never full");
}

async fn wait_for_size(cluster: &Cluster, what: &str, is_reached: impl Fn(f64) -> bool) {
    let size = async || {
        cluster
            .metric(&cluster.node(1).api(), "switchboard_store_size_bytes")
            .await
    };
    eventually(what, async || is_reached(size().await).then_some(())).await;
}

async fn delete(http: &Http, api: &str, path: &str) -> Answer {
    http.send(Method::DELETE, api, path, &[], None)
        .await
        .unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_app_leaves_room_for_another_one_and_its_messages_leave_with_it() {
    let (mut cluster, api) = start().await;
    let (trial, shop) = (
        create_app(&cluster, "trial").await,
        create_app(&cluster, "shop").await,
    );
    set_rule(&cluster, &trial, widest()).await;
    fill(&trial, &api).await;
    wait_for_size(&cluster, "a single app has all room", |size| {
        size > 0.95 * SIZE_MAX
    })
    .await;

    set_rule(&cluster, &shop, widest()).await;
    for _ in 0..5 {
        let answer = push(&shop, &api, "ann", 20_000).await;
        assert_eq!(answer.status, 202, "{}", answer.body);
    }
    assert!(fill(&trial, &api).await.contains("its share"));
    let store = cluster.http.get(&api, "/v1/message-store").await.body;
    assert!(
        store["state"] == "full" && store["full_apps"] == json!(["trial"]),
        "{store}"
    );
    let node = cluster.node(1).api();
    let evicted = async || {
        cluster
            .metric(&node, "switchboard_store_evicted_total")
            .await
    };
    eventually("evictions are counted", async || {
        (evicted().await >= 4.0).then_some(())
    })
    .await;
    assert!(
        cluster
            .node(1)
            .log()
            .lines()
            .any(|line| line.contains("evicts") && line.contains("trial"))
    );

    assert_eq!(
        delete(&cluster.http, &api, "/v1/apps/trial").await.status,
        204
    );
    wait_for_size(&cluster, "the removed app has left", |size| {
        size < 110_000.0
    })
    .await;
    cluster.nodes.get_mut(&1).unwrap().kill();
    cluster.start_node(1).await;
    set_rule(&cluster, &shop, rule(4, 3600)).await;
    wait_for_size(&cluster, "a restarted node obeys the rules", |size| {
        (80_000.0..90_000.0).contains(&size)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_compaction_right_after_the_removal_of_an_app_erases_its_texts() {
    let (cluster, api) = start().await;
    for app in ["trial", "shop"] {
        let http = create_app(&cluster, app).await;
        set_rule(&cluster, &http, widest()).await;
        let message = json!({ "data": format!("a text of {app}"), "store": true });
        assert_eq!(
            http.post(&api, "/v1/users/ann/push", message).await.status,
            202
        );
    }
    assert_eq!(
        delete(&cluster.http, &api, "/v1/apps/trial").await.status,
        204
    );
    assert_eq!(
        cluster
            .http
            .post(&api, "/v1/message-store/compact", json!({}))
            .await
            .status,
        200
    );
    let file = std::fs::read(cluster.data_dir(1).join("messages/store.redb")).unwrap();
    let texts = ["a text of trial", "a text of shop"];
    assert_eq!(
        texts.map(|text| String::from_utf8_lossy(&file).contains(text)),
        [false, true]
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_leaves_room_for_another_key_with_the_same_rule() {
    let (cluster, api) = start().await;
    let (flood, chat) = (
        cluster.create_key("flood", &["push"]).await,
        cluster.create_key("chat", &["push"]).await,
    );
    set_rule(&cluster, &cluster.http, widest()).await;
    fill(&flood, &api).await;
    let to_many = json!({ "users": ["bob", "cy"], "data": "x".repeat(20_000), "store": true });
    let to_each = json!({ "items": [{ "user": "di", "data": "x".repeat(20_000), "store": true }] });
    for api in cluster.apis() {
        assert_eq!(push(&flood, &api, "ann", 20_000).await.status, 503);
        assert_eq!(push(&chat, &api, "ann", 20_000).await.status, 202);
        for (path, body) in [("/v1/users:push", &to_many), ("/v1/push:batch", &to_each)] {
            let answer = chat.post(&api, path, body.clone()).await.body;
            assert!(answer["results"][0]["position"].is_string(), "{answer}");
        }
        fill(&flood, &api).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_with_many_rules_leaves_a_quarter_to_another_key() {
    let (cluster, api) = start().await;
    let (flood, chat) = (
        cluster.create_key("flood", &["push"]).await,
        cluster.create_key("chat", &["push"]).await,
    );
    set_rule(&cluster, &cluster.http, widest()).await;
    for n in 0..20 {
        let (path, rule) = (
            format!("/v1/message-rules/t{n}"),
            json!({ "topics": [format!("t{n}:*")] }),
        );
        assert!(
            cluster
                .http
                .send(Method::PUT, &api, &path, &[], Some(&rule))
                .await
                .unwrap()
                .status
                < 300
        );
    }
    let message = json!({ "data": "x".repeat(20_000) });
    for n in 0..60 {
        flood
            .post(
                &api,
                &format!("/v1/topics/t{}:{n}/push", n % 20),
                message.clone(),
            )
            .await;
    }
    assert_eq!(push(&flood, &api, "ann", 60_000).await.status, 503);
    for n in 0..12 {
        assert_eq!(
            push(&chat, &api, &format!("u{n}"), 20_000).await.status,
            202,
            "{n}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lower_limits_make_room_and_a_full_store_takes_a_push_that_replaces_another() {
    let (cluster, api) = start().await;
    set_rule(&cluster, &cluster.http, rule(7, 86_400)).await;
    for _ in 0..7 {
        assert_eq!(push(&cluster.http, &api, "ann", 20_000).await.status, 202);
    }
    assert!(fill(&cluster.http, &api).await.contains("lower the limits"));
    assert_eq!(push(&cluster.http, &api, "ann", 20_000).await.status, 202);
    set_rule(&cluster, &cluster.http, rule(1, 86_400)).await;
    wait_for_size(&cluster, "each stream has one message", |size| {
        (180_000.0..200_000.0).contains(&size)
    })
    .await;
    set_rule(&cluster, &cluster.http, rule(1, 2)).await;
    wait_for_size(&cluster, "all messages have expired", |size| {
        size < 10_000.0
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[expect(clippy::too_many_lines, reason = "one scenario")]
async fn an_operator_lists_the_largest_streams_and_deletes_them_also_without_their_rule() {
    let (cluster, api) = start().await;
    let (admin, shop) = (&cluster.http, create_app(&cluster, "shop").await);
    let list = async |http: &Http, query: &str| {
        http.get(&api, &format!("/v1/message-streams?{query}"))
            .await
            .body
    };
    assert_eq!(
        list(admin, "").await,
        json!({ "streams": [], "apps": [], "complete": true })
    );
    for http in [admin, &shop] {
        set_rule(&cluster, http, widest()).await;
    }
    for (http, user, bytes) in [
        (admin, "a:b", 2000),
        (&shop, "ann", 3000),
        (&shop, "ann", 3000),
        (&shop, "bob", 10),
    ] {
        push(http, &api, user, bytes).await;
    }
    admin
        .post(
            &api,
            "/v1/topics/room:7/push",
            json!({ "data": "x".repeat(1000) }),
        )
        .await;
    let rows = |list: &Value, name: &str, fields: &[&str]| -> Value {
        let row = |row: &Value| {
            fields
                .iter()
                .map(|field| row[*field].clone())
                .collect::<Value>()
        };
        list[name].as_array().unwrap().iter().map(row).collect()
    };
    let all = list(admin, "limit=3").await;
    let streams = json!([
        ["shop", "ann", null, "all", 2],
        ["default", "a:b", null, "all", 1],
        ["default", null, "room:7", "all", 1]
    ]);
    assert_eq!(
        rows(
            &all,
            "streams",
            &["app", "user", "topic", "rule", "messages"]
        ),
        streams
    );
    assert_eq!(
        rows(&all, "apps", &["app", "streams", "messages"]),
        json!([["shop", 3, 3], ["default", 3, 2]])
    );
    assert!(
        (6000..7000).contains(&all["streams"][0]["bytes"].as_u64().unwrap()),
        "{all}"
    );
    for own in [list(&shop, "").await, list(admin, "app=shop").await] {
        assert_eq!(
            rows(&own, "streams", &["user"]),
            json!([["ann"], ["bob"], [null]])
        );
        assert_eq!(own["apps"], json!([all["apps"][0]]));
    }

    assert_eq!(
        delete(&shop, &api, "/v1/message-rules/all").await.status,
        204
    );
    let users = async || rows(&list(&shop, "").await, "streams", &["user"]);
    eventually("the empty stream leaves with its rule", async || {
        (users().await == json!([["ann"], ["bob"]])).then_some(())
    })
    .await;
    for (line, exit, shown) in [
        (
            "messages streams --limit 1 --no-headers",
            0,
            "shop ann - - 2 6.",
        ),
        ("messages streams --by-app --app shop", 0, "SIZE shop 2 3 "),
        (
            "messages delete --user ann --app shop",
            0,
            "deleted 2 messages",
        ),
        (
            "messages delete --user ann --app shop",
            1,
            "no message rule",
        ),
        (
            "messages streams --limit 1 --no-headers",
            0,
            "default a:b - all 1 2.",
        ),
    ] {
        let output = cluster
            .verb(&line.split(' ').chain(["--api", &api]).collect::<Vec<_>>())
            .await;
        let words = (output.out + &output.err)
            .split_whitespace()
            .collect::<Vec<_>>()
            .join(" ");
        assert!(
            output.code == exit && words.contains(shown),
            "{line}: {words}"
        );
    }
}
