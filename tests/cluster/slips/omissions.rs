//! Limits, patterns and apps that a request, a command or a start leaves out.

use serde_json::{Value, json};

use crate::harness::{Cluster, eventually, reserve_port};
use crate::released::rolling::replace;

async fn rule(cluster: &Cluster, name: &str) -> Value {
    let list = cluster.granted("GET /v1/message-rules", Value::Null).await;
    let mut rules = list["rules"].as_array().unwrap().iter();
    let rule = rules.find(|rule| rule["name"] == name).unwrap();
    json!(["topics", "users", "count", "age_s", "bytes"].map(|field| &rule[field]))
}

/// Stores messages in `room:1`, of which the default limit of bytes would keep fewer than 200.
async fn fill_room(cluster: &Cluster, count: usize) {
    let item = json!({ "topic": "room:1", "data": "x".repeat(6000) });
    for _ in 0..count / 50 {
        let batch = json!({ "items": vec![&item; 50] });
        cluster.granted("POST /v1/push:batch", batch).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rule_keeps_what_is_not_given_and_so_its_messages() {
    let cluster = Cluster::start(1, 1).await;
    let set = "messages rules set chat";
    let limits = "--count 5000 --age 30d --bytes 8MiB";
    cluster
        .succeed(&format!("{set} --topics room:* --users * {limits}"))
        .await;
    fill_room(&cluster, 200).await;

    cluster
        .succeed(&format!("{set} --topics room:*,hall"))
        .await;
    cluster.succeed(&format!("{set} --count 4000")).await;
    assert_eq!(
        rule(&cluster, "chat").await,
        json!([["room:*", "hall"], ["*"], 4000, 30 * 86_400, 8 << 20])
    );

    // A more specific rule takes the stream over, and lowers no limit that it does not name.
    let specific = json!({ "topics": ["room:1"], "count": 3000 });
    cluster.granted("PUT /v1/message-rules/one", specific).await;
    assert_eq!(
        rule(&cluster, "one").await,
        json!([["room:1"], [], 3000, 30 * 86_400, 8 << 20])
    );
    fill_room(&cluster, 50).await;
    assert_eq!(cluster.stored_in("room:1").await, 250);

    cluster.succeed(&format!("{set} --no-users")).await;
    assert_eq!(rule(&cluster, "chat").await[1], json!([]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_rule_keeps_what_is_not_given() {
    let cluster = Cluster::start(1, 0).await;
    let put = "PUT /v1/member-rules/rooms";
    cluster
        .granted(put, json!({ "topics": ["a"], "grace_ms": 9000 }))
        .await;

    let changed = cluster.granted(put, json!({ "topics": ["b"] })).await;
    assert_eq!(changed["grace_ms"], 9000);
    let changed = cluster.granted(put, json!({ "grace_ms": 0 })).await;
    assert_eq!(changed["topics"], json!(["b"]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_start_with_an_older_apps_file_disables_an_app_and_keeps_all_that_it_has() {
    let mut cluster = Cluster::found(1);
    let file = cluster.file("apps.toml");
    let entry = |id| format!("[[apps]]\nid = '{id}'\nkey = 'key-{id}'\nsecret = 'hush-{id}'\n");
    let restart_with = async |cluster: &mut Cluster, text: String, is_enabled: bool| {
        std::fs::write(&file, text).unwrap();
        replace(cluster.nodes.get_mut(&1).unwrap(), |_| {}).await;
        eventually("the file applies", async || {
            let app = cluster.attempt("GET /v1/apps/shop", Value::Null).await;
            assert_ne!(app.status, 404, "{}", app.body);
            (app.body["enabled"] == is_enabled).then_some(())
        })
        .await;
    };

    std::fs::write(&file, entry("blog") + &entry("shop")).unwrap();
    let flag = format!("--apps-file={}", file.display());
    cluster.start_all(&[&flag], 0).await;
    eventually("the apps exist", async || {
        let app = cluster.attempt("GET /v1/apps/shop", Value::Null).await;
        (app.status == 200).then_some(())
    })
    .await;
    for (request, body) in [
        (
            "PUT /v1/message-rules/all?app=shop",
            json!({ "topics": ["*"] }),
        ),
        ("POST /v1/topics/news/push?app=shop", json!({ "data": 7 })),
        ("PUT /v1/bans/mallory?app=shop", json!({})),
    ] {
        cluster.granted(request, body).await;
    }

    restart_with(&mut cluster, entry("blog"), false).await;
    // The node logs the change after it has applied it.
    cluster.node(1).await_log("a fixed app is disabled").await;

    restart_with(&mut cluster, entry("blog") + &entry("shop"), true).await;
    let bans = cluster.granted("GET /v1/bans?app=shop", Value::Null).await;
    assert_eq!(bans["bans"][0]["user"], "mallory");
    let news = "GET /v1/topics/news/messages?app=shop";
    assert_eq!(
        cluster.granted(news, Value::Null).await["messages"][0]["data"],
        7
    );

    restart_with(&mut cluster, entry("blog"), false).await;
    cluster.succeed("apps remove shop").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_receiver_of_an_app_leaves_the_others_as_they_are() {
    let cluster = Cluster::start(1, 0).await;
    let port = reserve_port();
    let url = format!("http://{}", port.address());
    let first = json!({
        "url": format!("{url}/a"), "events": ["member_added"], "headers": { "X-Token": "hush" },
    });
    let app = json!({ "id": "shop", "webhooks": [first] });
    let before = cluster.granted("POST /v1/apps", app).await["webhooks"][0].take();
    let update = async |flags: &str| {
        cluster.succeed(&format!("apps update shop {flags}")).await;
        cluster.granted("GET /v1/apps/shop", Value::Null).await["webhooks"].take()
    };

    for _ in 0..2 {
        let now = update(&format!("--webhook {url}/a --webhook {url}/b")).await;
        assert_eq!([&now[0], &now[2]], [&before, &Value::Null]);
        assert_eq!(now[1]["url"], format!("{url}/b"));
    }

    let now = update(&format!("--no-webhooks --webhook {url}/c")).await;
    assert_eq!(now.as_array().unwrap().len(), 1);
}
