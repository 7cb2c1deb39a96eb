//! Killed, frozen and restarted processes: no acknowledged registration is lost, and no outdated
//! one stays.

use std::time::Duration;

use axum::http::Method;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::harness::{Cluster, Load, SYNC, effort, eventually, let_pass, scaled};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_that_is_restarted_at_once_replaces_its_former_self() {
    let mut cluster = Cluster::start(3, 1).await;
    cluster.connect("gw-1", "before").await;
    let gateway = cluster.gateways.get_mut("gw-1").unwrap();
    gateway.kill();
    gateway.restart().await;
    let restarted = Instant::now();
    cluster.wait_ready().await;
    cluster.connect("gw-1", "after").await;
    let node = cluster.node(1).api();
    assert_eq!(
        cluster.user(&node, "before").await["online"],
        false,
        "{:?}",
        restarted.elapsed()
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_was_away_catches_up_by_log_and_by_snapshot() {
    let mut cluster = Cluster::found(3);
    for id in 1..=3 {
        cluster
            .start_node_with(id, &["--snapshot-every", "100"])
            .await;
    }
    cluster.wait_ready().await;
    let away = cluster.follower().await;
    let others: Vec<String> = cluster
        .nodes
        .iter()
        .filter(|(id, _)| **id != away)
        .map(|(_, node)| node.api())
        .collect();
    let mut all = Vec::new();
    // After a few entries the node catches up from the log. After many more than are retained
    // behind a snapshot, it needs the snapshot.
    for (round, registrations) in [(0, 20), (1, effort(1600, 4000))] {
        cluster.nodes.get_mut(&away).unwrap().kill();
        let load = Load::start_named(&others, 2, round);
        load.more(registrations).await;
        all.extend(load.finish().await);
        cluster.nodes.get_mut(&away).unwrap().restart().await;
        cluster.wait_ready().await;
        cluster.assert_all_online(&all).await;
    }
    // There may be several, because the leader may take a newer snapshot and purge the entries
    // after the first.
    eventually("the second time it was a snapshot", async || {
        let installed = cluster
            .metric(
                &cluster.node(away).api(),
                "switchboard_raft_snapshots_installed_total",
            )
            .await;
        (installed > 0.0).then_some(())
    })
    .await;
    // The node has got the changes that it skipped, too.
    let path = format!("/v1/users/{}/history", all[all.len() / 2]);
    let history = cluster
        .http
        .get(&cluster.node(away).api(), &path)
        .await
        .body;
    assert_eq!(history["oldest_revision"], 0, "{history}");
    assert_eq!(history["events"][1]["type"], "user.online", "{history}");

    // The node has stored the received state on its own disk.
    cluster.nodes.values_mut().for_each(|node| node.kill());
    for node in cluster.nodes.values_mut() {
        node.restart().await;
    }
    cluster.wait_ready().await;
    cluster.assert_all_online(&all).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_processes_under_one_gateway_id_do_not_fight() {
    let cluster = Cluster::start(1, 1).await;
    let node = cluster.node(1).api();
    let mut client = cluster.connect("gw-1", "there").await;
    let open = json!({ "gateway": "gw-1", "nonce": "n", "lease_ms": 60_000 });
    let answer = cluster.http.post(&node, SYNC, open.clone()).await;
    assert_eq!(
        (answer.status, &answer.body["error"]["code"]),
        (409, &json!("conflict"))
    );

    // The gateway loses its session to another process. It closes its clients and ends with the
    // reason.
    let gateways = cluster.http.get(&node, "/v1/gateways").await.body;
    let epoch = gateways["gateways"][0]["epoch"].as_u64().unwrap();
    cluster.gateway("gw-1").freeze();
    let path = format!("/v1/sessions/s-{epoch}");
    let ended = cluster
        .http
        .send(Method::DELETE, &node, &path, &[], None)
        .await
        .unwrap();
    assert_eq!(ended.status, 204);
    cluster.http.open_session(&node, open).await;
    cluster.gateway("gw-1").thaw();
    client.expect_close(4203).await;
    let mut cluster = cluster;
    let gateway = cluster.gateways.get_mut("gw-1").unwrap();
    assert_eq!(gateway.ended().await, 1);
    assert!(gateway.log().contains("gw-1"), "{}", gateway.log());
}

/// Restarts all nodes in turn, as an upgrade does, while services register users and a client stays
/// connected.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_are_restarted_one_after_the_other_and_nobody_notices() {
    let mut cluster = Cluster::start(3, 0).await;
    cluster.start_steady_gateways(2).await;
    let mut client = cluster.connect("gw-1", "calm").await;
    let nodes: Vec<String> = cluster.nodes.values().map(|node| node.api()).collect();
    let load = Load::start(&nodes, 2);
    for id in 1..=3 {
        load.more(50).await;
        let node = cluster.nodes.get_mut(&id).unwrap();
        node.terminate();
        assert_eq!(node.ended().await, 0, "{}", node.log());
        load.more(50).await;
        cluster.nodes.get_mut(&id).unwrap().restart().await;
        cluster.wait_ready().await;
    }
    cluster.assert_all_online(&load.finish().await).await;
    for gateway in ["gw-1", "gw-2"] {
        let api = cluster.gateway(gateway).api();
        let fenced = cluster
            .metric(&api, "switchboard_gateway_self_fenced_total")
            .await;
        assert_eq!(fenced, 0.0, "{gateway} kept its lease");
    }
    for api in &nodes {
        let expired = cluster
            .metric(api, "switchboard_session_expirations_total")
            .await;
        assert_eq!(expired, 0.0, "no session was ended at {api}");
    }
    let user = cluster.user(&nodes[0], "calm").await;
    assert_eq!(
        user["connections"][0]["id"], client.id,
        "its session lived through it"
    );
    cluster
        .http
        .post(&nodes[2], "/v1/users/calm/push", json!({ "data": 1 }))
        .await;
    assert_eq!(client.expect_push().await, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_lost_its_disk_stays_out_and_says_so() {
    let mut cluster = Cluster::start(3, 0).await;
    let nodes: Vec<String> = cluster.nodes.values().map(|node| node.api()).collect();
    let load = Load::start(&nodes, 1);
    load.more(20).await;
    let users = load.finish().await;
    let lost = cluster.follower().await;
    let node = cluster.nodes.get_mut(&lost).unwrap();
    node.kill();
    std::fs::remove_dir_all(cluster.data_dir(lost)).unwrap();
    cluster.nodes.get_mut(&lost).unwrap().restart().await;
    let api = cluster.node(lost).api();
    let told = eventually("it finds out", async || {
        let answer = cluster.http.try_get(&api, "/readyz").await?;
        let why = answer.body["error"]["message"].as_str()?.to_owned();
        (answer.status == 503 && why.contains("--join")).then_some(why)
    })
    .await;
    assert!(told.contains("new id"), "{told}");
    let lookup = cluster
        .http
        .get(&api, &format!("/v1/users/{}", users[0]))
        .await;
    assert_eq!(
        lookup.status, 503,
        "it does not answer from an empty directory: {}",
        lookup.body
    );
    let lookup = cluster
        .http
        .get(&api, &format!("/v1/users/{}?consistency=cached", users[0]))
        .await;
    assert_eq!(
        lookup.status, 503,
        "nor from one that was never confirmed: {}",
        lookup.body
    );

    // The other nodes continue without it.
    cluster.nodes.get_mut(&lost).unwrap().kill();
    cluster.assert_all_online(&users).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_frozen_gateway_holds_up_no_push_to_the_others() {
    let cluster = Cluster::start(1, 3).await;
    let _frozen = cluster.connect("gw-1", "wide").await;
    let mut awake = cluster.connect("gw-2", "wide").await;
    let api = cluster.gateway("gw-3").api();
    let revision = awake.greeting["revision"].clone();
    let push = async |n: u32| {
        let path = format!("/v1/users/wide/push?min_revision={revision}");
        cluster
            .http
            .post(&api, &path, json!({ "data": n, "timeout_ms": 200 }))
            .await
            .body
    };
    assert_eq!(push(0).await["delivered"], 2);
    assert_eq!(awake.expect_push().await, 0);
    cluster.gateway("gw-1").freeze();
    for n in 1..=3 {
        let answer = push(n).await;
        assert_eq!(
            (&answer["outcome"], &answer["delivered"]),
            (&json!("partial"), &json!(1)),
            "{answer}"
        );
        // The result of the first push is unknown. Then the link is closed, and a new one can't be
        // opened.
        let expected = if n == 1 { "timeout" } else { "unreachable" };
        let told = answer["results"]
            .as_array()
            .unwrap()
            .iter()
            .any(|result| result["status"] == expected);
        assert!(told, "{expected} was to be told: {answer}");
        assert_eq!(awake.expect_push().await, n);
    }
    cluster.gateway("gw-1").thaw();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_is_left_alone_reports_no_leases() {
    let mut cluster = Cluster::start(3, 1).await;
    let leader = cluster.leader().await;
    let (api, http) = (cluster.node(leader).api(), cluster.http.clone());
    let lease = async || {
        let listed = http.get(&api, "/v1/gateways?consistency=cached").await.body;
        listed["gateways"][0].get("lease_remaining_ms").cloned()
    };
    eventually("the leader reports the lease", async || {
        lease().await?.as_u64()
    })
    .await;
    cluster
        .nodes
        .iter_mut()
        .filter(|(id, _)| **id != leader)
        .for_each(|(_, node)| node.kill());
    eventually("the lease is unknown", async || {
        lease().await.filter(Value::is_null)
    })
    .await;
}

/// Starts `gw-1` with a short `--lease-lost-grace`, and returns that time.
async fn start_with_short_grace(cluster: &mut Cluster) -> Duration {
    let grace = scaled(Duration::from_secs(1));
    let setting = format!("{}ms", grace.as_millis());
    cluster
        .start_gateway_with("gw-1", &["--lease-lost-grace", &setting])
        .await;
    cluster.wait_ready().await;
    grace
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sockets_stay_open_while_only_a_follower_is_left() {
    let mut cluster = Cluster::start(3, 0).await;
    let grace = start_with_short_grace(&mut cluster).await;
    let mut alice = cluster.connect("gw-1", "alice").await;
    let api = cluster.gateway("gw-1").api();
    cluster.user(&api, "alice").await;

    let survivor = cluster.follower().await;
    for (id, node) in &mut cluster.nodes {
        if *id != survivor {
            node.kill();
        }
    }
    eventually("the lease is over", async || {
        let log = cluster.gateway("gw-1").log();
        log.contains("the gateway's lease is over").then_some(())
    })
    .await;
    let_pass(grace * 3 / 2, "the grace ends").await;

    let pushed = cluster
        .http
        .post(&api, "/v1/users/alice/push", json!({ "data": 1 }))
        .await;
    assert_eq!(pushed.body["outcome"], "delivered", "{}", pushed.body);
    assert_eq!(alice.expect_push().await, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_that_reaches_no_node_closes_its_sockets_after_the_grace_and_says_so() {
    let mut cluster = Cluster::start(1, 0).await;
    start_with_short_grace(&mut cluster).await;
    let mut alice = cluster.connect("gw-1", "alice").await;

    cluster.nodes.get_mut(&1).unwrap().kill();

    alice.expect_close(4102).await;
    eventually("the log names the cause", async || {
        let log = cluster.gateway("gw-1").log();
        log.contains("all sockets are closed").then_some(())
    })
    .await;
}
