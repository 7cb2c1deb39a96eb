//! Leases: the entries of a dead process leave the directory, and those of a living one stay.

use std::time::Duration;

use serde_json::json;

use crate::harness::{Cluster, LEASE, Load, let_pass, scaled, within};
use crate::session_stream::Stream;

/// Maximum time from the silence of a gateway until its connections disappear: the lease and 0.5 s,
/// plus 3.5 s of tolerance.
const CLEAN_UP: Duration = Duration::from_millis(3000 + 500 + 3500);

/// Maximum time until the end of a process is noticed. The lease is much longer here, one minute.
const NOTICED: Duration = Duration::from_secs(10);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_gateway_takes_its_entries_with_it_and_no_others() {
    let mut cluster = Cluster::start(3, 0).await;
    for gateway in ["gw-1", "gw-2"] {
        cluster
            .start_gateway_with(gateway, &["--lease", "60s"])
            .await;
    }
    cluster.wait_ready().await;
    let mut lost = Vec::new();
    for n in 0..20 {
        lost.push(cluster.connect("gw-1", &format!("lost-{n}")).await);
    }
    let mut kept = cluster.connect("gw-2", "kept").await;
    let api = cluster.gateway("gw-2").api();
    cluster.gateways.get_mut("gw-1").unwrap().kill();

    // Until the session's end is in the log, the user's state is unknown, and the answer is never
    // `offline`.
    let answer = cluster
        .http
        .post(&api, "/v1/users/lost-0/push", json!({ "data": 1 }))
        .await;
    if answer.status == 200 {
        assert_eq!(
            answer.body["results"][0]["status"], "unreachable",
            "{}",
            answer.body
        );
    } else {
        assert_eq!(
            (answer.status, &answer.body["error"]["code"]),
            (404, &json!("offline")),
            "{}",
            answer.body
        );
    }

    for api in cluster.apis() {
        within(NOTICED, "the entries are gone", async || {
            (cluster.user(&api, "lost-0").await["online"] == false).then_some(())
        })
        .await;
        let stats = cluster.http.get(&api, "/v1/stats").await.body;
        assert_eq!(
            stats["connections"], 1,
            "all of them went together: {stats}"
        );
    }
    cluster
        .http
        .post(&api, "/v1/users/kept/push", json!({ "data": 1 }))
        .await;
    assert_eq!(kept.expect_push().await, 1);

    // The gateway returns with the same name, and accepts clients.
    cluster.gateways.get_mut("gw-1").unwrap().restart().await;
    cluster.wait_ready().await;
    cluster.connect("gw-1", "lost-0").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_frozen_gateway_loses_its_entries_and_registers_its_clients_again_when_it_thaws() {
    let cluster = Cluster::start(3, 2).await;
    let mut clients = Vec::new();
    for n in 0..20 {
        clients.push(cluster.connect("gw-1", &format!("cold-{n}")).await);
    }
    let before = cluster.gateway("gw-1").api();
    let node = cluster.node(1).api();
    cluster.gateway("gw-1").freeze();
    within(CLEAN_UP, "the entries are gone", async || {
        (cluster.user(&node, "cold-0").await["online"] == false).then_some(())
    })
    .await;
    cluster.gateway("gw-1").thaw();

    for client in &mut clients {
        let rebound = client.frame("rebound").await;
        let id = rebound["connection"].as_str().unwrap();
        assert_ne!(id, client.id);
        assert_eq!(
            id,
            format!("c-{}-{}", rebound["epoch"], id.rsplit('-').next().unwrap())
        );
        client.id = id.to_owned();
    }
    let user = cluster.user(&node, "cold-0").await;
    assert_eq!(
        user["connections"][0]["id"], clients[0].id,
        "it is registered under the new session"
    );
    assert_eq!(
        cluster.http.get(&before, "/v1/stats").await.body["connections"],
        20
    );
    let answer = cluster
        .http
        .post(&node, "/v1/users/cold-19/push", json!({ "data": "warm" }))
        .await;
    assert_eq!(answer.body["outcome"], "delivered", "{}", answer.body);
    assert_eq!(clients[19].expect_push().await, "warm");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_frozen_leader_is_replaced_and_its_gateways_notice_nothing() {
    let cluster = Cluster::start(3, 1).await;
    let mut client = cluster.connect("gw-1", "calm").await;
    let frozen = cluster.leader().await;
    let others: Vec<String> = cluster
        .nodes
        .iter()
        .filter(|(id, _)| **id != frozen)
        .map(|(_, node)| node.api())
        .collect();
    let load = Load::start(&others, 2);
    load.more(100).await;
    cluster.node(frozen).freeze();
    load.more(200).await;
    let_pass(
        scaled(LEASE * 4 / 3),
        "every lease that the frozen leader knew runs out",
    )
    .await;
    cluster.node(frozen).thaw();
    load.more(100).await;
    cluster.wait_ready().await;
    cluster.assert_all_online(&load.finish().await).await;

    let user = cluster.user(&cluster.node(frozen).api(), "calm").await;
    assert_eq!(
        user["connections"][0]["id"], client.id,
        "its session lived through it"
    );
    let pushed = cluster
        .http
        .post(&others[0], "/v1/users/calm/push", json!({ "data": 1 }))
        .await;
    assert_eq!(pushed.body["outcome"], "delivered", "{}", pushed.body);
    assert_eq!(client.expect_push().await, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_own_server_outlives_its_carrier_and_leaves_when_it_is_killed() {
    let mut cluster = Cluster::start(1, 2).await;
    let api = cluster.node(1).api();
    let mut first = Stream::start(&cluster, "gw-1", "chat").await;
    let connections = first.register(&["alice"], &[]).await;

    cluster.gateways.remove("gw-1").unwrap().kill();
    let second = first.moved(&cluster, "gw-2", ("chat", 2)).await;
    assert_eq!(
        cluster.user(&api, "alice").await["connections"][0]["id"],
        connections[0]
    );

    drop(second);
    within(NOTICED, "alice is offline", async || {
        (cluster.user(&api, "alice").await["online"] == false).then_some(())
    })
    .await;
}
