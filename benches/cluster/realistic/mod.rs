//! Ten million connections with topics, presence, churn, pushes and resumes, while the leader and a
//! gateway are killed. `benches/README.md` has the method.

mod clients;
mod ledger;
mod rejoin;
pub(crate) mod servers;

use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use switchboard_test_kit::{StandIn, peak_resident_bytes};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::processes::{Cluster, Process};
use super::registrations::Caller;
use super::scale::limited;
use super::table::{Table, Target};
use clients::Audience;
use servers::{Rooms, Servers};

const CONNECTIONS: usize = 10_000_000;

/// Replica of each real gateway. The last one is killed.
const MODES: [&str; 3] = ["full", "lru:100000", "lru:100000"];

/// Most real sockets, and open files that the driver needs beside them.
const SOCKETS_MAX: u64 = 60_000;
const OTHER_FILES: u64 = 2000;

/// Length of the phases before, between and after the kills.
const PHASE: Duration = Duration::from_secs(25);

/// Time without new pushes in which the last ones arrive.
const SETTLE: Duration = Duration::from_secs(8);

/// Raises the limit of open files, and returns the number of sockets that it allows.
fn sockets_allowed() -> usize {
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(
        Resource::Nofile,
        Rlimit {
            current: maximum,
            maximum,
        },
    )
    .expect("a process may use its limit");
    maximum.map_or(SOCKETS_MAX, |files| (files - OTHER_FILES).min(SOCKETS_MAX)) as usize
}

pub(crate) async fn run(table: &mut Table) {
    let connections = limited(CONNECTIONS);
    let (rooms, sockets) = (
        Rooms::of(connections as u64),
        sockets_allowed().min(connections / 100),
    );
    let mut cluster = Cluster::start().await;
    let mut gateways = Vec::new();
    for (n, mode) in MODES.into_iter().enumerate() {
        gateways.push(cluster.gateway_with(n, "3s", &["--replica", mode]).await);
    }
    let mut receiver = StandIn::at(format!("{}:9000", cluster.host(99)));
    receiver.answer(200, r#"{"delivered":1}"#).await;
    let mut servers = Servers::open(&cluster, Some(&receiver.url()), rooms).await;
    let rate = servers.fill().await;
    table.line(
        &format!("{connections} connections with three topics each: registered"),
        "1/s",
        Target::None,
        rate,
        None,
    );
    let audience = Audience::gather(&gateways, sockets, rooms).await;
    table.line(
        "... real sockets beside them",
        "count",
        Target::None,
        sockets as f64,
        None,
    );
    let (mut load, began) = (JoinSet::new(), Instant::now());
    let replaced = servers.churn(rate, &mut load);
    audience.keep_busy(&gateways[..2], &mut load);
    let mut probe = Caller::new(&cluster, servers::SESSIONS).await;
    sleep(PHASE).await;
    memory(table, &cluster, &gateways);

    let leader = cluster.leader().await;
    let killed = Instant::now();
    cluster.nodes[leader].kill();
    probe.register_exactly(1, 1).await;
    let election = killed..Instant::now();
    table.line(
        "... leader killed, next registration answered",
        "ms",
        Target::None,
        killed.elapsed().as_secs_f64() * 1e3,
        None,
    );
    sleep(PHASE).await;
    gateways[2].kill();
    sleep(PHASE).await;
    let rejoin = async |table: &mut Table| rejoin::measure(table, &mut cluster, leader).await;
    table
        .attempt_lines("restart of the killed node", rejoin)
        .await;

    let check = async { assert!(load.try_join_next().is_none(), "a task has ended") };
    table.attempt("the load", check).await;
    load.shutdown().await;
    let lifetime = connections as f64 * began.elapsed().as_secs_f64() / replaced() as f64;
    table.line(
        "... lifetime of a connection",
        "minutes",
        Target::None,
        lifetime / 60.0,
        None,
    );
    sleep(SETTLE).await;
    audience.waits.report(table, (began, election));
    audience.report(table);
}

fn memory(table: &mut Table, cluster: &Cluster, gateways: &[Process]) {
    let largest =
        |bytes: fn(&Process) -> u64| cluster.nodes.iter().map(bytes).max().unwrap_or_default();
    for (what, bytes) in [
        ("a node", largest(Process::resident_bytes)),
        (
            "a node at its peak",
            largest(|node| peak_resident_bytes(node.pid())),
        ),
        (
            "a gateway with a full replica",
            gateways[0].resident_bytes(),
        ),
        ("a gateway with a partial one", gateways[1].resident_bytes()),
    ] {
        table.line(
            &format!("... memory of {what}"),
            "MB",
            Target::None,
            bytes as f64 / 1e6,
            None,
        );
    }
}
