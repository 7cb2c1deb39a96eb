//! One WebSocket server on `ws` with three routers for its pushes: Switchboard's `Registry` on a
//! session stream, a registry in Redis, and Redis pub-sub to all servers. The method is in
//! `benches/README.md`.

mod idle_streams;
mod routers;

use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::sleep;

use super::callers::Callers;
use super::commands::Load;
use super::fleet::Fleet;
use super::{Contender, Plan, has_flag, in_turns, servers};
use crate::processes::Cluster;
use crate::push::RATE;
use crate::table::{Table, Target, median};
use routers::{PUB_SUB, REGISTRY};

/// Numbers of servers. The target beside pub-sub and the killed servers apply to the larger one.
const FEW: usize = 2;
const MANY: usize = 10;

/// Servers that are killed, at even distances within a period of the renewals in Redis.
const VICTIMS: u32 = 3;

/// Pushes of each server before the first measured one. Until then Node's compiler takes a large
/// part of the CPU time.
const WARM_UP_PUSHES: u64 = 20_000;

pub(crate) async fn run(table: &mut Table) {
    let Some(folder) = servers::packages("benches/cluster/peers/ws-server", &["clients/node"])
    else {
        return;
    };
    let is_quick = has_flag("--quick");
    let (rounds, turn_ms, ttl_s, streams) = if is_quick {
        (1, 250, 3, 50)
    } else {
        (15, 1000, 30, 500)
    };
    let plan = Plan {
        rounds,
        turn: Duration::from_millis(turn_ms),
        has_extras: false,
    };
    for count in [FEW, MANY] {
        compare(
            plan,
            &folder.join("server.js"),
            count,
            Duration::from_secs(ttl_s),
            table,
        )
        .await;
    }
    idle_streams::run(streams, table).await;
}

/// Runs this number of servers with each router. `ttl` is that of the entries in Redis.
async fn compare(plan: Plan, script: &Path, count: usize, ttl: Duration, table: &mut Table) {
    let cluster = Cluster::start().await;
    let fleets = routers::start(&cluster, script, count, ttl).await;
    let warm_up = if plan.rounds == 1 {
        1
    } else {
        WARM_UP_PUSHES * count as u64
    };
    // In turns, because a Node process is slow for seconds after a long pause.
    let mut pushes = vec![0; fleets.len()];
    while pushes.iter().any(|pushes| *pushes < warm_up) {
        for (fleet, pushes) in fleets.iter().zip(&mut pushes) {
            *pushes += Load::saturating(&fleet.addresses).run(plan.turn).await;
            fleet.system.clients.settled().await;
        }
    }
    cpu(
        plan,
        &format!("{count} servers, saturated"),
        &fleets,
        Load::saturating,
        table,
    )
    .await;
    for fleet in &fleets {
        fleet.system.clients.take_latencies();
    }
    let paced = format!("{count} servers, {RATE} pushes/s");
    cpu(
        plan,
        &paced,
        &fleets,
        |addresses| Load::paced(addresses, RATE),
        table,
    )
    .await;
    latency(&paced, &fleets, table);
    for fleet in &fleets {
        let what = format!(
            "read by an uninvolved server for each push, {count} servers, {}",
            fleet.system.name
        );
        table.line(
            &what,
            "bytes",
            Target::None,
            routers::uninvolved_bytes(fleet, plan.turn).await,
            None,
        );
    }
    if count == MANY {
        killed_servers(&fleets, ttl, table).await;
    }
}

async fn cpu(
    plan: Plan,
    what: &str,
    fleets: &[Fleet],
    load: fn(&[String]) -> Load,
    table: &mut Table,
) {
    let contender = |fleet: &Fleet| Contender {
        system: Rc::clone(&fleet.system),
        callers: Callers::OwnServers(load(&fleet.addresses)),
    };
    let costs = in_turns(plan, what, fleets.iter().map(contender).collect()).await;
    for (fleet, cost) in fleets.iter().zip(&costs).skip(1) {
        let target = match (cost.name, fleet.addresses.len()) {
            (REGISTRY, _) => Target::RatioAtMost(1.5),
            (PUB_SUB, MANY) => Target::RatioAtMost(1.0),
            _ => Target::None,
        };
        let beside = Some((cost.name, cost.cpu_us));
        table.line(
            &format!("CPU time of a push, {what}"),
            "us",
            target,
            costs[0].cpu_us,
            beside,
        );
    }
}

/// Adds the latencies that the clients have noted.
fn latency(what: &str, fleets: &[Fleet], table: &mut Table) {
    let mut times: Vec<_> = fleets
        .iter()
        .map(|fleet| fleet.system.clients.take_latencies())
        .collect();
    for (percentile, share) in [("p50", 0.5), ("p99", 0.99)] {
        let us: Vec<_> = times
            .iter_mut()
            .map(|times| times.percentile_ms(share) * 1e3)
            .collect();
        let what = format!("latency of a push to another server, {what}, {percentile}");
        for (fleet, other) in fleets.iter().zip(&us).skip(1) {
            table.line(
                &what,
                "us",
                Target::None,
                us[0],
                Some((fleet.system.name, *other)),
            );
        }
    }
}

/// Measures the time until the users of a killed server are offline. Pub-sub can't say who is.
async fn killed_servers(fleets: &[Fleet], ttl: Duration, table: &mut Table) {
    let measure = async |fleet: &Fleet| {
        let kill = async |victim: u32| {
            // The servers renew their entries three times in a `ttl`.
            sleep(ttl / 3 * victim / VICTIMS).await;
            routers::ms_until_offline(fleet, MANY - 1 - victim as usize).await
        };
        let times = join_all((0..VICTIMS).map(kill)).await;
        println!(
            "  servers killed, {}: users offline after {times:.0?} ms",
            fleet.system.name
        );
        (fleet.system.name, median(&times).0)
    };
    let medians = join_all(
        fleets
            .iter()
            .filter(|fleet| fleet.system.name != PUB_SUB)
            .map(measure),
    )
    .await;
    let what = "server killed, until its users are offline";
    table.line(
        what,
        "ms",
        Target::AtMost(500.0),
        medians[0].1,
        medians.get(1).copied(),
    );
}
