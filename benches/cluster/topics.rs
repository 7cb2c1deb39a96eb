//! Cost of topics in nodes, in a full replica and in a partial one that does not use them, at two
//! sizes.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use switchboard_directory::Op;
use switchboard_directory::limits::OP_TOPICS_MAX;
use switchboard_test_kit::{exact_cpu_seconds, poll};
use tokio::time::{Instant, sleep};

use super::crowd::{Crowd, PATIENCE, Pace, arrive};
use super::floors::connect;
use super::processes::{Cluster, Process};
use super::push::{DELIVERED, post};
use super::registrations::Caller;
use super::table::{Table, Target, shown};
use super::tap::Taps;

const SIZES: [u64; 2] = [100_000, 1_000_000];
const SESSIONS: usize = 10;
const MODES: [&str; 2] = ["lru:10000", "full"];

/// Wait before memory is measured, and length of the measurement of idle processes.
const SETTLE: Duration = Duration::from_secs(3);

/// Growth of a process in [`SETTLE`] that is not taken for a load.
const NOISE_BYTES: u64 = 500_000;

/// Topic with a name of 21 bytes. Consecutive numbers give unrelated names.
pub(crate) fn name(prefix: &str, n: u64) -> Arc<str> {
    format!("{prefix}:{:016x}", n.wrapping_mul(0x9E37_79B9_7F4A_7C15)).into()
}

/// Operations that join or leave these topics.
pub(crate) fn in_operations(
    topics: &[Arc<str>],
    op: fn(Vec<Arc<str>>) -> Op,
) -> impl Iterator<Item = Op> {
    topics
        .chunks(OP_TOPICS_MAX)
        .map(move |some| op(some.to_vec()))
}

/// Opens the sessions for [`join`].
pub(crate) async fn sessions(cluster: &Cluster) -> Vec<Caller> {
    join_all((0..SESSIONS).map(|n| Caller::new(cluster, n))).await
}

/// Joins the topics with these numbers, each in one of the sessions. Returns the last revision.
pub(crate) async fn join(sessions: &mut [Caller], numbers: std::ops::Range<u64>) -> u64 {
    let of_session = async |(n, session): (usize, &mut Caller)| {
        let (topics, mut revision) = (
            numbers
                .clone()
                .skip(n)
                .step_by(SESSIONS)
                .map(|n| name("room", n)),
            0,
        );
        for some in topics.collect::<Vec<_>>().chunks(2 * OP_TOPICS_MAX) {
            revision = session
                .apply(in_operations(some, |topics| Op::Join { topics }).collect())
                .await;
        }
        revision
    };
    join_all(sessions.iter_mut().enumerate().map(of_session))
        .await
        .into_iter()
        .max()
        .unwrap_or_default()
}

/// Pushes to the topic of the client that is there from the start.
async fn push(gateway: &Process, revision: u64) {
    let path = format!("/v1/topics/probe/push?min_revision={revision}");
    let answer = post(
        &mut connect(&gateway.api).await,
        &gateway.api,
        &path,
        r#"{"data":1}"#,
    )
    .await;
    assert!(answer.contains(DELIVERED), "{answer}");
}

/// Waits until the gateway grows no more. The nodes retain so few changes that a full replica loads
/// again after the joins, and it delivers pushes meanwhile.
async fn wait_until_loaded(gateway: &Process) {
    let rests = async || {
        let before = gateway.resident_bytes();
        sleep(SETTLE).await;
        (gateway.resident_bytes() < before + NOISE_BYTES).then_some(())
    };
    assert!(
        poll(PATIENCE, rests).await.is_some(),
        "a gateway keeps growing"
    );
}

pub(crate) async fn run(table: &mut Table) {
    // Retained changes are a fixed cost of nodes, which `scale` measures.
    let (cluster, taps) =
        Taps::start(1, Duration::ZERO, &[("SWITCHBOARD_RETAIN_EVENTS", "1000")]).await;
    let gateways = [1, 2].map(async |n| {
        cluster
            .gateway_with(n, "3s", &["--replica", MODES[n - 1]])
            .await
    });
    let gateways = join_all(gateways).await;
    let probe = vec![String::from("user=probe&topics=probe")];
    let _client = Crowd::gather(&gateways[1].clients, probe, Pace::AtOnce(1)).await;
    let mut sessions = sessions(&cluster).await;
    join_all(gateways.iter().map(|gateway| push(gateway, 0))).await;
    let processes = [&gateways[0], &gateways[1], &cluster.nodes[0]];
    let (mut held, mut joined) = (processes.map(Process::resident_bytes), 0);
    for size in SIZES {
        let target = |most| {
            if size == SIZES[1] {
                Target::AtMost(most)
            } else {
                Target::None
            }
        };
        let (received, began) = (taps.received(), Instant::now());
        let revision = join(&mut sessions, std::mem::replace(&mut joined, size)..size).await;
        println!(
            "  {size} topics after {:.1} s",
            began.elapsed().as_secs_f64()
        );
        let added = size
            - SIZES
                .into_iter()
                .filter(|smaller| *smaller < size)
                .max()
                .unwrap_or_default();
        let each = (taps.received() - received) as f64 / added as f64;
        let what = format!(
            "{} topics: a subscription, to an uninvolved partial replica",
            shown(size as f64)
        );
        table.line(&what, "B", target(0.1), each, None);
        join_all(gateways.iter().map(|gateway| push(gateway, revision))).await;
        wait_until_loaded(&gateways[1]).await;
        let places = [
            ("that replica", 2.0),
            ("a full replica", 100.0),
            ("a node", 100.0),
        ];
        // The first size also fills the caches of the log, which have limits.
        for (((place, most), process), held) in places.into_iter().zip(processes).zip(&mut held) {
            let before = std::mem::replace(held, process.resident_bytes());
            let each = held.saturating_sub(before) as f64 / added as f64;
            table.line(
                &format!("... memory of a further topic in {place}"),
                "B",
                target(most),
                each,
                None,
            );
        }
        let cpu = || {
            cluster
                .nodes
                .iter()
                .chain(&gateways)
                .map(|of| exact_cpu_seconds(of.pid()))
                .sum::<f64>()
        };
        let before = cpu();
        sleep(SETTLE).await;
        table.line(
            "... all processes, idle",
            "% of a core",
            Target::None,
            100.0 * (cpu() - before) / SETTLE.as_secs_f64(),
            None,
        );
        new_gateways(
            table,
            &cluster,
            3 + usize::from(size == SIZES[1]) * MODES.len(),
        )
        .await;
    }
}

/// Measures the time until a new gateway of each kind has served a subscriber and a push.
async fn new_gateways(table: &mut Table, cluster: &Cluster, first: usize) {
    for (n, mode) in (first..).zip(MODES) {
        let began = Instant::now();
        let gateway = cluster.gateway_with(n, "3s", &["--replica", mode]).await;
        arrive(&gateway.clients, 0, "user=first&topics=first").await;
        push(&gateway, 0).await;
        let what = format!("... a new gateway with {mode} serves after");
        table.line(
            &what,
            "s",
            Target::AtMost(0.5),
            began.elapsed().as_secs_f64(),
            None,
        );
    }
}
