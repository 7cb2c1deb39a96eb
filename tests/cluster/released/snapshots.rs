//! Snapshots that travel between the last release and today's program, in both directions.

use axum::http::Method;
use serde_json::{Value, json};

use super::{Program, wait_usable};
use crate::harness::{Cluster, PROGRAM, eventually};
use crate::retention::take_snapshots;

/// More entries than a node keeps behind its snapshot.
const BATCHES: u64 = 40;

/// Opens a session at a node, whose users have a topic of their own and a shared one.
async fn fill(cluster: &Cluster, node: u64, gateway: &str) -> String {
    let api = cluster.node(node).api();
    let session = cluster
        .http
        .open_session(&api, json!({ "gateway": gateway }))
        .await;

    let arrive = |serial: u64| {
        let user = format!("{serial}-at-{gateway}");
        let topics = [user.clone(), format!("room:{serial}")];
        [
            json!({ "op": "register", "serial": serial, "user": user }),
            json!({ "op": "join", "serial": serial, "topics": topics }),
        ]
    };
    for seq in 1..=BATCHES {
        let ops: Vec<Value> = (seq * 10..seq * 10 + 10).flat_map(arrive).collect();
        let batch = json!({ "seq": seq, "ops": ops });
        session.batch(&api, batch).await;
    }
    session.path()
}

async fn await_metric(cluster: &Cluster, api: &str, name: &str, value: u64) {
    eventually(&format!("{name} is {value} at {api}"), async || {
        (cluster.metric(api, name).await == value as f64).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_release_and_today_start_from_the_snapshot_of_the_other_and_agree() {
    let Some(release) = Program::released() else {
        return;
    };
    let mut cluster = release.found(1);
    cluster
        .environment
        .push(("SWITCHBOARD_SNAPSHOT_EVERY".into(), "100".into()));
    cluster.start_all(&[], 0).await;
    wait_usable(&cluster).await;

    let mut sessions = Vec::new();
    for (sender, program) in [(1, PROGRAM.into()), (2, release.path.clone())] {
        sessions.push(fill(&cluster, sender, &format!("gw-{sender}")).await);
        take_snapshots(&cluster).await;

        cluster.program = program;
        cluster.join(sender + 1, "voter").await;
        wait_usable(&cluster).await;
        let api = cluster.node(sender + 1).api();
        await_metric(
            &cluster,
            &api,
            "switchboard_raft_snapshots_installed_total",
            1,
        )
        .await;
        cluster.transfer_leader(2).await;
    }

    // Both programs must remove the topics of this session alone.
    let api = cluster.node(2).api();
    let ended = cluster
        .http
        .send(
            Method::DELETE,
            &api,
            &sessions[0],
            &[],
            Some(&json!({ "fenced": true })),
        )
        .await
        .unwrap();
    assert!(ended.status < 300, "{}", ended.body);
    await_metric(&cluster, &api, "switchboard_users_online", 10 * BATCHES).await;
    cluster.check().await;
}
