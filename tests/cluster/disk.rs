//! Failing and slow disks below real processes.

use std::time::Duration;

use serde_json::json;
use tokio::time::Instant;

use crate::harness::{Cluster, Load, effort, eventually, scaled};

/// Asserts that the last message after a failed disk names the place, the error and the remedy.
fn assert_says(log: &str, place: &str, what: &str) {
    let last = log
        .lines()
        .rev()
        .find(|line| line.starts_with("switchboard: "))
        .unwrap_or_default();
    for word in [place, what, "start this node again"] {
        assert!(
            last.contains(word),
            "{word:?} is missing in what it said last: {last:?}"
        );
    }
}

/// Node with the faulty disk.
#[derive(Clone, Copy)]
enum FaultyNode {
    Leader,
    Follower,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_that_fails_once_ends_its_node_and_nothing_acknowledged_is_lost() {
    let mut cluster = Cluster::on_failing_disks(3);
    cluster.start_all(&[], 0).await;
    cluster.start_steady_gateways(1).await;
    let mut client = cluster.connect("gw-1", "stays").await;
    let nodes: Vec<String> = cluster.nodes.values().map(|node| node.api()).collect();
    let load = Load::start(&nodes, 4);
    let (broken, full) = (
        "Input/output error",
        "No space left on device (os error 28). Free some space there",
    );
    let faults = [
        (FaultyNode::Leader, "write enospc", full),
        (FaultyNode::Follower, "fsync eio", broken),
        (FaultyNode::Leader, "fsync eio", broken),
        (FaultyNode::Leader, "write eio", broken),
        (FaultyNode::Follower, "write eio", broken),
    ];
    for (whose, rule, what) in faults.into_iter().take(effort(2, usize::MAX)) {
        load.more(100).await;
        let id = match whose {
            FaultyNode::Leader => cluster.leader().await,
            FaultyNode::Follower => cluster.follower().await,
        };
        let disk = cluster.disk(id);
        disk.obey(rule);
        let node = cluster.nodes.get_mut(&id).unwrap();
        assert_eq!(node.ended().await, 1, "{rule}");
        assert_says(&node.log(), &format!("node-{id}/log"), what);
        assert_eq!(disk.failed().len(), 1, "{rule}: it is not tried again");
        load.more(100).await;
        disk.heal();
        cluster.nodes.get_mut(&id).unwrap().restart().await;
        cluster.wait_ready().await;
    }
    cluster.assert_all_online(&load.finish().await).await;

    let user = cluster.user(&cluster.gateway("gw-1").api(), "stays").await;
    assert_eq!(
        user["connections"][0]["id"], client.id,
        "the gateway was not fenced"
    );
    cluster
        .http
        .post(
            &nodes[0],
            "/v1/users/stays/push",
            json!({ "data": "still here" }),
        )
        .await;
    assert_eq!(client.expect_push().await, "still here");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_that_fails_for_snapshots_ends_its_node_too() {
    let mut cluster = Cluster::on_failing_disks(3);
    cluster.start_all(&["--snapshot-every", "100"], 0).await;
    let nodes: Vec<String> = cluster.nodes.values().map(|node| node.api()).collect();
    let load = Load::start(&nodes, 4);
    let faults = [
        ("fsync eio in snapshots", FaultyNode::Follower),
        ("write eio in snapshots", FaultyNode::Leader),
    ];
    for (rule, whose) in faults.into_iter().take(effort(1, usize::MAX)) {
        let id = match whose {
            FaultyNode::Leader => cluster.leader().await,
            FaultyNode::Follower => cluster.follower().await,
        };
        cluster.disk(id).obey(rule);
        let node = cluster.nodes.get_mut(&id).unwrap();
        assert_eq!(node.ended().await, 1, "{rule}");
        assert_says(
            &node.log(),
            &format!("node-{id}/snapshots"),
            "Input/output error",
        );
        // The other nodes purge the missing entries in the meantime, so the node needs a snapshot
        // from them.
        load.more(2000).await;
        // The node may end before it prints its addresses.
        assert_eq!(node.run_again().await, 1, "{rule}, of one that is received");
        assert_says(
            &node.log(),
            &format!("node-{id}/snapshots"),
            "Input/output error",
        );
        cluster.disk(id).heal();
        cluster.nodes.get_mut(&id).unwrap().restart().await;
        cluster.wait_ready().await;
    }
    cluster.assert_all_online(&load.finish().await).await;
}

/// The cluster is idle, because an entry behind another one would wait for the disk in any case.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_commit_waits_for_slow_disks() {
    let mut cluster = Cluster::on_failing_disks(3);
    cluster.start_all(&[], 0).await;
    let api = cluster.node(cluster.leader().await).api();
    let open = async |gateway: &str| {
        cluster
            .http
            .open_session(&api, json!({ "gateway": gateway }))
            .await;
    };
    open("first").await;

    let slow = scaled(Duration::from_millis(300));
    for id in 1..=3 {
        cluster
            .disk(id)
            .obey(&format!("fsync delay {}", slow.as_millis()));
    }
    let began = Instant::now();
    open("second").await;

    let waited = began.elapsed();
    assert!(waited >= slow, "acknowledged after {waited:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_disks_delay_neither_heartbeats_nor_renewals() {
    let mut cluster = Cluster::on_failing_disks(3);
    cluster.start_all(&[], 2).await;
    let mut client = cluster.connect("gw-1", "stays").await;
    let nodes: Vec<String> = cluster.nodes.values().map(|node| node.api()).collect();
    let load = Load::start(&nodes, 2);
    load.more(50).await;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    let term = cluster.http.get(&nodes[0], "/v1/cluster").await.body["term"]
        .as_u64()
        .unwrap();
    let delays = [
        (vec![1, 2, 3], 700),
        (vec![leader], 700),
        (vec![follower], 700),
        (vec![1, 2, 3], 1500),
    ];
    for (whose, slow) in delays.into_iter().take(effort(1, usize::MAX)) {
        // The delay is longer than an election timeout, which is scaled, too.
        let slow = scaled(Duration::from_millis(slow));
        for id in whose.iter() {
            cluster
                .disk(*id)
                .obey(&format!("fsync delay {}", slow.as_millis()))
        }
        // Both gateways renew five times per lease, so ten renewals take one lease.
        let before = cluster.renewals().await;
        let began = Instant::now();
        eventually("leases are renewed", async || {
            (cluster.renewals().await >= before + 10.0).then_some(())
        })
        .await;
        assert!(
            began.elapsed() < scaled(Duration::from_secs(7)),
            "in twice their time: {:?}",
            began.elapsed()
        );
        for id in whose.iter() {
            cluster.disk(*id).heal();
        }
        load.more(20).await;
    }
    let group = cluster.http.get(&nodes[0], "/v1/cluster").await.body;
    assert_eq!(
        (&group["leader"], &group["term"]),
        (&json!(leader), &json!(term)),
        "nobody stood for election"
    );
    for gateway in cluster.gateways.values() {
        assert_eq!(
            cluster
                .metric(&gateway.api(), "switchboard_gateway_self_fenced_total")
                .await,
            0.0
        );
    }
    for node in &nodes {
        assert_eq!(
            cluster
                .metric(node, "switchboard_session_expirations_total")
                .await,
            0.0
        );
    }
    cluster
        .http
        .post(
            &nodes[0],
            "/v1/users/stays/push",
            json!({ "data": "still here" }),
        )
        .await;
    assert_eq!(client.expect_push().await, "still here");
    cluster.assert_all_online(&load.finish().await).await;
}
