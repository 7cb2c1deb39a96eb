//! Signs of life of a node that loads its state: health checks, the log and signals.

use switchboard_test_kit::poll;
use tokio::time::Instant;

use super::follower;
use crate::crowd::PATIENCE;
use crate::processes::{Cluster, Process, READY, get};
use crate::table::{Table, Target};

/// Text of the log lines with the progress of a load.
const PROGRESS_LINE: &str = "loading the state";

/// Target for each sign of life, in seconds.
const AT_ONCE: Target = Target::AtMost(1.0);

/// Restarts a node, and stops it during its load.
pub(super) async fn measure(table: &mut Table, cluster: &mut Cluster) {
    let position = follower(cluster).await;
    cluster.nodes[position].kill();
    let earlier_lines = progress_lines(&cluster.nodes[position]);

    let began = Instant::now();
    cluster.spawn(position);
    let node = &cluster.nodes[position];
    let is_live = async || succeeds(cluster, node, "/livez").await.then_some(());
    poll(READY, is_live).await.expect("the node answers");
    report(table, "... a loading node answers /livez after", began);

    let has_logged = poll(READY, async || {
        let is_ready = succeeds(cluster, node, "/readyz").await;
        let has_logged = progress_lines(node) > earlier_lines;
        (has_logged || is_ready).then_some(has_logged)
    });
    assert_eq!(has_logged.await, Some(true), "the log shows no progress");
    report(table, "... ... has logged its progress after", began);

    // A small state may be loaded by now.
    if is_unavailable(cluster, node, "/readyz").await
        && is_unavailable(cluster, node, "/v1/users/alice").await
    {
        report(
            table,
            "... ... has answered /readyz and a lookup with 503 after",
            began,
        );

        let signalled = Instant::now();
        cluster.nodes[position].stop().await;
        report(table, "... ... ends after SIGTERM within", signalled);
    } else {
        println!("  SKIPPED 503 and SIGTERM during a load: the node already serves");
    }
}

fn report(table: &mut Table, what: &str, began: Instant) {
    table.line(what, "s", AT_ONCE, began.elapsed().as_secs_f64(), None);
}

fn progress_lines(node: &Process) -> usize {
    node.log().matches(PROGRESS_LINE).count()
}

async fn succeeds(cluster: &Cluster, node: &Process, path: &str) -> bool {
    let answer = get(&cluster.http, &format!("http://{}{path}", node.api)).await;
    answer.is_some_and(|(is_success, _)| is_success)
}

/// Prints the answer to a request, and returns whether its status is 503.
async fn is_unavailable(cluster: &Cluster, node: &Process, path: &str) -> bool {
    let url = format!("http://{}{path}", node.api);
    let answer = cluster
        .http
        .get(&url, PATIENCE)
        .await
        .expect("the node answers");

    let body = String::from_utf8_lossy(&answer.body);
    println!("  {path}: {} {}", answer.status, body.trim_end());
    answer.status == 503
}
