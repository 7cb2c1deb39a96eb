//! Processes that get the whole state from the cluster: an empty node, and a new gateway.

use switchboard_test_kit::{GroupChange, pause};
use tokio::time::Instant;

use super::cost::Cost;
use super::{best, change_group};
use crate::processes::{Cluster, Process, READY};
use crate::table::{Table, Target};

/// Target for the CPU time, beside a restart from a fresh snapshot.
const RATIO_MAX: f64 = 1.5;

/// A process is idle once it takes less than `IDLE_CPU` seconds of CPU time in `IDLE_FOR` seconds.
const IDLE_CPU: f64 = 0.05;
const IDLE_FOR: f64 = 1.0;

pub(super) async fn node(table: &mut Table, cluster: &mut Cluster, best: Cost) {
    let position = cluster.nodes.len();
    let id = position as u64 + 1;
    let peer = &cluster.peer(id);
    let cpu_before = cluster.cpu();

    let began = Instant::now();
    let node = cluster.start_node(id).await;
    cluster.nodes.push(node);
    change_group(
        cluster,
        GroupChange::Add {
            id,
            peer,
            role: "learner",
        },
    )
    .await;
    cluster.until_serving(position).await;

    let cost = Cost::since(began, &cluster.nodes[position]);
    cost.report(
        table,
        "an empty node joins",
        RATIO_MAX,
        Some((best::NAME, best)),
    );
    report_senders(table, cluster.cpu() - cost.cpu - cpu_before);

    change_group(cluster, GroupChange::Remove(id)).await;
}

pub(super) async fn gateway(
    table: &mut Table,
    cluster: &Cluster,
    users: u64,
    of_redis: Option<Cost>,
) {
    let cpu_before = cluster.cpu();
    let began = Instant::now();
    let gateway = cluster.gateway(1, "3s").await;

    // No metric counts the topics of a copy, so the load lasts until the gateway is idle.
    let cost = loop {
        let cost = until_idle(&gateway, began).await;
        if gateway
            .metric(&cluster.http, "switchboard_cache_users")
            .await
            >= users as f64
        {
            break cost;
        }
    };

    let of_nodes = cluster.cpu() - cpu_before;
    let together = Cost {
        cpu: cost.cpu + of_nodes,
        ..cost
    };
    together.report(
        table,
        "a new gateway loads a full copy, with the nodes",
        0.5,
        of_redis.map(|cost| (best::REDIS, cost)),
    );
    report_senders(table, of_nodes);
}

/// Waits until a process is idle. Returns all its CPU time, and the wait until its work ended.
async fn until_idle(process: &Process, began: Instant) -> Cost {
    let mut busy = Cost::since(began, process);
    loop {
        assert!(began.elapsed() < READY, "the load does not end");
        pause().await;

        let now = Cost::since(began, process);
        if now.cpu - busy.cpu >= IDLE_CPU {
            busy = now;
        } else if now.wait - busy.wait >= IDLE_FOR {
            return Cost {
                cpu: now.cpu,
                wait: busy.wait,
            };
        }
    }
}

fn report_senders(table: &mut Table, cpu: f64) {
    table.line(
        "... ... CPU time of the three nodes meanwhile",
        "s",
        Target::None,
        cpu,
        None,
    );
}
