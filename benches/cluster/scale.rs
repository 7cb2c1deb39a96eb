//! A directory that grows to ten million connections, while a client gets pushes and new ones
//! connect.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use switchboard_test_kit::{peak_resident_bytes, poll};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::crowd::{Crowd, PATIENCE, Pace, arrive};
use super::floors::connect;
use super::plot::{self, Bar};
use super::processes::{Cluster, Process};
use super::push::{DELIVERED, post};
use super::registrations::Caller;
use super::table::{Table, Target, shown};

const SIZES: [u64; 3] = [100_000, 1_000_000, 10_000_000];

/// Variable with a smaller maximum size, for machines with less than 8 GB.
const MAX_VARIABLE: &str = "SWITCHBOARD_CONNECTIONS";

const SESSIONS: usize = 10;
const BATCH: u64 = 500;

/// Pause between two pushes, and between two connects.
const PROBE_PAUSE: Duration = Duration::from_millis(20);

/// Duration from which a push or a connect is printed.
const SHOWN_FROM: Duration = Duration::from_millis(500);

/// Wait before memory is measured, in which the allocator returns free pages.
const SETTLE: Duration = Duration::from_secs(3);

/// Pushes and connects of a real client, with the longest wait for one of them.
#[derive(Debug, Default)]
struct Probe {
    longest_us: AtomicU64,
    failed: AtomicU64,
}

impl Probe {
    fn note(&self, what: &str, took: Duration) {
        if took > SHOWN_FROM {
            println!("  a {what} took {} ms", took.as_millis());
        }
        self.longest_us
            .fetch_max(took.as_micros() as u64, Ordering::Relaxed);
    }

    async fn push(self: Arc<Self>, api: String) {
        let mut stream = connect(&api).await;
        loop {
            let began = Instant::now();
            let answer = post(&mut stream, &api, "/v1/users/probe/push", r#"{"data":1}"#).await;
            self.failed
                .fetch_add(u64::from(!answer.contains(DELIVERED)), Ordering::Relaxed);
            self.note("push", began.elapsed());
            sleep(PROBE_PAUSE).await;
        }
    }

    async fn connect(self: Arc<Self>, clients: String) {
        for n in 0.. {
            self.note(
                "connect",
                arrive(&clients, 0, &format!("user=newcomer-{n}")).await.2,
            );
            sleep(PROBE_PAUSE).await;
        }
    }
}

/// Registers this many connections in each session.
async fn register(sessions: &mut [Caller], each: u64) {
    join_all(
        sessions
            .iter_mut()
            .map(|session| session.register_exactly(each, BATCH)),
    )
    .await;
}

pub(crate) async fn wait_for_users(cluster: &Cluster, gateway: &Process, users: u64) {
    let has_all = async || {
        (gateway
            .metric(&cluster.http, "switchboard_cache_users")
            .await
            >= users as f64)
            .then_some(())
    };
    assert!(
        poll(5 * PATIENCE, has_all).await.is_some(),
        "a gateway does not catch up"
    );
}

/// Value of [`MAX_VARIABLE`].
pub(crate) fn connections_max() -> Option<usize> {
    let max = std::env::var(MAX_VARIABLE).ok()?;
    Some(max.parse().expect("the maximum is a number"))
}

/// Number of connections, or the maximum of [`MAX_VARIABLE`] if that is smaller.
pub(crate) fn limited(count: usize) -> usize {
    connections_max().map_or(count, |max| count.min(max))
}

pub(crate) async fn run(table: &mut Table) {
    let max = limited(usize::MAX) as u64;
    let cluster = Cluster::start().await;
    let gateways = [
        cluster.gateway(1, "3s").await,
        cluster.gateway(2, "3s").await,
    ];
    let empty = gateways[0].resident_bytes();
    table.line(
        "gateway without connections",
        "MB",
        Target::None,
        empty as f64 / 1e6,
        None,
    );
    let _client = Crowd::gather(
        &gateways[1].clients,
        vec![String::from("user=probe")],
        Pace::AtOnce(1),
    )
    .await;
    let (probe, mut probes) = (Arc::<Probe>::default(), JoinSet::new());
    probes.spawn(Arc::clone(&probe).push(gateways[0].api.clone()));
    probes.spawn(Arc::clone(&probe).connect(gateways[0].clients.clone()));
    let mut sessions = join_all((0..SESSIONS).map(|n| Caller::new(&cluster, n))).await;
    let (mut registered, mut bars) = (0, Vec::new());
    for size in SIZES.into_iter().filter(|size| *size <= max) {
        let (began, name) = (Instant::now(), shown(size as f64));
        register(&mut sessions, (size - registered) / SESSIONS as u64).await;
        let rate = (size - std::mem::replace(&mut registered, size)) as f64
            / began.elapsed().as_secs_f64();
        table.line(
            &format!("{name} connections: registered"),
            "1/s",
            Target::None,
            rate,
            None,
        );
        for gateway in &gateways {
            wait_for_users(&cluster, gateway, size).await;
        }
        sleep(SETTLE).await;
        let each = memory(table, &cluster, &gateways, size, empty).await;
        bars.extend([
            Bar::own(format!("gateway, {name}"), each.0),
            Bar::other(format!("node, {name}"), each.1),
        ]);
        registered += new_gateway(table, &cluster, &mut sessions, size, empty).await;
        let longest_ms = probe.longest_us.swap(0, Ordering::Relaxed) as f64 / 1e3;
        table.line(
            "... longest push or connect until here",
            "ms",
            Target::AtMost(1000.0),
            longest_ms,
            None,
        );
        let failed = probe.failed.swap(0, Ordering::Relaxed) as f64;
        table.line(
            "... failed pushes",
            "count",
            Target::AtMost(0.0),
            failed,
            None,
        );
        assert!(probes.try_join_next().is_none(), "a client was refused");
    }
    plot::draw(
        "memory",
        "Resident memory in MB, by number of connections",
        &bars,
    );
}

/// Reports the largest gateway and the largest node, and returns their megabytes.
async fn memory(
    table: &mut Table,
    cluster: &Cluster,
    gateways: &[Process],
    size: u64,
    empty: u64,
) -> (f64, f64) {
    let largest = |processes: &[Process], bytes: fn(u32) -> u64| {
        processes
            .iter()
            .map(|process| bytes(process.pid()))
            .max()
            .unwrap_or_default() as f64
    };
    let resident = switchboard_test_kit::resident_bytes;
    let (gateway, node) = (
        largest(gateways, resident),
        largest(&cluster.nodes, resident),
    );
    let each = |bytes: f64| (bytes - empty as f64) / size as f64;
    table.line(
        "... memory of a gateway",
        "MB",
        Target::None,
        gateway / 1e6,
        None,
    );
    table.line(
        "... ... for each connection",
        "B",
        Target::AtMost(100.0),
        each(gateway),
        None,
    );
    table.line(
        "... ... at its peak",
        "B",
        Target::AtMost(150.0),
        each(largest(gateways, peak_resident_bytes)),
        None,
    );
    table.line(
        "... memory of a node",
        "MB",
        Target::AtMost(100.0 + size as f64 / 1e4),
        node / 1e6,
        None,
    );
    table.line(
        "... ... at its peak",
        "MB",
        Target::None,
        largest(&cluster.nodes, peak_resident_bytes) / 1e6,
        None,
    );
    let leader = &cluster.nodes[cluster.leader().await];
    let retained = leader
        .metric(&cluster.http, "switchboard_watch_retained_events")
        .await;
    table.line(
        "... ... with retained changes",
        "count",
        Target::None,
        retained,
        None,
    );
    (gateway / 1e6, node / 1e6)
}

/// Starts a gateway while registrations go on. Returns the number of these.
async fn new_gateway(
    table: &mut Table,
    cluster: &Cluster,
    sessions: &mut [Caller],
    size: u64,
    empty: u64,
) -> u64 {
    let (began, mut added) = (Instant::now(), 0);
    let start = async {
        let gateway = cluster.gateway(3, "3s").await;
        arrive(&gateway.clients, 0, "user=first").await;
        let answer = post(
            &mut connect(&gateway.api).await,
            &gateway.api,
            "/v1/users/probe/push",
            r#"{"data":1}"#,
        )
        .await;
        assert!(answer.contains(DELIVERED), "{answer}");
        let serves = began.elapsed();
        wait_for_users(cluster, &gateway, size).await;
        (serves, began.elapsed(), peak_resident_bytes(gateway.pid()))
    };
    let mut start = std::pin::pin!(start);
    let (serves, loaded, peak) = loop {
        let more = async {
            register(sessions, BATCH / 5).await;
            sleep(Duration::from_millis(100)).await;
        };
        let mut more = std::pin::pin!(more);
        added += BATCH / 5 * SESSIONS as u64;
        tokio::select! {
            started = &mut start => break (more.await, started).1,
            () = &mut more => {}
        }
    };
    table.line(
        "... new gateway: serves a client and a push",
        "s",
        Target::AtMost(2.0),
        serves.as_secs_f64(),
        None,
    );
    table.line(
        "... ... has loaded its copy",
        "s",
        Target::None,
        loaded.as_secs_f64(),
        None,
    );
    table.line(
        "... ... peak for each connection",
        "B",
        Target::AtMost(150.0),
        (peak - empty) as f64 / size as f64,
        None,
    );
    added
}
