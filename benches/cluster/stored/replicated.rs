//! Costs of three copies of each message: rates beside another build and beside NATS JetStream, the
//! directory beside a flood, and the memory of a full store.

use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::future::join_all;
use serde_json::json;
use switchboard_test_kit::Signal;
use switchboard_test_kit::http::Method;
use switchboard_test_kit::preloaded;
use tokio::time::{Instant, sleep};

use super::ask;
use super::jetstream::JetStream;
use crate::floors::connect;
use crate::guard::other_program;
use crate::processes::{Cluster, Process, program};
use crate::push::{BATCH, CALLERS, post};
use crate::registrations::Caller;
use crate::table::{Table, Target, Times, median};

const ROUNDS: usize = 3;
const ROUND: Duration = Duration::from_secs(3);

/// Topics of the small messages, and the size of their data.
const TOPICS: usize = 1000;
const SMALL_BYTES: usize = 100;

const FLOOD: Load = Load {
    topics: 100,
    bytes: 64 << 10,
    batch: 1,
};

/// Pause between two registrations.
const REGISTER_EVERY: Duration = Duration::from_millis(5);

/// Rule of the preloaded library for the slow disk, and the length of the flood on it.
const SLOW_DISK: &str = "fsync delay 50";
const SLOW_FLOOD: Duration = Duration::from_secs(15);

/// Requests of the callers.
#[derive(Clone, Copy)]
struct Load {
    topics: usize,
    bytes: usize,
    /// Pushes in a request.
    batch: usize,
}

impl Load {
    /// Path and body of the request that begins with this push.
    fn request(self, first: usize, data: &str) -> (String, String) {
        let topic = |push: usize| push * 7919 % self.topics;
        if self.batch == 1 {
            let path = format!("/v1/topics/t{}/push", topic(first));
            return (path, format!(r#"{{"data":"{data}"}}"#));
        }

        let item = |push| format!(r#"{{"topic":"t{}","data":"{data}"}}"#, topic(push));
        let items: Vec<String> = (first..first + self.batch).map(item).collect();
        let body = format!(r#"{{"items":[{}]}}"#, items.join(","));
        (String::from("/v1/push:batch"), body)
    }
}

/// Three nodes and a gateway of one build, with a rule for all topics.
struct Store {
    gateway: Process,
    cluster: Cluster,
}

impl Store {
    async fn of(program: PathBuf) -> Self {
        Self::open(Cluster::start_of(program.clone()).await, program).await
    }

    async fn open(cluster: Cluster, program: PathBuf) -> Self {
        let gateway = cluster.gateway_of(program, 1, "3s", &[]).await;
        let rule = Some(json!({ "topics": ["*"] }));
        ask(
            &cluster,
            Method::PUT,
            &gateway,
            "/v1/message-rules/all",
            rule,
        )
        .await;
        ask(
            &cluster,
            Method::GET,
            &gateway,
            "/v1/topics/any/messages",
            None,
        )
        .await;
        Self { gateway, cluster }
    }

    /// Pushes for a time. Returns the stored messages per second, and the number of the others.
    async fn flood(&self, load: Load, time: Duration) -> (f64, usize) {
        let began = Instant::now();
        let data = "x".repeat(load.bytes);
        let offset = fastrand::usize(..load.topics);
        let call = async |caller: usize| {
            let mut stream = connect(&self.gateway.api).await;
            let (mut sent, mut stored) = (0, 0);
            while began.elapsed() < time {
                let first = offset + sent * CALLERS + caller * load.batch;
                let (path, body) = load.request(first, &data);
                let answer = post(&mut stream, &self.gateway.api, &path, &body).await;
                sent += load.batch;
                stored += answer.matches(r#""position":""#).count();
            }
            (stored, sent - stored)
        };

        let (stored, others): (Vec<_>, Vec<_>) =
            join_all((0..CALLERS).map(call)).await.into_iter().unzip();
        let rate = stored.iter().sum::<usize>() as f64 / began.elapsed().as_secs_f64();
        (rate, others.iter().sum())
    }

    /// Rate of a round in which each push has to be stored.
    async fn rate(&self, load: Load) -> f64 {
        let (rate, others) = self.flood(load, ROUND).await;
        assert_eq!(others, 0, "pushes without a position");
        rate
    }

    /// Rate of a flood, and the p99 of lone registrations beside it in ms.
    async fn beside_flood(&self, caller: &mut Caller, time: Duration) -> (f64, f64) {
        let register = async {
            let (began, mut times) = (Instant::now(), Times::default());
            while began.elapsed() < time {
                let asked = Instant::now();
                caller.register_exactly(1, 1).await;
                times.push(asked.elapsed());
                sleep(REGISTER_EVERY).await;
            }
            times.percentile_ms(0.99)
        };

        let ((rate, _), p99) = tokio::join!(self.flood(FLOOD, time), register);
        (rate, p99)
    }

    /// Sum of the term and of the sessions that have expired.
    async fn disturbances(&self) -> f64 {
        let (mut term, mut expired) = (0.0_f64, 0.0);
        for node in &self.cluster.nodes {
            let metric = async |name| node.metric(&self.cluster.http, name).await;
            term = term.max(metric("switchboard_raft_term").await);
            expired += metric("switchboard_session_expirations_total").await;
        }
        term + expired
    }

    fn largest_node_mb(&self) -> f64 {
        let sizes = self.cluster.nodes.iter().map(Process::resident_bytes);
        sizes.max().unwrap_or_default() as f64 / 1e6
    }
}

pub(crate) async fn run(table: &mut Table) {
    let own = Store::of(program()).await;
    let other = match other_program() {
        Some(program) => Some(Store::of(program).await),
        None => None,
    };
    rates(table, &own, other.as_ref()).await;
    registrations(table, &own, other.as_ref()).await;
    drop((own, other));

    failovers(table).await;
    on_a_slow_disk(table).await;
    memory(table).await;
}

fn median_of(values: &[f64]) -> Option<f64> {
    (!values.is_empty()).then(|| median(values).0)
}

async fn rates(table: &mut Table, own: &Store, other: Option<&Store>) {
    let single = Load {
        topics: TOPICS,
        bytes: SMALL_BYTES,
        batch: 1,
    };
    let (mut ours, mut theirs) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        ours.push(own.rate(single).await);
        if let Some(other) = other {
            theirs.push(other.rate(single).await);
        }
    }
    let beside = median_of(&theirs).map(|rate| ("the other build", rate));
    let target = Target::RatioAtLeast(1.0);
    table.line(
        "stored pushes by 64 callers",
        "1/s",
        target,
        median(&ours).0,
        beside,
    );

    let nats = JetStream::start(&own.cluster).await;
    let (mut ours, mut theirs) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        ours.push(
            own.rate(Load {
                batch: BATCH,
                ..single
            })
            .await,
        );
        if let Some(nats) = &nats {
            theirs.push(nats.rate(TOPICS, SMALL_BYTES, ROUND).await);
        }
    }
    let beside = median_of(&theirs).map(|rate| ("JetStream", rate));
    table.line(
        "... 100 in a request",
        "1/s",
        target,
        median(&ours).0,
        beside,
    );
}

async fn registrations(table: &mut Table, own: &Store, other: Option<&Store>) {
    let before = own.disturbances().await;
    let mut contenders = Vec::new();
    for store in [own].into_iter().chain(other) {
        contenders.push((
            store,
            Caller::new(&store.cluster, 0).await,
            Vec::new(),
            Vec::new(),
        ));
    }
    for _ in 0..ROUNDS {
        for (store, caller, rates, p99s) in &mut contenders {
            let (rate, p99) = store.beside_flood(caller, ROUND).await;
            rates.push(rate);
            p99s.push(p99);
        }
    }

    let medians = |nth: usize| {
        let (_, _, rates, p99s) = contenders.get(nth)?;
        Some((median(rates).0, median(p99s).0))
    };
    let (rate, p99) = medians(0).expect("this build takes part");
    let beside = medians(1).map(|(rate, _)| ("the other build", rate));
    table.line(
        "a flood of 64 KiB messages",
        "1/s",
        Target::None,
        rate,
        beside,
    );
    let beside = medians(1).map(|(_, p99)| ("the other build", p99));
    table.line(
        "... p99 of a registration",
        "ms",
        Target::RatioAtMost(2.0),
        p99,
        beside,
    );

    let count = own.disturbances().await - before;
    table.line(
        "... elections and lost leases",
        "count",
        Target::AtMost(0.0),
        count,
        None,
    );
}

async fn failovers(table: &mut Table) {
    let mut store = Store::of(program()).await;
    for (fault, signal) in [("killed", Signal::KILL), ("frozen", Signal::STOP)] {
        let mut longest = Duration::ZERO;
        for _ in 0..ROUNDS {
            let leader = store.cluster.leader().await;
            store.cluster.nodes[leader].signal(signal);

            let began = Instant::now();
            let body = Some(json!({ "data": fault }));
            ask(
                &store.cluster,
                Method::POST,
                &store.gateway,
                "/v1/topics/t0/push",
                body,
            )
            .await;
            longest = longest.max(began.elapsed());

            store.cluster.nodes[leader].kill();
            store.cluster.restart(leader).await;
        }

        let what = format!("longest pause of stored pushes with a {fault} leader");
        table.line(&what, "s", Target::AtMost(2.0), longest.as_secs_f64(), None);
    }
}

async fn on_a_slow_disk(table: &mut Table) {
    let library = preloaded("shim", Path::new(env!("CARGO_TARGET_TMPDIR")));
    let cluster = Cluster::start_with(|dir| {
        let rules = dir.join("faults");
        std::fs::write(&rules, SLOW_DISK).expect("a file can be written");
        let variables = [
            ("LD_PRELOAD", &*library),
            ("FAULTS_FILE", &rules),
            ("FAULTS_BELOW", dir),
        ];
        variables
            .map(|(name, path)| (name.to_owned(), path.display().to_string()))
            .into()
    });
    let store = Store::open(cluster.await, program()).await;

    let before = store.disturbances().await;
    let mut caller = Caller::new(&store.cluster, 0).await;
    let (rate, p99) = store.beside_flood(&mut caller, SLOW_FLOOD).await;
    let count = store.disturbances().await - before;
    table.line(
        "the same flood with 50 ms more for each flush",
        "1/s",
        Target::None,
        rate,
        None,
    );
    table.line("... p99 of a registration", "ms", Target::None, p99, None);
    table.line(
        "... elections and lost leases",
        "count",
        Target::AtMost(0.0),
        count,
        None,
    );
}

async fn memory(table: &mut Table) {
    let store = Store::of(program()).await;
    let empty = store.largest_node_mb();
    let load = Load {
        topics: 10_000,
        bytes: 4 << 10,
        batch: 10,
    };

    let mut largest = empty;
    let bytes = loop {
        store.flood(load, ROUND).await;
        largest = largest.max(store.largest_node_mb());
        let report = ask(
            &store.cluster,
            Method::GET,
            &store.gateway,
            "/v1/message-store",
            None,
        )
        .await;
        if report["state"] == "full" {
            break report["bytes"].as_f64().unwrap_or_default();
        }
    };

    let what = format!(
        "memory of a node that fills a store of {:.2} GiB, above an empty one",
        bytes / f64::from(1 << 30)
    );
    table.line(&what, "MB", Target::AtMost(150.0), largest - empty, None);
}
