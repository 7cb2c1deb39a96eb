//! The embedded message store when nodes die, freeze, lose their disks or have damaged files.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use serde_json::{Value, json};

use super::redis::{open_store, read, store, texts};
use crate::discovery;
use crate::harness::{Cluster, eventually};
use crate::retention::take_snapshots;

fn file(cluster: &Cluster, node: u64) -> PathBuf {
    cluster.data_dir(node).join("messages/store.redb")
}

fn kill(cluster: &mut Cluster, node: u64) {
    cluster.nodes.get_mut(&node).unwrap().kill();
}

/// Messages of `ann`, each with its text as its key.
struct Inbox {
    start: String,
    sent: Vec<(String, String)>,
}

impl Inbox {
    async fn open(cluster: &Cluster) -> Self {
        open_store(cluster).await;
        Self {
            start: store(cluster, &cluster.gateway("gw-1").api(), "ann", "start").await,
            sent: Vec::new(),
        }
    }

    async fn add(&mut self, cluster: &Cluster, count: usize) {
        for _ in 0..count {
            let text = self.sent.len().to_string();
            let position = store(cluster, &cluster.gateway("gw-1").api(), "ann", &text).await;
            self.sent.push((text, position));
        }
    }

    /// Asserts that all messages, their positions and their keys are there, without a gap.
    async fn assert_whole(&self, cluster: &Cluster) {
        let api = cluster.gateway("gw-1").api();
        for (text, position) in &self.sent {
            assert_eq!(&store(cluster, &api, "ann", text).await, position);
        }

        let page = read(cluster, &api, &format!("since={}&limit=1000", self.start)).await;
        let messages = page["messages"].as_array().unwrap().iter();
        let found: Value = messages
            .map(|it| json!([it["data"], it["position"]]))
            .collect();
        assert_eq!(
            (&found, &page["recovered"]),
            (&json!(self.sent), &json!(true))
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_lost_when_the_leader_dies_or_freezes_or_all_nodes_are_killed() {
    let mut cluster = Cluster::start_secured(3, 1).await;
    let mut inbox = Inbox::open(&cluster).await;
    inbox.add(&cluster, 5).await;

    let leader = cluster.leader().await;
    kill(&mut cluster, leader);
    inbox.add(&cluster, 5).await;
    inbox.assert_whole(&cluster).await;
    cluster.start_node(leader).await;
    cluster.wait_ready().await;

    let leader = cluster.leader().await;
    cluster.node(leader).freeze();
    inbox.add(&cluster, 5).await;
    cluster.node(leader).thaw();
    let latest = read(&cluster, &cluster.node(leader).api(), "last=1").await;
    assert_eq!(texts(&latest), ["14"]);

    (1..=3).for_each(|node| kill(&mut cluster, node));
    for node in [3, 2] {
        cluster.start_node(node).await;
    }
    inbox.assert_whole(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_lost_when_each_host_loses_its_disk_in_turn() {
    let mut cluster = Cluster::found(3);
    discovery::start_all(&mut cluster, 1..=3, 1..=3).await;
    cluster.start_steady_gateways(1).await;
    discovery::all_vote(&cluster).await;
    let mut inbox = Inbox::open(&cluster).await;

    for place in 1..=3 {
        inbox.add(&cluster, 10).await;
        // The first new node gets the messages from the log, and the others with a snapshot.
        if place > 1 {
            purge_logs(&cluster).await;
        }

        discovery::lose_volume(&mut cluster, place);
        inbox.add(&cluster, 10).await;
        discovery::start(&mut cluster, place, 1..=3).await;
        discovery::all_vote(&cluster).await;
    }

    for place in 1..=3 {
        cluster
            .transfer_leader(discovery::id(&cluster, place))
            .await;
        inbox.assert_whole(&cluster).await;
    }
}

/// Removes all entries from the logs of all nodes.
async fn purge_logs(cluster: &Cluster) {
    super::maintenance::run(cluster, "messages compact").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_is_acknowledged_only_when_a_majority_has_it_on_disk() {
    let mut cluster = Cluster::on_failing_disks(3);
    cluster.start_all(&[], 1).await;
    Inbox::open(&cluster).await;

    let leader = cluster.leader().await;
    for follower in (1..=3).filter(|node| *node != leader) {
        cluster.disk(follower).obey("fsync hold");
    }
    let (api, body) = (
        cluster.node(leader).api(),
        json!({ "data": "early", "store": true }),
    );
    let path = "/v1/users/ann/push?consistency=cached";
    let answer = cluster.http.post(&api, path, body).await;
    assert!(
        answer.status >= 500 && answer.body["position"].is_null(),
        "{answer:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_was_away_for_long_gets_the_messages_with_a_snapshot() {
    let mut cluster = Cluster::start_with(3, 1, &["--snapshot-every", "100"]).await;
    let mut inbox = Inbox::open(&cluster).await;
    inbox.add(&cluster, 5).await;

    let absent = cluster.follower().await;
    kill(&mut cluster, absent);
    inbox.add(&cluster, 100).await;
    let api = cluster.gateway("gw-1").api();
    let partly = cluster.verb(&["messages", "compact", "--api", &api]).await;
    let warning = format!("node {absent} may still have deleted texts");
    assert!(
        partly.code != 0 && partly.err.contains(&warning),
        "{partly:?}"
    );

    cluster.start_node(absent).await;
    cluster.wait_ready().await;
    cluster.transfer_leader(absent).await;
    inbox.assert_whole(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_file_is_rebuilt_from_the_log_or_else_ends_only_its_node() {
    let mut cluster = Cluster::start(3, 1).await;
    let mut inbox = Inbox::open(&cluster).await;
    inbox.add(&cluster, 20).await;
    let damage = |cluster: &mut Cluster| {
        kill(cluster, 1);
        let length = fs::metadata(file(cluster, 1)).unwrap().len();
        fs::write(file(cluster, 1), vec![7; length as usize]).unwrap();
    };

    damage(&mut cluster);
    cluster.start_node(1).await;
    cluster.wait_ready().await;
    cluster.transfer_leader(1).await;
    inbox.assert_whole(&cluster).await;

    take_snapshots(&cluster).await;
    damage(&mut cluster);
    assert_eq!(cluster.nodes.get_mut(&1).unwrap().run_again().await, 1);
    let log = cluster.node(1).log();
    assert!(log.contains("replace this node"), "{log}");
    inbox.add(&cluster, 1).await;
    inbox.assert_whole(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_node_goes_on_after_a_gap_if_its_log_cannot_restore_its_file() {
    let mut cluster = Cluster::start(1, 1).await;
    let mut inbox = Inbox::open(&cluster).await;
    inbox.add(&cluster, 1).await;
    purge_logs(&cluster).await;
    let older = fs::read(file(&cluster, 1)).unwrap();
    inbox.add(&cluster, 1).await;

    kill(&mut cluster, 1);
    fs::write(file(&cluster, 1), &older).unwrap();
    cluster.start_node(1).await;
    inbox.assert_whole(&cluster).await;

    purge_logs(&cluster).await;
    kill(&mut cluster, 1);
    fs::write(file(&cluster, 1), &older).unwrap();
    cluster.start_node(1).await;
    let api = cluster.gateway("gw-1").api();
    store(&cluster, &api, "ann", "new").await;
    let page = read(&cluster, &api, &format!("since={}", inbox.sent[1].1)).await;
    assert_eq!(
        (texts(&page), &page["recovered"]),
        (vec!["new"], &json!(false))
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_without_a_rule_has_no_file_and_an_idle_store_writes_no_entry() {
    let cluster = Cluster::start(3, 1).await;
    let api = cluster.gateway("gw-1").api();
    cluster
        .http
        .post(&api, "/v1/users/ann/push", json!({ "data": 1 }))
        .await;
    take_snapshots(&cluster).await;
    assert!((1..=3).all(|node| !cluster.data_dir(node).join("messages").exists()));

    Inbox::open(&cluster).await;
    let revision = async || cluster.user(&api, "ann").await["revision"].take();
    let before = revision().await;
    crate::harness::let_pass(Duration::from_secs(2), "the leader sweeps twice").await;
    read(&cluster, &api, "last=1").await;
    assert_eq!((before.is_u64(), revision().await), (true, before));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_store_says_what_to_set() {
    let cluster = Cluster::start_with(1, 1, &["--message-store-max-size", "64KiB"]).await;
    open_store(&cluster).await;
    let api = cluster.gateway("gw-1").api();
    let large = json!({ "data": "x".repeat(20_000), "store": true });

    let push = async || {
        cluster
            .http
            .post(&api, "/v1/users/ann/push", large.clone())
            .await
    };
    let refusal = async || Some(push().await).filter(|answer| answer.status >= 500);
    let refused = eventually("the store is full", refusal)
        .await
        .body
        .to_string();
    assert!(refused.contains("--message-store-max-size"), "{refused}");
    assert_eq!(texts(&read(&cluster, &api, "last=10").await).len(), 3);
}
