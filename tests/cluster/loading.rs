//! Nodes that load their state: they count for the majority, and serve nothing.

use std::fs;

use serde_json::json;
use switchboard_peer::{Directory, Settings};
use switchboard_test_kit::{Authority, TlsClient, released_program};
use switchboard_wire::peer::{Failure, WatchFrame, WatchFrom, Who};
use switchboard_wire::request::DirectoryRequest;

use crate::harness::{Answer, Cluster, Http, Load, PROGRAM, Process, eventually};

/// Rule of a disk that holds a load until the disk is healed.
const HOLD: &str = "pread hold in .snapshot";

/// Start of the message with the progress.
const PROGRESS: &str = "this node loads its state: ";

/// Read that needs no majority.
const CACHED_READ: &str = "/v1/users/alice?consistency=cached";

fn node(cluster: &mut Cluster, id: u64) -> &mut Process {
    cluster.nodes.get_mut(&id).unwrap()
}

fn tells_progress(answer: &Answer) -> bool {
    let message = answer.body["error"]["message"].as_str();
    answer.status == 503 && message.is_some_and(|message| message.starts_with(PROGRESS))
}

async fn assert_refused(http: &Http, api: &str, path: &str) {
    let answer = http.get(api, path).await;
    assert!(tells_progress(&answer), "{path}: {}", answer.body);
}

async fn wait_loading(http: &Http, api: &str) {
    eventually("the process tells its progress", async || {
        http.try_get(api, "/readyz").await.filter(tells_progress)
    })
    .await;
}

async fn take_snapshot(http: &Http, api: &str) {
    eventually("the node takes a snapshot", async || {
        let taken = http.try_post(api, "/v1/cluster/snapshot", &json!({})).await;
        taken.filter(|answer| answer.status == 200)
    })
    .await;
}

/// Registers users at any node, and returns their names.
async fn register(cluster: &Cluster, round: usize) -> Vec<String> {
    let apis: Vec<String> = cluster.nodes.values().map(Process::api).collect();
    let load = Load::start_named(&apis, 2, round);
    load.more(20).await;
    load.finish().await
}

/// Kills these nodes after a snapshot, and starts them again with their loads held.
async fn restart_held(cluster: &mut Cluster, ids: &[u64]) {
    for &id in ids {
        take_snapshot(&cluster.http, &cluster.node(id).api()).await;
    }
    for &id in ids {
        node(cluster, id).kill();
        cluster.disk(id).obey(HOLD);
    }
    for &id in ids {
        node(cluster, id).spawn_again();
        wait_loading(&cluster.http, &cluster.node(id).api()).await;
    }
}

/// Starts three nodes with some users, and returns the names of these.
async fn filled() -> (Cluster, Vec<String>) {
    let mut cluster = Cluster::on_failing_disks(3);
    cluster.start_all(&[], 0).await;
    let users = register(&cluster, 0).await;
    (cluster, users)
}

/// Lets all loads end, and checks that every process has these users.
async fn finish_loads(cluster: &Cluster, users: &[String]) {
    for id in cluster.nodes.keys() {
        cluster.disk(*id).heal();
    }
    cluster.wait_ready().await;
    cluster.assert_all_online(users).await;
}

/// Repeats a verb until it has this exit code and prints this text.
async fn wait_for_output(cluster: &Cluster, api: &str, words: &[&str], code: i32, text: &str) {
    let words = [words, &["--api", api]].concat();
    eventually(&format!("{words:?} says {text:?}"), async || {
        let done = cluster.verb(&words).await;
        let has_text = done.out.contains(text) || done.err.contains(text);
        (done.code == code && has_text).then_some(())
    })
    .await;
}

/// Client of the peer listener of one node.
fn peer_client(cluster: &Cluster, id: u64) -> Directory {
    Directory::new(Settings {
        cluster: switchboard_wire::peer::DEFAULT_CLUSTER.to_owned(),
        name: "a test".to_owned(),
        nodes: vec![cluster.peer(id)],
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_loading_node_tells_its_progress_and_serves_nothing() {
    let (mut cluster, users) = filled().await;
    restart_held(&mut cluster, &[3]).await;
    let api = cluster.node(3).api();
    let http = &cluster.http;

    assert_eq!(http.get(&api, "/livez").await.status, 200);
    for path in [
        CACHED_READ,
        "/v1/watch",
        "/v1/cluster/hash",
        "/v1/cluster/backup?consistency=cached",
    ] {
        assert_refused(http, &api, path).await;
    }
    assert_eq!(http.get(&api, "/apps/1/channels").await.status, 503);
    let push = http
        .post(&api, "/v1/users/alice/push", json!({ "data": 1 }))
        .await;
    assert!(tells_progress(&push), "{}", push.body);
    assert_eq!(push.body["error"]["applied"], "no");

    eventually("the metrics show the load", async || {
        (http.metric(&api, "switchboard_raft_loading").await > 0.0).then_some(())
    })
    .await;
    assert!(
        !http
            .text(&api, "/metrics")
            .await
            .contains("switchboard_entries")
    );

    let frame = eventually("the node answers a watch", async || {
        let watch = peer_client(&cluster, 3).watch(WatchFrom::Sessions).await;
        watch.ok()?.next().await.ok()
    })
    .await;
    assert!(
        matches!(&frame, WatchFrame::Ended { why } if why.starts_with(PROGRESS)),
        "{frame:?}"
    );

    eventually("the node refers a lookup to the leader", async || {
        let find = DirectoryRequest::Find(vec![Who::User("alice".into())]);
        let failure = peer_client(&cluster, 3).ask_once(find).await.unwrap_err();
        matches!(failure, Failure::NotLeader { leader: Some(_) }).then_some(())
    })
    .await;

    finish_loads(&cluster, &users).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn operators_see_at_every_process_that_a_node_loads() {
    let (mut cluster, users) = filled().await;
    restart_held(&mut cluster, &[3]).await;
    cluster.start_gateway("gw-1").await;
    let gateway = cluster.gateway("gw-1").api();

    for api in cluster.apis() {
        eventually(&format!("{api} names the loading node"), async || {
            let group = cluster.http.try_get(&api, "/v1/cluster").await?.body;
            (group["loading"] == json!([3]) && group["members"][2]["state"] == "follower")
                .then_some(())
        })
        .await;
    }
    eventually("the leader counts the loading node", async || {
        let api = cluster.node(cluster.leader().await).api();
        let loading = cluster
            .metric(&api, "switchboard_raft_member_loading")
            .await;
        let tolerated = cluster
            .metric(&api, "switchboard_raft_failures_tolerated")
            .await;
        (loading > 0.0 && tolerated > 0.0).then_some(())
    })
    .await;

    let loads = "node 3 loads its state";
    let all_nodes = ["status", "--wait=nodes", "--timeout", "1s"];
    wait_for_output(&cluster, &gateway, &["status", "--wait"], 0, loads).await;
    wait_for_output(&cluster, &gateway, &["members", "list"], 0, loads).await;
    wait_for_output(&cluster, &gateway, &all_nodes, 5, loads).await;

    finish_loads(&cluster, &users).await;
    wait_for_output(&cluster, &gateway, &all_nodes, 0, "3 voters").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_loading_node_makes_a_majority_with_the_leader_and_with_its_successor() {
    let (mut cluster, mut users) = filled().await;
    restart_held(&mut cluster, &[3]).await;
    let leader = cluster.leader().await;
    let other = if leader == 1 { 2 } else { 1 };

    node(&mut cluster, other).kill();
    users.extend(register(&cluster, 1).await);

    // Of the two nodes that run next, only the loading one has the latest entries.
    node(&mut cluster, leader).kill();
    node(&mut cluster, other).restart().await;
    assert_eq!(cluster.leader().await, other);
    users.extend(register(&cluster, 2).await);

    assert_refused(&cluster.http, &cluster.node(3).api(), CACHED_READ).await;
    finish_loads(&cluster, &users).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_loading_node_makes_a_majority_with_a_released_leader() {
    let Some(released) = released_program() else {
        return;
    };
    let mut cluster = Cluster::on_failing_disks(3);
    cluster.program = released;
    cluster.start_all(&[], 0).await;
    let mut users = register(&cluster, 0).await;

    node(&mut cluster, 3).launch().program = PROGRAM.into();
    restart_held(&mut cluster, &[3]).await;
    let other = if cluster.leader().await == 1 { 2 } else { 1 };
    node(&mut cluster, other).kill();
    users.extend(register(&cluster, 1).await);

    assert_refused(&cluster.http, &cluster.node(3).api(), CACHED_READ).await;
    finish_loads(&cluster, &users).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_restart_of_all_nodes_the_first_loaded_one_leads() {
    let (mut cluster, mut users) = filled().await;
    let first = cluster.follower().await;
    restart_held(&mut cluster, &[1, 2, 3]).await;

    let api = cluster.node(first).api();
    wait_for_output(&cluster, &api, &["status"], 4, PROGRESS).await;
    // Gateways keep their sockets for as long as they get this answer.
    for id in 1..=3 {
        eventually("the node reports the lack of a majority", async || {
            let answer = peer_client(&cluster, id)
                .ask_once(DirectoryRequest::Leases)
                .await;
            matches!(answer, Err(Failure::NoQuorum)).then_some(())
        })
        .await;
    }

    cluster.disk(first).heal();
    cluster.http.wait_ready(&api).await;
    assert_eq!(cluster.leader().await, first);
    users.extend(register(&cluster, 1).await);
    finish_loads(&cluster, &users).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_node_serves_nothing_while_it_loads_the_snapshot_of_the_leader() {
    let mut cluster = Cluster::on_failing_disks(1);
    cluster.start_all(&["--snapshot-every", "100"], 0).await;
    let load = Load::start(&cluster.apis(), 1);
    // These 40 entries are more than the leader keeps behind a snapshot.
    load.more(160).await;
    let users = load.finish().await;
    take_snapshot(&cluster.http, &cluster.node(1).api()).await;

    cluster.disk(2).obey(HOLD);
    cluster.start_node(2).await;
    let add = ["members", "add", "2", &cluster.peer(2), "--no-wait"];
    wait_for_output(&cluster, &cluster.node(1).api(), &add, 0, "a learner").await;

    let api = cluster.node(2).api();
    wait_loading(&cluster.http, &api).await;
    assert_refused(&cluster.http, &api, CACHED_READ).await;

    finish_loads(&cluster, &users).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_loading_node_with_tls_judges_no_key() {
    let mut cluster = Cluster::secured(1).with_failing_disks();
    let authority = Authority::new("loading");
    let chain = cluster.file("api.pem");
    let key = cluster.file("api.key");
    authority
        .issue(&[cluster.ip(1)])
        .write(&chain, &key)
        .unwrap();
    cluster.set("SWITCHBOARD_TLS_CERT_FILE", chain.to_str().unwrap());
    cluster.set("SWITCHBOARD_TLS_KEY_FILE", key.to_str().unwrap());

    let stranger = Http::trusting(&TlsClient::trusting(&authority.pem()));
    let mistaken = stranger.with_key("swk_unknown");
    cluster.http = stranger.with_key(cluster.http.key().unwrap());
    cluster.start_all(&[], 0).await;
    restart_held(&mut cluster, &[1]).await;

    let api = cluster.node(1).api();
    assert_eq!(stranger.get(&api, "/livez").await.status, 200);
    assert_refused(&stranger, &api, CACHED_READ).await;
    for http in [&cluster.http, &mistaken] {
        for path in [CACHED_READ, "/v1/keys", "/v1/cluster", "/v1/access"] {
            assert_refused(http, &api, path).await;
        }
    }

    cluster.disk(1).heal();
    cluster.wait_for_key(&cluster.http).await;
    assert_eq!(mistaken.get(&api, CACHED_READ).await.status, 401);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_signal_ends_a_start_and_so_does_a_damaged_snapshot() {
    let mut cluster = Cluster::on_failing_disks(1);
    cluster.start_all(&[], 0).await;
    register(&cluster, 0).await;
    restart_held(&mut cluster, &[1]).await;
    cluster.node(1).terminate();
    assert_eq!(node(&mut cluster, 1).ended().await, 0);

    let mut snapshots = fs::read_dir(cluster.data_dir(1).join("snapshots")).unwrap();
    let file = snapshots.next().unwrap().unwrap().path();
    let mut bytes = fs::read(&file).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(&file, bytes).unwrap();

    node(&mut cluster, 1).spawn_again();
    wait_loading(&cluster.http, &cluster.node(1).api()).await;
    cluster.disk(1).heal();
    assert_eq!(node(&mut cluster, 1).ended().await, 1);

    let log = cluster.node(1).log();
    let last = log
        .lines()
        .rfind(|line| line.starts_with("switchboard: "))
        .unwrap();
    assert!(
        last.contains(file.to_str().unwrap()) && last.contains("--join"),
        "{last}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_signal_ends_a_node_that_waits_for_its_log() {
    let mut cluster = Cluster::on_failing_disks(1);
    cluster.start_all(&[], 0).await;
    node(&mut cluster, 1).kill();

    // A new data directory is flushed before the log opens.
    fs::remove_dir_all(cluster.data_dir(1)).unwrap();
    cluster.disk(1).obey("fsync delay 3600000");
    node(&mut cluster, 1).spawn_again();
    eventually("the node has begun, and handles signals", async || {
        (cluster.data_dir(1).exists() && cluster.node(1).catches_sigterm()).then_some(())
    })
    .await;

    cluster.node(1).terminate();
    assert_eq!(node(&mut cluster, 1).ended().await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn serve_tells_the_progress_of_its_node() {
    let site = Cluster::found(1);
    let disk = site.disk(1);
    let arguments = [
        String::from("serve"),
        format!("--data-dir={}", site.data_dir(1).display()),
        format!("--listen-api={}:8100", site.ip(1)),
        format!("--listen-clients={}:8000", site.ip(1)),
    ];
    let mut process =
        Process::start_in(&arguments, &site.file("serve.log"), &disk.environment()).await;
    let api = process.api();
    let key = fs::read_to_string(site.data_dir(1).join("first.key")).unwrap();
    let http = site.http.with_key(key.trim());
    http.wait_ready(&api).await;

    let group = http.get(&api, "/v1/cluster").await.body;
    let inner = group["members"][0]["api"].as_str().unwrap();
    take_snapshot(&http, &format!("http://{inner}")).await;
    process.terminate();
    process.ended().await;

    disk.obey(HOLD);
    process.spawn_again();
    wait_loading(&http, &api).await;
    assert_eq!(http.get(&api, "/livez").await.status, 200);
    assert_refused(&http, &api, CACHED_READ).await;
    process.terminate();
    assert_eq!(process.ended().await, 0);

    process.spawn_again();
    wait_loading(&http, &api).await;
    disk.heal();
    http.wait_ready(&api).await;
    assert_eq!(http.get(&api, CACHED_READ).await.status, 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_few_entries_with_many_changes_cause_one_snapshot() {
    let mut cluster = Cluster::found(1);
    cluster.start_all(&[], 0).await;
    let api = cluster.node(1).api();
    let http = &cluster.http;

    let session = http.open_session(&api, json!({ "gateway": "busy" })).await;
    for seq in 1..=30 {
        let ops: Vec<_> = (seq * 1000..(seq + 1) * 1000)
            .map(|serial| json!({ "op": "register", "serial": serial, "user": format!("u{serial}") }))
            .collect();
        session.batch(&api, json!({ "seq": seq, "ops": ops })).await;
    }

    let snapshots = eventually("the node takes a snapshot", async || {
        let count = http
            .metric(&api, "switchboard_raft_snapshot_duration_seconds_count")
            .await;
        (count > 0.0).then_some(count)
    })
    .await;
    assert_eq!(snapshots, 1.0);
}
