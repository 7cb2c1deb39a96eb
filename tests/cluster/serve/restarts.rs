//! Planned restarts of hosts, and the spread of their clients.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use switchboard_test_kit::released_program;

use super::{HOSTS, key};
use crate::harness::{Cluster, Load, PROGRAM, Process, Socket, eventually};
use crate::released::rolling::replace;
use crate::security::traffic::{PushFailure, Traffic};

async fn connect(cluster: &Cluster, place: u64, count: usize) -> Vec<Socket> {
    let users: Vec<String> = (0..count).map(|n| format!("user-{n}")).collect();
    join_all(users.iter().map(|it| cluster.connect_to_host(place, it))).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_spreads_its_clients_over_all_others_and_then_hands_over() {
    let mut cluster = Cluster::for_hosts();
    cluster.set("SWITCHBOARD_DRAIN", "60s");
    cluster.set("SWITCHBOARD_DRAIN_GRACE", "60s");
    cluster.start_hosts().await;
    let leader = cluster.leading_host().await;
    let term = cluster.read("/v1/cluster").await["term"].as_u64().unwrap();
    let mut clients = connect(&cluster, leader, 20).await;

    cluster.host(leader).terminate();
    let mut redirects = BTreeMap::<String, u32>::new();
    for client in &mut clients {
        let url = client.frame("goodbye").await["redirect"].to_string();
        *redirects.entry(url).or_default() += 1;
    }
    assert!(redirects.values().eq(&[10, 10]), "{redirects:?}");
    assert_eq!(
        cluster.leading_host().await,
        leader,
        "it leads in its drain"
    );

    join_all(clients.into_iter().map(Socket::close)).await;
    assert_eq!(cluster.host_mut(leader).ended().await, 0);
    // An election after the end would take longer than this read.
    let api = cluster.host(leader % 3 + 1).api();
    let after = cluster.http.get(&api, "/v1/cluster").await.body;
    assert_eq!(after["term"], term + 1, "{after}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_gateway_with_a_url_gets_no_more_than_its_share() {
    let mut cluster = Cluster::for_hosts();
    cluster.set("SWITCHBOARD_DRAIN", "60s");
    for place in HOSTS {
        // A listener on all addresses has no URL.
        let mut launch = cluster.host_launch(place, &HOSTS.map(|place| cluster.ip(place)));
        let flags = &mut launch.arguments;
        flags.retain(|flag| !flag.starts_with("--listen-clients"));
        flags.push(String::from("--listen-clients=0.0.0.0:0"));
        let host = Process::launched(launch).await;
        cluster.gateways.insert(key(place), host);
    }
    cluster.start_gateway("gw-1").await;
    cluster.wait_ready().await;
    let mut clients = connect(&cluster, 1, 30).await;

    cluster.host(1).terminate();
    let mut redirected = 0;
    for client in &mut clients {
        redirected += u32::from(client.frame("goodbye").await["redirect"].is_string());
    }
    assert_eq!(redirected, 10);
}

/// Starts the hosts and a gateway with the cluster's program, and restarts each host with today's
/// program while pushes and registrations go on.
async fn restart_hosts_under_load(mut cluster: Cluster) {
    cluster.set("SWITCHBOARD_DRAIN", "60s");
    cluster.set("SWITCHBOARD_DRAIN_JITTER", "1s");
    cluster.set("SWITCHBOARD_DRAIN_GRACE", "20s");
    cluster.start_hosts().await;
    cluster.start_gateway("gw-1").await;
    cluster.wait_ready().await;

    let hosts = HOSTS.map(key);
    let hosts = hosts.each_ref().map(String::as_str);
    let apis = vec![cluster.gateway("gw-1").api()];
    let traffic = Traffic::start(&cluster, "alice", apis.clone(), &hosts).await;
    let load = Load::start_with(&cluster.http, &apis, 1);
    for place in HOSTS {
        replace(cluster.host_mut(place), |launch| {
            launch.program = PROGRAM.into()
        })
        .await;
        cluster.http.wait_ready(&cluster.host(place).api()).await;
        traffic.more(5).await;
        load.more(5).await;
    }

    assert!(traffic.welcomes() > 1);
    assert_eq!(traffic.finish().await, Vec::<PushFailure>::new());
    cluster.assert_all_online(&load.finish().await).await;
    cluster.check().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restart_of_one_host_after_the_other_loses_no_push_and_no_write() {
    restart_hosts_under_load(Cluster::for_hosts()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upgrade_of_one_host_after_the_other_loses_no_push_and_no_write() {
    let Some(released) = released_program() else {
        return;
    };
    let mut cluster = Cluster::for_hosts();
    cluster.program = released;
    restart_hosts_under_load(cluster).await;
}

/// The steps of "Even out the clients" in the manual.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_drain_that_is_lifted_moves_a_part_of_the_clients() {
    let mut cluster = Cluster::for_hosts();
    cluster.set("SWITCHBOARD_DRAIN_GRACE", "60s");
    cluster.start_hosts().await;
    let mut clients = connect(&cluster, 1, 200).await;
    let api = cluster.host(2).api();
    let full = cluster.ip(1);
    let empty = cluster.ip(3);

    let drain =
        format!("gateways drain {full} --redirect {empty} --rate 2 --deadline 1h --no-wait");
    let words: Vec<&str> = drain.split(' ').chain(["--api", &api]).collect();
    assert_eq!(cluster.verb(&words).await.code, 0);
    let goodbyes = clients.iter_mut().map(|it| Box::pin(it.frame("goodbye")));
    let (goodbye, ..) = futures_util::future::select_all(goodbyes).await;
    assert_eq!(goodbye["redirect"], format!("ws://{empty}:8000/ws"));

    let undrain = ["gateways", "undrain", &full, "--api", &api];
    assert_eq!(cluster.verb(&undrain).await.code, 0);
    eventually("the host takes clients again", async || {
        let mut late = Socket::try_open(cluster.host(1), "/ws?user=late")
            .await
            .ok()?;
        late.try_welcome().await.then_some(())
    })
    .await;

    // A goodbye would arrive before this push.
    let push = ["push", "all", "--data", "1", "--api", &api];
    assert_eq!(cluster.verb(&push).await.code, 0);
    let mut staying = 0;
    for client in &mut clients {
        staying += usize::from(client.next().await.unwrap()["type"] == "push");
    }
    assert!(staying > 100, "{staying}");
}
