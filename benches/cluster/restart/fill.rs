//! CPU time of a follower for a connect with three topics, while the directory fills. A cluster of
//! another build takes turns with it.

use std::ops::Range;

use super::snapshots::SnapshotFolder;
use crate::guard::other_program;
use crate::processes::Cluster;
use crate::realistic::servers::{Rooms, SESSIONS, Servers};
use crate::table::{Table, Target};

/// Sessions that register a batch in one turn. Most turns are short enough to meet no snapshot.
const TURN_SESSIONS: usize = 10;

/// Fills the directory, and returns its sessions.
pub(super) async fn measure(
    table: &mut Table,
    name: &str,
    cluster: &Cluster,
    rooms: Rooms,
) -> Servers {
    let other_cluster = match other_program() {
        Some(program) => Some(Cluster::start_of(program).await),
        None => None,
    };
    let mut fills = Vec::new();
    for cluster in [cluster].into_iter().chain(&other_cluster) {
        fills.push(Fill::begin(cluster, rooms).await);
    }

    for serials in rooms.batches() {
        for first in (0..SESSIONS).step_by(TURN_SESSIONS) {
            for fill in &mut fills {
                fill.turn(first..first + TURN_SESSIONS, &serials).await;
            }
        }
    }

    let own = fills.remove(0);
    let percent = own.between_snapshots.connects * 100 / own.total.connects;
    println!("  {percent} % of the connects met no snapshot");

    let other = fills.first();
    table.line(
        &format!("{name}: CPU time of a follower for a connect"),
        "us",
        other.map_or(Target::None, |_| Target::RatioAtMost(0.7)),
        own.between_snapshots.each_us(),
        other.map(|fill| ("the other build", fill.between_snapshots.each_us())),
    );
    table.line(
        "... ... with its snapshots",
        "us",
        Target::None,
        own.total.each_us(),
        other.map(|fill| ("the other build", fill.total.each_us())),
    );
    own.servers
}

/// Connects, and the seconds of CPU time for them.
#[derive(Debug, Default)]
struct Work {
    connects: u64,
    cpu: f64,
}

impl Work {
    fn add(&mut self, connects: u64, cpu: f64) {
        self.connects += connects;
        self.cpu += cpu;
    }

    fn each_us(&self) -> f64 {
        self.cpu * 1e6 / self.connects as f64
    }
}

/// State of a follower at the end of a turn.
struct Sample {
    position: usize,
    cpu: f64,
    snapshots: SnapshotFolder,
}

impl Sample {
    fn take(cluster: &Cluster, position: usize) -> Self {
        Self {
            position,
            cpu: cluster.nodes[position].cpu(),
            snapshots: SnapshotFolder::read(cluster, position),
        }
    }
}

/// Fill of one cluster.
struct Fill<'a> {
    cluster: &'a Cluster,
    servers: Servers,
    followers: Vec<Sample>,
    total: Work,
    between_snapshots: Work,
}

impl<'a> Fill<'a> {
    async fn begin(cluster: &'a Cluster, rooms: Rooms) -> Self {
        let servers = Servers::open(cluster, None, rooms).await;
        let leader = cluster.leader().await;
        let followers = (0..cluster.nodes.len())
            .filter(|position| *position != leader)
            .map(|position| Sample::take(cluster, position))
            .collect();

        Self {
            cluster,
            servers,
            followers,
            total: Work::default(),
            between_snapshots: Work::default(),
        }
    }

    async fn turn(&mut self, sessions: Range<usize>, serials: &Range<u64>) {
        let connects = sessions.len() as u64 * (serials.end - serials.start);
        self.servers.register(sessions, serials).await;

        for before in &mut self.followers {
            let now = Sample::take(self.cluster, before.position);
            let cpu = now.cpu - before.cpu;

            self.total.add(connects, cpu);
            if now.snapshots == before.snapshots && now.snapshots.unfinished_bytes.is_none() {
                self.between_snapshots.add(connects, cpu);
            }
            *before = now;
        }
    }
}
