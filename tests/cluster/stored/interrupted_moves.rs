//! Faults during a move: a store that answered when a command began is never given up by it.

use std::time::Duration;

use axum::http::Method;
use serde_json::json;
use switchboard_test_kit::released_program;
use tokio::task::JoinSet;

use super::maintenance::{open_store, push, run, store_node, three_nodes};
use crate::harness::{Cluster, CommandOutput, PROGRAM, eventually, in_time, patience, verb};
use crate::released::rolling::replace;

/// Time after which a leader has given up a store that was dead from the start, with an election.
const GIVEN_UP_AFTER: Duration = Duration::from_secs(8);

/// Messages that take many pieces of a copy.
const MESSAGES: usize = 20;

async fn fill(cluster: &Cluster) {
    for _ in 0..MESSAGES {
        push(
            &cluster.http,
            &cluster.gateway("gw-1").api(),
            "x".repeat(400_000),
        )
        .await;
    }
}

async fn assert_whole(cluster: &Cluster) {
    let api = cluster.gateway("gw-1").api();
    let list = async || {
        Some(
            cluster
                .verb(&["messages", "streams", "-ojson", "--api", &api])
                .await,
        )
    };

    let listed = eventually("the store answers", async || {
        list().await.filter(|listed| listed.code == 0)
    })
    .await;
    assert_eq!(
        listed.json()["streams"][0]["messages"],
        MESSAGES,
        "{listed:?}"
    );
}

/// Starts a command at the gateway, and waits until this node copies its store once more.
async fn begin(cluster: &Cluster, node: u64, line: &str) -> JoinSet<CommandOutput> {
    let copies = || {
        cluster
            .node(node)
            .log()
            .matches("copying the message store")
            .count()
    };
    let before = copies();

    let line = format!("{line} --api {}", cluster.gateway("gw-1").api());
    let mut command = JoinSet::new();
    command.spawn(async move { verb(&line.split(' ').collect::<Vec<_>>(), &[]).await });

    eventually("the copy begins", async || {
        (copies() > before).then_some(())
    })
    .await;
    command
}

/// Interrupts a command by a pause of the store's node. The command may succeed or fail.
async fn pause_during(cluster: &Cluster, node: u64, line: &str) {
    let mut command = begin(cluster, node, line).await;
    cluster.node(node).freeze();
    let early = tokio::time::timeout(GIVEN_UP_AFTER, command.join_next())
        .await
        .ok();
    cluster.node(node).thaw();

    let done = match early {
        Some(done) => done,
        None => in_time("the end of the command", command.join_next()).await,
    };
    let done = done.unwrap().unwrap();
    assert_whole(cluster).await;
    assert!(
        done.code != 0 || store_node(cluster).await != node,
        "{done:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_keeps_a_store_that_pauses_also_for_a_released_gateway() {
    let Some(released) = released_program() else {
        return;
    };
    let (mut cluster, node) = three_nodes().await;
    replace(cluster.gateways.get_mut("gw-1").unwrap(), |launch| {
        launch.program = released
    })
    .await;
    cluster.wait_ready().await;
    fill(&cluster).await;
    cluster.transfer_leader(node % 3 + 1).await;

    pause_during(
        &cluster,
        node,
        &format!("messages store --node {}", node % 3 + 1),
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_leader_keeps_the_store_of_a_former_one_that_pauses_during_its_removal() {
    let (cluster, node) = three_nodes().await;
    fill(&cluster).await;
    cluster.transfer_leader(node).await;

    pause_during(&cluster, node, &format!("members remove {node}")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_fail_if_the_store_dies_during_its_move_and_stays_away() {
    let (mut cluster, node) = three_nodes().await;
    fill(&cluster).await;
    cluster.transfer_leader(node).await;
    cluster.join(4, "learner").await;

    // The copy can't end before the store dies.
    cluster.node(4).freeze();
    let mut command = begin(&cluster, node, "messages store --node 4").await;
    cluster.nodes.get_mut(&node).unwrap().kill();
    cluster.node(4).thaw();

    // The leader waits 20 s for the store.
    let done = tokio::time::timeout(2 * patience(), command.join_next())
        .await
        .unwrap()
        .unwrap()
        .unwrap();
    assert_ne!(done.code, 0, "{done:?}");
    cluster.nodes.get_mut(&node).unwrap().restart().await;
    cluster.wait_ready().await;
    assert_whole(&cluster).await;

    run(&cluster, "messages store --node 4").await;
    assert_whole(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn released_nodes_move_the_store_for_a_later_gateway() {
    let Some(released) = released_program() else {
        return;
    };
    let mut cluster = Cluster::found(3);
    cluster.program = released;
    cluster.start_all(&[], 0).await;
    cluster.program = PROGRAM.into();
    cluster.start_steady_gateways(1).await;
    let other = open_store(&cluster).await % 3 + 1;
    fill(&cluster).await;

    run(&cluster, &format!("messages store --node {other}")).await;
    assert!(
        run(&cluster, &format!("members remove {other}"))
            .await
            .contains("with all its messages")
    );
    assert_whole(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_stays_a_member_if_no_other_takes_its_store() {
    let (cluster, node) = three_nodes().await;
    fill(&cluster).await;
    for other in (1..=3).filter(|other| *other != node) {
        std::fs::write(
            cluster.data_dir(other).join("messages"),
            "a file in the place of the folder",
        )
        .unwrap();
    }

    let api = cluster.gateway("gw-1").api();
    let path = format!("/v1/cluster/members/{node}");
    let refused = cluster
        .http
        .send(Method::DELETE, &api, &path, &[], None)
        .await
        .unwrap();
    let error = &refused.body["error"];
    assert_eq!(
        json!([refused.status, error["temporary"], error["applied"]]),
        json!([409, false, "no"]),
        "{error}"
    );
    assert_eq!(store_node(&cluster).await, node);
    assert_whole(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_caller_that_has_seen_the_store_alive_waits_for_its_return() {
    let (mut cluster, node) = three_nodes().await;
    fill(&cluster).await;
    cluster.nodes.get_mut(&node).unwrap().kill();

    let http = cluster.http.clone();
    let api = cluster.gateway("gw-1").api();
    let path = format!("/v1/cluster/members/{node}");
    let remove = async |keeps| {
        http.send(
            Method::DELETE,
            &api,
            &path,
            &[("switchboard-keep-messages", keeps)],
            None,
        )
        .await
    };
    assert_eq!(remove("perhaps").await.unwrap().status, 400);

    let early = tokio::time::timeout(GIVEN_UP_AFTER, remove("true")).await;
    assert!(!early.is_ok_and(|answer| answer.is_ok_and(|answer| answer.status == 200)));
    cluster.nodes.get_mut(&node).unwrap().restart().await;
    assert_whole(&cluster).await;
}
