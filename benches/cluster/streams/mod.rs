//! The session stream without a library: pushes beside a stalled client, and joins. The method is
//! in `benches/README.md`.

mod cpu;
mod joins;
mod process;
mod stalled;

use std::time::Duration;

use crate::processes::Cluster;
use crate::table::{Table, Target, Times};
pub(crate) use cpu::cpu_us;
pub(crate) use process::OwnProcess;
use stalled::Member;

/// Lease that outlasts a turn, so that nobody renews it.
const LEASE: Duration = Duration::from_secs(60);

/// Pushes per second, to the room and to the user together.
const RATES: [f64; 2] = [100.0, 5000.0];

/// Length of a turn: long enough for the first blocked writes to fail during it.
const TURN: Duration = Duration::from_secs(4);

const ROUNDS: usize = 4;

const JOINS: usize = 1000;

pub(crate) async fn run(table: &mut Table) {
    let cluster = Cluster::start().await;
    let entrance = cluster.gateway(1, "3s").await;
    let exit = cluster.gateway(2, "3s").await;

    for rate in RATES {
        beside_stalled([&entrance.api, &exit.api], rate, table).await;
    }

    let [mut syncs, mut posts] = joins::times(&entrance.api, JOINS).await;
    table.line(
        "a lone join by sync, p50",
        "ms",
        Target::RatioAtMost(1.5),
        syncs.percentile_ms(0.5),
        Some(("over HTTP", posts.percentile_ms(0.5))),
    );
}

async fn beside_stalled(apis: [&str; 2], rate: f64, table: &mut Table) {
    let mut with = Times::default();
    let mut without = Times::default();
    for _ in 0..ROUNDS {
        without.extend(stalled::latencies(apis, Member::Reading, rate, TURN).await);
        with.extend(stalled::latencies(apis, Member::Stalled, rate, TURN).await);
    }

    let rows = [
        ("p50", 0.5, Target::None),
        ("p99", 0.99, Target::RatioAtMost(1.5)),
    ];
    for (percentile, share, target) in rows {
        table.line(
            &format!("push to a healthy user beside a stalled one, {rate} pushes/s, {percentile}"),
            "ms",
            target,
            with.percentile_ms(share),
            Some(("without it", without.percentile_ms(share))),
        );
    }
}
