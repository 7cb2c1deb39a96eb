//! Directory: lookups, durability, old data, watches and webhooks.

use std::fs;
use std::path::Path;
use std::process::Command;

use axum::http::Method;
use axum::routing::post;
use axum::{Json, Router};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::harness::{Cluster, LEASE, Load, eventually, in_time, scaled};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_is_found_everywhere_reached_across_gateways_and_gone_when_it_leaves() {
    let cluster = Cluster::start(3, 2).await;
    let mut alice = cluster.connect("gw-1", "alice").await;
    let greeting = alice.greeting.clone();
    assert_eq!(greeting["user"], "alice");
    assert_eq!(greeting["gateway"], "gw-1");
    assert!(alice.id.starts_with(&format!("c-{}-", greeting["epoch"])));
    assert!(greeting["revision"].as_u64() >= greeting["granted"].as_u64());

    // Linearizable reads show the connection immediately on every process.
    for api in cluster.apis() {
        let user = cluster.user(&api, "alice").await;
        assert_eq!(user["online"], true, "{api}");
        let connection = &user["connections"][0];
        assert_eq!(connection["id"], alice.id);
        assert_eq!(connection["gateway"], "gw-1");
        assert_eq!(connection["device"], "web");
        assert_eq!(connection["granted"], greeting["granted"]);
        assert!(user["revision"].as_u64() >= greeting["granted"].as_u64());
        assert_eq!(
            cluster
                .http
                .get(&api, &format!("/v1/connections/{}", alice.id))
                .await
                .status,
            200
        );
    }

    // Every process can push to the client; all but its own gateway use a link.
    for (seq, api) in (1..).zip(cluster.apis()) {
        let body = json!({ "data": { "from": api }, "event": "greeting" });
        let answer = cluster.http.post(&api, "/v1/users/alice/push", body).await;
        assert_eq!(answer.status, 200, "{}", answer.body);
        assert_eq!(answer.body["outcome"], "delivered");
        assert_eq!(answer.body["results"][0]["status"], "written");
        let push = alice.frame("push").await;
        assert_eq!(push["seq"], seq);
        assert_eq!(push["event"], "greeting");
        assert_eq!(push["data"]["from"], api);
        assert_eq!(push["id"], answer.body["id"]);
        assert_eq!(push["granted"], greeting["granted"]);
    }

    alice.close().await;
    for api in cluster.apis() {
        eventually("alice is gone", async || {
            let user = cluster.user(&api, "alice").await;
            (user["online"] == false && user["connections"] == json!([])).then_some(())
        })
        .await;
        let answer = cluster
            .http
            .post(&api, "/v1/users/alice/push", json!({ "data": 1 }))
            .await;
        assert_eq!(answer.status, 404);
        assert_eq!(answer.body["error"]["code"], "offline");
        assert!(answer.body["as_of_revision"].as_u64() > greeting["granted"].as_u64());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_nodes_are_killed_and_come_back_with_everything_acknowledged() {
    all_nodes_are_killed("raft-log").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_nodes_are_killed_and_come_back_with_everything_acknowledged_with_sled() {
    all_nodes_are_killed("sled").await;
}

async fn all_nodes_are_killed(engine: &str) {
    let mut cluster = Cluster::start_with(3, 1, &["--log-engine", engine]).await;
    let mut client = cluster.connect("gw-1", "stays").await;
    let nodes: Vec<String> = cluster.nodes.values().map(|node| node.api()).collect();
    let load = Load::start(&nodes, 4);
    load.more(400).await;
    cluster.nodes.values_mut().for_each(|node| node.kill());
    for node in cluster.nodes.values_mut() {
        node.restart().await;
    }
    cluster.wait_ready().await;
    load.more(100).await;
    cluster.assert_all_online(&load.finish().await).await;

    // The client kept its socket, even if the gateway lost its lease, and can be reached again.
    let api = cluster.gateway("gw-1").api();
    eventually("the client is registered", async || {
        let answer = cluster
            .http
            .post(
                &api,
                "/v1/users/stays/push",
                json!({ "data": "still here" }),
            )
            .await;
        (answer.status == 200 && answer.body["outcome"] == "delivered").then_some(())
    })
    .await;
    loop {
        match client.next().await.expect("the socket stays open")["type"].as_str() {
            Some("push") => break,
            other => assert_eq!(other, Some("rebound")),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_on_a_copy_with_earlier_members_acknowledges_nothing() {
    let mut cluster = Cluster::found(3);
    let nodes: Vec<String> = (1..=3).map(|place| cluster.peer(place)).collect();
    cluster
        .start_listed_node(1, &nodes[..1], &["--autopilot"])
        .await;
    cluster.wait_ready().await;
    cluster.nodes.remove(&1).unwrap().kill();
    copy(&cluster.data_dir(1), &cluster.file("copy"));

    for place in 1..=3 {
        cluster
            .start_listed_node(place, &nodes, &["--autopilot"])
            .await;
    }
    eventually("three nodes vote", async || {
        let group = cluster
            .http
            .try_get(&cluster.node(2).api(), "/v1/cluster")
            .await?
            .body;
        let members = group["members"].as_array()?;
        let voters = members.iter().filter(|member| member["role"] == "voter");
        (voters.count() == 3 && group["changing"] == false).then_some(())
    })
    .await;

    // In the copy, node 1 is the only voter, and would be a majority.
    cluster.nodes.clear();
    fs::remove_dir_all(cluster.data_dir(1)).unwrap();
    copy(&cluster.file("copy"), &cluster.data_dir(1));
    cluster.start_listed_node(1, &nodes, &["--autopilot"]).await;

    assert_eq!(ban(&cluster, &cluster.node(1).api(), "mallory").await, 503);
}

fn copy(from: &Path, to: &Path) {
    let copied = Command::new("cp").arg("-a").args([from, to]).status();
    assert!(copied.unwrap().success());
}

/// Bans a user, and returns the status of the response.
async fn ban(cluster: &Cluster, api: &str, user: &str) -> u16 {
    let path = format!("/v1/bans/{user}");
    let answer = cluster
        .http
        .send(Method::PUT, api, &path, &[], Some(&json!({})))
        .await;
    answer.unwrap().status
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_takes_no_older_state_from_a_node_that_is_behind() {
    let mut cluster = Cluster::start(3, 1).await;
    cluster.transfer_leader(1).await;
    let behind = cluster.node(3).api();
    let gateway = cluster.gateway("gw-1").api();

    // The snapshot makes the state without alice part of the node's start.
    cluster.user(&behind, "alice").await;
    let saved = cluster
        .http
        .post(&behind, "/v1/cluster/snapshot", json!({}))
        .await;
    assert_eq!(saved.status, 200, "{}", saved.body);
    cluster.nodes.get_mut(&3).unwrap().kill();
    let _alice = cluster.connect("gw-1", "alice").await;
    assert_eq!(cluster.user(&gateway, "alice").await["online"], true);

    for id in [1, 2] {
        cluster.nodes.get_mut(&id).unwrap().kill();
    }
    cluster.start_node(3).await;

    let mut watched = 0;
    eventually(
        "the gateway has watched at node 3 for a while",
        async || {
            watched += u32::from(cluster.metric(&behind, "switchboard_watchers").await > 0.0);
            let cached = cluster
                .http
                .get(&gateway, "/v1/users/alice?consistency=cached")
                .await;
            assert_eq!(cached.body["online"], true, "{}", cached.body);
            (watched >= 5).then_some(())
        },
    )
    .await;
    assert_eq!(
        cluster.http.get(&behind, "/v1/users/alice").await.status,
        503
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_shows_every_change_once_in_order_and_resumes_where_it_ended() {
    let cluster = Cluster::start(3, 1).await;
    let (follower, leader) = (cluster.follower().await, cluster.leader().await);
    let start = cluster.user(&cluster.node(leader).api(), "carol").await["revision"]
        .as_u64()
        .unwrap();
    let one = cluster.connect("gw-1", "carol").await;
    let two = cluster.connect("gw-1", "carol").await;
    one.close().await;
    two.close().await;

    let expected = [
        "connection.opened",
        "user.online",
        "connection.opened",
        "connection.closed",
        "connection.closed",
        "user.offline",
    ];
    let mut marks = Vec::new();
    for api in [
        cluster.node(follower).api(),
        cluster.node(leader).api(),
        cluster.gateway("gw-1").api(),
    ] {
        let mut lines = cluster
            .http
            .lines(&api, &format!("/v1/watch?from_revision={start}&user=carol"))
            .await;
        let seen = take(&mut lines, expected.len()).await;
        let types: Vec<&str> = seen
            .iter()
            .map(|line| line["type"].as_str().unwrap())
            .collect();
        assert_eq!(types, expected, "{api}");
        marks.push(seen.iter().map(mark).collect::<Vec<_>>());
    }
    assert!(
        marks.windows(2).all(|pair| pair[0] == pair[1]),
        "a mark means the same everywhere: {marks:?}"
    );
    assert!(marks[0].is_sorted());

    // A watch at another node that resumes in the middle shows only later events.
    let (revision, n) = marks[0][2];
    let path = format!("/v1/watch?from_revision={revision}.{n}&user=carol");
    let rest = take(
        &mut cluster.http.lines(&cluster.node(leader).api(), &path).await,
        3,
    )
    .await;
    assert_eq!(rest.iter().map(mark).collect::<Vec<_>>(), marks[0][3..]);

    // A position that this cluster has never assigned.
    for api in cluster.apis() {
        let ahead = cluster
            .http
            .get(&api, "/v1/watch?from_revision=9007199254740000.3")
            .await;
        assert_eq!(
            (ahead.status, &ahead.body["error"]["code"]),
            (410, &json!("compacted")),
            "{api}"
        );
        assert!(
            ahead.body["revision"].as_u64() >= Some(revision) && ahead.body["oldest_revision"] == 0,
            "{}",
            ahead.body
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_page_that_is_loaded_again_is_no_event_for_who_asks_for_a_grace() {
    let cluster = Cluster::start(1, 1).await;
    let (node, gateway) = (cluster.node(1).api(), cluster.gateway("gw-1").api());
    let start = cluster.user(&node, "ida").await["revision"]
        .as_u64()
        .unwrap();
    let grace = u64::try_from(scaled(LEASE).as_millis()).unwrap();
    let path = |from: &str| {
        format!(
            "/v1/watch?from_revision={from}&types=user.online,user.offline&offline_after_ms={grace}"
        )
    };
    let mut lines = cluster
        .http
        .lines(&gateway, &path(&start.to_string()))
        .await;
    let first = cluster.connect("gw-1", "ida").await;
    first.close().await;
    cluster.connect("gw-1", "ida").await.close().await;
    let online = take(&mut lines, 1).await.remove(0);
    let resume = online["mark"].as_str().unwrap().to_owned();
    let offline = take(&mut lines, 1).await.remove(0);
    assert_eq!(
        (&online["type"], &offline["type"]),
        (&json!("user.online"), &json!("user.offline"))
    );
    let history = cluster.http.get(&node, "/v1/users/ida/history").await.body;
    let last = history["events"].as_array().unwrap().last().unwrap();
    assert_eq!(mark(last), mark(&offline), "it tells where it happened");
    for api in [&node, &gateway] {
        let again = take(&mut cluster.http.lines(api, &path(&resume)).await, 1)
            .await
            .remove(0);
        assert_eq!(
            mark(&again),
            mark(&offline),
            "a mark means the same everywhere"
        );
    }
}

fn mark(line: &Value) -> (u64, u64) {
    (
        line["revision"].as_u64().unwrap(),
        line["n"].as_u64().unwrap(),
    )
}

/// Reads `count` lines other than progress marks.
async fn take(
    lines: &mut switchboard_runtime::net::http::ResponseStream,
    count: usize,
) -> Vec<Value> {
    let mut seen = Vec::new();
    while seen.len() < count {
        let line = lines.line().await.unwrap().expect("the watch goes on");
        let line: Value = serde_json::from_slice(&line).unwrap();
        if line["type"] != "progress" {
            seen.push(line);
        }
    }
    seen
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_webhook_gets_the_changes_of_a_user_in_order_although_the_leader_is_killed() {
    let mut cluster = Cluster::start(3, 0).await;
    cluster.start_steady_gateways(1).await;
    let (requests, mut received) = mpsc::channel(100);
    let receive = async move |Json(body): Json<Value>| requests.send(body).await.unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let webhook = json!({ "url": format!("http://{}/", listener.local_addr().unwrap()) });
    let mut server = JoinSet::new();
    server.spawn(axum::serve(listener, Router::new().route("/", post(receive))).into_future());
    let added = cluster
        .http
        .post(&cluster.node(1).api(), "/v1/webhooks", webhook)
        .await;
    assert_eq!(added.status, 201, "{}", added.body);

    let alice = cluster.connect("gw-1", "alice").await;
    let leader = cluster.leader().await;
    cluster.nodes.get_mut(&leader).unwrap().kill();
    alice.close().await;

    // The new leader may repeat changes.
    let mut changes: Vec<Value> = Vec::new();
    while changes.len() < 4 {
        let request = in_time("a request", received.recv()).await.unwrap();
        for event in request["events"].as_array().unwrap() {
            if event["user"] == "alice" && !changes.iter().any(|seen| mark(seen) == mark(event)) {
                changes.push(event.clone());
            }
        }
    }
    let types: Vec<&Value> = changes.iter().map(|event| &event["type"]).collect();
    assert_eq!(
        types,
        [
            "connection.opened",
            "user.online",
            "connection.closed",
            "user.offline"
        ]
    );
}
