//! Choice of the engine: only a command changes it, and a Redis that loses messages is refused.

use serde_json::json;

use super::redis::{PORT, Redis, open_store, read, store, texts};
use crate::harness::{Cluster, CommandOutput, eventually};

async fn store_command(cluster: &Cluster, flags: &[&str]) -> CommandOutput {
    let api = cluster.node(1).api();
    cluster
        .verb(&[&["messages", "store", "--api", &api], flags].concat())
        .await
}

async fn restart(cluster: &mut Cluster, flags: &[&str]) {
    cluster.nodes.get_mut(&1).unwrap().kill();
    cluster.start_node_with(1, flags).await;
    cluster.wait_ready().await;
}

/// Waits until a stored push is refused with these words.
async fn expect_refusal(cluster: &Cluster, words: &str) {
    let (api, body) = (
        cluster.node(1).api(),
        json!({ "data": "refused", "store": true }),
    );
    eventually(words, async || {
        let answer = cluster
            .http
            .post(&api, "/v1/users/ann/push", body.clone())
            .await;
        assert_eq!(answer.status, 503, "{answer:?}");
        answer.body.to_string().contains(words).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forgotten_or_added_setting_keeps_the_engine_and_only_a_command_changes_it() {
    let mut cluster = Cluster::start(1, 0).await;
    let Some(redis) = Redis::start(&cluster, PORT, "appendonly yes", None).await else {
        return;
    };
    let (api, url) = (cluster.node(1).api(), redis.url("sender"));
    let with_redis = ["--message-store", &url];
    let to_redis = ["--engine", "Redis", "--accept-loss"];
    open_store(&cluster).await;
    let first = store(&cluster, &api, "ann", "embedded").await;

    assert!(
        store_command(&cluster, &to_redis)
            .await
            .err
            .contains("no URL of Redis")
    );
    restart(&mut cluster, &with_redis).await;
    assert_eq!(texts(&read(&cluster, &api, "").await), ["embedded"]);
    assert!(
        store_command(&cluster, &to_redis[..2])
            .await
            .err
            .contains("--accept-loss")
    );
    assert_eq!(store_command(&cluster, &to_redis).await.code, 0);
    store(&cluster, &api, "ann", "in Redis").await;

    restart(&mut cluster, &[]).await;
    expect_refusal(&cluster, "keeps its messages in Redis").await;
    restart(&mut cluster, &with_redis).await;
    assert_eq!(store_command(&cluster, &to_redis).await.code, 0);
    assert_eq!(texts(&read(&cluster, &api, "").await), ["in Redis"]);

    let back = store_command(&cluster, &["--engine", "embedded", "--accept-loss"]).await;
    assert_eq!(
        back.out.trim(),
        "messages are stored on every directory node"
    );
    let page = read(&cluster, &api, &format!("since={first}")).await;
    assert_eq!((texts(&page).len(), &page["recovered"]), (0, &json!(false)));
    assert!(!cluster.node(1).log().contains("hush"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_redis_that_forgets_or_evicts_takes_no_message_unless_its_url_accepts_that() {
    for (lines, remedy) in [
        ("", "appendonly yes"),
        (
            "appendonly yes\nmaxmemory 64mb\nmaxmemory-policy allkeys-lru",
            "noeviction",
        ),
    ] {
        let mut cluster = Cluster::found(1);
        let Some(redis) = Redis::start(&cluster, PORT, lines, None).await else {
            return;
        };
        cluster
            .start_all(&["--message-store", &redis.url("sender")], 0)
            .await;
        open_store(&cluster).await;
        expect_refusal(&cluster, remedy).await;
        assert!(
            store_command(&cluster, &[])
                .await
                .out
                .contains("accept_loss=true")
        );

        restart(
            &mut cluster,
            &["--message-store", &redis.setting("sender").1],
        )
        .await;
        store(&cluster, &cluster.node(1).api(), "ann", "accepted").await;
    }
}
