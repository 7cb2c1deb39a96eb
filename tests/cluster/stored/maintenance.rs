//! Planned work on the node with the embedded store: restarts, moves, removals and compactions.

use std::cell::Cell;
use std::fs;
use std::time::Duration;

use axum::http::Method;
use serde_json::{Value, json};

use super::clients::{connect, position};
use crate::harness::{Cluster, Http, Socket, eventually};

/// Stores a rule for `room:*` and `inbox-*`, and returns the node with the store.
pub async fn open_store(cluster: &Cluster) -> u64 {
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
    store_node(cluster).await
}

pub async fn store_node(cluster: &Cluster) -> u64 {
    cluster
        .http
        .get(&cluster.gateway("gw-1").api(), "/v1/message-store")
        .await
        .body["node"]
        .as_u64()
        .unwrap()
}

/// Cluster with a gateway and an open store, and the node with the store.
pub async fn three_nodes() -> (Cluster, u64) {
    let mut cluster = Cluster::start(3, 0).await;
    cluster.start_steady_gateways(1).await;
    let node = open_store(&cluster).await;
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

pub async fn stop(cluster: &mut Cluster, node: u64) {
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
async fn pushes_and_new_clients_wait_for_a_store_that_is_away_for_long_also_at_a_new_gateway() {
    let (mut cluster, node) = three_nodes().await;
    let http = cluster.http.clone();
    push(&http, &cluster.gateway("gw-1").api(), "before").await;
    stop(&mut cluster, node).await;
    // Longer than the time limit of a push that needs no store.
    let returns = tokio::time::Instant::now() + Duration::from_secs(8);
    let mut clients = vec![follow(&cluster, "gw-1", "ann").await];
    let old = cluster.gateway("gw-1").api();
    let waiting = tokio::spawn({
        let (http, old) = (http.clone(), old.clone());
        async move { push(&http, &old, "waits").await }
    });
    assert_eq!(
        http.post(&old, "/v1/users/ann/push", json!({ "data": "plain" }))
            .await
            .status,
        200
    );
    assert_eq!(clients[0].expect_push().await, "plain");
    cluster.start_gateway("gw-2").await;
    let new = cluster.gateway("gw-2").api();
    http.wait_ready(&new).await;
    clients.push(follow(&cluster, "gw-2", "bob").await);

    let back = async {
        let early = tokio::time::timeout_at(returns, clients[0].next()).await;
        assert!(early.is_err(), "{early:?}");
        cluster.nodes.get_mut(&node).unwrap().restart().await;
    };
    tokio::join!(back, push(&http, &new, "waits"));
    waiting.await.unwrap();
    for client in &mut clients {
        assert_eq!(client.frame("synced").await["recovered"], false);
        assert_eq!(
            [client.expect_push().await, client.expect_push().await],
            ["waits", "waits"]
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_store_goes_along_when_it_is_moved_and_when_all_machines_are_replaced() {
    let (mut cluster, node) = three_nodes().await;
    for _ in 0..8 {
        push(
            &cluster.http,
            &cluster.gateway("gw-1").api(),
            "x".repeat(400_000),
        )
        .await;
    }
    under_load(&mut cluster, async |cluster| {
        let other = node % 3 + 1;
        let moved = run(cluster, &format!("messages store --node {other}")).await;
        assert_eq!(
            moved.trim(),
            format!("messages are stored on directory node {other}")
        );
        let folder = cluster.data_dir(node).join("messages");
        eventually("the former file is gone", async || {
            fs::read_dir(&folder)
                .unwrap()
                .next()
                .is_none()
                .then_some(())
        })
        .await;

        for new in 4..=6 {
            cluster.join(new, "voter").await;
            let old = store_node(cluster).await;
            if new == 5 {
                cluster.transfer_leader(old).await;
            }
            let removed = run(cluster, &format!("members remove {old}")).await;
            assert!(
                removed.contains("with all its messages") && removed.contains("delete its data"),
                "{removed}"
            );
            cluster.nodes.remove(&old).unwrap().kill();
            fs::remove_dir_all(cluster.data_dir(old)).unwrap();
        }
    })
    .await;
    let first = cluster
        .http
        .get(
            &cluster.gateway("gw-1").api(),
            "/v1/topics/room:1/messages?limit=1",
        )
        .await
        .body;
    assert_eq!(first["messages"][0]["data"], "x".repeat(400_000));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sound_store_stays_away_from_a_dead_node_and_the_loss_of_a_dead_one_is_named() {
    let (mut cluster, node) = three_nodes().await;
    let api = cluster.gateway("gw-1").api();
    cluster.join(4, "learner").await;
    cluster.nodes.remove(&4).unwrap().kill();
    under_load(&mut cluster, async |cluster| {
        let refused = cluster
            .verb(&["messages", "store", "--node", "4", "--api", &api])
            .await;
        assert!(
            refused.code != 0 && refused.err.contains("messages stay where they are"),
            "{refused:?}"
        );
    })
    .await;

    cluster.nodes.remove(&node).unwrap().kill();
    let removed = run(&cluster, &format!("members remove {node}")).await;
    let says = [
        "keep its data directory",
        "could not go along",
        "messages save --data-dir",
    ];
    assert!(
        says.iter().all(|words| removed.contains(words)),
        "{removed}"
    );
    assert!(cluster.data_dir(node).join("messages/store.redb").exists());
    push(&cluster.http, &api, "at once").await;
    assert!(
        run(&cluster, &format!("members remove {node}"))
            .await
            .contains("keep its data directory")
    );
    assert!(
        run(&cluster, &format!("members remove {node} -o json"))
            .await
            .contains("\"messages_kept\":false")
    );
    assert!(
        run(&cluster, "members remove 4")
            .await
            .contains("delete its data directory")
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_that_arrives_sets_one_aside_that_nobody_has_rescued() {
    let (mut cluster, node) = three_nodes().await;
    let api = cluster.gateway("gw-1").api();
    push(&cluster.http, &api, "only copy").await;
    cluster.nodes.get_mut(&node).unwrap().kill();
    assert!(
        run(&cluster, &format!("messages store --node {}", node % 3 + 1))
            .await
            .contains("could not go along")
    );
    cluster.nodes.get_mut(&node).unwrap().restart().await;
    cluster.wait_ready().await;
    run(&cluster, &format!("messages store --node {node}")).await;
    assert!(
        cluster
            .node(node)
            .log()
            .contains("a former message store was set aside")
    );
    let (former, file) = (
        cluster.data_dir(node).join("former"),
        cluster.data_dir(node).join("rescued"),
    );
    run(
        &cluster,
        &format!(
            "messages save --data-dir {} {}",
            former.display(),
            file.display()
        ),
    )
    .await;
    run(&cluster, &format!("messages restore {}", file.display())).await;
    let page = cluster
        .http
        .get(&api, "/v1/topics/room:1/messages")
        .await
        .body;
    assert_eq!(page["messages"][0]["data"], "only copy", "{page}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_move_has_settled_when_its_command_returns() {
    let (mut cluster, node) = three_nodes().await;
    let (api, next) = (cluster.gateway("gw-1").api(), node % 3 + 1);
    cluster.start_gateway("gw-2").await;
    cluster.wait_ready().await;
    run(&cluster, &format!("messages store --node {next}")).await;
    stop(&mut cluster, next).await;
    let mut client = follow(&cluster, "gw-2", "ann").await;
    let (http, idle) = (cluster.http.clone(), cluster.gateway("gw-2").api());
    tokio::join!(
        push(&http, &idle, "waits"),
        cluster.nodes.get_mut(&next).unwrap().restart()
    );
    client.frame("synced").await;
    assert_eq!(client.expect_push().await, "waits");

    cluster.wait_ready().await;
    run(&cluster, &format!("members remove {next}")).await;
    assert_eq!(
        http.get(&api, "/v1/message-store").await.body["state"],
        "ready"
    );
    let is_empty = async || {
        fs::read_dir(cluster.data_dir(next).join("messages"))
            .unwrap()
            .next()
            .is_none()
    };
    eventually("the removed node has no copy", async || {
        is_empty().await.then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_that_wait_get_no_gap_if_the_store_stops_again_at_once() {
    let (mut cluster, node) = three_nodes().await;
    let (http, api) = (cluster.http.clone(), cluster.gateway("gw-1").api());
    for round in 0..4 {
        stop(&mut cluster, node).await;
        let mut client = follow(&cluster, "gw-1", &format!("user-{round}")).await;
        // The store opens and stops before the gateway can ask it.
        cluster.gateway("gw-1").freeze();
        cluster.nodes.get_mut(&node).unwrap().restart().await;
        let is_open = async || {
            http.get(&cluster.node(node).api(), "/v1/message-store")
                .await
                .body["state"]
                == "ready"
        };
        eventually("the store is open", async || is_open().await.then_some(())).await;
        cluster.node(node).terminate();
        cluster.gateway("gw-1").thaw();
        assert_eq!(cluster.nodes.get_mut(&node).unwrap().ended().await, 0);
        cluster.nodes.get_mut(&node).unwrap().restart().await;
        client.frame("synced").await;
        push(&http, &api, round).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_move_to_a_node_with_a_lower_limit_warns() {
    let mut cluster = Cluster::start(1, 0).await;
    cluster.start_steady_gateways(1).await;
    open_store(&cluster).await;
    let api = cluster.gateway("gw-1").api();
    for _ in 0..3 {
        push(&cluster.http, &api, "x".repeat(400_000)).await;
    }
    cluster.join(2, "learner").await;
    stop(&mut cluster, 2).await;
    let launch = cluster.nodes.get_mut(&2).unwrap().launch();
    launch
        .arguments
        .extend(["--message-store-max-size", "1MiB"].map(String::from));
    cluster.nodes.get_mut(&2).unwrap().restart().await;
    let moved = cluster
        .verb(&["messages", "store", "--node", "2", "--api", &api])
        .await;
    assert!(
        moved.code == 0 && moved.err.contains("the store is full on its new node"),
        "{moved:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_that_stays_away_counts_as_dead_and_its_successor_serves_at_once() {
    let (mut cluster, node) = three_nodes().await;
    let api = cluster.gateway("gw-1").api();
    stop(&mut cluster, node).await;
    let refused = cluster
        .http
        .post(&api, "/v1/topics/room:1/push", json!({ "data": "late" }))
        .await;
    assert_eq!(refused.status, 503, "{refused:?}");
    run(&cluster, &format!("members remove {node}")).await;
    push(&cluster.http, &api, "at once").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drain_keeps_the_clients_that_wait_for_the_store_until_they_have_a_position() {
    let (mut cluster, node) = three_nodes().await;
    cluster.start_gateway("gw-2").await;
    cluster.wait_ready().await;
    let mut placed = follow(&cluster, "gw-1", "ann").await;
    placed.frame("synced").await;
    push(&cluster.http, &cluster.gateway("gw-1").api(), "before").await;
    placed.expect_push().await;
    stop(&mut cluster, node).await;
    let mut waiting = follow(&cluster, "gw-1", "bob").await;
    let (mut with_last, _) = connect(&cluster, "gw-1", "user=eve&recover=true").await;
    with_last
        .send(json!({ "type": "subscribe", "id": 1, "topics": ["room:1"], "last": 1 }))
        .await;
    with_last.frame("ok").await;
    cluster.gateway("gw-1").terminate();
    placed.frame("goodbye").await;
    cluster.nodes.get_mut(&node).unwrap().restart().await;
    assert_eq!(with_last.expect_push().await, "before");
    for client in [&mut waiting, &mut with_last] {
        position(&client.frame("synced").await);
        client.frame("goodbye").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_compaction_leaves_no_deleted_or_expired_text_and_a_smaller_file() {
    let mut cluster = Cluster::start(1, 0).await;
    cluster.start_steady_gateways(1).await;
    open_store(&cluster).await;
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
            let pushed = http
                .post(
                    &api,
                    &format!("/v1/{to}/push"),
                    json!({ "data": data, "store": true }),
                )
                .await;
            assert!(pushed.status < 300, "{}", pushed.body);
        }
    }
    let folder = cluster.data_dir(1).join("messages");
    let contents = || {
        let files = fs::read_dir(&folder)
            .unwrap()
            .filter_map(|file| fs::read(file.unwrap().path()).ok());
        String::from_utf8_lossy(&files.flatten().collect::<Vec<u8>>()).into_owned()
    };
    let full_length = fs::metadata(folder.join("store.redb")).unwrap().len();
    // After the deletion, each commit may overwrite the free pages, or cut them off the file.
    assert!(
        contents().contains("deleted-deleted-"),
        "the search finds the text of a message"
    );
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
        // The database may have cut free pages off the end of its file before.
        assert!(
            lengths["file_bytes"].as_u64().unwrap() * 8 < full_length,
            "{lengths} {full_length}"
        );
    })
    .await;
    let contents = contents();
    assert_eq!(
        ["deleted-", "expired-", "retained"].map(|word| contents.contains(word)),
        [false, false, true]
    );
}
