//! Restarts, joins and snapshots of a directory with topics, at two sizes. `benches/README.md` has
//! the method.

mod best;
mod churn;
mod cost;
mod fill;
mod loading;
mod newcomers;
mod pauses;
mod rdb;
mod redis_copy;
mod snapshots;
mod worst;

use switchboard_test_kit::GroupChange;
use tokio::time::Instant;

use crate::crowd::PATIENCE;
use crate::processes::Cluster;
use crate::realistic::servers::{Rooms, SESSIONS};
use crate::scale::connections_max;
use crate::table::{Table, shown};

/// Default of the larger size.
const CONNECTIONS: usize = 1_000_000;

pub(crate) async fn run(table: &mut Table) {
    let larger = connections_max().unwrap_or(CONNECTIONS);
    for size in [larger / 10, larger] {
        let size = size.next_multiple_of(SESSIONS) as u64;
        let name = format!("{} connections", shown(size as f64));
        let began = Instant::now();

        table
            .attempt_lines(&name, async |table| measure(table, &name, size).await)
            .await;
        println!("  {name} took {:.0?}", began.elapsed());
    }
}

async fn measure(table: &mut Table, name: &str, size: u64) {
    let rooms = Rooms::of(size);
    let cluster = &mut Cluster::start().await;
    let servers = &mut fill::measure(table, name, cluster, rooms).await;
    let (best, of_redis) = best::measure(table, cluster, rooms).await;

    step(table, cluster, "a loading node", loading::measure).await;
    step(table, cluster, "an empty node", async |table, cluster| {
        newcomers::node(table, cluster, best).await;
    })
    .await;
    step(table, cluster, "a new gateway", async |table, cluster| {
        newcomers::gateway(table, cluster, size, of_redis).await;
    })
    .await;
    step(table, cluster, "churn", async |table, cluster| {
        churn::measure(table, cluster, servers, rooms).await;
    })
    .await;
    step(
        table,
        cluster,
        "the worst restart",
        async |table, cluster| {
            worst::restart(table, cluster, servers, of_redis).await;
        },
    )
    .await;
    step(table, cluster, "the first vote", async |table, cluster| {
        worst::vote(table, cluster, servers).await;
    })
    .await;
    step(table, cluster, "snapshots", async |table, cluster| {
        pauses::measure(table, cluster).await;
    })
    .await;
}

/// Runs a measurement, which may fail or leave nodes dead, and then restores three serving nodes.
async fn step(
    table: &mut Table,
    cluster: &mut Cluster,
    what: &str,
    measure: impl AsyncFnOnce(&mut Table, &mut Cluster),
) {
    table
        .attempt_lines(what, async |table| measure(table, cluster).await)
        .await;

    cluster.nodes.truncate(cluster.founders.len());
    for position in 0..cluster.nodes.len() {
        if !cluster.nodes[position].runs() {
            cluster.spawn(position);
        }
    }
    for position in 0..cluster.nodes.len() {
        cluster.until_serving(position).await;
    }
}

/// Position of a node that does not lead.
async fn follower(cluster: &Cluster) -> usize {
    (cluster.leader().await + 1) % cluster.nodes.len()
}

async fn change_group(cluster: &Cluster, change: GroupChange<'_>) {
    let changed = cluster.api().change(change, PATIENCE).await;
    changed.unwrap_or_else(|why| panic!("{why}"));
}
