//! Cost of a gateway's clients: memory while idle, arrivals, and messages to many of them.

use std::time::Duration;

use switchboard_test_kit::resident_bytes;
use tokio::time::{Instant, sleep};

use super::crowd::{Crowd, Pace};
use super::floors::{Program, connect};
use super::processes::{Cluster, Process, load, own_cpu};
use super::push::deliver;
use super::table::{Table, Target, median};

/// On many machines, a process may open only 20,000 files.
const IDLE: usize = 15_000;
const LISTENERS: usize = 10_000;

/// Clients that connect at the same time while the maximum rate of arrivals is measured.
pub(crate) const ARRIVING: usize = 256;

const ROUNDS: usize = 3;

/// Number of messages that are sent one by one, number of bursts, and messages per burst.
const MESSAGES: usize = 30;
const BURSTS: usize = 10;
pub(crate) const BURST: usize = 50;

fn users(prefix: &str, count: usize, more: &str) -> Vec<String> {
    (0..count)
        .map(|n| format!("user={prefix}-{n:05}{more}"))
        .collect()
}

/// Measures idle connections: the resident memory of each, and their rate of arrival.
pub(crate) async fn arrivals(table: &mut Table) {
    let cluster = Cluster::start().await;
    let gateway = cluster.gateway(1, "3s").await;
    // Creates threads, pools and the first pages of all data before the measurement.
    drop(
        Crowd::gather(
            &gateway.clients,
            users("warm", 200, ""),
            Pace::AtOnce(ARRIVING),
        )
        .await,
    );
    sleep(Duration::from_secs(2)).await;
    let (before, cpu) = (
        gateway.resident_bytes(),
        [gateway.cpu(), cluster.cpu(), own_cpu()],
    );
    let began = Instant::now();
    let crowd = Crowd::gather(
        &gateway.clients,
        users("idle", IDLE, ""),
        Pace::AtOnce(ARRIVING),
    )
    .await;
    let took = began.elapsed();
    let rate = IDLE as f64 / took.as_secs_f64();
    let each = [
        gateway.cpu() - cpu[0],
        cluster.cpu() - cpu[1],
        own_cpu() - cpu[2],
    ]
    .map(|cpu| cpu * 1e6 / IDLE as f64);
    println!(
        "  CPU of an arrival: {:.0} us in the gateway, {:.0} us in three nodes, {:.0} us in the driver; load {}",
        each[0],
        each[1],
        each[2],
        load()
    );
    sleep(Duration::from_secs(3)).await;
    let bytes = (gateway.resident_bytes() as f64 - before as f64) / IDLE as f64;
    println!(
        "  {} idle connections, {} MB resident",
        crowd.len(),
        gateway.resident_bytes() >> 20
    );
    table.line(
        "connections welcomed per second",
        "1/s",
        Target::AtLeast(5000.0),
        rate,
        None,
    );
    drop(crowd);
    sleep(Duration::from_secs(2)).await;
    let mut crowd = Crowd::gather(
        &gateway.clients,
        users("paced", IDLE, ""),
        Pace::PerSecond(2500.0),
    )
    .await;
    for (share, name, target) in [
        (0.5, "p50", Target::None),
        (0.99, "p99", Target::AtMost(50.0)),
    ] {
        let took = crowd.arrivals.percentile_ms(share);
        table.line(
            &format!("... from the first packet to welcome at 2,500/s, {name}"),
            "ms",
            target,
            took,
            None,
        );
    }
    drop(crowd);
    let beside = Some((
        "a bare server",
        bare_bytes(&format!("{}:8000", cluster.host(90))).await,
    ));
    table.line(
        "idle connection, resident in the gateway",
        "B",
        Target::AtMost(3000.0),
        bytes,
        beside,
    );
}

/// Resident memory of an idle connection in a bare server.
async fn bare_bytes(address: &str) -> f64 {
    let server = Program::start(&[super::peers::bare::BARE, address]);
    drop(connect(address).await);
    let _warm = Crowd::gather(
        address,
        users("warm", 200, "&welcome=1"),
        Pace::AtOnce(ARRIVING),
    )
    .await;
    let before = resident_bytes(server.id());
    let _crowd = Crowd::gather(
        address,
        users("idle", IDLE, "&welcome=1"),
        Pace::AtOnce(ARRIVING),
    )
    .await;
    sleep(Duration::from_secs(3)).await;
    (resident_bytes(server.id()) as f64 - before as f64) / IDLE as f64
}

/// Measures messages to all subscribers of a topic.
pub(crate) async fn fanout(table: &mut Table) {
    let cluster = Cluster::start().await;
    let gateway = cluster.gateway(1, "3s").await;
    let audience = Audience::gather(&gateway, "room", LISTENERS).await;
    let mut figures = Vec::new();
    for (what, times, messages, target) in [
        (
            "topic of 10,000, one message at a time",
            MESSAGES,
            1,
            Target::AtLeast(100_000.0),
        ),
        (
            "... 50 messages at a time",
            BURSTS,
            BURST,
            Target::RatioAtLeast(0.7),
        ),
    ] {
        audience.cpu_us(times / 10 + 1, messages).await;
        let mut rounds = Vec::new();
        for _ in 0..ROUNDS {
            rounds.push(audience.cpu_us(times, messages).await);
        }
        let per_core = 1e6 / median(&rounds).0;
        figures.push((
            format!("{what}, frames per second and core"),
            target,
            per_core,
        ));
    }
    drop(audience);
    drop(gateway);
    for ((what, target, measured), burst) in figures.into_iter().zip([1, BURST as u8]) {
        let address = format!("{}:9000", cluster.host(99));
        let floor = super::bare::frames_a_core(
            &address,
            users("bare", LISTENERS, ""),
            burst,
            ROUNDS * BURSTS,
        )
        .await;
        table.line(
            &what,
            "1/s",
            target,
            measured,
            Some(("a loop of writes to as many sockets", floor)),
        );
    }
}

/// Subscribers of a topic at one gateway.
pub(crate) struct Audience<'a> {
    gateway: &'a Process,
    topic: &'a str,
    crowd: Crowd,
}

impl<'a> Audience<'a> {
    pub(crate) async fn gather(gateway: &'a Process, topic: &'a str, count: usize) -> Self {
        let queries = users(topic, count, &format!("&topics={topic}"));
        Self {
            gateway,
            topic,
            crowd: Crowd::gather(&gateway.clients, queries, Pace::AtOnce(ARRIVING)).await,
        }
    }

    /// Sends `times` requests with this number of messages each. Returns the CPU time of the
    /// gateway for each frame, in microseconds.
    pub(crate) async fn cpu_us(&self, times: usize, messages: usize) -> f64 {
        let Self {
            gateway,
            topic,
            crowd,
        } = self;
        let fields = format!(
            "\"data\":\"{:x>126}\",\"ack\":\"written\",\"timeout_ms\":10000",
            ""
        );
        let items = vec![format!("{{\"topic\":\"{topic}\",{fields}}}"); messages].join(",");
        let (path, body) = match messages {
            1 => (format!("/v1/topics/{topic}/push"), format!("{{{fields}}}")),
            _ => (
                "/v1/push:batch".to_owned(),
                format!("{{\"items\":[{items}]}}"),
            ),
        };
        let (mut stream, frames) = (connect(&gateway.api).await, messages * crowd.len());
        let (began, cpu) = (Instant::now(), gateway.cpu());
        for _ in 0..times {
            deliver(&mut stream, &gateway.api, &path, &body, messages).await;
            crowd.hear(frames as u64).await;
        }
        let all = (times * frames) as f64;
        let (rate, cpu_us) = (
            all / began.elapsed().as_secs_f64(),
            (gateway.cpu() - cpu) * 1e6 / all,
        );
        println!(
            "  {times} times {messages} to a topic: {rate:.0} frames/s, {cpu_us:.2} us CPU each; load {}",
            load()
        );
        cpu_us
    }
}
