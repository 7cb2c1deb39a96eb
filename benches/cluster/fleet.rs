//! Cost of many gateways: idle, and for each registration.

use std::time::Duration;

use switchboard_test_kit::exact_cpu_seconds;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use super::plot::{self, Bar};
use super::processes::{Cluster, Process};
use super::registrations::Caller;
use super::table::{Table, Target, median};

const SIZES: [usize; 3] = [5, 50, 100];
const MODES: [&str; 2] = ["lru:10000", "full"];

/// Idle phases and phases with registrations, which take turns, and their length.
const ROUNDS: usize = 3;
const PHASE: Duration = Duration::from_secs(2);

/// Interval between registrations, each of which is a log entry.
const PACE: Duration = Duration::from_millis(5);

/// Usage in a second, or for one registration.
#[derive(Debug, Clone, Copy)]
struct Usage {
    /// Bytes on the loopback interface, with headers.
    bytes: f64,
    /// CPU time in seconds.
    nodes: f64,
    gateways: f64,
}

impl Usage {
    fn total(cluster: &Cluster, gateways: &[Process]) -> Self {
        let bytes = std::fs::read_to_string("/sys/class/net/lo/statistics/tx_bytes")
            .expect("there is a loopback");
        let bytes = bytes.trim().parse().expect("it is a number");
        let cpu = |processes: &[Process]| {
            processes
                .iter()
                .map(|process| exact_cpu_seconds(process.pid()))
                .sum()
        };
        Self {
            bytes,
            nodes: cpu(&cluster.nodes),
            gateways: cpu(gateways),
        }
    }

    /// Difference to `base`, divided by `count`.
    fn above(self, base: Self, count: f64) -> Self {
        let each = |more: f64, less: f64| (more - less) / count;
        Self {
            bytes: each(self.bytes, base.bytes),
            nodes: each(self.nodes, base.nodes),
            gateways: each(self.gateways, base.gateways),
        }
    }
}

/// Measures the usage in a second, and the registrations in a second.
async fn phase(
    cluster: &Cluster,
    gateways: &[Process],
    mut caller: Option<&mut Caller>,
) -> (Usage, f64) {
    let (before, began, mut count) = (Usage::total(cluster, gateways), Instant::now(), 0.0);
    let mut pace = interval(PACE);
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while let Some(caller) = caller.as_mut().filter(|_| began.elapsed() < PHASE) {
        pace.tick().await;
        caller.register_exactly(1, 1).await;
        count += 1.0;
    }
    sleep(PHASE.saturating_sub(began.elapsed())).await;
    let seconds = began.elapsed().as_secs_f64();
    (
        Usage::total(cluster, gateways).above(before, seconds),
        count / seconds,
    )
}

/// Medians of the idle nodes' share of a core in percent, and of the bytes and the microseconds of
/// CPU time for a registration.
async fn measure(cluster: &Cluster, gateways: &[Process], caller: &mut Caller) -> [f64; 3] {
    let mut rounds = Vec::new();
    for _ in 0..ROUNDS {
        let (idle, _) = phase(cluster, gateways, None).await;
        let (busy, rate) = phase(cluster, gateways, Some(caller)).await;
        let each = busy.above(idle, rate);
        rounds.push([
            idle.nodes * 100.0,
            each.bytes,
            (each.nodes + each.gateways) * 1e6,
        ]);
    }
    [0, 1, 2].map(|figure| median(&rounds.iter().map(|round| round[figure]).collect::<Vec<_>>()).0)
}

pub(crate) async fn run(table: &mut Table) {
    let (cluster, mut bars) = (Cluster::start().await, Vec::new());
    let mut caller = Caller::new(&cluster, 0).await;
    let [idle, _, cpu] = measure(&cluster, &[], &mut caller).await;
    table.line(
        "no gateway: idle nodes",
        "% of a core",
        Target::None,
        idle,
        None,
    );
    table.line(
        "... CPU time of a lone registration",
        "us",
        Target::None,
        cpu,
        None,
    );
    for (kind, mode) in MODES.into_iter().enumerate() {
        let (mut gateways, mut of_five) = (Vec::new(), None);
        for size in SIZES {
            while gateways.len() < size {
                gateways.push(
                    cluster
                        .gateway_with(kind * 100 + gateways.len(), "3s", &["--replica", mode])
                        .await,
                );
            }
            sleep(PHASE / 2).await;
            let [idle, bytes, cpu] = measure(&cluster, &gateways, &mut caller).await;
            let (five_bytes, five_cpu) = *of_five.get_or_insert((bytes, cpu));
            let target = if kind == 0 && size == 50 {
                Target::RatioAtMost(1.5)
            } else {
                Target::None
            };
            table.line(
                &format!("{size} gateways, {mode}: idle nodes"),
                "% of a core",
                Target::None,
                idle,
                None,
            );
            table.line(
                "... a registration on the network",
                "B",
                target,
                bytes,
                Some(("5 gateways", five_bytes)),
            );
            table.line(
                "... its CPU time in all processes",
                "us",
                target,
                cpu,
                Some(("5 gateways", five_cpu)),
            );
            bars.push(Bar {
                label: format!("{size} gateways, --replica {mode}"),
                value: bytes,
                is_own: kind == 0,
            });
        }
    }
    plot::draw(
        "gateways",
        "Bytes on the network for one registration",
        &bars,
    );
}
