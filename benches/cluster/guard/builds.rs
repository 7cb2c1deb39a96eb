//! Clusters of this build and of another one, which take turns with the same work.

use std::path::{Path, PathBuf};
use std::time::Duration;

use switchboard_test_kit::private_bytes;
use tokio::time::sleep;

use super::verdict;
use crate::processes::{Cluster, Process, program};
use crate::table::Table;
use crate::usage::Usage;

/// Rounds of each build.
pub(super) const ROUNDS: usize = 8;

/// Partial replicas at one follower.
const PARTIAL_REPLICAS: usize = 12;

/// Wait before memory is measured, in which snapshots end and the allocator returns free pages.
const SETTLE: Duration = Duration::from_secs(3);

/// Nodes and gateways of one build.
pub(super) struct Build {
    /// Separate gateways; none beside processes of `serve`.
    pub(super) gateways: Vec<Process>,
    pub(super) cluster: Cluster,
    program: PathBuf,
    /// Name of the processes in `cluster`.
    role: &'static str,
}

impl Build {
    /// Starts a cluster whose gateways watch followers. A gateway picks its node at random, and a
    /// read costs about a quarter more through the leader.
    async fn start(program: PathBuf, count: usize) -> Self {
        let cluster = Cluster::start_of(program.clone()).await;
        let leader = &cluster.nodes[cluster.leader().await];

        let mut gateways = Vec::new();
        let mut numbers = 0..;
        while gateways.len() < count {
            let n = numbers.next().expect("the range has no end");
            let gateway = cluster.gateway_of(program.clone(), n, "3s", &[]).await;
            let watches = leader.metric(&cluster.http, "switchboard_watchers").await;
            if watches as usize == 0 {
                gateways.push(gateway);
            }
        }

        Self {
            gateways,
            cluster,
            program,
            role: "node",
        }
    }

    async fn serving(program: PathBuf) -> Self {
        Self {
            gateways: Vec::new(),
            cluster: Cluster::start_serving_of(program.clone()).await,
            program,
            role: "host",
        }
    }

    /// The first or the second process that takes clients. Neither is the leader.
    pub(super) fn gateway(&self, n: usize) -> &Process {
        self.gateways.get(n).unwrap_or(&self.cluster.nodes[n])
    }

    /// Starts partial replicas until a follower has enough watches. Returns its process id, and
    /// the replicas that watch it.
    pub(super) async fn follower_with_partial_replicas(&self) -> (u32, Vec<Process>) {
        let cluster = &self.cluster;
        let follower = &cluster.nodes[(cluster.leader().await + 1) % cluster.nodes.len()];

        let mut replicas = Vec::new();
        let mut numbers = 0..;
        while replicas.len() < PARTIAL_REPLICAS {
            let n = numbers.next().expect("the range has no end");
            let flags = ["--replica", "lru:1000"];
            let gateway = cluster
                .gateway_of(self.program.clone(), n, "60s", &flags)
                .await;
            let watches = follower.metric(&cluster.http, "switchboard_watchers").await;
            if watches as usize > replicas.len() {
                replicas.push(gateway);
            }
        }
        (follower.pid(), replicas)
    }

    fn pids(&self) -> Vec<u32> {
        let processes = self.cluster.nodes.iter().chain(&self.gateways);
        processes.map(Process::pid).collect()
    }
}

/// This build, and then the other one.
pub(super) struct Builds(pub(super) [Build; 2]);

impl Builds {
    pub(super) async fn start(other: &Path, gateways: usize) -> Self {
        Self([
            Build::start(program(), gateways).await,
            Build::start(other.to_owned(), gateways).await,
        ])
    }

    /// Starts three processes of `serve` for each build.
    pub(super) async fn serving(other: &Path) -> Self {
        Self([
            Build::serving(program()).await,
            Build::serving(other.to_owned()).await,
        ])
    }

    /// Prepares the same thing for each build.
    pub(super) async fn each<'a, T>(&'a self, prepare: impl AsyncFn(&'a Build) -> T) -> [T; 2] {
        [prepare(&self.0[0]).await, prepare(&self.0[1]).await]
    }

    /// Compares the usage of work, which gets the position of a build and returns its number of
    /// units. Returns the rounds.
    pub(super) async fn compare(
        &self,
        table: &mut Table,
        what: &str,
        mut work: impl AsyncFnMut(usize) -> usize,
    ) -> [Vec<Usage>; 2] {
        let rounds = in_turns(async |n| Usage::of(&self.0[n].pids(), work(n)).await).await;

        report(table, &format!("{what}: CPU time"), "us", &rounds, |of| {
            of.cpu_us
        });
        report(table, "... wake-ups", "count", &rounds, |of| of.wake_ups);
        // Less than that comes from the lines of a log.
        if rounds.iter().flatten().any(|of| of.disk_bytes >= 10.0) {
            report(table, "... written to disk", "B", &rounds, |of| {
                of.disk_bytes
            });
        }
        rounds
    }

    /// Compares the private memory of the nodes, and that of the gateways.
    pub(super) async fn compare_memory(&self, table: &mut Table, when: &str) {
        sleep(SETTLE).await;

        let [own, other] = &self.0;
        for (role, processes) in [
            (own.role, [&own.cluster.nodes, &other.cluster.nodes]),
            ("gateway", [&own.gateways, &other.gateways]),
        ] {
            let [own, other] = processes.map(|processes| megabytes(processes));
            if !own.is_empty() {
                let what = format!("private memory of a {role} {when}");
                verdict::report(table, &what, "MB", [&own, &other]);
            }
        }
    }
}

/// Sorted, so that the pairs of a comparison have like roles.
fn megabytes(processes: &[Process]) -> Vec<f64> {
    let mut bytes = Vec::from_iter(processes.iter().map(|of| private_bytes(of.pid())));
    bytes.sort_unstable();
    bytes.into_iter().map(|bytes| bytes as f64 / 1e6).collect()
}

/// Measures both builds in turns, so that other load on the machine affects both.
pub(super) async fn in_turns<T>(mut measure: impl AsyncFnMut(usize) -> T) -> [Vec<T>; 2] {
    let mut rounds = [Vec::new(), Vec::new()];
    for n in [0, 1, 1, 0].into_iter().cycle().take(2 * ROUNDS) {
        rounds[n].push(measure(n).await);
    }
    rounds
}

/// Adds a row for one figure of these rounds.
pub(super) fn report<T>(
    table: &mut Table,
    what: &str,
    unit: &str,
    rounds: &[Vec<T>; 2],
    figure: fn(&T) -> f64,
) {
    let [own, other] = rounds
        .each_ref()
        .map(|of| Vec::from_iter(of.iter().map(figure)));
    verdict::report(table, what, unit, [&own, &other]);
}
