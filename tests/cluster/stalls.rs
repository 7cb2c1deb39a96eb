//! Processes that run, and make no progress: hung disks, lost files, and threads that stand still.

use std::time::Duration;

use serde_json::{Value, json};

use crate::harness::{Cluster, Disk, Process, Socket, eventually, let_pass, within};

/// Time in which a stalled leader hands over.
const HAND_OVER_WITHIN: Duration = Duration::from_secs(10);

const HUNG_DISK: &str = "fsync hold";
const STALLED_THREADS: &str = "recv hold in tokio";

async fn start(nodes: u64) -> Cluster {
    let mut cluster = Cluster::on_failing_disks(nodes);
    cluster.start_all(&[], 0).await;
    cluster.start_steady_gateways(1).await;
    cluster
}

/// Lets a client ask for a registration, so that the disks have something to write.
async fn begin_write(cluster: &Cluster) -> Socket {
    Socket::open(cluster.gateway("gw-1"), "/ws?user=early").await
}

async fn group_at(cluster: &Cluster, id: u64) -> Value {
    let api = cluster.node(id).api();
    cluster.http.get(&api, "/v1/cluster").await.body
}

async fn await_other_leader(cluster: &Cluster, former: u64, witness: u64) {
    let has_handed_over = async || {
        let leader = group_at(cluster, witness).await["leader"].as_u64()?;
        (leader != former).then_some(())
    };
    within(HAND_OVER_WITHIN, "another node leads", has_handed_over).await;
}

async fn await_unready(cluster: &Cluster, api: &str, why: &str) {
    eventually(&format!("{api} is not ready: {why}"), async || {
        let answer = cluster.http.try_get(api, "/readyz").await?;
        (answer.status == 503 && answer.body.to_string().contains(why)).then_some(())
    })
    .await;
}

async fn await_welcome(cluster: &Cluster, user: &str) {
    eventually("a client is welcomed", async || {
        let path = format!("/ws?user={user}");
        let mut socket = Socket::try_open(cluster.gateway("gw-1"), &path)
            .await
            .ok()?;
        socket.try_welcome().await.then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_with_a_hung_disk_hands_over_and_recovers() {
    let cluster = start(3).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    let api = cluster.node(leader).api();

    cluster.disk(leader).obey(HUNG_DISK);
    let _early = begin_write(&cluster).await;
    await_other_leader(&cluster, leader, follower).await;
    await_unready(&cluster, &api, "its disk does not finish a write").await;
    await_welcome(&cluster, "alice").await;

    let finding = cluster
        .finding(&cluster.node(follower).api(), "node_stalled")
        .await;
    let title = format!("Node {leader} ({}) makes no progress", cluster.ip(leader));
    assert_eq!(finding["title"], title);

    cluster.disk(leader).heal();
    cluster.wait_ready().await;
    cluster.check().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_a_hung_disk_is_no_spare() {
    let mut cluster = start(3).await;
    let leader = cluster.leader().await;
    let hung = cluster.follower().await;
    let other = 6 - leader - hung;
    let api = cluster.node(leader).api();

    cluster.disk(hung).obey(HUNG_DISK);
    let _alice = cluster.connect("gw-1", "alice").await;
    await_unready(&cluster, &cluster.node(hung).api(), "its disk").await;
    eventually("the leader counts no spare", async || {
        let stalled = cluster
            .metric(&api, "switchboard_raft_member_stalled")
            .await;
        let spare = cluster
            .metric(&api, "switchboard_raft_failures_tolerated")
            .await;
        (stalled == 1.0 && spare == 0.0).then_some(())
    })
    .await;

    let wait = ["status", "--wait=nodes", "--timeout=5s", "--api", &api];
    let waited = cluster.verb(&wait).await;
    assert!(
        waited.code == 5 && waited.err.contains(&format!("node {hung} ")),
        "{waited:?}"
    );

    cluster.nodes.get_mut(&other).unwrap().kill();
    let _early = begin_write(&cluster).await;
    eventually("the lack of a quorum shows", async || {
        let has_quorum = cluster.metric(&api, "switchboard_raft_has_quorum").await;
        (has_quorum == 0.0).then_some(())
    })
    .await;
    let status = cluster.verb(&["status", "--api", &api]).await;
    assert!(
        status.code == 4 && status.out.contains("makes no progress"),
        "{status:?}"
    );

    cluster.disk(hung).heal();
    await_welcome(&cluster, "bob").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_disks_and_a_lack_of_healthy_successors_cause_no_election() {
    let cluster = start(3).await;
    let leader = cluster.leader().await;
    let term = group_at(&cluster, leader).await["term"].clone();
    let obey = |rule| (1..=3).for_each(|id| cluster.disk(id).obey(rule));

    obey("fsync delay 900");
    for nth in 0..4 {
        await_welcome(&cluster, &format!("user-{nth}")).await;
    }
    for id in 1..=3 {
        let log = cluster.node(id).log();
        assert!(!log.contains("no progress"), "{log}");
    }

    obey(HUNG_DISK);
    let _early = begin_write(&cluster).await;
    await_unready(&cluster, &cluster.node(leader).api(), "its disk").await;
    let_pass(Duration::from_secs(3), "the leader looks for a successor").await;
    obey("");
    await_welcome(&cluster, "alice").await;

    let group = group_at(&cluster, leader).await;
    assert_eq!((&group["leader"], &group["term"]), (&json!(leader), &term));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_request_threads_stand_still_hands_over() {
    let cluster = start(3).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;

    cluster.disk(leader).obey(STALLED_THREADS);
    await_other_leader(&cluster, leader, follower).await;
    await_welcome(&cluster, "alice").await;
    eventually("the log says why", async || {
        let log = cluster.node(leader).log();
        log.contains("its threads for requests stand still")
            .then_some(())
    })
    .await;

    cluster.disk(leader).heal();
    cluster.wait_ready().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_whose_request_threads_stand_still_loses_its_session() {
    let mut cluster = Cluster::start(1, 0).await;
    let faults = Disk::new(cluster.data(), &cluster.file("faults"));
    cluster.environment = faults.environment();
    cluster.start_gateway("gw-1").await;
    cluster.wait_ready().await;
    let _alice = cluster.connect("gw-1", "alice").await;
    let api = cluster.node(1).api();
    let is_online =
        async |wanted: bool| (cluster.user(&api, "alice").await["online"] == wanted).then_some(());

    faults.obey(STALLED_THREADS);
    eventually("alice is offline", async || is_online(false).await).await;
    let log = cluster.gateway("gw-1").log();
    assert!(log.contains("no longer renews its lease"), "{log}");

    faults.heal();
    await_welcome(&cluster, "bob").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_process_of_serve_with_a_hung_disk_is_not_ready() {
    let mut cluster = Cluster::found(1);
    let data = cluster.data_dir(1);
    let any = format!("{}:0", cluster.ip(1));
    let words = [
        "serve",
        "--anonymous-clients",
        &format!("--data-dir={}", data.display()),
        &format!("--listen-api={any}"),
        &format!("--listen-clients={any}"),
    ];
    let disk = cluster.disk(1);
    let log = cluster.file("serve.log");
    let process = Process::start_in(&words.map(String::from), &log, &disk.environment()).await;
    let api = process.api();
    cluster.gateways.insert(String::from("gw-1"), process);
    cluster.http.wait_ready(&api).await;

    disk.obey(HUNG_DISK);
    let _early = begin_write(&cluster).await;
    await_unready(&cluster, &api, "its disk does not finish a write").await;
    disk.heal();
    await_welcome(&cluster, "alice").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_data_directory_was_deleted_acknowledges_no_write() {
    let mut cluster = Cluster::start(1, 0).await;
    let api = cluster.node(1).api();
    std::fs::remove_dir_all(cluster.data_dir(1)).unwrap();

    let path = "/v1/users/alice/logout";
    let answer = cluster.http.try_post(&api, path, &json!({})).await;
    assert!(answer.is_none_or(|answer| answer.status >= 500));

    let node = cluster.nodes.get_mut(&1).unwrap();
    assert_eq!(node.ended().await, 1);
    let log = node.log();
    assert!(log.contains("was deleted, moved or replaced"), "{log}");
}
