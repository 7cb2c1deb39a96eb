//! Lookups of users at a gateway, beside Redis and etcd, at two sizes. `benches/README.md` has the
//! method.

mod systems;

use std::time::Duration;

use futures_util::future::join_all;
use switchboard_test_kit::GroupChange;
use tokio::net::TcpStream;
use tokio::time::Instant;

use crate::crowd::PATIENCE;
use crate::etcd::Etcd;
use crate::floors::connect;
use crate::processes::{Cluster, Process};
use crate::push::CALLERS;
use crate::redis;
use crate::registrations::{Caller, user};
use crate::scale::{limited, wait_for_users};
use crate::table::{Table, Target, Times, median, shown};
use crate::usage::Usage;
use systems::{Protocol, System};

/// Default of the larger size.
const CONNECTIONS: usize = 1_000_000;

const ROUNDS: usize = 5;
const ROUND: Duration = Duration::from_millis(600);

/// Callers, and the users in each of their requests.
#[derive(Debug, Clone, Copy)]
struct Load {
    callers: usize,
    batch: usize,
    are_online: bool,
    /// Number of users that are online.
    size: u64,
}

/// Result of one round.
struct Round {
    usage: Usage,
    times: Times,
}

/// Medians of the rounds of one system.
struct Figures {
    name: &'static str,
    cpu_us: f64,
    wake_ups: f64,
    rate: f64,
    median_ms: f64,
    p99_ms: f64,
}

pub(crate) async fn run(table: &mut Table) {
    let cluster = Cluster::start().await;
    let gateway = cluster.gateway(0, "3s").await;
    let mut caller = Caller::new(&cluster, 0).await;
    let redis = redis::start(&cluster.host(99), cluster.dir()).await;
    let etcd = Etcd::start(&cluster).await;

    let mut systems = Vec::from(own_systems(&cluster, &gateway));
    if let Some(pid) = redis.as_ref().and_then(|redis| redis.process.pid()) {
        systems.push(System {
            name: "Redis",
            protocol: Protocol::Redis,
            address: redis::address(&cluster.host(99)),
            pids: vec![pid],
        });
    }
    systems.extend(etcd.iter().flat_map(etcd_systems));

    let larger = limited(CONNECTIONS) as u64;
    for (before, size) in [(0, larger / 10), (larger / 10, larger)] {
        caller.register_exactly(size - before, 1000).await;
        wait_for_users(&cluster, &gateway, size).await;
        let serials = before + 1..size + 1;
        if redis.is_some() {
            systems::fill_redis(&redis::address(&cluster.host(99)), serials.clone()).await;
        }
        if let Some(etcd) = &etcd {
            systems::fill_etcd(&etcd.leader, serials).await;
        }

        measure(table, &cluster, &systems, size).await;
    }
}

/// Measures lookups at a follower and at the leader of three hosts, beside the Redis with this
/// address and process id.
pub(crate) async fn at_hosts(table: &mut Table, cluster: &Cluster, redis: &str, redis_pid: u32) {
    let size = limited(CONNECTIONS) as u64 / 10;
    let mut caller = Caller::new(cluster, 0).await;
    caller.register_exactly(size, 1000).await;
    systems::fill_redis(redis, 1..size + 1).await;

    let host = |name, position: usize| System {
        name,
        protocol: Protocol::Switchboard { is_cached: false },
        address: cluster.nodes[position].api.clone(),
        pids: cluster.nodes.iter().map(Process::pid).collect(),
    };
    let redis = System {
        name: "Redis",
        protocol: Protocol::Redis,
        address: redis.to_owned(),
        pids: vec![redis_pid],
    };
    let systems = [host("a follower", 0), host("the leader", 2), redis];

    for (who, callers, ratio_max) in [("64 callers", CALLERS, 2.5), ("one caller", 1, 6.0)] {
        let load = Load {
            callers,
            batch: 1,
            are_online: true,
            size,
        };
        let figures = in_turns(systems.iter().map(|system| (system, load))).await;
        for own in &figures[..2] {
            let what = format!("a lookup at {} by {who}: CPU time", own.name);
            let beside = Some(("Redis", figures[2].cpu_us));
            table.line(
                &what,
                "us",
                Target::RatioAtMost(ratio_max),
                own.cpu_us,
                beside,
            );
            table.line(
                "... wake-ups",
                "count",
                Target::None,
                own.wake_ups,
                Some(("Redis", figures[2].wake_ups)),
            );
        }
    }
}

/// The gateway with its default, and then with `consistency=cached`.
fn own_systems(cluster: &Cluster, gateway: &Process) -> [System; 2] {
    let processes = cluster.nodes.iter().chain([gateway]);
    [("linearizable", false), ("cached", true)].map(|(name, is_cached)| System {
        name,
        protocol: Protocol::Switchboard { is_cached },
        address: gateway.api.clone(),
        pids: processes.clone().map(Process::pid).collect(),
    })
}

fn etcd_systems(etcd: &Etcd) -> [System; 2] {
    [("etcd", false), ("etcd, serializable", true)].map(|(name, is_cached)| System {
        name,
        protocol: Protocol::Etcd { is_cached },
        address: etcd.leader.clone(),
        pids: etcd.pids(),
    })
}

async fn measure(table: &mut Table, cluster: &Cluster, systems: &[System], size: u64) {
    let many = Load {
        callers: CALLERS,
        batch: 1,
        are_online: true,
        size,
    };
    let lone = Load { callers: 1, ..many };
    let size = shown(size as f64);

    let watched = watched_node(cluster).await;
    lead_with(cluster, (watched + 1) % cluster.nodes.len()).await;
    for (what, load, ratio_max) in [
        ("a lookup by 64 callers", many, 3.5),
        ("a lookup by one caller", lone, 20.0),
        ("100 users by 64 callers", Load { batch: 100, ..many }, 3.5),
    ] {
        let figures = in_turns(systems.iter().map(|system| (system, load))).await;
        report(table, &format!("{what} among {size}"), &figures, ratio_max);
    }

    for (what, load) in [("64 callers", many), ("one caller", lone)] {
        let offline = Load {
            are_online: false,
            ..load
        };
        let figures = in_turns([(&systems[0], offline), (&systems[0], load)]).await;
        table.line(
            &format!("an offline user by {what}: CPU time"),
            "us",
            Target::RatioAtMost(1.15),
            figures[0].cpu_us,
            Some(("an online one", figures[1].cpu_us)),
        );
    }

    lead_with(cluster, watched).await;
    let figures = in_turns(systems.iter().take(3).map(|system| (system, lone))).await;
    report(
        table,
        "one caller, if the gateway watches the leader",
        &figures,
        20.0,
    );
}

/// Position of the node that has the watch of the only gateway.
async fn watched_node(cluster: &Cluster) -> usize {
    for (position, node) in cluster.nodes.iter().enumerate() {
        if node.metric(&cluster.http, "switchboard_watchers").await > 0.0 {
            return position;
        }
    }
    panic!("the gateway watches no node");
}

async fn lead_with(cluster: &Cluster, position: usize) {
    let transfer = GroupChange::TransferLeader(position as u64 + 1);
    let changed = cluster.api().change(transfer, PATIENCE).await;
    changed.unwrap_or_else(|why| panic!("{why}"));
}

async fn in_turns<'a>(all: impl IntoIterator<Item = (&'a System, Load)>) -> Vec<Figures> {
    let mut all = Vec::from_iter(all.into_iter().map(|of| (of, Vec::new())));
    for _ in 0..ROUNDS {
        for ((system, load), rounds) in &mut all {
            rounds.push(round(system, *load).await);
        }
    }

    all.into_iter()
        .map(|((system, _), rounds)| Figures::of(system.name, rounds))
        .collect()
}

async fn round(system: &System, load: Load) -> Round {
    let mut streams = join_all((0..load.callers).map(|_| connect(&system.address))).await;
    // No connection of the caller 1 exists.
    let caller = usize::from(!load.are_online);
    let random_user = |_| user(caller, fastrand::u64(1..=load.size));

    let began = Instant::now();
    let call = async |stream: &mut TcpStream| {
        let mut times = Times::default();
        while began.elapsed() < ROUND {
            let users = Vec::from_iter((0..load.batch).map(random_user));
            let asked = Instant::now();
            system.look_up(stream, &users, load.are_online).await;
            times.push(asked.elapsed());
        }
        times
    };

    let mut times = Times::default();
    let usage = Usage::of(&system.pids, async {
        for of_caller in join_all(streams.iter_mut().map(call)).await {
            times.extend(of_caller);
        }
        times.len()
    })
    .await;
    Round { usage, times }
}

impl Figures {
    fn of(name: &'static str, mut rounds: Vec<Round>) -> Self {
        let mut middle = |figure: fn(&mut Round) -> f64| {
            median(&Vec::from_iter(rounds.iter_mut().map(figure))).0
        };
        Self {
            name,
            cpu_us: middle(|round| round.usage.cpu_us),
            wake_ups: middle(|round| round.usage.wake_ups),
            rate: middle(|round| 1e6 / round.usage.wait_us),
            median_ms: middle(|round| round.times.percentile_ms(0.5)),
            p99_ms: middle(|round| round.times.percentile_ms(0.99)),
        }
    }
}

/// Prints the figures of all systems, and sets the CPU time of the first one beside the others.
fn report(table: &mut Table, what: &str, figures: &[Figures], ratio_max: f64) {
    for of in figures {
        println!(
            "  {}: {} us, {}/s, median {:.2} ms, p99 {:.2} ms",
            of.name,
            shown(of.cpu_us),
            shown(of.rate),
            of.median_ms,
            of.p99_ms
        );
    }

    for other in &figures[1..] {
        let target = match other.name {
            "Redis" => Target::RatioAtMost(ratio_max),
            _ => Target::None,
        };
        let beside = Some((other.name, other.cpu_us));
        table.line(
            &format!("{what}: CPU time"),
            "us",
            target,
            figures[0].cpu_us,
            beside,
        );
    }
}
