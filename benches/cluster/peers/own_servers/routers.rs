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
use crate::peers::fleet::{Backend, Fleet, NO_MEMORY_REDUCER};
use crate::processes::Cluster;
use crate::push::RATE;

/// Names of the routers on Redis.
pub(super) const REGISTRY: &str = "Redis registry";
pub(super) const PUB_SUB: &str = "Redis pub-sub to all";

/// Starts a fleet with each router that is installed, Switchboard first. `ttl` is that of the
/// entries in Redis.
pub(super) async fn start(
    cluster: &Cluster,
    script: &Path,
    count: usize,
    ttl: Duration,
) -> Vec<Fleet> {
    let (mut fleets, ttl_ms) = (Vec::new(), ttl.as_millis().to_string());
    let Some(node) = installed_as(&["node"]) else {
        return fleets;
    };
    for (name, router, first_host, backend) in [
        (
            "Switchboard",
            "switchboard",
            20,
            Some(Backend::switchboard(cluster).await),
        ),
        (REGISTRY, "registry", 40, Backend::redis(cluster, 39).await),
        (PUB_SUB, "pub-sub", 60, Backend::redis(cluster, 59).await),
    ] {
        let Some(backend) = backend else { continue };
        let server = |[host, port, backend]: [&str; 3]| {
            let mut command = Command::new(&node);
            command
                .arg(NO_MEMORY_REDUCER)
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

/// Kills a server. Returns the time until the first server finds none of its users online.
pub(super) async fn ms_until_offline(fleet: &Fleet, victim: usize) -> f64 {
    let users = json!({ "users": users_at(fleet.addresses.len(), |n| n == victim) });
    assert_eq!(
        command(&fleet.addresses[0], "online", &users).await,
        1,
        "{}: nobody is online",
        fleet.system.name
    );
    let pid = Pid::from_raw(fleet.system.pids[victim].cast_signed()).expect("a process has an id");
    let killed = Instant::now();
    kill_process(pid, Signal::KILL).expect("the server runs");
    command(&fleet.addresses[0], "offline", &users).await;
    killed.elapsed().as_secs_f64() * 1e3
}

/// Bytes that a process has read so far, from sockets and anything else.
fn bytes_read(pid: u32) -> u64 {
    let counters = std::fs::read_to_string(format!("/proc/{pid}/io")).expect("the process runs");
    counters
        .lines()
        .find_map(|line| line.strip_prefix("rchar: ")?.parse().ok())
        .expect("the kernel counts reads")
}
