//! One WebSocket server on `ws` with three routers for its pushes: Switchboard's `Registry` on a
//! session stream, a registry in Redis, and Redis pub-sub to all servers. The method is in
//! `benches/README.md`.

pub(crate) mod axum_server;
mod idle_streams;
mod logins;
mod routers;
mod rust_registry;
mod upkeep;

use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;
use rustix::process::Signal;
use tokio::time::sleep;

use super::callers::Callers;
use super::commands::Load;
use super::fleet::Fleet;
use super::{Contender, Plan, fixed_cost, has_flag, in_turns, servers};
use crate::etcd::Etcd;
use crate::processes::Cluster;
use crate::push::RATE;
use crate::table::{Table, Target, median};
use routers::{NAIVE_REGISTRY, PUB_SUB, REGISTRY, SWITCHBOARD};

/// Numbers of servers. The target beside pub-sub and the lost servers apply to the larger one.
const FEW: usize = 2;
const MANY: usize = 10;

/// Servers with which logins and the upkeep of connections are measured.
const SOME: usize = 5;

/// Servers that are killed, at even distances within a period of the renewals in Redis. As many
/// others are frozen.
const VICTIMS: u32 = 3;

/// Lease of a server in etcd: the default of our registries.
const LEASE: Duration = Duration::from_secs(10);

/// Pushes of each server before the first measured one. Until then Node's compiler takes a large
/// part of the CPU time.
const WARM_UP_PUSHES: u64 = 20_000;

/// Sizes and times of a run.
struct Scale {
    plan: Plan,
    /// Lifetime of the entries in Redis.
    ttl: Duration,
    idle_streams: usize,
    /// Users who log in twice, and users who move.
    logins: usize,
    /// Connections that stay registered while CPU time is measured.
    connections: usize,
}

const FULL: Scale = Scale {
    plan: Plan {
        rounds: 15,
        turn: Duration::from_secs(1),
        has_extras: false,
    },
    ttl: Duration::from_secs(30),
    idle_streams: 500,
    logins: 200,
    connections: 100_000,
};

const QUICK: Scale = Scale {
    plan: Plan {
        rounds: 1,
        turn: Duration::from_millis(250),
        has_extras: false,
    },
    ttl: Duration::from_secs(3),
    idle_streams: 50,
    logins: 20,
    connections: 5_000,
};

pub(crate) async fn run(table: &mut Table) {
    let Some(folder) = servers::packages("benches/cluster/peers/ws-server", &["clients/node"])
    else {
        return;
    };
    let script = folder.join("server.js");
    let scale = if has_flag("--quick") { QUICK } else { FULL };

    for count in [FEW, MANY] {
        compare(scale.plan, &script, count, scale.ttl, table).await;
    }
    rust_registry::run(&scale, &script, table).await;
    idle_streams::run(scale.idle_streams, table).await;

    let cluster = Cluster::start().await;
    let names = [SWITCHBOARD, REGISTRY, NAIVE_REGISTRY];
    let mut fleets = routers::start(&cluster, &script, &names, SOME, scale.ttl).await;
    logins::run(&fleets, scale.logins, table).await;

    // Both registries in Redis renew their entries alike, twice in this window.
    fleets.truncate(2);
    upkeep::run(&fleets, scale.connections, scale.ttl * 2 / 3, table).await;
}

/// Runs this number of servers with each router. `ttl` is that of the entries in Redis.
async fn compare(plan: Plan, script: &Path, count: usize, ttl: Duration, table: &mut Table) {
    let cluster = Cluster::start().await;
    let names = [SWITCHBOARD, REGISTRY, PUB_SUB];
    let fleets = routers::start(&cluster, script, &names, count, ttl).await;
    warm_up(plan, &fleets).await;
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
    fixed_costs(plan, count, &fleets, table).await;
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
        lost_servers(&fleets, Signal::KILL, ttl, table).await;
        lost_servers(&fleets, Signal::STOP, ttl, table).await;
        lost_servers_in_etcd(&cluster, table).await;
    }
}

/// Saturates the fleets in turns, because a Node process is slow for seconds after a long pause.
async fn warm_up(plan: Plan, fleets: &[Fleet]) {
    let servers = fleets.first().map_or(0, |fleet| fleet.addresses.len());
    let enough = if plan.rounds == 1 {
        1
    } else {
        WARM_UP_PUSHES * servers as u64
    };

    let mut pushes = vec![0; fleets.len()];
    while pushes.iter().any(|pushes| *pushes < enough) {
        for (fleet, pushes) in fleets.iter().zip(&mut pushes) {
            *pushes += Load::saturating(&fleet.addresses).run(plan.turn).await;
            fleet.system.clients.settled().await;
        }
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
            (PUB_SUB, MANY) | (SWITCHBOARD, _) => Target::RatioAtMost(1.0),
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

/// Measures the fixed cost of each fleet and that of a further push, in turns.
async fn fixed_costs(plan: Plan, count: usize, fleets: &[Fleet], table: &mut Table) {
    let mut results: Vec<Vec<[f64; 5]>> = vec![Vec::new(); fleets.len()];
    for _ in 0..plan.rounds.min(fixed_cost::ROUNDS) {
        for (fleet, rounds) in fleets.iter().zip(&mut results) {
            rounds.push(fixed_cost::measure(fleet, RATE, plan.turn).await);
        }
    }

    for (n, (measure, unit)) in fixed_cost::MEASURES.into_iter().enumerate() {
        for (fleet, rounds) in fleets.iter().zip(&results) {
            let values: Vec<f64> = rounds.iter().map(|round| round[n]).collect();
            let what = format!("{measure}, {count} servers, {}", fleet.system.name);
            println!("  {what}, each round: {values:.1?}");
            table.line(&what, unit, Target::None, median(&values).0, None);
        }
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

/// Measures the time until the users of a killed or frozen server are offline. Pub-sub can't say
/// who is.
async fn lost_servers(fleets: &[Fleet], signal: Signal, ttl: Duration, table: &mut Table) {
    let (fate, last_victim, target) = if signal == Signal::KILL {
        ("killed", MANY - 1, Target::AtMost(500.0))
    } else {
        ("frozen", MANY - 1 - VICTIMS as usize, Target::None)
    };

    let measure = async |fleet: &Fleet| {
        let lose = async |victim: u32| {
            // The servers renew their entries three times in a `ttl`.
            sleep(ttl / 3 * victim / VICTIMS).await;
            routers::ms_until_offline(fleet, last_victim - victim as usize, signal).await
        };
        let times = join_all((0..VICTIMS).map(lose)).await;
        println!(
            "  servers {fate}, {}: users offline after {times:.0?} ms",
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

    let what = format!("server {fate}, until its users are offline");
    table.line(&what, "ms", target, medians[0].1, medians.get(1).copied());
}

/// Measures the same with a lease for each server in etcd, whose clients renew three times in it.
async fn lost_servers_in_etcd(beside: &Cluster, table: &mut Table) {
    let Some(etcd) = Etcd::start(beside).await else {
        return;
    };

    // Each server ends in the middle of its part of the period.
    let since_renewal = |victim: u32| LEASE / 3 * (2 * victim + 1) / (2 * VICTIMS);
    let lose = |victim| etcd.ms_until_expired(LEASE, since_renewal(victim));
    let times = join_all((0..VICTIMS).map(lose)).await;
    println!("  servers lost, etcd: users offline after {times:.0?} ms");

    let what = "server killed or frozen, until its users are offline, etcd";
    table.line(what, "ms", Target::None, median(&times).0, None);
}
