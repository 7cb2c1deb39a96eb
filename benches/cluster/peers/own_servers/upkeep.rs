//! CPU time that keeps many connections registered.

use std::time::Duration;

use serde_json::json;
use switchboard_test_kit::cpu_seconds;
use tokio::time::sleep;

use crate::peers::commands::command;
use crate::peers::fleet::Fleet;
use crate::table::{Table, Target};

/// Pause after the registrations, for work that they leave behind.
const REST: Duration = Duration::from_secs(1);

pub(super) async fn run(fleets: &[Fleet], connections: usize, window: Duration, table: &mut Table) {
    let mut loads = Vec::new();
    for fleet in fleets {
        loads.push((fleet.system.name, measure(fleet, connections, window).await));
    }

    for (part, of) in ["servers", "cluster or Redis"].into_iter().enumerate() {
        let what = format!("CPU time to keep {connections} connections registered, {of}");
        let beside = loads.get(1).map(|(name, load)| (*name, load[part]));
        table.line(&what, "% of a core", Target::None, loads[0].1[part], beside);
    }
}

/// Registers connections without sockets. Returns the load of the servers and that of their
/// backend, in percent of a core.
async fn measure(fleet: &Fleet, connections: usize, window: Duration) -> [f64; 2] {
    let servers = fleet.addresses.len();
    let user = |server: usize, n: usize| format!("held-{server}-{n}");
    for (server, address) in fleet.addresses.iter().enumerate() {
        let users: Vec<_> = (0..connections / servers)
            .map(|n| user(server, n))
            .collect();
        command(address, "hold", &json!({ "users": users })).await;
    }
    sleep(REST).await;

    let (of_servers, of_backend) = fleet.system.pids.split_at(servers);
    let cpu =
        || [of_servers, of_backend].map(|pids| pids.iter().copied().map(cpu_seconds).sum::<f64>());
    let before = cpu();
    sleep(window).await;
    let after = cpu();

    for server in 0..servers {
        let lookup = json!({ "users": [user(server, 0)] });
        let online = command(&fleet.addresses[0], "online", &lookup).await;
        assert_eq!(online, 1, "server {server} has lost its users");
    }
    [0, 1].map(|part| (after[part] - before[part]) / window.as_secs_f64() * 100.0)
}
