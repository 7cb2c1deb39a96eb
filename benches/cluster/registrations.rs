//! Durable registrations through three nodes: in batches, and one by one from 64 clients.

use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use futures_util::stream::FuturesOrdered;
use futures_util::{FutureExt, StreamExt};
use switchboard_directory::{
    Batch, Epoch, GatewayAddresses, Op, OpOutcome, OpenSession, Policy, Register, Revision,
};
use switchboard_peer::Directory;
use switchboard_wire::peer::{Answer, Failure};
use switchboard_wire::request::DirectoryRequest;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::bare_log;
use super::etcd::Etcd;
use super::floors;
use super::plot::{self, Bar};
use super::processes::{Cluster, load, own_cpu};
use super::redis;
use super::table::{Table, Target, Times, median};

/// Gateways that register batches.
const GATEWAYS: usize = 4;

/// Registrations per batch, and batches in flight per gateway.
const BATCH: usize = 256;
const IN_FLIGHT: usize = 8;

/// Clients that register one by one.
const CLIENTS: usize = 64;

const RUNS: usize = 3;
const RUN: Duration = Duration::from_secs(3);

/// Long enough that renewals cost nothing.
const LEASE_MS: u32 = 60_000;

/// Wait for current gauges and fsync counts, which nodes update every second.
const GAUGES: Duration = Duration::from_millis(1200);

/// Load pattern, measured several times.
struct LoadPattern {
    name: &'static str,
    callers: usize,
    ops: usize,
    in_flight: usize,
    /// Ratio to the rate of Redis.
    target: f64,
}

/// Work of each caller.
#[derive(Debug, Clone, Copy)]
enum Amount {
    Time(Duration),
    Batches(usize),
}

/// Batches of some gateways.
const BATCHED: LoadPattern = LoadPattern {
    name: "registrations, batched",
    callers: GATEWAYS,
    ops: BATCH,
    in_flight: IN_FLIGHT,
    target: 1.0,
};

/// Single registrations of many clients.
const SINGLE: LoadPattern = LoadPattern {
    name: "registrations, one by one from 64 clients",
    callers: CLIENTS,
    ops: 1,
    in_flight: 1,
    target: 0.4,
};

/// Measures the registrations per second in batches.
pub(crate) async fn batched_rate(cluster: &Cluster) -> f64 {
    measure(&BATCHED, cluster, async || ()).await.rate
}

/// Opens the sessions for [`in_batches`].
pub(crate) async fn gateways(cluster: &Cluster) -> Vec<Caller> {
    join_all((0..GATEWAYS).map(|n| Caller::new(cluster, n))).await
}

/// Registers about `count` connections in batches, and returns their number.
pub(crate) async fn in_batches(callers: &mut Vec<Caller>, count: usize) -> usize {
    let amount = Amount::Batches(count / BATCH / callers.len());
    register(&BATCHED, callers, amount).await.0
}

/// Opens the sessions for [`one_by_one`].
pub(crate) async fn clients(cluster: &Cluster) -> Vec<Caller> {
    join_all((0..CLIENTS).map(|n| Caller::new(cluster, CLIENTS + n))).await
}

/// Measures the registrations per second, one at a time from each caller.
pub(crate) async fn one_by_one(callers: &mut Vec<Caller>, time: Duration) -> f64 {
    let began = Instant::now();
    let count = register(&SINGLE, callers, Amount::Time(time)).await.0;
    count as f64 / began.elapsed().as_secs_f64()
}

pub(crate) async fn run(table: &mut Table) {
    let mut bars = Vec::new();
    for (way, label) in [(BATCHED, "batched"), (SINGLE, "one by one")] {
        let cluster = Cluster::start().await;
        let (redis, redis_address) = (
            redis::start(&cluster.host(99), cluster.dir()).await,
            redis::address(&cluster.host(99)),
        );
        let etcd = Etcd::start(&cluster).await;
        let (_logs, bare) = bare_log::start(&cluster);
        let (mut of_redis, mut of_etcd, mut of_bare) = (Vec::new(), Vec::new(), Vec::new());
        let peers = async || {
            let sets = |address| {
                redis::sets(
                    address,
                    way.callers,
                    way.ops * way.in_flight,
                    op_bytes(),
                    RUN,
                )
            };
            of_bare.push(sets(&bare).await);
            if redis.is_some() {
                of_redis.push(sets(&redis_address).await);
            }
            if let Some(etcd) = &etcd {
                of_etcd.push(
                    etcd.puts(way.callers * way.in_flight, way.ops, op_bytes(), RUN)
                        .await,
                );
            }
        };
        let measured = measure(&way, &cluster, peers).await;
        bars.push(Bar::own(
            format!("{label}: Switchboard, 3 copies"),
            measured.rate,
        ));
        let target = Target::RatioAtLeast(way.target);
        for (name, rates, target) in [
            ("Redis, 1 copy", of_redis, target),
            ("etcd, 3 copies", of_etcd, Target::None),
            ("bare log, 3 copies", of_bare, Target::None),
        ] {
            if rates.is_empty() {
                println!("  SKIPPED {name}: it is not installed");
                continue;
            }
            table.line(
                way.name,
                "1/s",
                target,
                measured.rate,
                Some((name, median(&rates).0)),
            );
            bars.push(Bar::other(format!("{label}: {name}"), median(&rates).0));
        }
        let (dir, chunk) = (
            cluster.dir().to_owned(),
            measured.ops_per_sync * op_bytes() as f64,
        );
        let floor = tokio::task::spawn_blocking(move || {
            floors::durable_appends(&dir, chunk as usize, RUN / 2)
        });
        let floor = floor.await.expect("no writer panics") * measured.ops_per_sync;
        let floor_name = format!(
            "append + fdatasync of {:.0} to each of 3 files",
            measured.ops_per_sync
        );
        table.line(
            "... the same",
            "1/s",
            Target::None,
            measured.rate,
            Some((&floor_name, floor)),
        );
        table.line(
            "... answered after, p50",
            "ms",
            Target::None,
            measured.p50,
            None,
        );
        table.line(
            "... answered after, p99",
            "ms",
            Target::None,
            measured.p99,
            None,
        );
    }
    plot::draw("registrations", "Durable registrations a second", &bars);
}

struct Measurement {
    rate: f64,
    p50: f64,
    p99: f64,
    /// Registrations that shared an fsync of the leader.
    ops_per_sync: f64,
}

/// Measures a load pattern several times, in turns with `peers`.
async fn measure(
    way: &LoadPattern,
    cluster: &Cluster,
    mut peers: impl AsyncFnMut(),
) -> Measurement {
    let leader = &cluster.nodes[cluster.leader().await];
    let mut callers: Vec<Caller> = Vec::new();
    for n in 0..way.callers {
        callers.push(Caller::new(cluster, n).await);
    }
    let figures = async || {
        sleep(GAUGES).await;
        let fsyncs = leader
            .metric(
                &cluster.http,
                "switchboard_raft_fsync_duration_seconds_count",
            )
            .await;
        let entries = leader
            .metric(&cluster.http, "switchboard_raft_commit_index")
            .await;
        (fsyncs, entries)
    };
    register(way, &mut callers, Amount::Time(Duration::from_secs(1))).await;
    let (mut rates, mut times, mut server, mut client, mut total) =
        (Vec::new(), Times::default(), 0.0, 0.0, 0);
    let before = figures().await;
    for _ in 0..RUNS {
        let (cpu, own, began) = (cluster.cpu(), own_cpu(), Instant::now());
        let (done, took) = register(way, &mut callers, Amount::Time(RUN)).await;
        rates.push(done as f64 / began.elapsed().as_secs_f64());
        server += cluster.cpu() - cpu;
        client += own_cpu() - own;
        total += done;
        times.extend(took);
        peers().await;
    }
    let after = figures().await;
    let (rate, low, high) = median(&rates);
    let (fsyncs, entries, each) = (after.0 - before.0, after.1 - before.1, 1e6 / total as f64);
    let (p50, p99) = (times.percentile_ms(0.5), times.percentile_ms(0.99));
    println!(
        "  {}: {rate:.0}/s ({low:.0} to {high:.0}), answered after {p50:.2} ms p50, {p99:.2} ms p99",
        way.name
    );
    println!(
        "  {:.1} an entry, {:.2} entries an fsync; CPU each: {:.1} us in three nodes, {:.1} us in the driver; load {}",
        total as f64 / entries,
        entries / fsyncs,
        server * each,
        client * each,
        load()
    );
    Measurement {
        rate,
        p50,
        p99,
        ops_per_sync: total as f64 / fsyncs,
    }
}

/// Registers through all callers at once. Returns the number of grants, and the duration until each
/// answer.
async fn register(way: &LoadPattern, callers: &mut Vec<Caller>, amount: Amount) -> (usize, Times) {
    let (ops, in_flight) = (way.ops, way.in_flight);
    let running: Vec<_> = callers
        .drain(..)
        .map(|mut caller| {
            tokio::spawn(async move {
                let result = caller.register(ops, in_flight, amount).await;
                (caller, result)
            })
        })
        .collect();
    let (mut total, mut times) = (0, Times::default());
    for task in running {
        let (caller, (done, took)) = task.await.expect("no caller panics");
        callers.push(caller);
        total += done;
        times.extend(took);
    }
    (total, times)
}

/// Gateway, as far as the directory sees it: one session with one stream.
pub(crate) struct Caller {
    directory: Directory,
    n: usize,
    epoch: Epoch,
    seq: u64,
    serial: u64,
    _renewals: JoinSet<()>,
}

/// Duration until the answer, and the answer.
type PendingAnswer = BoxFuture<'static, (Duration, Result<Answer, Failure>)>;

impl Caller {
    pub(crate) async fn new(cluster: &Cluster, n: usize) -> Self {
        Self::at(cluster, n, GatewayAddresses::default()).await
    }

    pub(crate) async fn at(cluster: &Cluster, n: usize, addresses: GatewayAddresses) -> Self {
        let name = format!("bench-{n}");
        let directory = cluster.directory(&format!("gateway {name}"));
        let epoch = open_session_at(&directory, &name, LEASE_MS, addresses).await;
        let (mut renewals, to) = (JoinSet::new(), directory.clone());
        renewals.spawn(async move {
            let pause = Duration::from_millis(LEASE_MS.into()) / 5;
            loop {
                sleep(pause).await;
                // After the end of the session, the next batch fails.
                let _ = to
                    .ask(DirectoryRequest::Renew { epoch, handled: 0 }, pause)
                    .await;
            }
        });
        Self {
            directory,
            n,
            epoch,
            seq: 0,
            serial: 0,
            _renewals: renewals,
        }
    }

    /// Registers `count` connections, one batch after the other, also across elections.
    pub(crate) async fn register_exactly(&mut self, count: u64, batch: u64) {
        let end = self.serial + count;
        while self.serial < end {
            let batch = self.next_batch(batch.min(end - self.serial));
            self.apply(batch).await;
        }
    }

    /// Applies operations, also across elections. Returns their revision.
    pub(crate) async fn apply(&mut self, ops: Vec<Op>) -> Revision {
        let batch = self.numbered(ops);
        let answer = self.directory.ask(batch, Duration::from_secs(60)).await;
        let Ok(Answer::Batch(Ok(done))) = answer else {
            panic!("a batch was not applied: {answer:?}")
        };
        assert!(
            !done
                .ops
                .iter()
                .any(|outcome| matches!(outcome, OpOutcome::Refused(_))),
            "{done:?}"
        );
        done.revision
    }

    fn next_batch(&mut self, ops: u64) -> Vec<Op> {
        let first = self.serial;
        self.serial += ops;
        (first..self.serial)
            .map(|serial| registration(self.n, serial + 1))
            .collect()
    }

    fn numbered(&mut self, ops: Vec<Op>) -> DirectoryRequest {
        self.seq += 1;
        DirectoryRequest::Batch(Batch {
            epoch: self.epoch,
            seq: Some(self.seq),
            ops,
        })
    }

    /// Keeps `in_flight` batches in flight. The first attempt of each must succeed, because nothing
    /// fails here.
    async fn register(&mut self, ops: usize, in_flight: usize, amount: Amount) -> (usize, Times) {
        let began = Instant::now();
        let first_seq = self.seq;
        let goes_on = |seq: u64| match amount {
            Amount::Time(time) => began.elapsed() < time,
            Amount::Batches(count) => seq - first_seq < count as u64,
        };

        let (mut under_way, mut granted, mut times) =
            (FuturesOrdered::<PendingAnswer>::new(), 0, Times::default());
        loop {
            while under_way.len() < in_flight && goes_on(self.seq) {
                under_way.push_back(self.ask(ops));
            }
            let Some((took, answer)) = under_way.next().await else {
                return (granted, times);
            };
            times.push(took);
            let Ok(Answer::Batch(Ok(done))) = answer else {
                panic!("a batch was not applied: {answer:?}")
            };
            granted += done
                .ops
                .iter()
                .filter(|outcome| matches!(outcome, OpOutcome::Registered { .. }))
                .count();
        }
    }

    fn ask(&mut self, ops: usize) -> PendingAnswer {
        let ops = self.next_batch(ops as u64);
        let batch = self.numbered(ops);
        let (directory, asked) = (self.directory.clone(), Instant::now());
        let mut answer: PendingAnswer = Box::pin(async move {
            let answer = directory.ask_once(batch).await;
            (asked.elapsed(), answer)
        });
        // Polls the request once, so that batches leave in the order of their creation.
        match (&mut answer).now_or_never() {
            Some(answer) => Box::pin(std::future::ready(answer)),
            None => answer,
        }
    }
}

/// Opens a session like a gateway.
pub(crate) async fn open_session(directory: &Directory, gateway: &str, lease_ms: u32) -> Epoch {
    open_session_at(directory, gateway, lease_ms, GatewayAddresses::default()).await
}

async fn open_session_at(
    directory: &Directory,
    gateway: &str,
    lease_ms: u32,
    addresses: GatewayAddresses,
) -> Epoch {
    let open = OpenSession {
        gateway: gateway.into(),
        nonce: "bench".into(),
        attempt: 1,
        lease_ms,
        addresses,
    };
    match directory
        .ask(DirectoryRequest::OpenSession(open), Duration::from_secs(10))
        .await
    {
        Ok(Answer::Opened { epoch, .. }) => epoch,
        other => panic!("no session: {other:?}"),
    }
}

/// Registration that a gateway sends for a new client.
pub(crate) fn registration(caller: usize, serial: u64) -> Op {
    Op::Register(Register {
        serial,
        user: user(caller, serial).into(),
        device: "web".into(),
        policy: Policy::multi(16),
        since: None,
        connected_at_ms: 1_700_000_000_000,
        remote: Some("203.0.113.7:51234".into()),
        meta: None,
    })
}

/// User of a connection.
pub(crate) fn user(caller: usize, serial: u64) -> String {
    let number = (((caller as u64) << 40) + serial).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    format!("user:{number:016x}")
}

/// Length of a registration in the log.
pub(crate) fn op_bytes() -> usize {
    postcard::to_allocvec(&registration(1, 1_000_000))
        .expect("it has a binary form")
        .len()
}
