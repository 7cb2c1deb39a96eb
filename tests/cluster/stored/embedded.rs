//! The embedded message store in a cluster: kills, freezes, rollbacks, limits and moves.

use std::fs;
use std::path::PathBuf;

use axum::http::Method;
use serde_json::{Value, json};

use crate::harness::{Answer, Cluster, eventually};

const PUSH: &str = "/v1/users/ann/push";

/// Stores a rule for all users, and returns the node with the store.
async fn open_store(cluster: &Cluster) -> u64 {
    let (api, rule) = (cluster.gateway("gw-1").api(), json!({ "users": ["*"] }));
    let put = async || {
        cluster
            .http
            .send(
                Method::PUT,
                &api,
                "/v1/message-rules/inboxes",
                &[],
                Some(&rule),
            )
            .await
            .ok()
    };
    eventually("the rule is stored", async || {
        put().await.filter(|answer| answer.status < 300)
    })
    .await;
    read(cluster, "last=0").await;
    let nodes: Vec<u64> = cluster
        .nodes
        .keys()
        .copied()
        .filter(|id| file(cluster, *id).exists())
        .collect();
    assert_eq!(nodes.len(), 1, "{nodes:?}");
    nodes[0]
}

fn file(cluster: &Cluster, node: u64) -> PathBuf {
    cluster.data_dir(node).join("messages/store.redb")
}

async fn push(cluster: &Cluster, api: &str, data: &str) -> Answer {
    cluster
        .http
        .post(api, PUSH, json!({ "data": data, "store": true }))
        .await
}

/// Stores a message once, and returns its position.
async fn store(cluster: &Cluster, api: &str, data: &str) -> String {
    let (body, key) = (
        json!({ "data": data, "store": true }),
        [("idempotency-key", data)],
    );
    eventually("the message is stored", async || {
        let answer = cluster
            .http
            .send(Method::POST, api, PUSH, &key, Some(&body))
            .await
            .ok()?;
        answer.body["position"].as_str().map(str::to_owned)
    })
    .await
}

/// Data of the messages on all pages, and whether no page has a gap.
async fn read(cluster: &Cluster, query: &str) -> (Value, bool) {
    let (api, mut query) = (cluster.gateway("gw-1").api(), query.to_owned());
    let (mut data, mut is_complete) = (Vec::new(), true);
    loop {
        let path = format!("/v1/users/ann/messages?{query}");
        let get = async || {
            cluster
                .http
                .try_get(&api, &path)
                .await
                .filter(|answer| answer.status == 200)
        };
        let page = eventually("the store answers", get).await.body;
        data.extend(
            page["messages"]
                .as_array()
                .unwrap()
                .iter()
                .map(|message| message["data"].clone()),
        );
        is_complete &= page["recovered"] == true;
        if page["more"] != true {
            return (data.into(), is_complete);
        }
        query = format!("since={}", page["position"].as_str().unwrap());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_store_survives_a_kill_and_a_freeze_without_a_gap_and_shows_a_rollback() {
    let mut cluster = Cluster::start_secured(3, 1).await;
    let (node, gateway) = (open_store(&cluster).await, cluster.gateway("gw-1").api());
    let since = format!("since={}", store(&cluster, &gateway, "first").await);
    for id in 1..=3 {
        store(&cluster, &cluster.node(id).api(), &id.to_string()).await;
    }

    cluster.nodes.get_mut(&node).unwrap().kill();
    let copy = fs::read(file(&cluster, node)).unwrap();
    let refusal = async || {
        Some(push(&cluster, &gateway, "never").await)
            .filter(|it| it.body["error"]["applied"] == "no")
    };
    assert_eq!(eventually("a push is refused", refusal).await.status, 503);
    cluster.start_node(node).await;
    assert_eq!(read(&cluster, &since).await, (json!(["1", "2", "3"]), true));

    cluster.node(node).freeze();
    let path = "/v1/users/ann/messages?last=1";
    assert_eq!(cluster.http.get(&gateway, path).await.status, 503);
    cluster.node(node).thaw();
    store(&cluster, &gateway, "lost").await;
    assert_eq!(
        read(&cluster, &since).await,
        (json!(["1", "2", "3", "lost"]), true)
    );

    cluster.nodes.get_mut(&node).unwrap().kill();
    fs::write(file(&cluster, node), copy).unwrap();
    cluster.start_node(node).await;
    assert_eq!(
        read(&cluster, &since).await,
        (json!(["1", "2", "3"]), false)
    );
    let eras = async || {
        cluster
            .metric(&cluster.node(node).api(), "switchboard_store_eras_total")
            .await
    };
    eventually("the era is counted", async || {
        (eras().await == 1.0).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_that_is_overwritten_in_place_shows_a_gap_although_all_processes_have_restarted() {
    let mut cluster = Cluster::start(1, 1).await;
    open_store(&cluster).await;
    let api = cluster.gateway("gw-1").api();
    let since = format!("since={}", store(&cluster, &api, "kept").await);
    cluster.node(1).freeze();
    let copy = fs::read(file(&cluster, 1)).unwrap();
    cluster.node(1).thaw();
    store(&cluster, &api, "lost").await;

    for (copy, wanted) in [
        (None, (json!(["lost"]), true)),
        (Some(copy), (json!([]), false)),
    ] {
        cluster.gateways.get_mut("gw-1").unwrap().kill();
        cluster.nodes.get_mut(&1).unwrap().kill();
        if let Some(copy) = copy {
            fs::write(file(&cluster, 1), copy).unwrap();
        }
        cluster.start_node(1).await;
        cluster.start_gateway("gw-1").await;
        assert_eq!(read(&cluster, &since).await, wanted);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_gap_of_a_rollback_without_a_trace_comes_when_its_only_witness_returns() {
    let mut cluster = Cluster::start(1, 1).await;
    open_store(&cluster).await;
    let gateway = cluster.gateway("gw-1").api();
    let since = format!("since={}", store(&cluster, &gateway, "kept").await);
    cluster.node(1).freeze();
    let copy = fs::read(file(&cluster, 1)).unwrap();
    cluster.node(1).thaw();
    let lost = store(&cluster, &gateway, "lost").await;

    cluster.gateway("gw-1").freeze();
    cluster.nodes.get_mut(&1).unwrap().kill();
    fs::write(file(&cluster, 1), copy).unwrap();
    let files = fs::read_dir(file(&cluster, 1).parent().unwrap())
        .unwrap()
        .map(|entry| entry.unwrap().path());
    files
        .filter(|path| path.to_string_lossy().contains("/receipt-"))
        .for_each(|path| fs::remove_file(path).unwrap());
    cluster.start_node(1).await;
    let new = store(&cluster, &cluster.node(1).api(), "new").await;
    let offset = |position: &str| position.split_once('-').unwrap().0.to_owned();
    assert!(
        offset(&new) == offset(&lost) && new != lost,
        "{new} after {lost}"
    );

    cluster.gateway("gw-1").thaw();
    assert_eq!(read(&cluster, &since).await, (json!(["new"]), false));
    assert!(!read(&cluster, &format!("since={lost}")).await.1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_store_and_a_process_with_another_engine_say_what_to_set() {
    let mut cluster = Cluster::start_with(1, 1, &["--message-store-max-size", "64KiB"]).await;
    open_store(&cluster).await;
    let (api, large) = (cluster.gateway("gw-1").api(), "x".repeat(20_000));
    let refusal =
        async || Some(push(&cluster, &api, &large).await).filter(|answer| answer.status >= 500);
    let refused = eventually("the store is full", refusal)
        .await
        .body
        .to_string();
    assert!(refused.contains("--message-store-max-size"), "{refused}");
    assert_eq!(
        read(&cluster, "last=10").await.0.as_array().unwrap().len(),
        3
    );

    let unused = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("redis://:hush@{}", unused.local_addr().unwrap());
    cluster
        .start_gateway_with("gw-2", &["--message-store", &url])
        .await;
    cluster.wait_ready().await;
    let refused = push(&cluster, &cluster.gateway("gw-2").api(), "a").await;
    assert!(
        refused.status == 503
            && refused
                .body
                .to_string()
                .contains("--message-store embedded"),
        "{}",
        refused.body
    );
    assert!(!cluster.gateway("gw-2").log().contains("hush"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_that_is_chosen_again_does_not_look_continuous() {
    let mut cluster = Cluster::start(1, 1).await;
    open_store(&cluster).await;
    let api = cluster.gateway("gw-1").api();
    let since = format!("since={}", store(&cluster, &api, "a").await);
    let unused = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    cluster.nodes.get_mut(&1).unwrap().kill();
    cluster
        .start_node_with(
            1,
            &[
                "--message-store",
                &format!("redis://{}", unused.local_addr().unwrap()),
            ],
        )
        .await;
    eventually("the cluster uses Redis", async || {
        let answer = cluster
            .http
            .try_get(&api, "/v1/users/ann/messages?last=0")
            .await?;
        answer
            .body
            .to_string()
            .contains("keeps its messages in Redis")
            .then_some(())
    })
    .await;
    cluster.nodes.get_mut(&1).unwrap().kill();
    cluster.start_node(1).await;
    assert_eq!(read(&cluster, &since).await, (json!([]), false));
}
