//! Many requests that open sockets, at hosts with few open files.

use std::pin::pin;

use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use serde_json::json;
use switchboard_test_kit::arguments::API_PORT;

use super::{HOSTS, key};
use crate::harness::{Answer, Cluster, Process, eventually, pause};

/// Files beyond those of its callers that a host may need in a flood. Without sharing, each
/// diagnosis opens about ten.
const FURTHER_FILES_MAX: u64 = 200;

async fn start_with_1024_files() -> Cluster {
    let mut cluster = Cluster::for_hosts();
    for place in HOSTS {
        let mut launch = cluster.host_launch(place, &HOSTS.map(|place| cluster.ip(place)));
        let program = std::mem::replace(&mut launch.program, "prlimit".into());
        let limited = ["--nofile=1024".to_owned(), program.display().to_string()];
        launch.arguments.splice(..0, limited);
        let host = Process::launched(launch).await;
        cluster.gateways.insert(key(place), host);
    }
    cluster.wait_ready().await;
    cluster.wait_for_key(&cluster.http).await;
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn relayed_reads_leave_files_for_the_log() {
    let cluster = start_with_1024_files().await;
    let leader = cluster.leading_host().await;
    let frozen = leader % 3 + 1;
    let node_api = |place| format!("http://{}:{API_PORT}", cluster.ip(place));
    let id = cluster.http.get(&node_api(frozen), "/v1/info").await.body["id"].take();
    let mut clients = Vec::new();
    for n in 0..300 {
        clients.push(cluster.connect_to_host(leader, &format!("u{n}")).await);
    }

    // Each of these requests holds its own socket, and one to the frozen node.
    cluster.host(frozen).freeze();
    let api = cluster.host(leader).api();
    let path = format!("/v1/cluster?directory_node={}", id.as_str().unwrap());
    let reads = (0..400).map(|_| cluster.http.try_get(&api, &path));
    let mut reads = FuturesUnordered::from_iter(reads);
    let is_at_limit = |answer: Answer| answer.body.to_string().contains("limit of open files");
    while !reads.next().await.unwrap().is_some_and(is_at_limit) {}

    assert!(cluster.host(leader).open_files() <= 1000);
    drop(reads);
    cluster.host(frozen).thaw();
    eventually("the node takes a snapshot", async || {
        let path = "/v1/cluster/snapshot";
        let taken = cluster
            .http
            .try_post(&node_api(leader), path, &json!({}))
            .await?;
        (taken.status == 200).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flood_of_diagnoses_stays_within_the_files_and_keeps_its_majority() {
    let cluster = start_with_1024_files().await;
    let reader = cluster.create_key("reader", &["read"]).await;
    let mut alice = cluster.connect_to_host(1, "alice").await;

    let host = cluster.host(1);
    let api = host.api();
    for (path, callers) in [
        ("/v1/diagnosis", 150),
        ("/v1/users/alice/diagnosis", 40),
        ("/v1/users/nobody/diagnosis", 40),
        ("/v1/cluster/processes", 150),
        ("/v1/cluster/pushes", 150),
        ("/v1/servers", 150),
    ] {
        let files_max = host.open_files() + callers + FURTHER_FILES_MAX;
        let mut flood = pin!(join_all((0..callers).map(|_| reader.get(&api, path))));
        let answers = loop {
            tokio::select! {
                answers = &mut flood => break answers,
                () = pause() => assert!(host.open_files() <= files_max, "{path}"),
            }
        };

        for answer in answers {
            let body = answer.body.to_string();
            assert!(
                answer.status == 200 && !body.contains("no_majority"),
                "{path}: {body}"
            );
        }
    }

    cluster
        .granted("POST /v1/users/alice/push", json!({ "data": 1 }))
        .await;
    assert_eq!(alice.expect_push().await, 1);
    for place in HOSTS {
        let log = cluster.host(place).log();
        assert!(!log.contains("can't be accepted"), "{log}");
    }
}
