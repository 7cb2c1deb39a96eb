//! SIGTERM: clients resume elsewhere, and processes end in time, one of them or the whole cluster.

use std::future::Future;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::harness::{Cluster, Follower, Process, Socket, pause, scaled};

/// Maximum time that a process may need in addition to its `--drain`, on a fast machine.
const BEYOND_DRAIN: Duration = Duration::from_secs(2);

/// Time after which a gateway notices that the whole directory is gone.
const LEASE: Duration = Duration::from_secs(3);

/// Time at which a client closes its old socket after a goodbye.
#[derive(Debug, Clone, Copy)]
enum CloseOrder {
    /// The client keeps reading, and closes the socket together with its gateway.
    WithGateway,
    /// The client closes the socket immediately, so that it is offline in between.
    First,
}

/// Moves a client that has processed only its first push to another gateway after the goodbye.
/// Returns the new welcome, and the pushes up to the one with the payload `last`.
async fn resume_elsewhere(
    mut socket: Socket,
    user: String,
    closes: CloseOrder,
    last: u64,
) -> (Value, Vec<Value>) {
    let goodbye = loop {
        let frame = socket.next().await.expect("it is told to leave first");
        if frame["type"] == "goodbye" {
            break frame;
        }
    };
    assert_eq!(goodbye["code"], 4200, "{goodbye}");
    let come_back = Instant::now() + Duration::from_millis(goodbye["after_ms"].as_u64().unwrap());
    let token = socket.greeting["resume"].as_str().unwrap().to_owned();
    let mut old = JoinSet::new();
    old.spawn(async move {
        if let CloseOrder::First = closes {
            socket.begin_close().await;
        }
        while socket.next_or_end().await.is_some() {}
    });
    tokio::time::sleep_until(come_back).await;
    let address = goodbye["redirect"]
        .as_str()
        .unwrap()
        .trim_start_matches("ws://")
        .trim_end_matches("/ws")
        .to_owned();
    let path = format!("/ws?user={user}&device=web&resume={token}&seq=1");
    let mut socket = Socket::try_open_at(&address, &path).await.unwrap();
    let welcome = socket.welcome().await;
    old.join_all().await;
    let mut pushes = Vec::new();
    while welcome["resumed"] == true
        && pushes
            .last()
            .is_none_or(|push: &Value| push["data"] != last)
    {
        pushes.push(socket.frame("push").await);
    }
    (welcome, pushes)
}

/// Drain settings with which no client leaves because of a deadline.
const UNHURRIED: [&str; 6] = [
    "--drain",
    "10min",
    "--drain-jitter",
    "1s",
    "--drain-grace",
    "10min",
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_client_of_a_gateway_that_ends_resumes_at_another_one() {
    const CLIENTS: usize = 12;
    const PUSHES: u64 = 4;
    let mut cluster = Cluster::start(3, 0).await;
    for name in ["gw-1", "gw-2"] {
        cluster.start_gateway_with(name, &UNHURRIED).await;
    }
    cluster.wait_ready().await;
    let api = cluster.node(1).api();
    let mut clients = JoinSet::new();
    for n in 0..CLIENTS {
        let user = format!("mover-{n}");
        let mut socket = cluster.connect("gw-1", &user).await;
        for data in 1..=PUSHES {
            let pushed = cluster
                .http
                .post(
                    &api,
                    &format!("/v1/users/{user}/push"),
                    json!({ "data": data }),
                )
                .await;
            assert_eq!(pushed.status, 200, "{}", pushed.body);
        }
        assert_eq!(socket.expect_push().await, 1);
        let closes = if n % 3 == 0 {
            CloseOrder::First
        } else {
            CloseOrder::WithGateway
        };
        clients
            .spawn(async move { (closes, resume_elsewhere(socket, user, closes, PUSHES).await) });
    }
    cluster.gateway("gw-1").terminate();
    while let Some(moved) = clients.join_next().await {
        let (closes, (welcome, pushes)) = moved.unwrap();
        assert_eq!(welcome["resumed"], true, "{closes:?}: {welcome}");
        let got: Vec<_> = pushes
            .iter()
            .map(|push| (push["seq"].as_u64(), push["data"].as_u64()))
            .collect();
        let expected: Vec<_> = (2..=PUSHES).map(|n| (Some(n), Some(n))).collect();
        assert_eq!(
            got, expected,
            "{closes:?}: the unread pushes, once and in order"
        );
    }
    // All clients have left, so the gateway ends long before its deadline.
    assert_eq!(cluster.gateways.get_mut("gw-1").unwrap().ended().await, 0);
}

/// Measures the duration of `work`, without the time in which the machine stopped this process.
async fn measure(work: impl Future<Output = ()>) -> Duration {
    let mut work = std::pin::pin!(work);
    let mut took = Duration::ZERO;
    loop {
        let began = Instant::now();
        tokio::select! {
            () = &mut work => return took + began.elapsed(),
            () = pause() => took += began.elapsed().min(Duration::from_millis(20)),
        }
    }
}

/// Sends SIGTERM to these processes, and returns the time until all have ended.
async fn stop_all<'a>(processes: impl Iterator<Item = &'a mut Process>) -> Duration {
    let mut running: Vec<&mut Process> = processes.filter(|process| process.is_running()).collect();
    for process in running.iter() {
        process.terminate();
    }
    measure(async {
        for process in &mut running {
            assert_eq!(
                process.ended().await,
                0,
                "{:?} ends in order",
                process.ready()
            );
        }
    })
    .await
}

/// Connects a client that follows its goodbye, one that does nothing, and one that has already
/// left.
async fn connect_some(cluster: &Cluster) -> (Follower, Socket) {
    let addresses = cluster
        .gateways
        .values()
        .map(|gateway| gateway.address("clients").to_owned())
        .collect();
    let follower = Follower::start("follower", addresses);
    follower.welcomed().await;
    cluster.connect("gw-1", "visitor").await.close().await;
    (follower, cluster.connect("gw-2", "passive").await)
}

async fn start_with_drain(drain: &str) -> Cluster {
    let mut cluster = Cluster::found(3).with_defaults();
    cluster.start_all(&[], 0).await;
    for name in ["gw-1", "gw-2"] {
        cluster.start_gateway_with(name, &["--drain", drain]).await;
    }
    cluster.wait_ready().await;
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_whole_cluster_ends_in_time_with_clients_connected() {
    for nodes_first in [true, false] {
        let mut cluster = start_with_drain("2s").await;
        let _clients = connect_some(&cluster).await;
        let Cluster {
            nodes, gateways, ..
        } = &mut cluster;
        let took = if nodes_first {
            stop_all(nodes.values_mut().chain(gateways.values_mut())).await
        } else {
            stop_all(gateways.values_mut().chain(nodes.values_mut())).await
        };
        eprintln!("nodes first: {nodes_first}, the cluster ended after {took:?}");
        assert!(
            took < scaled(Duration::from_secs(2) + BEYOND_DRAIN),
            "nodes first: {nodes_first}, it took {took:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_that_has_lost_its_majority_ends_in_time_with_clients_connected() {
    let mut cluster = start_with_drain("2s").await;
    let _clients = connect_some(&cluster).await;
    for id in [1, 2] {
        cluster.nodes.get_mut(&id).unwrap().kill();
    }
    let Cluster {
        nodes, gateways, ..
    } = &mut cluster;
    let took = stop_all(nodes.values_mut().chain(gateways.values_mut())).await;
    eprintln!("without a majority the cluster ended after {took:?}");
    assert!(
        took < scaled(Duration::from_secs(2) + BEYOND_DRAIN),
        "it took {took:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_without_clients_waits_for_none() {
    let mut cluster = start_with_drain("10min").await;
    cluster.connect("gw-1", "visitor").await.close().await;
    let Cluster {
        nodes, gateways, ..
    } = &mut cluster;
    let took = stop_all(nodes.values_mut().chain(gateways.values_mut())).await;
    eprintln!("without clients the cluster ended after {took:?}");
    assert!(took < scaled(LEASE + BEYOND_DRAIN), "it took {took:?}");
}
