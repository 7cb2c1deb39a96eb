//! Changes across planned restarts of the bridge and of the processes that it watches.

use std::time::Duration;

use super::{Redis, metrics};
use crate::harness::{Cluster, Load, Process, eventually, scaled};

const PRESENCE: [&str; 4] = [
    "--changes-to",
    "presence",
    "--types",
    "user.online,user.offline",
];

async fn stop(process: &mut Process) {
    process.terminate();
    assert_eq!(process.ended().await, 0);
}

/// Types and users of all entries, as soon as `last` is among them.
async fn changes_until(redis: &Redis, last: &str) -> Vec<String> {
    eventually(last, async || {
        let mut changes = Vec::new();
        for entry in redis.entries("presence").await {
            let user = entry.get("user").map_or("", String::as_str);
            changes.push(format!("{} {user}", entry["type"]));
        }
        changes.contains(&last.to_owned()).then_some(changes)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn absences_in_their_grace_outlast_restarts_of_the_bridge_and_its_gateway() {
    let Some(redis) = Redis::start().await else {
        return;
    };
    let mut cluster = Cluster::start(1, 2).await;
    let grace = format!("{}ms", scaled(Duration::from_secs(3)).as_millis());
    let flags = [&PRESENCE[..], &["--offline-after", &grace]].concat();
    let mut bridge = cluster.bridge(&redis, "bridge", &flags).await;

    for user in ["ann", "bob"] {
        cluster.connect("gw-1", user).await.close().await;
    }
    let cat = cluster.connect("gw-1", "cat").await;
    changes_until(&redis, "user.online cat").await;

    stop(&mut bridge).await;
    let _ann = cluster.connect("gw-1", "ann").await;
    cat.close().await;
    bridge.restart().await;
    cluster.http.wait_ready(&metrics(&bridge)).await;
    stop(cluster.gateways.get_mut("gw-2").unwrap()).await;

    assert_eq!(
        changes_until(&redis, "user.offline cat").await,
        [
            "user.online ann",
            "user.online bob",
            "user.online cat",
            "user.offline bob",
            "user.offline cat"
        ]
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changes_that_one_api_retains_are_no_gap() {
    let Some(redis) = Redis::start().await else {
        return;
    };
    // The bridge asks the last node first.
    let mut cluster = Cluster::found(3);
    cluster.start_node(1).await;
    cluster.start_node(2).await;
    cluster
        .start_node_with(3, &["--retain-events", "1000"])
        .await;
    cluster.wait_ready().await;
    let flags = [&PRESENCE[..], &["--user", "ann"]].concat();
    let mut bridge = cluster.bridge(&redis, "bridge", &flags).await;
    stop(&mut bridge).await;

    cluster.start_gateway("gw-1").await;
    cluster.wait_ready().await;
    let ann = cluster.connect("gw-1", "ann").await;
    let load = Load::start(&[cluster.node(1).api()], 8);
    load.more(1200).await;
    load.finish().await;
    ann.close().await;

    bridge.restart().await;
    assert_eq!(
        changes_until(&redis, "user.offline ann").await,
        ["user.online ann", "user.offline ann"]
    );
}
