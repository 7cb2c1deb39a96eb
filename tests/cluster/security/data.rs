//! Data directories: their mode, and the end of retained events.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use axum::http::Method;
use serde_json::json;

use crate::harness::{Cluster, Socket, eventually};
use crate::retention::take_snapshots;

fn data_dir(cluster: &Cluster) -> PathBuf {
    let mut entries = fs::read_dir(cluster.data())
        .unwrap()
        .map(|entry| entry.unwrap().path());
    entries.find(|path| path.join("identity").exists()).unwrap()
}

/// Whether a file of events has this text. Its record follows a head of 12 bytes.
fn is_in_events(dir: &Path, text: &str) -> bool {
    let files = fs::read_dir(dir.join("events")).unwrap();
    let contents = files.filter_map(|entry| fs::read(entry.ok()?.path()).ok());
    let mut records =
        contents.filter_map(|bytes| lz4_flex::decompress_size_prepended(bytes.get(12..)?).ok());
    records.any(|record| String::from_utf8_lossy(&record).contains(text))
}

async fn visit(cluster: &Cluster, query: &str) {
    let mut socket = Socket::open(cluster.gateway("gw-1"), &format!("/ws?{query}")).await;
    socket.welcome().await;
    socket.close().await;
}

async fn history(cluster: &Cluster, user: &str) -> usize {
    let answer = cluster
        .http
        .get(&cluster.node(1).api(), &format!("/v1/users/{user}/history"))
        .await;
    answer.body["events"].as_array().unwrap().len()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_start_closes_an_existing_data_directory_to_other_users() {
    let mut cluster = Cluster::start(1, 0).await;
    let dir = data_dir(&cluster);
    fs::set_permissions(&dir, PermissionsExt::from_mode(0o755)).unwrap();

    let node = cluster.nodes.get_mut(&1).unwrap();
    node.kill();
    node.restart().await;
    cluster.wait_ready().await;
    assert_eq!(dir.metadata().unwrap().permissions().mode() & 0o777, 0o700);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retained_events_leave_with_their_app() {
    let mut cluster = Cluster::start(1, 1).await;
    let api = cluster.node(1).api();
    let dir = data_dir(&cluster);
    let app = json!({ "id": "shop", "clients_without_token": true });
    assert_eq!(cluster.http.post(&api, "/v1/apps", app).await.status, 201);

    visit(
        &cluster,
        "app=shop&user=customer&device=handset&topics=basket",
    )
    .await;
    visit(&cluster, "user=bystander").await;
    take_snapshots(&cluster).await;
    let names = ["customer", "handset", "basket"];
    assert!(names.iter().all(|name| is_in_events(&dir, name)));

    visit(&cluster, "app=shop&user=latecomer").await;
    let removed = cluster
        .http
        .send(Method::DELETE, &api, "/v1/apps/shop", &[], None)
        .await;
    assert_eq!(removed.unwrap().status, 204);
    let is_gone = || names.iter().all(|name| !is_in_events(&dir, name));
    eventually("the erasure", async || is_gone().then_some(())).await;
    take_snapshots(&cluster).await;
    assert!(is_gone() && !is_in_events(&dir, "latecomer"));

    let events = history(&cluster, "bystander").await;
    let node = cluster.nodes.get_mut(&1).unwrap();
    node.kill();
    node.restart().await;
    cluster.wait_ready().await;
    assert!(events > 0 && history(&cluster, "bystander").await >= events);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retained_events_end_at_their_age_in_an_idle_cluster() {
    let mut cluster = Cluster::found(1);
    cluster.set("SWITCHBOARD_RETAIN_AGE", "5s");
    cluster.start_all(&[], 1).await;
    let dir = data_dir(&cluster);

    visit(&cluster, "user=customer").await;
    take_snapshots(&cluster).await;
    assert!(is_in_events(&dir, "customer"));

    eventually("the end of the events", async || {
        (history(&cluster, "customer").await == 0 && !is_in_events(&dir, "customer")).then_some(())
    })
    .await;

    // The gateway still follows the directory.
    let _socket = cluster.connect("gw-1", "next").await;
    cluster.assert_all_online(&[String::from("next")]).await;
    assert!(history(&cluster, "next").await > 0);
}
