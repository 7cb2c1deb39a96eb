//! Room in Redis: shares of apps, the leader's sweeps, and the erasure of texts from the files.

use std::path::Path;

use axum::http::Method;
use serde_json::{Value, json};

use super::redis::{PORT, Redis, open_store, store};
use crate::harness::{Answer, Cluster, eventually};

async fn start(lines: &str, may_scan: bool) -> Option<(Cluster, Redis)> {
    let mut cluster = Cluster::found(1);
    let redis = Redis::start(&cluster, PORT, lines, None).await?;
    if may_scan {
        redis.ask::<()>("ACL SETUSER sender +scan").await;
    }
    cluster.environment.push(redis.setting("sender"));
    cluster.start_all(&[], 1).await;
    open_store(&cluster).await;
    Some((cluster, redis))
}

async fn send(cluster: &Cluster, method: Method, path: &str, body: Value) -> Answer {
    let body = Some(&body).filter(|body| !body.is_null());
    cluster
        .http
        .send(method, &cluster.gateway("gw-1").api(), path, &[], body)
        .await
        .unwrap()
}

async fn change(cluster: &Cluster, method: Method, path: &str, body: Value) {
    let is_done = async || {
        (send(cluster, method.clone(), path, body.clone())
            .await
            .status
            < 300)
            .then_some(())
    };
    eventually(path, is_done).await;
}

async fn push(cluster: &Cluster, app: &str, user: &str, text: &str) -> Answer {
    let path = format!("/v1/users/{user}/push?app={app}");
    send(
        cluster,
        Method::POST,
        &path,
        json!({ "data": text, "store": true }),
    )
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_app_leaves_room_for_others_and_frees_its_own_by_lower_limits_and_by_its_removal() {
    let Some((cluster, redis)) = start("maxmemory 12mb", true).await else {
        return;
    };
    let (rule, large) = ("/v1/message-rules/all?app=trial", "x".repeat(100_000));
    change(&cluster, Method::POST, "/v1/apps", json!({ "id": "trial" })).await;
    change(
        &cluster,
        Method::PUT,
        rule,
        json!({ "users": ["*"], "bytes": 1 << 30 }),
    )
    .await;
    eventually("the app stores", async || {
        (push(&cluster, "trial", "0", "a").await.status < 300).then_some(())
    })
    .await;
    let mut count = 0;
    let refused = loop {
        let answer = push(&cluster, "trial", &(count % 10).to_string(), &large).await;
        count += 1;
        if answer.status >= 300 || count > 200 {
            break answer;
        }
    };
    assert!(
        refused.status == 503 && refused.body.to_string().contains("its share"),
        "{}",
        refused.body
    );
    for _ in 0..5 {
        let answer = push(&cluster, "default", "ann", &large).await;
        assert_eq!(answer.status, 202, "{}", answer.body);
    }
    let list = send(&cluster, Method::GET, "/v1/message-streams", Value::Null)
        .await
        .body;
    assert_eq!(
        (&list["apps"][0]["app"], &list["complete"]),
        (&json!("trial"), &json!(true)),
        "{list}"
    );
    assert!(
        list["streams"][0]["bytes"].as_u64() > Some(500_000),
        "{list}"
    );

    change(
        &cluster,
        Method::PUT,
        rule,
        json!({ "users": ["*"], "count": 1 }),
    )
    .await;
    let has_room =
        async || (push(&cluster, "trial", "new", &large).await.status == 202).then_some(());
    eventually("lower limits make room", has_room).await;
    change(&cluster, Method::DELETE, "/v1/apps/trial", Value::Null).await;
    eventually("only the three keys of ann are left", async || {
        (redis.try_count("*{*").await? == 3).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_the_rights_of_0_3_0_the_log_and_the_list_name_the_missing_one() {
    let Some((cluster, _redis)) = start("", false).await else {
        return;
    };
    store(&cluster, &cluster.node(1).api(), "ann", "stored").await;
    let list = send(&cluster, Method::GET, "/v1/message-streams", Value::Null).await;
    assert!(
        list.status == 503 && list.body.to_string().contains("+scan"),
        "{}",
        list.body
    );
    eventually("the log names the right", async || {
        cluster.node(1).log().contains("+scan").then_some(())
    })
    .await;
}

/// Whether a file below a folder has a text. Redis may delete a file meanwhile.
fn has_text(path: &Path, text: &str) -> bool {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().any(|entry| has_text(&entry.path(), text)),
        Err(_) => {
            std::fs::read(path).is_ok_and(|bytes| String::from_utf8_lossy(&bytes).contains(text))
        }
    }
}

/// Runs a command that writes a file in the background, and waits for its end.
async fn rewrite(redis: &Redis, command: &str, progress: &str) {
    redis.ask::<String>(command).await;
    redis
        .wait_for("INFO persistence", &format!("{progress}:0"))
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_steps_of_the_manual_erase_deleted_and_expired_texts_from_the_files() {
    // Compression would hide the texts from the search.
    let Some((cluster, redis)) = start("appendonly yes\nrdbcompression no", true).await else {
        return;
    };
    change(&cluster, Method::POST, "/v1/apps", json!({ "id": "trial" })).await;
    for app in ["default", "trial"] {
        let rule = json!({ "users": ["bob", "eve"] });
        change(
            &cluster,
            Method::PUT,
            &format!("/v1/message-rules/two?app={app}"),
            rule,
        )
        .await;
    }
    let gone = [
        ("default", "ann", "is-deleted"),
        ("default", "bob", "is-expired"),
        ("trial", "eve", "is-removed"),
    ];
    for (app, user, text) in gone.into_iter().chain([("default", "joe", "is-kept")]) {
        eventually(text, async || {
            (push(&cluster, app, user, text).await.status == 202).then_some(())
        })
        .await;
    }
    rewrite(&redis, "BGSAVE", "rdb_bgsave_in_progress").await;
    let files = [
        redis.folder.join("dump.rdb"),
        redis.folder.join("appendonlydir"),
    ];
    assert!(
        files
            .iter()
            .all(|file| gone.iter().all(|(.., text)| has_text(file, text)))
    );
    change(
        &cluster,
        Method::DELETE,
        "/v1/users/ann/messages",
        Value::Null,
    )
    .await;
    change(&cluster, Method::DELETE, "/v1/apps/trial", Value::Null).await;
    change(
        &cluster,
        Method::PUT,
        "/v1/message-rules/two",
        json!({ "users": ["bob"], "age_s": 1 }),
    )
    .await;
    let read = async || {
        send(&cluster, Method::GET, "/v1/users/bob/messages", Value::Null)
            .await
            .body
    };
    eventually("the message has expired", async || {
        (read().await["messages"] == json!([])).then_some(())
    })
    .await;

    let api = cluster.node(1).api();
    let sweeps = async || {
        let metrics = cluster.http.text(&api, "/metrics").await;
        let is_wanted = |line: &&str| {
            line.starts_with("switchboard_store_sweeps_total") && line.contains("\"ok\"")
        };
        metrics
            .lines()
            .filter(is_wanted)
            .map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap())
            .sum::<f64>()
    };
    let before = sweeps().await;
    eventually("two sweeps have ended", async || {
        (sweeps().await >= before + 2.0).then_some(())
    })
    .await;
    rewrite(&redis, "BGREWRITEAOF", "aof_rewrite_in_progress").await;
    rewrite(&redis, "BGSAVE", "rdb_bgsave_in_progress").await;
    for (.., text) in gone {
        assert!(!has_text(&redis.folder, text), "{text}");
    }
    assert!(files.iter().all(|file| has_text(file, "is-kept")));
}
