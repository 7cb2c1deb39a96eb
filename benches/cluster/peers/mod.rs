//! Server CPU time of a push of 100 bytes to one of 1,000 clients, beside other servers and two
//! floors. All servers run at once and take turns; the clients count what they receive.

pub(crate) mod adapters;
pub(crate) mod bare;
mod callers;
pub(crate) mod calls;
mod clients;
mod commands;
pub(crate) mod fanout;
mod fixed_cost;
mod fleet;
pub(crate) mod instructions;
pub(crate) mod libraries;
mod meter;
pub(crate) mod own_servers;
mod profile;
pub(crate) mod servers;

use std::any::Any;
use std::rc::Rc;
use std::time::Duration;

use switchboard_test_kit::{cpu_seconds, installed_as, kernel_seconds};
use tokio::time::{Instant, sleep};

use super::floors;
use super::plot::{self, Bar};
use super::processes::Cluster;
use super::push::{CALLERS, RATE, Receivers};
use super::table::{Table, Target, median};
use bare::Answer;
use callers::{BATCH, Callers, Exchange, NodeLibrary, Protocol};
use clients::{Clients, Dialect};
use meter::Meter;
use servers::RedisAdapter;

const CLIENTS: usize = 1000;

/// Length of the idle measurement, in turns. In a full run it includes a ping to each client.
const IDLE_TURNS: u32 = 15;

pub(crate) fn has_flag(flag: &str) -> bool {
    std::env::args().any(|argument| argument == flag)
}

/// Extent of a run.
#[derive(Debug, Clone, Copy)]
struct Plan {
    rounds: usize,
    /// Time of each contender in a round, in whole seconds as `wrk` needs it.
    turn: Duration,
    /// Whether Socket.IO and encrypted streams take part, which have no target.
    has_extras: bool,
}

impl Plan {
    fn of_flags() -> Self {
        let (rounds, seconds, has_extras) = match (has_flag("--quick"), has_flag("--targets")) {
            (true, _) => (1, 1, false),
            (false, true) => (5, 1, false),
            (false, false) => (5, 2, true),
        };
        Self {
            rounds,
            turn: Duration::from_secs(seconds),
            has_extras,
        }
    }
}

/// Servers of one system, with their clients.
struct System {
    name: &'static str,
    pids: Vec<u32>,
    /// Address for callers.
    entrance: String,
    /// Id of the process with the clients.
    exit_pid: u32,
    protocol: Protocol,
    clients: Clients,
    /// Processes that end with the system.
    _processes: Box<dyn Any>,
}

impl System {
    /// Switchboard with its clients at the last gateway, and its callers at the first. The CPU time
    /// is that of the gateways and of the nodes, which confirm their views.
    async fn switchboard(name: &'static str, cluster: &Cluster, gateway_count: usize) -> Self {
        let mut gateways = Vec::new();
        for n in 1..=gateway_count {
            gateways.push(cluster.gateway(n, "3s").await);
        }
        Self {
            name,
            pids: gateways
                .iter()
                .chain(&cluster.nodes)
                .map(|process| process.pid())
                .collect(),
            entrance: gateways[0].api.clone(),
            exit_pid: gateways[gateway_count - 1].pid(),
            protocol: Protocol::Http,
            clients: Clients::connect(&gateways[gateway_count - 1].clients, Dialect::Switchboard)
                .await,
            _processes: Box::new(gateways),
        }
    }
}

/// System under one kind of load.
struct Contender {
    system: Rc<System>,
    callers: Callers,
}

/// Result of a turn, or the medians of all turns.
#[derive(Debug, Clone, Copy)]
struct Cost {
    name: &'static str,
    /// CPU time for each message that a client has received.
    cpu_us: f64,
    /// Part of `cpu_us` in the kernel.
    kernel_us: f64,
    messages_per_read: f64,
    messages_per_s: f64,
}

impl Contender {
    async fn take_turn(&mut self, time: Duration) -> Cost {
        let System {
            name,
            pids,
            clients,
            ..
        } = &*self.system;
        let cpu =
            || [cpu_seconds, kernel_seconds].map(|of| pids.iter().copied().map(of).sum::<f64>());
        let (before, received, reads, began) =
            (cpu(), clients.received(), clients.reads(), Instant::now());
        let answered = self.callers.run(time, clients).await;
        let took = began.elapsed();
        let received = clients.settled().await - received;
        assert!(
            received >= answered && answered > 0,
            "{name}: {received} of {answered} messages arrived"
        );
        let (after, received) = (cpu(), received as f64);
        let [cpu_us, kernel_us] = [0, 1].map(|part| (after[part] - before[part]) * 1e6 / received);
        let messages_per_read = received / (clients.reads() - reads) as f64;
        Cost {
            name,
            cpu_us,
            kernel_us,
            messages_per_read,
            messages_per_s: received / took.as_secs_f64(),
        }
    }
}

/// Contenders for those systems that are installed.
fn contenders(
    systems: &[Option<Rc<System>>],
    callers: impl Fn(&System) -> Callers,
) -> Vec<Contender> {
    systems
        .iter()
        .flatten()
        .map(|system| Contender {
            callers: callers(system),
            system: Rc::clone(system),
        })
        .collect()
}

/// Measures the contenders in turns, and returns the medians of each.
async fn in_turns(plan: Plan, what: &str, mut contenders: Vec<Contender>) -> Vec<Cost> {
    let mut turns = vec![Vec::new(); contenders.len()];
    sleep(plan.turn / 4).await;
    for _ in 0..plan.rounds {
        for (contender, turns) in contenders.iter_mut().zip(&mut turns) {
            turns.push(contender.take_turn(plan.turn).await);
        }
    }
    let medians = |(contender, turns): (&Contender, &Vec<Cost>)| {
        let of = |field: fn(&Cost) -> f64| median(&turns.iter().map(field).collect::<Vec<_>>());
        let (name, (cpu_us, low, high)) = (contender.system.name, of(|cost| cost.cpu_us));
        let kernel_us = of(|cost| cost.kernel_us).0;
        let (messages_per_read, messages_per_s) = (
            of(|cost| cost.messages_per_read).0,
            of(|cost| cost.messages_per_s).0,
        );
        println!(
            "  {what}, {name}{}: {cpu_us:.1} us ({low:.1} to {high:.1}), {kernel_us:.1} in the kernel; \
             {messages_per_s:.0}/s, {messages_per_read:.2} messages in a read",
            contender.callers.remark()
        );
        Cost {
            name,
            cpu_us,
            kernel_us,
            messages_per_read,
            messages_per_s,
        }
    };
    contenders.iter().zip(&turns).map(medians).collect()
}

/// Table and chart of a run.
struct Report<'a> {
    table: &'a mut Table,
    bars: Vec<Bar>,
}

impl Report<'_> {
    /// Adds the first cost beside each other one. The target applies beside the rival.
    fn cpu(&mut self, what: &str, costs: &[Cost], rival: &str, target: Target) {
        for other in &costs[1..] {
            let target = if other.name == rival {
                target
            } else {
                Target::None
            };
            let beside = Some((other.name, other.cpu_us));
            self.table.line(
                &format!("CPU time of a push, {what}"),
                "us",
                target,
                costs[0].cpu_us,
                beside,
            );
        }
        self.bars.extend(costs.iter().map(|cost| Bar {
            label: format!("{what}: {}", cost.name),
            value: cost.cpu_us,
            is_own: cost.name.starts_with("Switchboard"),
        }));
    }

    /// Adds the messages that share a read of a client. A read has at least one write of a server.
    fn reads(&mut self, what: &str, costs: &[Cost]) {
        let (what, own) = (
            format!("read of a client, {what}"),
            costs[0].messages_per_read,
        );
        for other in &costs[1..] {
            self.table.line(
                &what,
                "messages",
                Target::None,
                own,
                Some((other.name, other.messages_per_read)),
            );
        }
    }
}

pub(crate) async fn run(table: &mut Table) {
    if installed_as(&["wrk"]).is_none() {
        return;
    }
    let (plan, mut report) = (
        Plan::of_flags(),
        Report {
            table,
            bars: Vec::new(),
        },
    );
    one_server(plan, &mut report).await;
    across(plan, &mut report).await;
    batches(plan, &mut report).await;
    latency(plan, report.table).await;
    plot::draw(
        "pushes",
        "Server CPU time of a push in microseconds",
        &report.bars,
    );
}

/// Measures single pushes at the host that has the clients, beside Nchan.
pub(crate) async fn at_hosts(table: &mut Table, cluster: &Cluster) {
    let Some(nchan) = servers::nchan(cluster).await else {
        return;
    };
    let host = &cluster.nodes[0];
    let own = System {
        name: "Switchboard",
        pids: cluster.nodes.iter().map(|process| process.pid()).collect(),
        entrance: host.api.clone(),
        exit_pid: host.pid(),
        protocol: Protocol::Http,
        clients: Clients::connect(&host.clients, Dialect::Switchboard).await,
        _processes: Box::new(()),
    };
    let systems = [own, nchan].map(|system| Some(Rc::new(system)));

    for (who, count, ratio_max) in [("64 callers", CALLERS, 1.3), ("one caller", 1, 1.5)] {
        let all = contenders(&systems, |system| {
            Callers::counted(system, Exchange::Push, count)
        });
        let costs = in_turns(Plan::of_flags(), who, all).await;

        let what = format!("a single push by {who}: CPU time");
        let beside = Some((costs[1].name, costs[1].cpu_us));
        table.line(
            &what,
            "us",
            Target::RatioAtMost(ratio_max),
            costs[0].cpu_us,
            beside,
        );
    }
}

async fn one_server(plan: Plan, report: &mut Report<'_>) {
    let (what, cluster) = ("one server", Cluster::start().await);
    let systems = [
        Some(System::switchboard("Switchboard", &cluster, 1).await),
        servers::nchan(&cluster).await,
        Some(servers::bare(&cluster, Answer::BeforeWrite).await),
        Some(servers::bare(&cluster, Answer::AfterWrite).await),
    ];
    let systems = systems.map(|system| system.map(Rc::new));
    let costs = in_turns(
        plan,
        what,
        contenders(&systems, |system| {
            Callers::saturating(cluster.dir(), system, 1)
        }),
    )
    .await;
    report.cpu(what, &costs, servers::NCHAN, Target::RatioAtMost(1.2));
    without_wrk(plan, what, &systems[..2], report.table).await;
}

/// Repeats the single pushes with callers in this process. A driver shares the cores with the
/// servers, so its speed changes how many requests a server finds at each wake-up.
async fn without_wrk(plan: Plan, route: &str, systems: &[Option<Rc<System>>], table: &mut Table) {
    let route = format!("{route}, without wrk");
    let all = contenders(systems, |system| Callers::single(system, Exchange::Push));
    let costs = in_turns(plan, &route, all).await;

    let what = format!("CPU time of a push, {route}");
    let beside = costs.get(1).map(|peer| (peer.name, peer.cpu_us));
    table.line(&what, "us", Target::None, costs[0].cpu_us, beside);
}

async fn across(plan: Plan, report: &mut Report<'_>) {
    let cluster = Cluster::start().await;
    let secured = if plan.has_extras {
        Some(super::tls::start_encrypted().await)
    } else {
        None
    };
    let own = Rc::new(System::switchboard("Switchboard", &cluster, 2).await);
    let mut systems = vec![
        Some(Rc::clone(&own)),
        servers::nchan_with_redis(&cluster).await.map(Rc::new),
        Some(Rc::new(
            servers::bare_pair(&cluster, Answer::BeforeWrite).await,
        )),
        Some(Rc::new(
            servers::bare_pair(&cluster, Answer::AfterWrite).await,
        )),
    ];
    if let Some(secured) = &secured {
        systems.push(
            servers::socket_io(&cluster, RedisAdapter::Sharded)
                .await
                .map(Rc::new),
        );
        systems.push(Some(Rc::new(
            System::switchboard("Switchboard, encrypted streams", secured, 2).await,
        )));
    }
    idle_cost(plan, &systems, report.table).await;
    let mut all = contenders(&systems, |system| {
        Callers::saturating(cluster.dir(), system, 1)
    });
    let single_count = all.len();
    all.extend(NodeLibrary::start(&own.entrance).map(|library| Contender {
        callers: Callers::NodeLibrary(Box::new(library)),
        system: own,
    }));
    let costs = in_turns(plan, "across", all).await;
    let (singles, library) = costs.split_at(single_count);
    report.cpu(
        "across",
        singles,
        servers::NCHAN_WITH_REDIS,
        Target::RatioAtMost(1.0),
    );
    without_wrk(plan, "across", &systems[..2], report.table).await;
    if let [own] = *library {
        let rival = singles
            .iter()
            .copied()
            .find(|cost| cost.name == servers::NCHAN_WITH_REDIS);
        let costs: Vec<_> = [own].into_iter().chain(rival).collect();
        report.cpu(
            "across, Node library",
            &costs,
            servers::NCHAN_WITH_REDIS,
            Target::RatioAtMost(0.6),
        );
        // Nchan has no library, and its bar is among those of single requests.
        report.bars.retain(|bar| {
            bar.label != format!("across, Node library: {}", servers::NCHAN_WITH_REDIS)
        });
    }
}

/// Measures the CPU time of all systems at once, while their clients get no messages.
async fn idle_cost(plan: Plan, systems: &[Option<Rc<System>>], table: &mut Table) {
    // The work for the latest connects ends first.
    sleep(plan.turn).await;

    let mut meters = Vec::new();
    for system in systems.iter().flatten() {
        meters.push((system.name, Meter::start(&system.pids)));
    }
    let began = Instant::now();
    sleep(plan.turn * IDLE_TURNS).await;

    for (name, meter) in meters {
        let percent = fixed_cost::percent_of_core(meter.us(), began.elapsed());
        let what = format!("idle with {CLIENTS} clients, {name}");
        table.line(&what, "% of a core", Target::None, percent, None);
    }
}

async fn batches(plan: Plan, report: &mut Report<'_>) {
    let cluster = Cluster::start().await;
    let systems = [
        Some(System::switchboard("Switchboard", &cluster, 2).await),
        servers::nats(&cluster).await,
        Some(servers::bare_pair(&cluster, Answer::BeforeWrite).await),
        Some(servers::bare_pair(&cluster, Answer::AfterWrite).await),
    ];
    let systems = systems.map(|system| system.map(Rc::new));
    let paced = contenders(&systems, Callers::paced);
    let saturated = contenders(&systems, |system| {
        Callers::saturating(cluster.dir(), system, BATCH)
    });
    // Under saturation, the servers differ in the messages of a write, and so in their work.
    for (what, all, target) in [
        ("100 a request, paced", paced, Target::RatioAtMost(1.2)),
        ("100 a request, saturated", saturated, Target::None),
    ] {
        let costs = in_turns(plan, what, all).await;
        report.cpu(what, &costs, servers::NATS, target);
        report.reads(what, &costs);
    }
}

/// Measures the time from a request to the frame at a client of another gateway, in turns with the
/// round trips of a packet.
async fn latency(plan: Plan, table: &mut Table) {
    let cluster = Cluster::start().await;
    let (entrance, exit) = (
        cluster.gateway(1, "3s").await,
        cluster.gateway(2, "3s").await,
    );
    let (receivers, echo) = (
        Receivers::gather(&entrance, &exit).await,
        format!("{}:9000", cluster.host(99)),
    );
    let (_programs, [bare_api, bare_exit]) =
        servers::start_bare_pair(&cluster, Answer::AfterWrite, [85, 86]);
    let of_bare = Receivers::at((&bare_api, &bare_exit), "&welcome", None).await;
    let (mut pushes, mut bare, mut packets) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..plan.rounds {
        pushes.push(
            receivers
                .times(&entrance.api, RATE, plan.turn)
                .await
                .percentile_ms(0.5),
        );
        bare.push(
            of_bare
                .times(&bare_api, RATE, plan.turn)
                .await
                .percentile_ms(0.5),
        );
        packets.push(
            floors::ping_pong(&echo, CALLERS, Some(RATE), plan.turn)
                .await
                .percentile_ms(0.5),
        );
    }
    println!(
        "  latency p50 of each round: pushes {pushes:.3?} ms, bare {bare:.3?} ms, packets {packets:.3?} ms"
    );
    for (name, times, target) in [
        (
            "TCP there and back, same pace",
            packets,
            Target::RatioAtMost(2.5),
        ),
        ("two bare servers", bare, Target::None),
    ] {
        let beside = Some((name, median(&times).0 * 1e3));
        table.line(
            "latency of a push across, p50",
            "us",
            target,
            median(&pushes).0 * 1e3,
            beside,
        );
    }
}
