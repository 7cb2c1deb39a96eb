//! Cost of rare work in a quiet cluster, above that of the idle one: packets of a push, and sleeps
//! of threads for a registration. Also the CPU time of a few steady pushes.

use std::time::Duration;

use tokio::time::{Instant, interval};

use super::crowd::{Crowd, Pace};
use super::floors::connect;
use super::processes::{Cluster, Process, RareWork};
use super::push::{DELIVERED, post};
use super::registrations::Caller;
use super::table::{Table, Target, Times, median};
use super::usage::Usage;

const GATEWAYS: usize = 10;

const PHASE: Duration = Duration::from_secs(3);
const REGISTRATIONS: RareWork = RareWork {
    phase: PHASE,
    every: Duration::from_millis(10),
};

/// Five pushes a second through each gateway.
const PUSHES: RareWork = RareWork {
    phase: PHASE,
    every: Duration::from_millis(200 / GATEWAYS as u64),
};

/// Rate of steady pushes, at which a gateway confirms its copy ahead of them.
const STEADY_RATE: f64 = 150.0;

/// Rounds of each kind of steady pushes.
const STEADY_ROUNDS: usize = 5;

pub(crate) async fn run(table: &mut Table) {
    rare_work(table).await;
    steady_pushes(table).await;
}

/// Measures all processes while one gateway pushes to a client of another one.
async fn steady_pushes(table: &mut Table) {
    let cluster = Cluster::start().await;
    let gateways = [
        cluster.gateway(0, "3s").await,
        cluster.gateway(1, "3s").await,
    ];
    let queries = vec![String::from("user=alice")];
    let _client = Crowd::gather(&gateways[1].clients, queries, Pace::AtOnce(1)).await;
    let pids = Vec::from_iter(cluster.nodes.iter().chain(&gateways).map(Process::pid));
    let api = &gateways[0].api;
    let mut stream = connect(api).await;

    let mut cpu_us = [Vec::new(), Vec::new()];
    for _ in 0..STEADY_ROUNDS {
        for (query, rounds) in ["", "?consistency=cached"].into_iter().zip(&mut cpu_us) {
            let path = format!("/v1/users/alice/push{query}");
            let count = (STEADY_RATE * PHASE.as_secs_f64()) as usize;
            let pushes = async {
                let mut pace = interval(Duration::from_secs(1).div_f64(STEADY_RATE));
                for _ in 0..count {
                    pace.tick().await;
                    let answer = post(&mut stream, api, &path, r#"{"data":1}"#).await;
                    assert!(answer.contains(DELIVERED), "{answer}");
                }
                count
            };
            rounds.push(Usage::of(&pids, pushes).await.cpu_us);
        }
    }

    table.line(
        "a push at 150 a second: CPU time",
        "us",
        Target::RatioAtMost(1.3),
        median(&cpu_us[0]).0,
        Some(("consistency=cached", median(&cpu_us[1]).0)),
    );
}

async fn rare_work(table: &mut Table) {
    let cluster = Cluster::start().await;
    let mut caller = Caller::new(&cluster, 0).await;
    let each = REGISTRATIONS
        .above_idle(
            || cluster.sleeps(),
            async |_| caller.register_exactly(1, 1).await,
        )
        .await;
    table.line(
        "sleeps of threads for a lone registration in three nodes",
        "count",
        Target::AtMost(30.0),
        each,
        None,
    );

    let (mut gateways, mut clients, mut streams) = (Vec::new(), Vec::new(), Vec::new());
    for n in 0..GATEWAYS {
        gateways.push(cluster.gateway(n, "3s").await);
        clients.push(
            Crowd::gather(
                &gateways[n].clients,
                vec![format!("user=user-{n}")],
                Pace::AtOnce(1),
            )
            .await,
        );
        streams.push(connect(&gateways[n].api).await);
    }
    // Each gateway pushes to the client of the next one.
    let mut push = async |turn: usize, query: &str| {
        let (n, sent) = (turn % GATEWAYS, Instant::now());
        let path = format!("/v1/users/user-{}/push{query}", (n + 1) % GATEWAYS);
        let answer = post(&mut streams[n], &gateways[n].api, &path, r#"{"data":1}"#).await;
        assert!(answer.contains(DELIVERED), "{answer}");
        sent.elapsed()
    };
    for turn in 0..GATEWAYS {
        push(turn, "").await;
    }
    let mut figures = Vec::new();
    for query in ["", "?consistency=cached"] {
        let mut times = Times::default();
        let packets = PUSHES
            .above_idle(
                || cluster.packets(),
                async |turn| times.push(push(turn, query).await),
            )
            .await;
        figures.push((packets, times.percentile_ms(0.5)));
    }
    let (what, cached) = (
        "packets of a push, 10 gateways with 5 pushes a second each",
        "consistency=cached",
    );
    table.line(
        what,
        "count",
        Target::AtMost(25.0),
        figures[0].0,
        Some((cached, figures[1].0)),
    );
    table.line(
        "... its response, p50",
        "ms",
        Target::None,
        figures[0].1,
        Some((cached, figures[1].1)),
    );
}
