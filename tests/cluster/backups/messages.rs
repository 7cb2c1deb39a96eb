//! `messages save` and `messages restore` in running clusters.

use std::fs;
use std::os::unix::fs::PermissionsExt;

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
    let pushed = cluster
        .http
        .post(
            &cluster.apis()[0],
            "/v1/topics/room:%C3%BC/push?app=shop",
            json!({ "data": data }),
        )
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reader_gets_the_restored_messages_and_a_gap_after_the_loss_of_the_store() {
    let mut cluster = Cluster::start_secured(3, 1).await;
    open_store(&cluster).await;
    let (api, file) = (
        cluster.gateway("gw-1").api(),
        cluster.file("messages").display().to_string(),
    );
    let since = store(&cluster, &api, "ann", "seen").await;
    for text in ["a", "b"] {
        store(&cluster, &api, "ann", text).await;
    }
    let saved = succeed(
        &cluster,
        &format!("messages save {file} -o json --api {api}"),
    )
    .await
    .json();
    assert_eq!(
        (&saved["messages"], &saved["streams"]),
        (&json!(3), &json!(1))
    );
    assert_eq!(
        fs::metadata(&file).unwrap().permissions().mode() & 0o777,
        0o600
    );
    store(&cluster, &api, "ann", "lost").await;

    let node = cluster.http.get(&api, "/v1/message-store").await.body["node"]
        .as_u64()
        .unwrap();
    kill(&mut cluster, node);
    let down = cluster
        .verb(&["messages", "save", &file, "--overwrite", "--api", &api])
        .await;
    assert!(
        down.code == 4 && down.err.contains("--data-dir"),
        "{down:?}"
    );
    cluster.remove(node).await;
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
    assert_eq!(inbox(&cluster, &since).await, "a b gap newer");
    let audit = cluster.http.get(&api, "/v1/audit").await.body.to_string();
    assert!(
        audit.contains("store.save") && audit.contains("store.restore"),
        "{audit}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_backup_goes_through_pipes_into_another_cluster_as_far_as_rules_and_room_allow() {
    let old = Cluster::start(1, 0).await;
    open_store(&old).await;
    create_shop(&old).await;
    store(&old, &old.node(1).api(), "ann", "a").await;
    for number in 0..7 {
        push_to_shop(&old, &number.to_string().repeat(900_000)).await;
    }
    push_to_shop(&old, "last").await;
    let saved = run(&mut command(&old, "messages save -"), b"").await;
    assert_ends(&saved, 0, "9 messages of 2 streams");

    let mut new = Cluster::start_with(1, 0, &["--message-store-max-size", "4MiB"]).await;
    let restore = async |cluster: &Cluster| {
        run(
            &mut command(cluster, "messages restore - -o json"),
            &saved.stdout,
        )
        .await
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

    old.http
        .send(
            Method::DELETE,
            &old.node(1).api(),
            "/v1/apps/shop",
            &[],
            None,
        )
        .await
        .unwrap();
    assert_ends(
        &run(&mut command(&old, "messages save without-shop"), b"").await,
        0,
        "",
    );
    assert!(fs::metadata(old.file("without-shop")).unwrap().len() < 1000);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[expect(clippy::too_many_lines, reason = "a list of cases")]
async fn a_wrong_file_is_refused_with_its_cause_before_anything_changes() {
    let mut cluster = Cluster::start(1, 0).await;
    let ends = async |cluster: &Cluster, words: &str, code, message: &str| {
        assert_ends(&run(&mut command(cluster, words), b"").await, code, message);
    };
    ends(&cluster, "messages save without-rules", 0, "").await;
    ends(&cluster, "messages restore without-rules", 0, "").await;
    create_shop(&cluster).await;
    for _ in 0..6 {
        push_to_shop(&cluster, &"x".repeat(900_000)).await;
    }
    ends(&cluster, "messages save good", 0, "").await;
    ends(&cluster, "messages save good", 2, "--overwrite").await;
    ends(
        &cluster,
        "messages save of-shop --app shop",
        2,
        "covers all apps",
    )
    .await;
    ends(
        &cluster,
        "messages restore good --app shop",
        2,
        "covers all apps",
    )
    .await;
    assert!(
        std::process::Command::new("mkfifo")
            .arg(cluster.file("pipe"))
            .status()
            .unwrap()
            .success()
    );
    ends(
        &cluster,
        "messages save pipe --overwrite",
        2,
        "is no regular file",
    )
    .await;
    ends(
        &cluster,
        "snapshot save snapshot",
        0,
        "`switchboard messages save FILE` saves them",
    )
    .await;
    ends(&cluster, "messages delete --topic room:ü --app shop", 0, "").await;

    let good = fs::read(cluster.file("good")).unwrap();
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
        ("messages save --data-dir node-1 file", "stop it first"),
        (
            "snapshot restore good --data-dir new",
            "`switchboard messages restore` takes it",
        ),
    ] {
        ends(&cluster, words, 1, cause).await;
    }
    assert!(
        room_of_shop(&cluster).await == json!([])
            && !cluster.file("new").exists()
            && !cluster.file("file").exists()
    );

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
    let engine = async || {
        cluster
            .http
            .try_get(&cluster.node(1).api(), "/v1/message-store")
            .await
    };
    eventually("the cluster uses Redis", async || {
        engine().await.filter(|it| it.body["engine"] == "redis")
    })
    .await;
    ends(
        &cluster,
        "messages save file",
        1,
        "use the backups of Redis",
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
