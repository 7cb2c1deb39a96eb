//! CPU time and disk writes of a follower for a replaced connection, over whole intervals between
//! its snapshots. A durable Redis takes turns with it.

use switchboard_test_kit::{exact_cpu_seconds, written_bytes};

use super::redis_copy::RedisCopy;
use super::snapshots::{self, SnapshotFolder};
use crate::processes::Cluster;
use crate::realistic::servers::{Rooms, Servers};
use crate::redis;
use crate::table::{Table, Target};

/// Snapshots that a follower completes in the measurement.
const SNAPSHOTS: usize = 3;

/// Batches that the cluster and Redis get before the other has its turn.
const TURN: usize = 10;

/// Counters of a process, or their growth for one connection.
#[derive(Debug, Clone, Copy)]
struct Usage {
    cpu_us: f64,
    bytes: f64,
}

impl Usage {
    fn of(pid: u32) -> Self {
        Self {
            cpu_us: exact_cpu_seconds(pid) * 1e6,
            bytes: written_bytes(pid) as f64,
        }
    }

    fn each_since(self, before: Self, count: f64) -> Self {
        Self {
            cpu_us: (self.cpu_us - before.cpu_us) / count,
            bytes: (self.bytes - before.bytes) / count,
        }
    }
}

/// Follower that has snapshots left to complete.
struct Follower {
    position: usize,
    before: Usage,
    /// Indexes of its snapshots so far, with the one before the measurement.
    snapshots: Vec<u64>,
}

/// Needs sessions that have replaced nothing yet.
pub(super) async fn measure(
    table: &mut Table,
    cluster: &Cluster,
    servers: &mut Servers,
    rooms: Rooms,
) {
    let host = cluster.host(98);
    let server = redis::start(&host, &cluster.file("redis-aof")).await;
    let mut redis = None;
    if let Some(pid) = server.as_ref().and_then(|server| server.process.pid()) {
        let mut copy = RedisCopy::connect(&redis::address(&host)).await;
        copy.fill(rooms).await;
        redis = Some((copy, pid, Usage::of(pid)));
    }

    snapshots::take_everywhere(cluster).await;
    let mut followers = followers(cluster).await;
    let mut results = Vec::new();
    let mut batches = 0;
    let mut replaced = 0.0;
    while !followers.is_empty() {
        for _ in 0..TURN {
            servers.replace_next().await;
        }
        if let Some((copy, ..)) = &mut redis {
            for batch in batches..batches + TURN {
                let (session, ops) = rooms.replacements_of_turn(batch);
                copy.apply(session, &ops).await;
            }
        }
        batches += TURN;
        replaced = batches as f64 * rooms.replaced_at_once() as f64;

        for done in followers.extract_if(.., |follower| follower.is_done(cluster)) {
            let each = replaced / SNAPSHOTS as f64;
            println!(
                "  node {}: a snapshot every {each:.0} connections",
                done.position + 1
            );
            let now = Usage::of(cluster.nodes[done.position].pid());
            results.push(now.each_since(done.before, replaced));
        }
    }

    let of_redis = redis.map(|(_, pid, before)| Usage::of(pid).each_since(before, replaced));
    let mut line = |what, unit, ratio_max, figure: fn(&Usage) -> f64| {
        let mean = results.iter().map(figure).sum::<f64>() / results.len() as f64;
        let beside = of_redis.as_ref().map(|usage| ("Redis", figure(usage)));
        let target = beside.map_or(Target::None, |_| Target::RatioAtMost(ratio_max));
        table.line(what, unit, target, mean, beside);
    };
    line(
        "... a replaced connection at a follower: CPU time",
        "us",
        1.2,
        |of| of.cpu_us,
    );
    line("... ... written to disk", "B", 1.5, |of| of.bytes);
}

async fn followers(cluster: &Cluster) -> Vec<Follower> {
    let leader = cluster.leader().await;
    (0..cluster.nodes.len())
        .filter(|position| *position != leader)
        .map(|position| Follower {
            position,
            before: Usage::of(cluster.nodes[position].pid()),
            snapshots: vec![SnapshotFolder::read(cluster, position).index],
        })
        .collect()
}

impl Follower {
    fn is_done(&mut self, cluster: &Cluster) -> bool {
        self.snapshots
            .push(SnapshotFolder::read(cluster, self.position).index);
        self.snapshots.dedup();
        self.snapshots.len() > SNAPSHOTS
    }
}
