//! Stored messages in the procedures that give up or replace a data directory.

use std::fs;
use std::path::Path;

use serde_json::json;

use super::without_tmp::contents;
use super::{inbox, succeed};
use crate::discovery;
use crate::harness::{Cluster, Process, Socket, eventually};
use crate::stored::redis::{open_store, read, store, texts};

/// Stores the messages `a` and `b` for `ann`, and returns the position before them.
async fn fill(cluster: &Cluster) -> String {
    open_store(cluster).await;
    let mut positions = Vec::new();
    for text in ["seen", "a", "b"] {
        positions.push(store(cluster, &cluster.gateway("gw-1").api(), "ann", text).await);
    }
    positions.remove(0)
}

/// Starts three nodes with the autopilot and a gateway. Returns the result of [`fill`], too.
async fn listed_cluster() -> (Cluster, String) {
    let mut cluster = Cluster::found(3);
    discovery::start_all(&mut cluster, 1..=3, 1..=3).await;
    cluster.start_gateway("gw-1").await;
    discovery::all_vote(&cluster).await;
    let since = fill(&cluster).await;
    (cluster, since)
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
async fn any_survivor_brings_its_messages_into_a_forced_cluster() {
    let (mut cluster, since) = listed_cluster().await;
    for api in cluster.apis() {
        assert_eq!(
            cluster.http.get(&api, "/v1/message-rules").await.status,
            200
        );
    }
    cluster.nodes.clear();

    let mut id = json!(null);
    for place in 1..=3 {
        let old = cluster.data_dir(place);
        let before = contents(&old);
        let forced = succeed(
            &cluster,
            &force(&old, &cluster.file(&format!("new-{place}"))),
        )
        .await;
        assert_eq!(
            (&forced.json()["new"]["messages"], &*forced.err),
            (&json!({ "state": "kept" }), "")
        );
        assert!(contents(&old) == before);
        fs::remove_dir_all(old).unwrap();
        id = forced.json()["new"]["cluster_id"].take();
    }

    fs::rename(cluster.file("new-3"), cluster.data_dir(2)).unwrap();
    discovery::start_all(&mut cluster, 1..=3, 1..=3).await;
    follow(&cluster, &id).await;
    discovery::all_vote(&cluster).await;
    discovery::kill(&mut cluster, 2);
    store(&cluster, &cluster.gateway("gw-1").api(), "ann", "c").await;
    assert_eq!(inbox(&cluster, &since).await, "a b gap c");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_backup_brings_the_messages_to_all_nodes_of_a_new_cluster() {
    let (mut cluster, since) = listed_cluster().await;
    let (api, backup) = (
        cluster.gateway("gw-1").api(),
        cluster.file("backup").display().to_string(),
    );
    let saved = succeed(&cluster, &format!("snapshot save {backup} --api {api}")).await;
    assert!(!saved.err.contains("not in this backup"), "{saved:?}");
    let facts = succeed(&cluster, &format!("snapshot inspect {backup} -o json")).await;
    assert_eq!(facts.json()["messages"], 3);
    store(&cluster, &api, "ann", "lost").await;

    for place in 1..=3 {
        discovery::lose_volume(&mut cluster, place);
    }
    let restore = format!(
        "snapshot restore {backup} -o json --data-dir {}",
        cluster.data_dir(1).display()
    );
    let whole = fs::read(&backup).unwrap();
    fs::write(&backup, &whole[..whole.len() - 20]).unwrap();
    let cut = cluster.verb(&restore.split(' ').collect::<Vec<_>>()).await;
    assert_eq!(cut.code, 1, "{cut:?}");

    fs::write(&backup, whole).unwrap();
    let restored = succeed(&cluster, &restore).await;
    discovery::start_all(&mut cluster, 1..=3, 1..=3).await;
    follow(&cluster, &restored.json()["cluster_id"]).await;
    discovery::all_vote(&cluster).await;
    discovery::kill(&mut cluster, 1);
    store(&cluster, &api, "ann", "c").await;

    let path = format!("/ws?user=ann&inbox_since={since}");
    let mut client = Socket::open(cluster.gateway("gw-1"), &path).await;
    client.welcome().await;
    assert_eq!(
        [client.expect_push().await, client.expect_push().await],
        ["a", "b"]
    );
    assert_eq!(client.frame("gap").await["reason"], "lost");
    assert_eq!(client.expect_push().await, "c");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_scheduled_backup_has_the_messages() {
    let mut cluster = Cluster::found(1);
    let folder = cluster.file("backups").display().to_string();
    cluster
        .start_all(&["--backup-dir", &folder, "--backup-every", "1s"], 1)
        .await;
    fill(&cluster).await;

    eventually("the newest backup has the messages", async || {
        let facts = cluster
            .verb(&["snapshot", "inspect", &folder, "-o", "json"])
            .await;
        (facts.code == 0 && facts.json()["messages"] == 3).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_takes_the_data_directory_of_serve_and_names_a_missing_secret_at_once() {
    let old = Cluster::start_secured(1, 1).await;
    let since = fill(&old).await;
    let (api, backup) = (old.node(1).api(), old.file("backup").display().to_string());
    succeed(&old, &format!("apps create shop --api {api}")).await;
    succeed(&old, &format!("snapshot save {backup} --api {api}")).await;

    let new = Cluster::found(1);
    let launch = new.host_launch(1, &new.peers());
    let restore = format!("snapshot restore {backup} --data-dir");
    let without = succeed(&new, &format!("{restore} {}", new.file("unused").display())).await;
    assert!(
        without.err.contains("the cluster secret of this backup"),
        "{without:?}"
    );

    let is_secret = |(name, _): &&(String, String)| name == "SWITCHBOARD_CLUSTER_SECRET_FILE";
    let (_, secret) = old.environment.iter().find(is_secret).unwrap();
    let data = new.file("host-1").display().to_string();
    let with = succeed(
        &new,
        &format!("{restore} {data} --cluster-secret-file {secret}"),
    )
    .await;
    assert_eq!(with.err, "");

    let host = Process::launched(launch.with_flags(&[
        "--cluster-secret-file",
        secret,
        "--anonymous-clients",
    ]))
    .await;
    let page = read(&old, &host.api(), &format!("since={since}")).await;
    assert_eq!(texts(&page), ["a", "b"]);
}
