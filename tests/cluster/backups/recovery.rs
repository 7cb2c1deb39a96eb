//! Stored messages in the procedures that give up or replace a data directory.

use std::fs;
use std::path::Path;

use serde_json::json;

use super::without_tmp::contents;
use super::{inbox, kill, succeed};
use crate::discovery;
use crate::harness::{Cluster, Socket, eventually};
use crate::stored::redis::{open_store, store};

/// Stores the messages `a` and `b` for `ann`, and returns the position before them.
async fn fill(cluster: &Cluster) -> String {
    open_store(cluster).await;
    let mut positions = Vec::new();
    for text in ["seen", "a", "b"] {
        positions.push(store(cluster, &cluster.gateway("gw-1").api(), "ann", text).await);
    }
    positions.remove(0)
}

/// Starts three nodes with the autopilot and a gateway. Returns the result of [`fill`], and the
/// place of the node with the store.
async fn listed_cluster() -> (Cluster, String, u64) {
    let mut cluster = Cluster::found(3);
    discovery::start_all(&mut cluster, 1..=3, 1..=3).await;
    cluster.start_gateway("gw-1").await;
    discovery::all_vote(&cluster).await;
    let since = fill(&cluster).await;
    let place = (1..=3)
        .find(|place| {
            cluster
                .data_dir(*place)
                .join("messages/store.redb")
                .exists()
        })
        .unwrap();
    (cluster, since, place)
}

/// Waits until the gateway follows the cluster with this id.
async fn follow(cluster: &Cluster, id: &serde_json::Value) {
    let info = async || {
        cluster
            .http
            .try_get(&cluster.gateway("gw-1").api(), "/v1/info")
            .await
    };
    eventually("the gateway follows", async || {
        info().await.filter(|info| info.body["cluster_id"] == *id)
    })
    .await;
    cluster.wait_ready().await;
}

fn force(old: &Path, new: &Path) -> String {
    format!(
        "force-new-cluster --data-dir {} --into {} --accept-loss -o json",
        old.display(),
        new.display()
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_survivor_with_the_store_keeps_all_messages_under_a_new_id_without_a_gap() {
    let (mut cluster, since, place) = listed_cluster().await;
    let other = place % 3 + 1;
    for api in cluster.apis() {
        assert_eq!(
            cluster.http.get(&api, "/v1/message-rules").await.status,
            200
        );
    }
    let id = discovery::kill(&mut cluster, place);
    cluster.nodes.clear();

    let without = succeed(
        &cluster,
        &force(&cluster.data_dir(other), &cluster.file("unused")),
    )
    .await;
    assert_eq!(
        without.json()["new"]["messages"],
        json!({ "state": "not_kept", "node": id, "error": null })
    );
    assert!(
        without
            .err
            .contains("switchboard messages save --data-dir DIR FILE"),
        "{without:?}"
    );

    let (old, new) = (cluster.data_dir(place), cluster.file("new"));
    let before = contents(&old);
    let forced = succeed(&cluster, &force(&old, &new)).await;
    assert_eq!(
        (&forced.json()["new"]["messages"], &*forced.err),
        (&json!({ "state": "kept", "gap": false }), "")
    );
    assert!(contents(&old) == before);
    (1..=3).for_each(|at| fs::remove_dir_all(cluster.data_dir(at)).unwrap());
    fs::rename(&new, cluster.data_dir(other)).unwrap();
    discovery::start_all(&mut cluster, 1..=3, 1..=3).await;
    follow(&cluster, &forced.json()["new"]["cluster_id"]).await;
    store(&cluster, &cluster.gateway("gw-1").api(), "ann", "c").await;
    assert_eq!(inbox(&cluster, &since).await, "a b c");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_snapshot_names_the_way_to_the_messages_which_also_works_with_a_damaged_log() {
    let mut cluster = Cluster::start(1, 1).await;
    let since = fill(&cluster).await;
    let (api, data) = (
        cluster.node(1).api(),
        cluster.data_dir(1).display().to_string(),
    );
    let [snapshot, messages, old] =
        ["snapshot", "messages", "old"].map(|name| cluster.file(name).display().to_string());
    succeed(&cluster, &format!("snapshot save {snapshot} --api {api}")).await;
    kill(&mut cluster, 1);
    fs::write(
        cluster.data_dir(1).join("identity"),
        "damaged beyond repair",
    )
    .unwrap();
    assert_eq!(cluster.nodes.get_mut(&1).unwrap().run_again().await, 1);
    assert!(
        cluster.node(1).log().contains("messages save --data-dir"),
        "{}",
        cluster.node(1).log()
    );

    fs::rename(&data, &old).unwrap();
    let restored = succeed(
        &cluster,
        &format!("snapshot restore {snapshot} --data-dir {data} -o json"),
    )
    .await;
    assert!(
        restored.err.contains("no stored messages")
            && restored.err.contains("messages restore FILE"),
        "{restored:?}"
    );
    let before = contents(old.as_ref());
    let saved = succeed(
        &cluster,
        &format!("messages save --data-dir {old} {messages}"),
    )
    .await;
    assert!(
        saved.out.contains("3 messages") && saved.err.contains("lacks the ids of apps"),
        "{saved:?}"
    );
    assert!(contents(old.as_ref()) == before);
    cluster.start_node(1).await;
    follow(&cluster, &restored.json()["cluster_id"]).await;
    store(&cluster, &api, "ann", "c").await;
    succeed(
        &cluster,
        &format!("messages restore {messages} --api {api}"),
    )
    .await;
    let mut client = Socket::open(
        cluster.gateway("gw-1"),
        &format!("/ws?user=ann&inbox_since={since}"),
    )
    .await;
    client.welcome().await;
    assert_eq!(
        [client.expect_push().await, client.expect_push().await],
        ["a", "b"]
    );
    assert_eq!(client.frame("gap").await["reason"], "lost");
    assert_eq!(client.expect_push().await, "c");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_autopilot_sets_the_messages_of_a_removed_node_aside_and_they_can_be_rescued() {
    let (mut cluster, since, place) = listed_cluster().await;
    let (id, mut removed) = (
        discovery::id(&cluster, place),
        cluster.nodes.remove(&place).unwrap(),
    );
    removed.kill();
    cluster.remove(id).await;
    let api = cluster.gateway("gw-1").api();
    store(&cluster, &api, "ann", "c").await;
    assert_eq!(removed.run_again().await, 1);
    discovery::start(&mut cluster, place, 1..=3).await;
    assert!(
        cluster
            .node(place)
            .log()
            .contains("messages save --data-dir"),
        "{}",
        cluster.node(place).log()
    );

    let (dir, file) = (
        cluster.data_dir(place).display().to_string(),
        cluster.file("rescued").display().to_string(),
    );
    for dir in [format!("{dir}/former"), dir] {
        let saved = succeed(
            &cluster,
            &format!("messages save --data-dir {dir} {file} --overwrite"),
        )
        .await;
        assert!(
            saved.out.contains("3 messages") && saved.err.is_empty(),
            "{saved:?}"
        );
    }
    succeed(&cluster, &format!("messages restore {file} --api {api}")).await;
    assert_eq!(inbox(&cluster, &since).await, "a b gap c");
}
