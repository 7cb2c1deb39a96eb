//! Restart from a fresh snapshot, in turns with Redis.

use super::cost::Cost;
use super::follower;
use super::rdb::RdbFile;
use super::snapshots::{self, SnapshotFolder};
use crate::processes::Cluster;
use crate::realistic::servers::Rooms;
use crate::table::{Table, Target};

/// Name of this measurement beside others.
pub(super) const NAME: &str = "restart from a fresh snapshot";

const ROUNDS: usize = 3;

/// Name of the peer beside other measurements.
pub(super) const REDIS: &str = "load of Redis";

/// Returns the cost of the restart, and that of Redis if it is installed.
pub(super) async fn measure(
    table: &mut Table,
    cluster: &mut Cluster,
    rooms: Rooms,
) -> (Cost, Option<Cost>) {
    let mut rdb = table
        .attempt("Redis", RdbFile::write(cluster, rooms))
        .await
        .flatten();
    snapshots::take_everywhere(cluster).await;

    let position = follower(cluster).await;
    let megabytes = SnapshotFolder::read(cluster, position).bytes as f64 / 1e6;
    table.line("... snapshot", "MB", Target::None, megabytes, None);

    let mut of_node = Vec::new();
    let mut of_redis = Vec::new();
    for _ in 0..ROUNDS {
        cluster.nodes[position].kill();
        of_node.push(Cost::of_restart(cluster, position).await);
        if let Some(rdb) = &mut rdb {
            of_redis.extend(table.attempt("Redis", rdb.load()).await);
        }
    }

    let best = Cost::median(&of_node);
    let redis = (!of_redis.is_empty()).then(|| Cost::median(&of_redis));
    best.report(table, NAME, 0.25, redis.map(|cost| (REDIS, cost)));
    (best, redis)
}
