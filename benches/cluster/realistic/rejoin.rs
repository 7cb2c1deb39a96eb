//! Return of the killed node under load: the times until it counts for the majority, and serves.

use std::time::Duration;

use switchboard_wire::http::Cluster as Status;
use tokio::time::{Instant, sleep};

use crate::processes::{Cluster, READY};
use crate::table::{Table, Target};

/// Longest delay with which a node that counts stores a committed entry.
const LAG_MAX: Duration = Duration::from_secs(1);

/// Pause between two requests for the status.
const STATUS_PAUSE: Duration = Duration::from_millis(100);

/// Wait for current metrics, which nodes update every second.
const METRICS_DELAY: Duration = Duration::from_secs(2);

pub(super) async fn measure(table: &mut Table, cluster: &mut Cluster, position: usize) {
    let began = Instant::now();
    let mut report =
        |what| table.line(what, "s", Target::None, began.elapsed().as_secs_f64(), None);

    cluster.spawn(position);
    until_counting(cluster, position).await;
    report("... the restarted node counts for the majority after");
    cluster.until_serving(position).await;
    report("... ... and serves after");

    sleep(METRICS_DELAY).await;
    let installed = cluster.nodes[position]
        .metric(&cluster.http, "switchboard_raft_snapshots_installed_total")
        .await;
    table.line(
        "... ... with snapshots from the leader",
        "count",
        Target::None,
        installed,
        None,
    );
}

/// Waits until the log of a node keeps up with the commits of the leader.
async fn until_counting(cluster: &mut Cluster, position: usize) {
    let began = Instant::now();
    let mut commits = Vec::new();
    loop {
        assert!(cluster.nodes[position].runs(), "the node has ended");
        assert!(began.elapsed() < READY, "the node does not catch up");

        if let Some(status) = leader_status(cluster, position).await {
            commits.push((Instant::now(), status.committed));
            commits.retain(|(at, _)| at.elapsed() <= LAG_MAX);

            let stored = status.members[position].last_log;
            if commits.iter().any(|(_, index)| stored >= Some(*index)) {
                return;
            }
        }
        sleep(STATUS_PAUSE).await;
    }
}

/// Status from the leader, which alone knows the logs of others. Asks the node at `busy` last.
async fn leader_status(cluster: &Cluster, busy: usize) -> Option<Status> {
    let mut api = cluster.api();
    api.urls.rotate_left(busy + 1);

    for url in &api.urls {
        if let Ok(status) = serde_json::from_value::<Status>(api.status(url).await)
            && status.node == status.leader
        {
            return Some(status);
        }
    }
    None
}
