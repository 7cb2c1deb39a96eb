//! A gateway whose round trip to the directory and to the other gateway takes 100 ms, beside that
//! other gateway. Its clients and its services are near it.

use std::time::Duration;

use futures_util::future::join_all;
use switchboard_test_kit::exact_cpu_seconds;
use tokio::time::{Instant, sleep};

use super::crowd::{Crowd, Pace, arrive};
use super::floors::connect;
use super::processes::{Cluster, Process};
use super::push::{DELIVERED, post};
use super::realistic::servers::{Rooms, Servers};
use super::table::{Table, Target, Times};
use super::tap::{self, Taps};

const ROUND_TRIP: Duration = Duration::from_millis(100);

/// Callers of each measurement, their turns, and their pause before each turn.
const CALLERS: usize = 8;
const TURNS: usize = 10;
const PAUSE: Duration = Duration::from_millis(70);

/// Connections of the copy that a new gateway loads.
const COPIED: u64 = 200_000;

/// A load has ended after `IDLE_FOR` in which no `STEP` had much work, or more than `IDLE_BYTES`.
const STEP: Duration = Duration::from_millis(10);
const IDLE_FOR: Duration = Duration::from_secs(2);
const IDLE_BYTES: u64 = 8 << 10;

/// Median duration of some work, which gets a number of its own each time.
async fn median_ms(work: impl AsyncFn(usize)) -> f64 {
    let caller = async |caller: usize| {
        let mut times = Times::default();
        for turn in 0..TURNS {
            sleep(PAUSE.mul_f64(0.5 + fastrand::f64())).await;
            let began = Instant::now();
            work(caller * TURNS + turn).await;
            times.push(began.elapsed());
        }
        times
    };
    let mut all = Times::default();
    join_all((0..CALLERS).map(caller))
        .await
        .into_iter()
        .for_each(|times| all.extend(times));
    all.percentile_ms(0.5)
}

async fn push(gateway: &Process, path: &str) {
    let answer = post(
        &mut connect(&gateway.api).await,
        &gateway.api,
        path,
        r#"{"data":1}"#,
    )
    .await;
    assert!(answer.contains(DELIVERED), "{answer}");
}

/// Time from the start of a new gateway until it has loaded its copy, in seconds. No metric shows
/// that moment, so the load lasts until the gateway neither works nor receives pages.
async fn copy_seconds(cluster: &Cluster, taps: &Taps, n: usize) -> f64 {
    let began = Instant::now();
    let gateway = cluster.gateway(n, "3s").await;
    let sample = || (exact_cpu_seconds(gateway.pid()), taps.received());

    let mut busy_at = Instant::now();
    while busy_at.elapsed() < IDLE_FOR {
        let (cpu_before, bytes_before) = sample();
        sleep(STEP).await;
        let (cpu, bytes) = sample();
        if cpu - cpu_before > STEP.as_secs_f64() / 3.0 {
            busy_at = busy_at.max(Instant::now());
        }
        if bytes - bytes_before > IDLE_BYTES {
            // A tap counts bytes before it delays them.
            busy_at = Instant::now() + ROUND_TRIP / 2;
        }
    }

    let users = gateway
        .metric(&cluster.http, "switchboard_cache_users")
        .await;
    assert_eq!(users, COPIED as f64, "the copy is whole");
    (busy_at - began).as_secs_f64()
}

async fn copies(table: &mut Table) {
    let (cluster, taps) = Taps::start(1, ROUND_TRIP / 2, &[]).await;
    let mut servers = Servers::open(&cluster, None, Rooms::of(COPIED)).await;
    servers.fill().await;
    sleep(IDLE_FOR).await;

    let near = copy_seconds(&cluster, &taps, 2).await;
    let far = copy_seconds(&cluster, &taps, 1).await;
    table.line(
        "... it has a copy of 200,000 connections with topics after",
        "s",
        Target::AtMost(2.0 * near + 10.0 * ROUND_TRIP.as_secs_f64()),
        far,
        Some(("near", near)),
    );
}

pub(crate) async fn run(table: &mut Table) {
    clients(table).await;
    copies(table).await;
}

async fn clients(table: &mut Table) {
    let (cluster, mut taps) = Taps::start(1, ROUND_TRIP / 2, &[]).await;
    taps.listen(&cluster.host(11), true);
    let flags = [
        "--advertise-peer",
        &format!("{}:{}", cluster.host(11), tap::PORT),
    ];
    let (far, near) = (
        cluster.gateway_with(1, "3s", &flags).await,
        cluster.gateway(2, "3s").await,
    );
    let mut clients = Vec::new();
    for (gateway, user) in [(&far, "far"), (&near, "near")] {
        clients.push(
            Crowd::gather(
                &gateway.clients,
                vec![format!("user={user}")],
                Pace::AtOnce(1),
            )
            .await,
        );
    }
    let mut line = |what, of_far, of_near| {
        table.line(what, "ms", Target::None, of_far, Some(("near", of_near)))
    };
    let connect = async |gateway: &Process, prefix: &str| {
        median_ms(async |n| {
            drop(
                arrive(
                    &gateway.clients,
                    0,
                    &format!("user={prefix}-{n}&topics={prefix}-{n}"),
                )
                .await,
            )
        })
        .await
    };
    line(
        "gateway 100 ms away: connect with a topic, p50",
        connect(&far, "a").await,
        connect(&near, "b").await,
    );
    for (what, query) in [
        ("... push through it to its own client", ""),
        ("... the same, cached", "?consistency=cached"),
    ] {
        let of_far =
            median_ms(async |_| push(&far, &format!("/v1/users/far/push{query}")).await).await;
        line(
            what,
            of_far,
            median_ms(async |_| push(&near, &format!("/v1/users/near/push{query}")).await).await,
        );
    }
    let across = median_ms(async |_| push(&near, "/v1/users/far/push").await).await;
    let within = median_ms(async |_| push(&near, "/v1/users/near/push").await).await;
    line(
        "... push through the near gateway to that client",
        across,
        within,
    );
    let sessions = far
        .metric(&cluster.http, "switchboard_gateway_self_fenced_total")
        .await;
    table.line(
        "... times that its lease ran out",
        "count",
        Target::AtMost(0.0),
        sessions,
        None,
    );
}
