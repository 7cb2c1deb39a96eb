//! Cost of rare work in a quiet cluster, above that of the idle one: packets of a push, and sleeps
//! of threads for a registration.

use std::time::Duration;

use futures_util::future::join_all;
use switchboard_test_kit::thread_sleeps;
use tokio::time::{Instant, sleep, sleep_until};

use super::crowd::{Crowd, Pace};
use super::floors::connect;
use super::processes::{Cluster, Process};
use super::push::{DELIVERED, post};
use super::registrations::Caller;
use super::table::{Table, Target, Times, median};

const GATEWAYS: u32 = 10;

/// Interval between the pushes of each gateway, and between registrations.
const PUSH_EVERY: Duration = Duration::from_millis(200);
const REGISTER_EVERY: Duration = Duration::from_millis(10);

/// Idle phases and busy ones, which take turns, and their length.
const ROUNDS: usize = 3;
const PHASE: Duration = Duration::from_secs(3);

/// Growth of a counter for each piece of `work`, which returns their number. Median of the rounds.
async fn above_idle(counter: impl Fn() -> u64, mut work: impl AsyncFnMut() -> usize) -> f64 {
    let mut rounds = Vec::new();
    for _ in 0..ROUNDS {
        let before = counter();
        sleep(PHASE).await;
        let (between, began) = (counter(), Instant::now());
        let count = work().await;
        let idle = (between - before) as f64 * began.elapsed().div_duration_f64(PHASE);
        rounds.push(((counter() - between) as f64 - idle) / count as f64);
    }
    median(&rounds).0
}

fn loopback_packets() -> u64 {
    let packets = std::fs::read_to_string("/sys/class/net/lo/statistics/tx_packets").expect("there is a loopback");
    packets.trim().parse().expect("it is a number")
}

/// Pushes through each gateway to the client of the next one, evenly spread over a phase.
async fn push_rarely(gateways: &[Process], query: &str) -> Times {
    let began = Instant::now();
    let through = async |(n, gateway): (u32, &Process)| {
        let (mut stream, mut times) = (connect(&gateway.api).await, Times::default());
        let path = format!("/v1/users/user-{}/push{query}", (n + 1) % GATEWAYS);
        for turn in 0..PHASE.div_duration_f64(PUSH_EVERY) as u32 {
            sleep_until(began + PUSH_EVERY * turn + PUSH_EVERY * n / GATEWAYS).await;
            let sent = Instant::now();
            let answer = post(&mut stream, &gateway.api, &path, r#"{"data":1}"#).await;
            assert!(answer.contains(DELIVERED), "{answer}");
            times.push(sent.elapsed());
        }
        times
    };
    let mut all = Times::default();
    join_all((0..).zip(gateways).map(through)).await.into_iter().for_each(|times| all.extend(times));
    all
}

pub(crate) async fn run(table: &mut Table) {
    let cluster = Cluster::start().await;
    let mut caller = Caller::new(&cluster, 0).await;
    let sleeps = || cluster.nodes.iter().map(|node| thread_sleeps(node.pid())).sum();
    let register = async || {
        let (began, count) = (Instant::now(), PHASE.div_duration_f64(REGISTER_EVERY) as u32);
        for turn in 0..count {
            sleep_until(began + REGISTER_EVERY * turn).await;
            caller.register_exactly(1, 1).await;
        }
        count as usize
    };
    let each = above_idle(sleeps, register).await;
    table.line("sleeps of threads for a lone registration in three nodes", "count", Target::AtMost(30.0), each, None);

    let (mut gateways, mut clients) = (Vec::new(), Vec::new());
    for n in 0..GATEWAYS as usize {
        gateways.push(cluster.gateway(n, "3s").await);
        clients.push(Crowd::gather(&gateways[n].clients, vec![format!("user=user-{n}")], Pace::AtOnce(1)).await);
    }
    push_rarely(&gateways, "").await;
    let mut figures = Vec::new();
    for query in ["", "?consistency=cached"] {
        let mut times = Times::default();
        let push = async || {
            let of_phase = push_rarely(&gateways, query).await;
            times.extend(of_phase.clone());
            of_phase.len()
        };
        figures.push((above_idle(loopback_packets, push).await, times.percentile_ms(0.5)));
    }
    let (what, cached) = ("packets of a push, 10 gateways with 5 pushes a second each", "consistency=cached");
    table.line(what, "count", Target::AtMost(25.0), figures[0].0, Some((cached, figures[1].0)));
    table.line("... its response, p50", "ms", Target::None, figures[0].1, Some((cached, figures[1].1)));
}
