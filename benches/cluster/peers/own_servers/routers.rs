//! Fleets of `ws-server/server.js`, and the measurements that only they have.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use switchboard_test_kit::installed_as;
use tokio::time::Instant;

use crate::peers::clients::Dialect;
use crate::peers::commands::{command, users_at};
use crate::peers::fleet::{Backend, Fleet, node_flags};
use crate::processes::Cluster;
use crate::push::RATE;

/// Names of the routers.
pub(super) const SWITCHBOARD: &str = "Switchboard";
pub(super) const REGISTRY: &str = "Redis registry";
pub(super) const NAIVE_REGISTRY: &str = "naive Redis registry";
pub(super) const PUB_SUB: &str = "Redis pub-sub to all";

/// Name of each router, its argument for the script, and the number of the host of its first
/// server. Redis has the host before that.
const ROUTERS: [(&str, &str, usize); 4] = [
    (SWITCHBOARD, "switchboard", 20),
    (REGISTRY, "registry", 40),
    (PUB_SUB, "pub-sub", 60),
    (NAIVE_REGISTRY, "naive-registry", 80),
];

/// Starts a fleet with each of the named routers that is installed, Switchboard first. `ttl` is
/// that of the entries in Redis.
pub(super) async fn start(
    cluster: &Cluster,
    script: &Path,
    names: &[&str],
    count: usize,
    ttl: Duration,
) -> Vec<Fleet> {
    let mut fleets = Vec::new();
    let Some(node) = installed_as(&["node"]) else {
        return fleets;
    };
    let ttl_ms = ttl.as_millis().to_string();

    for (name, router, first_host) in ROUTERS
        .into_iter()
        .filter(|(name, ..)| names.contains(name))
    {
        let backend = if name == SWITCHBOARD {
            Some(Backend::switchboard(cluster).await)
        } else {
            Backend::redis(cluster, first_host - 1).await
        };
        let Some(backend) = backend else { continue };

        let server = |[host, port, backend]: [&str; 3]| {
            let mut command = Command::new(&node);
            command
                .args(node_flags())
                .arg(script)
                .args([host, port, router, backend, &ttl_ms]);
            command
        };
        let hosts = (first_host..first_host + count)
            .map(|n| cluster.host(n))
            .collect();
        fleets.push(Fleet::start(name, backend, hosts, Dialect::OwnServer, server).await);
    }
    fleets
}

/// Bytes that a server without receivers reads for each push.
pub(super) async fn uninvolved_bytes(fleet: &Fleet, time: Duration) -> f64 {
    let (load, uninvolved) = fleet.to_first_half(RATE);
    let read = || {
        fleet.system.pids[uninvolved.clone()]
            .iter()
            .copied()
            .map(bytes_read)
            .sum::<u64>()
    };
    let before = read();
    let pushes = load.run(time).await;
    fleet.system.clients.settled().await;
    (read() - before) as f64 / pushes as f64 / uninvolved.len() as f64
}

/// Kills or freezes a server. Returns the time until the first server finds none of its users
/// online.
pub(super) async fn ms_until_offline(fleet: &Fleet, victim: usize, signal: Signal) -> f64 {
    let users = json!({ "users": users_at(fleet.addresses.len(), |n| n == victim) });
    assert_eq!(
        command(&fleet.addresses[0], "online", &users).await,
        1,
        "{}: nobody is online",
        fleet.system.name
    );
    let pid = Pid::from_raw(fleet.system.pids[victim].cast_signed()).expect("a process has an id");
    let signalled = Instant::now();
    kill_process(pid, signal).expect("the server runs");
    command(&fleet.addresses[0], "offline", &users).await;
    signalled.elapsed().as_secs_f64() * 1e3
}

/// Bytes that a process has read so far, from sockets and anything else.
fn bytes_read(pid: u32) -> u64 {
    let counters = std::fs::read_to_string(format!("/proc/{pid}/io")).expect("the process runs");
    counters
        .lines()
        .find_map(|line| line.strip_prefix("rchar: ")?.parse().ok())
        .expect("the kernel counts reads")
}
