//! Clients for which a gateway waits after SIGTERM, and those for which it does not.

use std::time::Duration;

use serde_json::{Value, json};

use crate::harness::{Cluster, Events, Socket, eventually, let_pass};

/// Absence beyond the 3 s of a client that closes its socket properly.
const ABSENCE: Duration = Duration::from_secs(4);

/// Starts gateways that no deadline ends.
async fn start(gateways: u64) -> Cluster {
    let mut cluster = Cluster::start(1, 0).await;
    for n in 1..=gateways {
        let flags = [
            "--drain=10min",
            "--drain-grace=10min",
            "--resume-window=60s",
        ];
        cluster.start_gateway_with(&format!("gw-{n}"), &flags).await;
    }
    cluster.wait_ready().await;
    cluster
}

/// Closes a socket, and returns its welcome.
async fn leave(socket: Socket, code: u16) -> Value {
    let welcome = socket.greeting.clone();
    socket.close_with(code).await;
    welcome
}

/// Continues the connection that got this welcome at `gw-2`.
async fn resume(cluster: &Cluster, welcome: &Value) -> Socket {
    let user = welcome["user"].as_str().unwrap();
    let token = welcome["resume"].as_str().unwrap();
    let query = format!("{user}&resume={token}&seq=0");

    let socket = cluster.connect("gw-2", &query).await;
    assert_eq!(socket.greeting["resumed"], true);
    assert_eq!(socket.greeting["missed"], false);
    socket
}

async fn push(cluster: &Cluster, target: &str) {
    let path = format!("/v1/{target}/push");
    let body = json!({ "data": target, "ttl_ms": 60_000 });
    let answer = cluster.http.post(&cluster.node(1).api(), &path, body).await;
    assert!(answer.status < 300, "{}", answer.body);
}

/// Expects `gw-1` to end long before its resume window does.
async fn expect_end(cluster: &mut Cluster) {
    let ended = cluster.gateways.get_mut("gw-1").unwrap().ended();
    assert_eq!(
        tokio::time::timeout(Duration::from_secs(30), ended).await,
        Ok(0)
    );
}

#[tokio::test]
async fn a_page_that_reloads_during_a_stop_gets_its_pushes() {
    let mut cluster = start(2).await;
    let welcome = leave(cluster.connect("gw-1", "alice&topics=room").await, 4200).await;

    cluster.gateway("gw-1").terminate();
    let_pass(ABSENCE, "the page loads").await;
    push(&cluster, "users/alice").await;
    push(&cluster, "topics/room").await;

    let mut alice = resume(&cluster, &welcome).await;
    assert_eq!(alice.expect_push().await, "users/alice");
    assert_eq!(alice.expect_push().await, "topics/room");
    expect_end(&mut cluster).await;
}

#[tokio::test]
async fn an_event_stream_that_broke_before_a_drain_and_a_stop_resumes() {
    let mut cluster = start(2).await;
    let mut events = Events::open(cluster.gateway("gw-1"), "user=alice").await;
    events.frame("welcome").await;
    let header = format!("Last-Event-ID: {}\r\n", events.last_id);
    drop(events);
    eventually("Alice is offline", async || {
        let user = cluster.user(&cluster.node(1).api(), "alice").await;
        (user["online"] == false).then_some(())
    })
    .await;

    let (code, _, errors) = cluster.run(&["gateways", "drain", "gw-1"]).await;
    assert_eq!(code, 0, "{errors}");
    cluster.gateway("gw-1").terminate();
    let_pass(ABSENCE, "the network is gone").await;

    let address = cluster.gateway("gw-2").address("clients");
    let mut events = Events::open_with(address, "user=alice", &header).await;
    assert_eq!(events.frame("welcome").await["resumed"], true);
    expect_end(&mut cluster).await;
}

#[tokio::test]
async fn a_client_that_has_left_is_awaited_only_for_a_waiting_push() {
    let mut cluster = start(2).await;
    leave(cluster.connect("gw-1", "bob").await, 1000).await;
    let welcome = leave(cluster.connect("gw-1", "alice").await, 1000).await;
    push(&cluster, "users/alice").await;

    cluster.gateway("gw-1").terminate();
    let_pass(ABSENCE, "Alice is away").await;

    let mut alice = resume(&cluster, &welcome).await;
    assert_eq!(alice.expect_push().await, "users/alice");
    expect_end(&mut cluster).await;
}

#[tokio::test]
async fn a_drained_client_that_closes_first_is_awaited_while_it_is_offline() {
    let mut cluster = start(2).await;
    let mut alice = cluster.connect("gw-1", "alice").await;
    cluster.gateway("gw-1").terminate();
    alice.frame("goodbye").await;

    let welcome = leave(alice, 1000).await;
    let_pass(ABSENCE, "Alice is slow").await;
    resume(&cluster, &welcome).await;
    expect_end(&mut cluster).await;
}

#[tokio::test]
async fn a_drained_client_that_closes_first_keeps_its_topics_for_its_delay() {
    let cluster = start(2).await;
    let mut sockets = Vec::new();
    for _ in 0..8 {
        sockets.push(cluster.connect("gw-1", "alice&topics=room").await);
    }
    let plan = json!({ "jitter_ms": 300_000, "deadline_ms": 600_000 });
    cluster
        .http
        .post(&cluster.node(1).api(), "/v1/gateways/gw-1/drain", plan)
        .await;

    // Delays are random, and the longest of these is far beyond the absence.
    let mut departures = Vec::new();
    for mut socket in sockets {
        let after_ms = socket.frame("goodbye").await["after_ms"].as_u64();
        departures.push((after_ms, leave(socket, 1000).await));
    }
    let (_, welcome) = departures
        .iter()
        .max_by_key(|(after_ms, _)| after_ms)
        .unwrap();

    let_pass(ABSENCE, "Alice waits as she was told").await;
    resume(&cluster, welcome).await;
}

#[tokio::test]
async fn a_client_that_starts_over_elsewhere_is_not_awaited() {
    let mut cluster = start(2).await;
    let mut old = cluster.connect("gw-1", "alice").await;
    cluster.gateway("gw-1").terminate();
    old.frame("goodbye").await;

    let _new = cluster.connect("gw-2", "alice").await;
    old.close_with(1000).await;
    expect_end(&mut cluster).await;
}

#[tokio::test]
async fn a_new_guest_is_not_taken_for_one_that_moves() {
    let mut cluster = start(2).await;
    let mut guest = cluster.connect("gw-1", "guest&topics=news").await;
    cluster.gateway("gw-1").terminate();
    guest.frame("goodbye").await;

    let _visitor = cluster.connect("gw-2", "guest").await;
    push(&cluster, "topics/news").await;
    assert_eq!(guest.expect_push().await, "topics/news");

    let welcome = leave(guest, 4200).await;
    let_pass(ABSENCE, "the guest is slow").await;
    resume(&cluster, &welcome).await;
    expect_end(&mut cluster).await;
}

#[tokio::test]
async fn the_last_gateways_wait_for_nobody() {
    for gateways in [1, 2] {
        let mut cluster = start(gateways).await;
        leave(cluster.connect("gw-1", "alice").await, 4200).await;

        for gateway in cluster.gateways.values() {
            gateway.terminate();
        }
        expect_end(&mut cluster).await;
    }
}

#[tokio::test]
async fn the_wait_ends_with_the_time_for_the_drain() {
    let mut cluster = start(0).await;
    for gateway in ["gw-1", "gw-2"] {
        cluster
            .start_gateway_with(gateway, &["--drain=1s", "--resume-window=60s"])
            .await;
    }
    cluster.wait_ready().await;
    leave(cluster.connect("gw-1", "alice").await, 4200).await;

    cluster.gateway("gw-1").terminate();
    expect_end(&mut cluster).await;
    assert!(cluster.gateway("gw-1").log().contains("have not resumed"));
}

#[tokio::test]
async fn a_client_is_sent_away_only_when_its_connection_yields_to_the_next() {
    let mut cluster = Cluster::found(1);
    let link = cluster.start_node_behind_link().await;
    for gateway in ["gw-1", "gw-2"] {
        let flags = [
            "--directory",
            &link.address,
            "--lease",
            "30s",
            "--policy=oldest_wins",
            "--drain=10min",
        ];
        cluster.start_gateway_with(gateway, &flags).await;
    }
    cluster.wait_ready().await;
    let mut alice = cluster.connect("gw-1", "alice").await;

    link.cut_off("gw-1");
    cluster.gateway("gw-1").terminate();
    let slow_mark = async {
        let_pass(Duration::from_secs(1), "the directory is slow").await;
        link.heal();
    };
    let moving = async {
        alice.frame("goodbye").await;
        let mut next = Socket::open(cluster.gateway("gw-2"), "/ws?user=alice").await;
        assert!(next.try_welcome().await);
    };
    tokio::join!(slow_mark, moving);
}
