//! Pushes to a disconnected client through a process that has not seen its connection end, has
//! forgotten that, or can't reach its gateway.

use serde_json::{Value, json};

use super::{connect, cut, post, resume};
use crate::harness::{Cluster, eventually};

const PATIENT: [&str; 4] = ["--resume-window", "60s", "--lease", "30s"];

/// Starts a node with these flags, and `gw-1`.
async fn start(mut cluster: Cluster, flags: &[&str]) -> Cluster {
    cluster.start_node_with(1, flags).await;
    cluster.start_gateway_with("gw-1", &PATIENT).await;
    cluster.wait_ready().await;
    cluster
}

/// Starts `gw-2` with a full replica and `gw-3` with a partial one.
async fn start_senders(cluster: &mut Cluster) {
    cluster.start_gateway_with("gw-2", &PATIENT).await;
    cluster
        .start_gateway_with("gw-3", &[&PATIENT[..], &["--replica", "lru:100"]].concat())
        .await;
    cluster.wait_ready().await;
}

/// Connects a client to `gw-1` and cuts its connection. Returns its `welcome`.
async fn leave(cluster: &Cluster, user: &str) -> Value {
    let (socket, welcome) = connect(cluster, "gw-1", &format!("user={user}")).await;
    cut(cluster, socket, &welcome).await;
    welcome
}

/// Lets other connections begin and end at a custom gateway.
async fn end_others(cluster: &Cluster, count: u64) {
    const AT_ONCE: u64 = 2000;
    let api = cluster.node(1).api();
    let session = cluster
        .http
        .open_session(&api, json!({ "gateway": "custom" }))
        .await;
    for first in (1..=count).step_by(AT_ONCE as usize) {
        let visit = |serial| {
            let user = format!("other-{serial}");
            [
                json!({ "op": "register", "serial": serial, "user": user }),
                json!({ "op": "unregister", "serial": serial }),
            ]
        };
        let ops: Vec<Value> = (first..=count.min(first + AT_ONCE - 1))
            .flat_map(visit)
            .collect();
        session.apply(&api, json!(ops)).await;
    }
}

/// Kinds of pushes, each to a disconnected client of its own.
const KINDS: [&str; 4] = ["kept", "lost", "by-id", "spared"];

/// Disconnects a client for each kind of push through each of three senders.
async fn leave_all(cluster: &Cluster) -> Vec<[Value; 4]> {
    let mut all = Vec::new();
    for sender in 0..3 {
        let mut welcomes = KINDS.map(|_| Value::Null);
        for (welcome, kind) in welcomes.iter_mut().zip(KINDS) {
            *welcome = leave(cluster, &format!("{kind}-{sender}")).await;
        }
        all.push(welcomes);
    }
    all
}

/// Pushes to these clients through the node and both senders, and checks what each client learns.
async fn expect_no_silent_loss(cluster: &Cluster, away: Vec<[Value; 4]>) {
    let apis = [
        cluster.node(1).api(),
        cluster.gateway("gw-2").api(),
        cluster.gateway("gw-3").api(),
    ];
    for (api, [kept, lost, by_id, spared]) in apis.iter().zip(away) {
        let user = |welcome: &Value| welcome["user"].as_str().unwrap().to_owned();
        let waits = json!({ "data": "kept", "ttl_ms": 60_000 });
        for (target, body, status) in [
            (format!("users/{}", user(&kept)), waits.clone(), 202),
            (
                format!("users/{}", user(&lost)),
                json!({ "data": "lost" }),
                404,
            ),
            (
                format!("connections/{}", by_id["connection"].as_str().unwrap()),
                waits,
                202,
            ),
        ] {
            let answer = cluster
                .http
                .post(api, &format!("/v1/{target}/push"), body)
                .await;
            assert_eq!(answer.status, status, "{target}: {}", answer.body);
        }
        for (welcome, has_message, missed) in [
            (kept, true, false),
            (lost, false, true),
            (by_id, true, false),
            (spared, false, false),
        ] {
            let (mut socket, back) = resume(
                cluster,
                "gw-2",
                &format!("user={}", user(&welcome)),
                &welcome,
            )
            .await;
            assert_eq!(
                (&back["resumed"], &back["missed"]),
                (&json!(true), &json!(missed)),
                "{back}"
            );
            if has_message {
                assert_eq!(socket.expect_push().await, "kept");
            }
        }
    }
}

/// Checks the pushes after so many other ends. Returns whether the node has forgotten some ends.
async fn expect_no_hidden_client(others: u64, limits: &str) -> bool {
    let mut cluster = Cluster::found(1);
    cluster
        .environment
        .push(("SWITCHBOARD_TEST_LIMITS".to_owned(), limits.to_owned()));
    let mut cluster = start(cluster, &[]).await;
    start_senders(&mut cluster).await;
    let away = leave_all(&cluster).await;
    end_others(&cluster, others).await;
    expect_no_silent_loss(&cluster, away).await;
    cluster
        .metric(&cluster.node(1).api(), "switchboard_push_forgotten_total")
        .await
        > 0.0
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_ends_of_other_connections_hide_no_client() {
    assert!(
        expect_no_hidden_client(200, "former_connections=100").await,
        "the memory is full"
    );
}

/// All ends have to fit into the longest resume window, so no other test may share the cores.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a long run: .ci/full long"]
async fn more_than_100_000_ends_are_remembered() {
    assert!(
        !expect_no_hidden_client(110_000, "").await,
        "no end is forgotten"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn processes_that_start_from_a_snapshot_find_the_clients_that_left_before() {
    let mut cluster = start(Cluster::found(1), &[]).await;
    assert_eq!(
        post(&cluster, "/v1/apps", json!({ "id": "other" })).await.0,
        201
    );
    let away = leave_all(&cluster).await;
    assert_eq!(
        post(&cluster, "/v1/cluster/snapshot", json!({})).await.0,
        200
    );
    let node = cluster.nodes.get_mut(&1).unwrap();
    node.kill();
    node.restart().await;
    start_senders(&mut cluster).await;
    expect_no_silent_loss(&cluster, away).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partial_replica_finds_the_oldest_of_many_former_connections() {
    let mut cluster = start(Cluster::found(1), &[]).await;
    start_senders(&mut cluster).await;
    let first = leave(&cluster, "alice").await;
    for _ in 0..16 {
        leave(&cluster, "alice").await;
    }
    let users: Vec<String> = (0..255)
        .map(|n| format!("nobody-{n}"))
        .chain([String::from("alice")])
        .collect();
    let (api, body) = (
        cluster.gateway("gw-3").api(),
        json!({ "users": users, "data": 1 }),
    );
    assert_eq!(
        cluster.http.post(&api, "/v1/users:push", body).await.status,
        200
    );
    assert_eq!(
        resume(&cluster, "gw-2", "user=alice", &first).await.1["missed"],
        true
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_sender_is_told_of_a_silent_gateway_and_its_client_later() {
    let cluster = start(Cluster::found(1), &[]).await;
    let (lost, spared) = (
        leave(&cluster, "lost").await,
        leave(&cluster, "spared").await,
    );
    cluster.gateway("gw-1").freeze();
    let (status, answer) = post(&cluster, "/v1/users/lost/push", json!({ "data": 1 })).await;
    assert_eq!((status, &answer["stale"]), (404, &json!(true)), "{answer}");
    let (status, answer) = post(
        &cluster,
        "/v1/users/spared/push",
        json!({ "data": 1, "ttl_ms": 60_000 }),
    )
    .await;
    assert_eq!(
        (status, &answer["error"]["code"]),
        (503, &json!("unavailable")),
        "{answer}"
    );
    assert_eq!(
        cluster
            .metric(&cluster.node(1).api(), "switchboard_push_unsettled_total")
            .await,
        2.0
    );
    cluster.gateway("gw-1").thaw();
    // The report races with the resume. If it comes second, it closes the new connection.
    let (mut socket, mut back) = resume(&cluster, "gw-1", "user=lost", &lost).await;
    if back["missed"] == false {
        socket.expect_close(4201).await;
        back = resume(&cluster, "gw-1", "user=lost", &back).await.1;
    }
    assert_eq!(back["missed"], true);
    assert_eq!(
        resume(&cluster, "gw-1", "user=spared", &spared).await.1["missed"],
        false
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_superseded_client_that_resumes_learns_of_the_pushes_to_its_successor() {
    let mut cluster = Cluster::start(1, 0).await;
    cluster
        .start_gateway_with(
            "gw-1",
            &[&PATIENT[..], &["--policy", "newest_wins"]].concat(),
        )
        .await;
    cluster.wait_ready().await;
    let (mut first, welcome) = connect(&cluster, "gw-1", "user=alice").await;
    let (mut second, _) = connect(&cluster, "gw-1", "user=alice").await;
    while first.next_or_end().await.is_some() {}
    let (_, answer) = post(
        &cluster,
        "/v1/users/alice/push",
        json!({ "data": 1, "ttl_ms": 60_000 }),
    )
    .await;
    assert_eq!(
        answer["results"].as_array().unwrap().len(),
        1,
        "it is no receiver: {answer}"
    );
    assert_eq!(
        post(&cluster, "/v1/users/alice/push", json!({ "data": 2 }))
            .await
            .0,
        200
    );
    assert_eq!(
        (second.expect_push().await, second.expect_push().await),
        (json!(1), json!(2))
    );
    let (mut first, back) = resume(&cluster, "gw-1", "user=alice", &welcome).await;
    assert_eq!(
        (&back["resumed"], &back["missed"]),
        (&json!(true), &json!(true))
    );
    assert_eq!(first.expect_push().await, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_for_some_users_reaches_their_former_connections_and_no_others() {
    let mut cluster = Cluster::secured(1);
    cluster.start_node(1).await;
    cluster.start_gateway_with("gw-1", &PATIENT).await;
    cluster.wait_ready().await;
    cluster.wait_for_key(&cluster.http).await;
    let key = post(
        &cluster,
        "/v1/keys",
        json!({ "name": "team-a", "roles": ["push"], "users": ["a:*"] }),
    )
    .await
    .1;
    let (http, api) = (
        cluster.http.with_key(key["key"].as_str().unwrap()),
        cluster.node(1).api(),
    );
    for (user, missed) in [("a:1", true), ("b:1", false)] {
        let welcome = leave(&cluster, user).await;
        let path = format!(
            "/v1/connections/{}/push",
            welcome["connection"].as_str().unwrap()
        );
        assert_eq!(
            http.post(&api, &path, json!({ "data": 1 })).await.status,
            404
        );
        assert_eq!(
            resume(&cluster, "gw-1", &format!("user={user}"), &welcome)
                .await
                .1["missed"],
            missed
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_push_does_not_follow_another_user_with_the_same_serial_at_a_restarted_gateway() {
    let mut cluster = Cluster::start(1, 1).await;
    leave(&cluster, "alice").await;
    let gateway = cluster.gateways.get_mut("gw-1").unwrap();
    gateway.terminate();
    gateway.ended().await;
    gateway.restart().await;
    cluster.wait_ready().await;
    let (mut bob, _) = resume(&cluster, "gw-1", "user=bob", &leave(&cluster, "bob").await).await;
    let (status, answer) = post(
        &cluster,
        "/v1/users/alice/push",
        json!({ "data": "alice", "ttl_ms": 60_000 }),
    )
    .await;
    assert_eq!(status, 404, "{answer}");
    assert_eq!(
        post(&cluster, "/v1/users/bob/push", json!({ "data": "bob" }))
            .await
            .0,
        200
    );
    assert_eq!(bob.expect_push().await, "bob");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_process_changes_the_subscriptions_of_a_client_that_left_before() {
    let mut cluster = start(Cluster::found(1), &[]).await;
    let (socket, welcome) = connect(&cluster, "gw-1", "user=alice&topics=room").await;
    cut(&cluster, socket, &welcome).await;
    start_senders(&mut cluster).await;
    let (api, body) = (cluster.gateway("gw-2").api(), json!({ "topics": ["room"] }));
    assert_eq!(
        cluster
            .http
            .post(&api, "/v1/users/alice/unsubscribe", body)
            .await
            .status,
        200
    );
    let _alice = resume(&cluster, "gw-2", "user=alice", &welcome).await;
    let is_empty = async || {
        (post(&cluster, "/v1/topics/room/push", json!({ "data": 1 }))
            .await
            .0
            == 404)
            .then_some(())
    };
    eventually("the topic has no subscriber", is_empty).await;
}
