//! Memory and CPU time of all processes while 10,000 calls wait.

use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{StreamExt, stream};
use switchboard_test_kit::poll;
use tokio::time::{Instant, sleep, timeout};

use crate::crowd::PATIENCE;
use crate::peers::Plan;
use crate::peers::callers::{Call, Caller, Protocol};
use crate::peers::clients::{Clients, Dialect};
use crate::processes::{Cluster, Process};
use crate::push::CALLERS;
use crate::scale::limited;
use crate::table::{Table, Target};

const CALLS: usize = 10_000;

/// Calls at one gateway. They may take a quarter of its API connections, and those a quarter of the
/// files that its clients leave: 1,244 calls under a limit of 20,000 files.
const CALLS_PER_ENTRANCE: usize = 1000;

/// An entrance reserves few files for clients. Each HTTP connection wakes once when its handshake
/// timeout has passed, which has to be within [`SETTLING`].
const ENTRANCE_FLAGS: [&str; 4] = ["--connections-max", "100", "--handshake-timeout", "2s"];

/// Pings would fall into some measurements of CPU time and not into others.
const EXIT_FLAGS: [&str; 2] = ["--ping", "10m"];

/// Largest `wait_ms` and `timeout_ms`.
const LONGEST: Duration = Duration::from_secs(300);

/// Longest time for opening all HTTP connections. A gateway closes one that is idle for 120 s.
const CONNECTING_MAX: Duration = Duration::from_secs(100);

/// Time for the processes to give freed memory back.
const SETTLING: Duration = Duration::from_secs(3);

/// Largest ratio of two CPU loads that counts as no difference. The kernel reports CPU time in
/// steps of 10 ms, and an idle gateway takes few of them.
const CPU_NOISE: f64 = 1.2;

/// Event for which the calls wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Awaited {
    Connection,
    Answer,
}

/// Gateways for the callers, and one with the clients.
struct Service {
    entrances: Vec<Process>,
    exit: Process,
    clients: Clients,
    cluster: Cluster,
}

impl Service {
    async fn start(calls: usize) -> Self {
        let (cluster, mut entrances) = (Cluster::start().await, Vec::new());
        let exit = cluster.gateway_with(1, "3s", &EXIT_FLAGS).await;
        for n in 0..calls.div_ceil(CALLS_PER_ENTRANCE) {
            entrances.push(cluster.gateway_with(2 + n, "3s", &ENTRANCE_FLAGS).await);
        }
        Self {
            clients: Clients::connect(&exit.clients, Dialect::Switchboard).await,
            entrances,
            exit,
            cluster,
        }
    }

    fn processes(&self) -> impl Iterator<Item = &Process> {
        self.entrances
            .iter()
            .chain([&self.exit])
            .chain(&self.cluster.nodes)
    }

    /// Opens HTTP connections, each of which makes one call and stays open.
    async fn connect(&self, count: usize) -> Vec<Caller<'_>> {
        let connect = async |n: usize| {
            let mut caller = Caller::connect(
                &self.entrances[n % self.entrances.len()].api,
                Protocol::Http,
            )
            .await;
            caller
                .call(&Call::numbered(n))
                .await
                .expect("the client answers");
            caller
        };
        let callers = stream::iter(0..count)
            .map(connect)
            .buffered(CALLERS)
            .collect();
        timeout(CONNECTING_MAX, callers)
            .await
            .expect("all connect in time; SWITCHBOARD_CONNECTIONS sets fewer")
    }

    /// Resident memory of the entrances, the exit and the nodes, once it has settled.
    async fn resident_bytes(&self) -> [f64; 3] {
        sleep(SETTLING).await;
        let groups = [
            &self.entrances[..],
            std::slice::from_ref(&self.exit),
            &self.cluster.nodes[..],
        ];
        groups.map(|group| group.iter().map(Process::resident_bytes).sum::<u64>() as f64)
    }

    /// CPU load of all processes over this time, in percent of a core.
    async fn cpu_percent(&self, time: Duration) -> f64 {
        let cpu = || self.processes().map(Process::cpu).sum::<f64>();
        let (before, began) = (cpu(), Instant::now());
        sleep(time).await;
        100.0 * (cpu() - before) / began.elapsed().as_secs_f64()
    }

    async fn open_calls(&self) -> usize {
        let mut open = 0.0;
        for entrance in &self.entrances {
            open += entrance
                .metric(&self.cluster.http, "switchboard_calls_open")
                .await;
        }
        open as usize
    }
}

pub(super) async fn run(plan: Plan, table: &mut Table) {
    for awaited in [Awaited::Connection, Awaited::Answer] {
        measure(table, awaited, limited(CALLS), plan.turn * 5).await;
    }
}

/// Measures in new processes, because old ones would use the memory of former calls.
async fn measure(table: &mut Table, awaited: Awaited, count: usize, window: Duration) {
    let service = Service::start(count).await;
    // Creates links, threads and the first pages of all data before the measurement.
    let _warm = service.connect(count / 20).await;
    let (empty, idle_cpu) = (
        service.resident_bytes().await,
        service.cpu_percent(window).await,
    );
    let callers = service.connect(count).await;
    let connected = service.resident_bytes().await;
    let received = service.clients.received()
        + if awaited == Awaited::Answer {
            count as u64
        } else {
            0
        };
    let call = async |(n, mut caller): (usize, Caller<'_>)| match awaited {
        Awaited::Connection => caller.call(&Call::to_absent_user(n, LONGEST)).await,
        Awaited::Answer => caller.call(&Call::unanswered(n, LONGEST)).await,
    };
    let mut calls: FuturesUnordered<_> = callers.into_iter().enumerate().map(call).collect();
    let observe = async {
        let are_open =
            async || service.clients.received() == received && service.open_calls().await == count;
        poll(PATIENCE, async || are_open().await.then_some(()))
            .await
            .expect("all calls wait");
        (
            service.resident_bytes().await,
            service.cpu_percent(window).await,
        )
    };
    let (waiting, waiting_cpu) = tokio::select! {
        ended = calls.next() => panic!("a call does not wait: {ended:?}"),
        observed = observe => observed,
    };
    let each = |from: [f64; 3], to: [f64; 3]| {
        [0, 1, 2].map(|group| (to[group] - from[group]) / count as f64)
    };
    let ([entrance, exit, nodes], connection) = (
        each(connected, waiting),
        each(empty, connected).iter().sum(),
    );
    let what = if awaited == Awaited::Answer {
        "an answer"
    } else {
        "a connection"
    };
    println!(
        "  {count} calls wait for {what}, each with {entrance:.0} B at the caller's gateway, {exit:.0} B at the \
         clients', {nodes:.0} B at the nodes"
    );
    let (bytes, beside) = (
        entrance + exit + nodes,
        Some(("its idle HTTP connection", connection)),
    );
    let row = format!("call that waits for {what}, resident beyond its HTTP connection");
    table.line(&row, "B", Target::AtMost(10_000.0), bytes, beside);
    let (row, beside) = (
        format!("... CPU time while {count} wait"),
        Some(("the idle cluster", idle_cpu)),
    );
    table.line(
        &row,
        "% of a core",
        Target::RatioAtMost(CPU_NOISE),
        waiting_cpu,
        beside,
    );
}
