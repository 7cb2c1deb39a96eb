//! Old copies of a data directory from the time of a single node: they acknowledge nothing beside
//! the cluster that has grown from them.

use std::path::{Path, PathBuf};

use axum::http::Method;
use serde_json::json;
use switchboard_test_kit::released_program;

use crate::discovery::{all_vote, kill, lose_volume, start, start_all, waits_because};
use crate::harness::{Cluster, eventually};

const REMEDY: &str = "empty data directory";

fn copy(from: &Path, to: &Path) {
    assert!(
        std::process::Command::new("cp")
            .arg("-a")
            .args([from, to])
            .status()
            .unwrap()
            .success()
    );
}

async fn is_banned_at(cluster: &Cluster, place: u64, user: &str) -> bool {
    let (api, path) = (cluster.node(place).api(), format!("/v1/bans/{user}"));
    cluster
        .http
        .send(Method::PUT, &api, &path, &[], Some(&json!({})))
        .await
        .is_ok_and(|answer| answer.status < 300)
}

/// Stops node 1, and keeps a copy of its data directory.
async fn keep_copy(cluster: &mut Cluster) {
    cluster.wait_ready().await;
    assert!(is_banned_at(cluster, 1, "early").await);
    let mut node = cluster.nodes.remove(&1).unwrap();
    node.terminate();
    assert_eq!(node.ended().await, 0);
    copy(&cluster.data_dir(1), &cluster.file("copy"));
}

/// Puts the copy in the place of the data directory of node 1.
fn put_back(cluster: &mut Cluster) {
    lose_volume(cluster, 1);
    copy(&cluster.file("copy"), &cluster.data_dir(1));
}

/// A cluster that has grown from one node to three. Nodes 2 and 3 run `others`, if it is given.
async fn grown(others: Option<PathBuf>) -> Cluster {
    let mut cluster = Cluster::found(3);
    start(&mut cluster, 1, [1]).await;
    keep_copy(&mut cluster).await;
    start(&mut cluster, 1, 1..=3).await;
    let own = cluster.program.clone();
    cluster.program = others.unwrap_or_else(|| own.clone());
    start_all(&mut cluster, 2..=3, 1..=3).await;
    cluster.program = own;
    all_vote(&cluster).await;
    assert!(is_banned_at(&cluster, 2, "late").await);
    cluster
}

/// Gives node 1 an empty data directory, as the messages say. It then has all bans.
async fn empty_it(cluster: &mut Cluster) {
    lose_volume(cluster, 1);
    start(cluster, 1, 1..=3).await;
    all_vote(cluster).await;
    let bans = cluster
        .verb(&["bans", "--api", &cluster.node(1).api()])
        .await;
    assert!(
        bans.out.contains("early") && bans.out.contains("late") && !bans.out.contains("lost"),
        "{bans:?}"
    );
}

async fn asks_for_an_empty_directory(others: Option<PathBuf>) {
    let mut cluster = grown(others).await;
    put_back(&mut cluster);
    start(&mut cluster, 1, 1..=3).await;
    assert!(!is_banned_at(&cluster, 1, "lost").await);
    waits_because(&cluster, 1, REMEDY).await;
    empty_it(&mut cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_from_the_time_of_one_node_asks_for_an_empty_directory() {
    asks_for_an_empty_directory(None).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_asks_for_an_empty_directory_beside_nodes_of_a_release() {
    let Some(released) = released_program() else {
        return;
    };
    asks_for_an_empty_directory(Some(released)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_of_a_replaced_node_that_is_cut_off_says_what_it_waits_for() {
    let mut cluster = grown(None).await;
    empty_it(&mut cluster).await;
    put_back(&mut cluster);
    for place in [2, 3] {
        cluster.node(place).freeze();
    }
    start(&mut cluster, 1, 1..=3).await;
    assert!(!is_banned_at(&cluster, 1, "lost").await);
    let silence = format!("{} does not answer", cluster.peer(3));
    waits_because(&cluster, 1, &silence).await;
    let status = cluster
        .verb(&["status", "--api", &cluster.node(1).api()])
        .await;
    assert!(
        status.code == 4 && status.err.contains(&silence),
        "{status:?}"
    );
    eventually("the log gives the reason", async || {
        cluster
            .node(1)
            .log()
            .contains("may be an old copy")
            .then_some(())
    })
    .await;
    for place in [2, 3] {
        cluster.node(place).thaw();
    }
    assert_eq!(cluster.nodes.get_mut(&1).unwrap().ended().await, 1);
    start(&mut cluster, 1, 1..=3).await;
    all_vote(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_that_leads_with_its_old_list_ends_when_the_cluster_reaches_it() {
    let mut cluster = grown(None).await;
    put_back(&mut cluster);
    for place in [2, 3] {
        cluster.node(place).freeze();
    }
    start(&mut cluster, 1, [1]).await;
    cluster.http.wait_ready(&cluster.node(1).api()).await;
    assert!(
        is_banned_at(&cluster, 1, "lost").await,
        "nothing tells this node of the others"
    );
    for place in [2, 3] {
        cluster.node(place).thaw();
    }
    let second_leader = cluster.nodes.get_mut(&1).unwrap();
    assert_eq!(second_leader.ended().await, 1);
    assert!(
        second_leader.log().contains(REMEDY),
        "{}",
        second_leader.log()
    );
    start(&mut cluster, 1, [1]).await;
    waits_because(&cluster, 1, REMEDY).await;
    empty_it(&mut cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_numbered_copy_asks_its_peers() {
    let mut cluster = Cluster::found(1);
    cluster.start_node(1).await;
    keep_copy(&mut cluster).await;
    cluster.start_node(1).await;
    for id in [2, 3] {
        cluster.join(id, "voter").await;
    }

    put_back(&mut cluster);
    kill(&mut cluster, 3);
    cluster.start_node_of(1, 1..=3, &[]).await;
    waits_because(&cluster, 1, REMEDY).await;
}
