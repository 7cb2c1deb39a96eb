//! Costs of three processes of `serve` beside their peers. `benches/README.md` has the method.

mod features;
pub(crate) mod routes;

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep_until};

use crate::crowd::arrive;
use crate::lookups;
use crate::peers;
use crate::processes::{Cluster, Process, program};
use crate::redis;
use crate::registrations;
use crate::table::{Table, Target, median};
use crate::usage::Usage;

const ROUNDS: usize = 5;

/// Clients that come and go in a second, and the length of that measurement.
const VISITS_PER_S: u32 = 100;
const VISITING: Duration = Duration::from_secs(10);

pub(crate) async fn run(table: &mut Table) {
    let cluster = Cluster::start_serving_of(program()).await;
    let address = redis::address(&cluster.host(99));
    let redis = redis::start(&cluster.host(99), cluster.dir()).await;

    if let Some(pid) = redis.as_ref().and_then(|redis| redis.process.pid()) {
        visits(table, &cluster, &address, pid).await;
        lookups::at_hosts(table, &cluster, &address, pid).await;
        registration_rate(table, &cluster, &address).await;
    }
    peers::at_hosts(table, &cluster).await;
    features::run(table, &cluster).await;
}

fn pids(cluster: &Cluster) -> Vec<u32> {
    cluster.nodes.iter().map(Process::pid).collect()
}

/// Medians of two measurements that take turns.
async fn in_turns(mut measure: impl AsyncFnMut(bool) -> f64) -> [f64; 2] {
    let mut rounds = [Vec::new(), Vec::new()];
    for _ in 0..ROUNDS {
        rounds[0].push(measure(true).await);
        rounds[1].push(measure(false).await);
    }
    rounds.map(|figures| median(&figures).0)
}

async fn registration_rate(table: &mut Table, cluster: &Cluster, redis: &str) {
    let time = Duration::from_secs(2);
    let mut callers = registrations::clients(cluster).await;
    let clients = callers.len();

    let [own, other] = in_turns(async |is_own| {
        if is_own {
            registrations::one_by_one(&mut callers, time).await
        } else {
            redis::sets(redis, clients, 1, registrations::op_bytes(), time).await
        }
    })
    .await;
    let what = "registrations, one by one from 64 clients";
    let target = Target::RatioAtLeast(0.4);
    table.line(what, "1/s", target, own, Some(("Redis", other)));
}

/// Runs visits that begin at random times, and last up to a second. Returns their number.
async fn visit<T>(come: impl AsyncFn(usize) -> T, go: impl AsyncFn(T)) -> usize {
    let began = Instant::now();
    let count = VISITS_PER_S as usize * VISITING.as_secs() as usize;
    let one = async |n| {
        let arrival = began + VISITING.mul_f64(fastrand::f64());
        sleep_until(arrival).await;
        let visitor = come(n).await;
        sleep_until(arrival + Duration::from_millis(fastrand::u64(100..1000))).await;
        go(visitor).await;
    };
    join_all((0..count).map(one)).await.len()
}

/// Measures the disk writes for clients that come and go, at all hosts in turn.
async fn visits(table: &mut Table, cluster: &Cluster, redis: &str, redis_pid: u32) {
    let connect = async |n: usize| {
        let host = &cluster.nodes[n % cluster.nodes.len()];
        arrive(&host.clients, n, &format!("user=visitor-{n}")).await
    };
    let own = Usage::of(&pids(cluster), visit(connect, async |socket| drop(socket))).await;

    let value = "x".repeat(registrations::op_bytes());
    let set = async |n: usize| {
        let key = format!("visitor-{n}");
        redis::command(redis, &["SET", &key, &value]).await;
        key
    };
    let delete = async |key: String| redis::command(redis, &["DEL", &key]).await;
    let other = Usage::of(&[redis_pid], visit(set, delete)).await;

    let what = "written to the disk of a host for a client that comes and goes";
    let of_host = own.disk_bytes / cluster.nodes.len() as f64;
    let beside = Some(("Redis", other.disk_bytes));
    table.line(what, "B", Target::RatioAtMost(0.6), of_host, beside);
}
