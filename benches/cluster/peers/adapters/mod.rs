//! One application of Socket.IO and one of Django Channels, each on Switchboard and on Redis. The
//! method is in `benches/README.md`.

mod frameworks;
mod loads;

use std::path::Path;
use std::time::Duration;

use super::fleet::{Backend, Fleet};
use super::{Plan, fixed_cost, has_flag, servers};
use crate::processes::Cluster;
use crate::table::{Table, Target, median, shown};
use frameworks::{FRAMEWORKS, Framework, Setup};
use loads::Rooms;

/// Numbers of servers. The targets for CPU time apply to the larger one.
const FEW: usize = 2;
const MANY: usize = 10;

/// Turns of the warm-up of emits. A Node process is slow for seconds after a long pause.
const WARM_UP_ROUNDS: usize = 5;

/// Rounds of each kind of join.
const JOIN_ROUNDS: usize = 3;

/// Rooms that a socket joins one after the other, as in a handler of its connection.
const IN_A_ROW: usize = 20;

/// Room for heartbeats in the bytes that an uninvolved server reads for each emit. One message has
/// more than 200 bytes.
const HEARTBEAT_BYTES: f64 = 10.0;

pub(crate) async fn run(table: &mut Table) {
    let (rounds, turn_ms) = if has_flag("--quick") {
        (1, 500)
    } else {
        (9, 1000)
    };
    let plan = Plan {
        rounds,
        turn: Duration::from_millis(turn_ms),
        has_extras: false,
    };
    let chosen =
        std::env::args().find_map(|argument| argument.strip_prefix("--servers=")?.parse().ok());
    let counts = chosen.map_or(vec![FEW, MANY], |count: usize| vec![count.clamp(FEW, MANY)]);
    let takes_all = !FRAMEWORKS.iter().any(|framework| has_flag(framework.flag));
    for framework in FRAMEWORKS
        .iter()
        .filter(|framework| takes_all || has_flag(framework.flag))
    {
        let Some(folder) = servers::packages(framework.folder, framework.libraries) else {
            continue;
        };
        for &count in &counts {
            let title = format!("{}, {count} servers", framework.name);
            let mut comparison = Comparison {
                framework,
                plan,
                count,
                title,
                entrants: Vec::new(),
                table,
            };
            comparison.start(&folder).await;
            if !has_flag("--joins") {
                comparison.emits().await;
                comparison.fixed_costs().await;
            }
            comparison.joins().await;
        }
    }
}

/// Fleet of one setup.
struct Entrant {
    setup: &'static Setup,
    fleet: Fleet,
    /// Each fleet on Switchboard needs a cluster of its own, or it would get the emits of another.
    _cluster: Cluster,
}

impl Entrant {
    /// `None` without Redis.
    async fn start(
        framework: &Framework,
        setup: &'static Setup,
        folder: &Path,
        count: usize,
    ) -> Option<Self> {
        let mut cluster = Cluster::start().await;
        let backend = if setup.is_on_redis {
            // Only the addresses and the folder of the cluster remain in use.
            cluster.nodes.clear();
            Backend::redis(&cluster, 19).await?
        } else {
            Backend::switchboard(&cluster).await
        };
        let hosts: Vec<_> = (20..20 + count).map(|n| cluster.host(n)).collect();
        let server = |[host, port, backend]: [&str; 3]| {
            let mut command = (framework.server)(folder);
            command
                .args([host, port, setup.argument, backend])
                .env("HOSTS", hosts.join(","));
            command
        };
        let fleet = Fleet::start(
            setup.name,
            backend,
            hosts.clone(),
            framework.dialect,
            server,
        )
        .await;
        loads::join_user_rooms(&fleet).await;
        Some(Self {
            setup,
            fleet,
            _cluster: cluster,
        })
    }
}

/// Figure of one setup.
type Figure = (&'static Setup, f64);

/// All setups of a framework with one number of servers. A setup that fails is left out of that
/// row.
struct Comparison<'a> {
    framework: &'static Framework,
    plan: Plan,
    count: usize,
    title: String,
    entrants: Vec<Entrant>,
    table: &'a mut Table,
}

impl Comparison<'_> {
    async fn start(&mut self, folder: &Path) {
        for setup in self.framework.setups {
            let start = Entrant::start(self.framework, setup, folder, self.count);
            let entrant = self
                .table
                .attempt(&format!("{}, start, {}", self.title, setup.name), start)
                .await;
            self.entrants.extend(entrant.flatten());
        }
    }

    async fn emits(&mut self) {
        let (Plan { rounds, turn, .. }, rate, count) = (self.plan, self.framework.rate, self.count);
        let warm_up = if rounds == 1 {
            0
        } else {
            self.framework.warm_up_emits * count as u64
        };
        let (emits, pace) = (warm_up / WARM_UP_ROUNDS as u64, self.framework.warm_up_pace);
        let part = async |fleet: &Fleet| loads::warm_up(fleet, (emits, pace), rate, turn).await;
        self.in_turns(
            "a turn of the warm-up of emits",
            rounds.min(WARM_UP_ROUNDS),
            part,
        )
        .await;
        let cpu_target = |peer: &Setup| {
            if count == MANY {
                peer.cpu_target
            } else {
                Target::None
            }
        };

        let [cpu, per_s] = self
            .in_turns("saturated", rounds, async |fleet| {
                loads::saturated(fleet, turn).await
            })
            .await;
        self.lines("CPU time of an emit, saturated", "us", &cpu, cpu_target);
        self.lines("emits, saturated", "1/s", &per_s, |_| Target::None);

        let pace = format!("{rate} emits/s");
        let [cpu, mut p50, mut p99] = self
            .in_turns(&pace, rounds, async |fleet| {
                loads::paced(fleet, rate, turn).await
            })
            .await;
        self.lines(
            &format!("CPU time of an emit, {pace}"),
            "us",
            &cpu,
            cpu_target,
        );
        self.drop_floor();
        for times in [&mut p50, &mut p99] {
            times.retain(|(setup, _)| !setup.is_floor);
        }
        for (percentile, times) in [("p50", p50), ("p99", p99)] {
            self.lines(
                &format!("latency to another server, {pace}, {percentile}"),
                "us",
                &times,
                |_| Target::None,
            );
        }

        let what = "read by an uninvolved server for each emit";
        let [bytes] = self
            .in_turns(what, 1, async |fleet| {
                [loads::uninvolved_bytes(fleet, rate, turn).await]
            })
            .await;
        self.lines(what, "bytes", &bytes, |_| Target::AtMost(HEARTBEAT_BYTES));
    }

    async fn fixed_costs(&mut self) {
        let rounds = self.plan.rounds.min(fixed_cost::ROUNDS);
        let rate = self.framework.rate;
        let turn = self.plan.turn;

        let measure = async |fleet: &Fleet| fixed_cost::measure(fleet, rate, turn).await;
        let results = self.in_turns("fixed cost", rounds, measure).await;
        for ((what, unit), figures) in fixed_cost::MEASURES.into_iter().zip(results) {
            self.lines(what, unit, &figures, |_| Target::None);
        }
    }

    /// The floor has no rooms, and only its CPU time is compared.
    fn drop_floor(&mut self) {
        self.entrants.retain(|entrant| !entrant.setup.is_floor);
    }

    async fn joins(&mut self) {
        self.drop_floor();

        let rounds = self.plan.rounds.min(JOIN_ROUNDS);
        let warm_up = if rounds == 1 {
            0
        } else {
            self.framework.warm_up_joins * self.count as u64
        };
        self.in_turns("warm-up of joins", 1, async |fleet| {
            [loads::warm_up_joins(fleet, warm_up).await]
        })
        .await;
        for (what, rooms) in [
            ("a join of a shared room", Rooms::Shared),
            ("a join of the socket's own room", Rooms::Own),
        ] {
            let [cpu, time] = self
                .in_turns(what, rounds, async |fleet| loads::joins(fleet, rooms).await)
                .await;
            self.lines(&format!("CPU time of {what}"), "us", &cpu, |_| Target::None);
            self.lines(&format!("mean wait for {what}"), "us", &time, |_| {
                Target::None
            });
        }

        let what = format!("{IN_A_ROW} joins of one socket in a row");
        let measure = async |fleet: &Fleet| [loads::joins_in_a_row(fleet, IN_A_ROW).await];
        let [time] = self.in_turns(&what, self.plan.rounds, measure).await;
        self.lines(&what, "ms", &time, |peer| peer.row_target);
    }

    /// Measures the fleets in turns. Returns the medians of each of the `N` values of a turn, for
    /// the fleets that failed in no round.
    async fn in_turns<const N: usize>(
        &mut self,
        what: &str,
        rounds: usize,
        measure: impl AsyncFn(&Fleet) -> [f64; N],
    ) -> [Vec<Figure>; N] {
        let label = |entrant: &Entrant| format!("{}, {what}, {}", self.title, entrant.setup.name);
        let mut results: Vec<(&Entrant, Vec<[f64; N]>)> =
            self.entrants.iter().map(|one| (one, Vec::new())).collect();
        for round in 0..rounds {
            for (entrant, turns) in &mut results {
                turns.extend(
                    self.table
                        .attempt(&label(entrant), measure(&entrant.fleet))
                        .await,
                );
            }
            results.retain(|(_, turns)| turns.len() > round);
        }
        let mut figures = [const { Vec::new() }; N];
        for (entrant, turns) in results {
            let mut texts = Vec::new();
            for (n, figures) in figures.iter_mut().enumerate() {
                let (middle, low, high) =
                    median(&turns.iter().map(|turn| turn[n]).collect::<Vec<_>>());
                texts.push(format!(
                    "{} ({} to {})",
                    shown(middle),
                    shown(low),
                    shown(high)
                ));
                figures.push((entrant.setup, middle));
            }
            println!("  {}: {}", label(entrant), texts.join("; "));
        }
        figures
    }

    /// Adds the figure of the first setup beside each other one.
    fn lines(
        &mut self,
        what: &str,
        unit: &str,
        figures: &[Figure],
        target: impl Fn(&Setup) -> Target,
    ) {
        let (what, first) = (format!("{}, {what}", self.title), &self.framework.setups[0]);
        let (own, peers): (Vec<Figure>, Vec<Figure>) = figures
            .iter()
            .partition(|(setup, _)| setup.name == first.name);
        let own = own.first().map_or(f64::NAN, |(_, value)| *value);
        if peers.is_empty() {
            self.table.line(&what, unit, target(first), own, None);
        }
        for (setup, value) in peers {
            self.table
                .line(&what, unit, target(setup), own, Some((setup.name, value)));
        }
    }
}
