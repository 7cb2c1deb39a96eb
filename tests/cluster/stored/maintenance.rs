//! Planned work on the nodes of the embedded store: restarts, replacements and compactions.

use std::cell::Cell;
use std::fs;
use std::process::Command;

use axum::http::Method;
use serde_json::{Value, json};

use super::clients::{connect, position};
use crate::harness::{Cluster, Http, Socket, eventually};
use crate::retention::take_snapshots;

/// Stores a rule for `room:*` and `inbox-*`, and waits until the store answers.
pub async fn open_store(cluster: &Cluster) {
    let (api, rule) = (
        cluster.gateway("gw-1").api(),
        json!({ "topics": ["room:*"], "users": ["inbox-*"], "count": 100_000, "bytes": 1 << 28 }),
    );
    let put = async || {
        cluster
            .http
            .send(Method::PUT, &api, "/v1/message-rules/all", &[], Some(&rule))
            .await
            .ok()
    };
    eventually("the rule is stored", async || {
        put().await.filter(|answer| answer.status < 300)
    })
    .await;
    for api in cluster.apis() {
        let is_usable = async || {
            cluster
                .http
                .get(&api, "/v1/topics/room:0/messages")
                .await
                .status
                == 200
        };
        eventually("the store answers", async || {
            is_usable().await.then_some(())
        })
        .await;
    }
}

/// Cluster with a gateway and an open store, and the node that serves it.
pub async fn three_nodes() -> (Cluster, u64) {
    let mut cluster = Cluster::start(3, 0).await;
    cluster.start_steady_gateways(1).await;
    open_store(&cluster).await;
    let node = cluster.leader().await;
    (cluster, node)
}

/// Connects a client that follows `room:1` from now on.
async fn follow(cluster: &Cluster, gateway: &str, user: &str) -> Socket {
    let (mut socket, _) = connect(cluster, gateway, &format!("user={user}&recover=true")).await;
    socket
        .send(json!({ "type": "subscribe", "id": 1, "topics": ["room:1"] }))
        .await;
    socket.frame("ok").await;
    socket
}

/// Pushes once, and without a key.
pub async fn push(http: &Http, api: &str, data: impl Into<Value>) -> String {
    let answer = http
        .post(
            api,
            "/v1/topics/room:1/push",
            json!({ "data": data.into() }),
        )
        .await;
    assert!(answer.status < 300, "{} {}", answer.status, answer.body);
    position(&answer.body)
}

/// Pushes numbers while `work` runs. No push may fail, and a client has to get each once, in order
/// and without a gap.
async fn under_load(cluster: &mut Cluster, work: impl AsyncFnOnce(&mut Cluster)) {
    let (http, api, is_done) = (
        cluster.http.clone(),
        cluster.gateway("gw-1").api(),
        Cell::new(false),
    );
    let mut socket = follow(cluster, "gw-1", "reader").await;
    let since = position(&socket.frame("synced").await);
    let mut count = 0;
    let load = async {
        let mut is_last = false;
        while !is_last {
            is_last = is_done.get();
            let (_, data) = tokio::join!(push(&http, &api, count), socket.expect_push());
            assert_eq!(data, count);
            count += 1;
        }
    };
    let work = async {
        work(cluster).await;
        is_done.set(true);
    };
    tokio::join!(work, load);
    let (mut since, mut stored) = (since, Vec::new());
    while stored.len() < count {
        let page = http
            .get(
                &api,
                &format!("/v1/topics/room:1/messages?since={since}&limit=1000"),
            )
            .await
            .body;
        let messages = page["messages"].as_array().unwrap();
        assert!(page["recovered"] == true && !messages.is_empty(), "{page}");
        stored.extend(messages.iter().map(|message| message["data"].clone()));
        since = position(&page);
    }
    assert_eq!(stored, (0..count).map(Value::from).collect::<Vec<_>>());
}

async fn stop(cluster: &mut Cluster, node: u64) {
    cluster.node(node).terminate();
    assert_eq!(cluster.nodes.get_mut(&node).unwrap().ended().await, 0);
}

/// Runs a command at the gateway, and returns its output.
pub async fn run(cluster: &Cluster, line: &str) -> String {
    let api = cluster.gateway("gw-1").api();
    let words: Vec<&str> = line.split(' ').chain(["--api", &api]).collect();
    let done = cluster.verb(&words).await;
    assert_eq!(done.code, 0, "{line}: {done:?}");
    done.out
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolling_restart_fails_no_push_and_shows_no_gap() {
    let (mut cluster, _) = three_nodes().await;
    under_load(&mut cluster, async |cluster| {
        for node in 1..=3 {
            stop(cluster, node).await;
            cluster.nodes.get_mut(&node).unwrap().restart().await;
            cluster.wait_ready().await;
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_machines_are_replaced_without_a_failed_push_or_a_gap() {
    let (mut cluster, _) = three_nodes().await;
    let (api, large) = (cluster.gateway("gw-1").api(), "x".repeat(400_000));
    for _ in 0..8 {
        push(&cluster.http, &api, &*large).await;
    }

    under_load(&mut cluster, async |cluster| {
        for old in 1..=3 {
            cluster.join(old + 3, "voter").await;
            if old == 2 {
                cluster.transfer_leader(old).await;
            }
            run(cluster, &format!("members remove {old}")).await;
            cluster.nodes.remove(&old).unwrap().kill();
            fs::remove_dir_all(cluster.data_dir(old)).unwrap();
        }
    })
    .await;

    let first = cluster
        .http
        .get(&api, "/v1/topics/room:1/messages?limit=1")
        .await;
    assert_eq!(first.body["messages"][0]["data"], large);
}

/// Whether any file of a node has a text.
fn has_text(cluster: &Cluster, node: u64, text: &str) -> bool {
    let mut grep = Command::new("grep");
    grep.args(["-rqaF", text]).arg(cluster.data_dir(node));
    grep.status().unwrap().success()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_compaction_leaves_no_deleted_or_expired_text_in_any_file_of_any_node() {
    let (mut cluster, _) = three_nodes().await;
    let (http, api) = (cluster.http.clone(), cluster.gateway("gw-1").api());
    run(&cluster, "messages rules set brief --topics brief --age 1s").await;
    for round in 0..50 {
        let length = if round % 5 == 0 { 50_000 } else { 60 };
        for (to, word) in [
            ("users/inbox-1", "deleted-"),
            ("topics/brief", "expired-"),
            ("users/inbox-2", "retained"),
        ] {
            let data = word.repeat(if to == "users/inbox-1" { length } else { 60 });
            let body = json!({ "data": data, "store": true });
            let pushed = http.post(&api, &format!("/v1/{to}/push"), body).await;
            assert!(pushed.status < 300, "{}", pushed.body);
        }
    }
    take_snapshots(&cluster).await;
    assert!((1..=3).all(|node| has_text(&cluster, node, "deleted-deleted-")));

    let length = fs::metadata(cluster.data_dir(1).join("messages/store.redb"))
        .unwrap()
        .len();
    run(&cluster, "messages delete --user inbox-1").await;
    let has_expired =
        async || http.get(&api, "/v1/topics/brief/messages").await.body["messages"] == json!([]);
    eventually("the messages expire", async || {
        has_expired().await.then_some(())
    })
    .await;

    under_load(&mut cluster, async |cluster| {
        let lengths: Value =
            serde_json::from_str(&run(cluster, "messages compact -o json").await).unwrap();
        assert!(
            lengths["file_bytes"].as_u64().unwrap() * 2 < length,
            "{lengths} {length}"
        );
    })
    .await;
    for node in 1..=3 {
        let found = ["deleted-", "expired-", "retained"].map(|word| has_text(&cluster, node, word));
        assert_eq!(found, [false, false, true], "node {node}");
    }
}
