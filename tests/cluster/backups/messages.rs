//! `messages restore`, with the backups of messages that release 0.6.0 saves.

use std::fs;
use switchboard_test_kit::released_program;

use axum::http::Method;
use serde_json::{Value, json};

use super::streams::{assert_ends, command, run};
use super::{inbox, kill, succeed};
use crate::harness::{Cluster, eventually};
use crate::stored::redis::{open_store, read, store, texts};

async fn set_rule(cluster: &Cluster, app: &str, rule: Value) {
    let (api, path) = (
        &cluster.apis()[0],
        format!("/v1/message-rules/all?app={app}"),
    );
    let put = async || {
        cluster
            .http
            .send(Method::PUT, api, &path, &[], Some(&rule))
            .await
            .ok()
    };
    eventually("the rule is stored", async || {
        put().await.filter(|answer| answer.status < 300)
    })
    .await;
}

async fn create_shop(cluster: &Cluster) {
    let api = &cluster.apis()[0];
    let create = async || {
        cluster
            .http
            .try_post(api, "/v1/apps", &json!({ "id": "shop" }))
            .await
    };
    eventually("the app exists", async || {
        create().await.filter(|answer| answer.status == 201)
    })
    .await;
    set_rule(
        cluster,
        "shop",
        json!({ "topics": ["*"], "bytes": 1 << 30 }),
    )
    .await;
}

async fn push_to_shop(cluster: &Cluster, data: &str) {
    let (api, body) = (&cluster.apis()[0], json!({ "data": data }));
    let pushed = cluster
        .http
        .post(api, "/v1/topics/room:%C3%BC/push?app=shop", body)
        .await;
    assert!(pushed.body["position"].is_string(), "{}", pushed.body);
}

async fn room_of_shop(cluster: &Cluster) -> Value {
    cluster
        .http
        .get(
            &cluster.apis()[0],
            "/v1/topics/room:%C3%BC/messages?app=shop",
        )
        .await
        .body["messages"]
        .take()
}

/// Starts a node of the release; `None` leaves the test out.
async fn released_cluster() -> Option<Cluster> {
    let mut cluster = Cluster::found(1);
    cluster.program = released_program()?;
    cluster.start_all(&[], 0).await;
    Some(cluster)
}

/// Backup of the messages of such a node.
async fn save(released: &Cluster) -> Vec<u8> {
    let mut save = tokio::process::Command::new(&released.program);
    save.args(["messages", "save", "-", "--api", &released.node(1).api()]);
    let saved = save.output().await.unwrap();
    assert!(saved.status.success(), "{saved:?}");
    saved.stdout
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reader_gets_the_restored_messages_and_a_gap_before_the_newer_ones() {
    let Some(old) = released_cluster().await else {
        return;
    };
    open_store(&old).await;
    let since = store(&old, &old.node(1).api(), "ann", "seen").await;
    for text in ["a", "b"] {
        store(&old, &old.node(1).api(), "ann", text).await;
    }

    let mut cluster = Cluster::start_secured(3, 1).await;
    let (api, file) = (
        cluster.gateway("gw-1").api(),
        cluster.file("messages").display().to_string(),
    );
    fs::write(&file, save(&old).await).unwrap();
    open_store(&cluster).await;
    store(&cluster, &api, "ann", "newer").await;
    for (api, restored) in [(api.clone(), 3), (cluster.apis().remove(0), 0)] {
        let counts = succeed(
            &cluster,
            &format!("messages restore {file} -o json --api {api}"),
        )
        .await
        .json();
        assert_eq!(
            (&counts["restored"], &counts["present"]),
            (&json!(restored), &json!(3 - restored))
        );
    }
    let audit = cluster.http.get(&api, "/v1/audit").await.body.to_string();
    assert!(audit.contains("store.restore"), "{audit}");

    let leader = cluster.leader().await;
    kill(&mut cluster, leader);
    assert_eq!(inbox(&cluster, &since).await, "a b gap newer");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_backup_goes_through_pipes_into_another_cluster_as_far_as_rules_and_room_allow() {
    let Some(old) = released_cluster().await else {
        return;
    };
    open_store(&old).await;
    create_shop(&old).await;
    store(&old, &old.node(1).api(), "ann", "a").await;
    for number in 0..7 {
        push_to_shop(&old, &number.to_string().repeat(900_000)).await;
    }
    push_to_shop(&old, "last").await;
    let saved = save(&old).await;

    let mut new = Cluster::start_with(1, 0, &["--message-store-max-size", "4MiB"]).await;
    let restore = async |cluster: &Cluster| {
        run(&mut command(cluster, "messages restore - -o json"), &saved).await
    };
    assert_ends(&restore(&new).await, 1, "no rule covers 9 messages");
    open_store(&new).await;
    assert_ends(
        &restore(&new).await,
        0,
        "no rule covers 8 messages, such as those of the topic \"room:ü\" of the app shop",
    );
    assert_eq!(texts(&read(&new, &new.node(1).api(), "").await), ["a"]);
    create_shop(&new).await;
    assert_ends(&restore(&new).await, 1, "messages have no room");

    kill(&mut new, 1);
    new.start_node(1).await;
    new.wait_ready().await;
    read(&new, &new.node(1).api(), "").await;
    let done = restore(&new).await;
    assert_ends(&done, 0, "");
    let counts: Value = serde_json::from_slice(&done.stdout).unwrap();
    assert_eq!(
        counts["restored"].as_u64().unwrap() + counts["present"].as_u64().unwrap(),
        9,
        "{counts}"
    );
    assert!(room_of_shop(&new).await == room_of_shop(&old).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_file_is_refused_with_its_cause_before_anything_changes() {
    let mut cluster = Cluster::start(1, 0).await;
    let ends = async |cluster: &Cluster, words: &str, code, message: &str| {
        assert_ends(&run(&mut command(cluster, words), b"").await, code, message);
    };
    let Some(old) = released_cluster().await else {
        return;
    };
    fs::write(cluster.file("without-rules"), save(&old).await).unwrap();
    ends(&cluster, "messages restore without-rules", 0, "").await;
    create_shop(&cluster).await;
    create_shop(&old).await;
    for _ in 0..6 {
        push_to_shop(&old, &"x".repeat(900_000)).await;
    }
    let good = save(&old).await;
    fs::write(cluster.file("good"), &good).unwrap();
    ends(
        &cluster,
        "messages restore good --app shop",
        2,
        "covers all apps",
    )
    .await;
    ends(&cluster, "snapshot save snapshot", 0, "").await;

    let mut damaged = good.clone();
    damaged[good.len() - 100] ^= 1;
    for (name, bytes) in [
        ("cut", &good[..good.len() - 1]),
        ("damaged", &damaged),
        ("empty", b""),
        ("text", b"some text"),
    ] {
        fs::write(cluster.file(name), bytes).unwrap();
    }
    for (words, cause) in [
        ("messages restore cut", "cut: it is cut off after"),
        ("messages restore damaged", "it is damaged in the block"),
        ("messages restore empty", "it is empty"),
        ("messages restore -", "standard input is empty"),
        ("messages restore text", "it is no backup of messages"),
        (
            "messages restore snapshot",
            "`switchboard snapshot restore` takes it",
        ),
        ("messages restore missing", "no such file"),
        ("messages restore node-1", "this is a directory"),
        (
            "snapshot restore good --data-dir new",
            "`switchboard messages restore` takes it",
        ),
    ] {
        ends(&cluster, words, 1, cause).await;
    }
    assert!(room_of_shop(&cluster).await == json!([]) && !cluster.file("new").exists());

    let unused = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    kill(&mut cluster, 1);
    cluster
        .start_node_with(
            1,
            &[
                "--message-store",
                &format!("redis://{}", unused.local_addr().unwrap()),
            ],
        )
        .await;
    cluster.wait_ready().await;
    ends(
        &cluster,
        "messages store --engine redis --accept-loss",
        0,
        "",
    )
    .await;
    ends(
        &cluster,
        "messages restore good",
        1,
        "use the backups of Redis",
    )
    .await;
}
