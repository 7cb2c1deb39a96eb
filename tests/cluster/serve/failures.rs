//! Failures that hit a node and a gateway together.

use futures_util::{StreamExt, stream};
use serde_json::{Value, json};

use super::{HOSTS, key};
use crate::harness::{Cluster, Process, Socket, eventually};
use crate::open_files::limited;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_loss_of_any_host_takes_only_its_own_users_offline() {
    let mut cluster = Cluster::for_hosts();
    cluster.start_hosts().await;

    // The leader, and then each host in turn.
    let leader = cluster.leading_host().await;
    for lost in [leader, leader % 3 + 1, (leader + 1) % 3 + 1] {
        let other = lost % 3 + 1;
        let gone = format!("gone-{lost}");
        let staying = format!("staying-{lost}");
        let _gone = cluster.connect_to_host(lost, &gone).await;
        let mut client = cluster.connect_to_host(other, &staying).await;

        cluster.host_mut(lost).kill();
        eventually("the user of the lost host is offline", async || {
            let user = cluster.read(&format!("/v1/users/{gone}")).await;
            (user["online"] == false).then_some(())
        })
        .await;
        let api = cluster.host(other % 3 + 1).api();
        let path = format!("/v1/users/{staying}/push");
        let pushed = cluster
            .http
            .post(&api, &path, json!({ "data": lost }))
            .await;
        assert_eq!(pushed.status, 200, "{}", pushed.body);
        assert_eq!(client.expect_push().await, lost);

        cluster.host_mut(lost).restart().await;
        cluster.wait_ready().await;
    }
    cluster.check().await;
}

/// Term of the leader, and the epoch of each gateway.
async fn term_and_sessions(cluster: &Cluster) -> (Value, Vec<Value>) {
    let term = cluster.read("/v1/cluster").await["term"].take();
    let list = cluster.read("/v1/gateways").await;
    let gateways = list["gateways"].as_array().unwrap();
    (
        term,
        gateways.iter().map(|it| it["epoch"].clone()).collect(),
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_storm_of_more_clients_than_files_costs_no_election_and_no_lease() {
    const FILES: usize = 512;
    switchboard_runtime::net::raise_open_files_limit();
    let mut cluster = Cluster::for_hosts();
    for place in HOSTS {
        let mut launch = cluster.host_launch(place, &cluster.peers());
        launch.prefix = limited(FILES);
        // Snapshots and their logs need new files in the middle of the storm.
        let host = Process::launched(launch.with_flags(&["--snapshot-every=100"])).await;
        cluster.gateways.insert(key(place), host);
    }
    cluster.wait_ready().await;
    let leader = cluster.leading_host().await;
    let before = term_and_sessions(&cluster).await;

    let connect = async |n: usize| {
        let path = format!("/ws?user=user-{n}");
        let mut socket = Socket::try_open(cluster.host(leader), &path).await.ok()?;
        socket.try_welcome().await.then_some(socket)
    };
    let storm = stream::iter(0..4 * FILES).map(connect);
    let storm = storm.buffer_unordered(2 * FILES).filter_map(async |it| it);
    let clients: Vec<Socket> = storm.collect().await;
    assert!(
        (FILES / 4..FILES).contains(&clients.len()),
        "{}",
        clients.len()
    );

    let api = cluster.host(leader).api();
    for n in 0..150 {
        let path = format!("/v1/users/nobody-{n}/logout");
        let answer = cluster.http.post(&api, &path, json!({})).await;
        assert_eq!(answer.status, 200, "{}", answer.body);
    }
    assert_eq!(term_and_sessions(&cluster).await, before);
    let log = cluster.host(leader).log();
    assert!(!log.contains("Too many open files"), "{log}");
    cluster.check().await;
}
