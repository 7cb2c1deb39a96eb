//! Default timeouts on an overloaded machine: disks stall and all cores are busy for ten minutes,
//! and no election may happen.
//!
//! ```sh
//! cargo test --workspace --test cluster soak -- --ignored --nocapture
//! ```
//!
//! `SOAK_MINUTES` changes the duration.

use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::harness::{Cluster, Http, Socket, eventually, pause};

/// A random 2 % of the flushes on every node take 350 ms longer.
const STALLS: &str = "fsync delay 350 0.02";
/// Clients per gateway that connect and leave all the time.
const CLIENTS: usize = 8;
/// Sessions per node whose renewals are measured.
const SESSIONS: usize = 2;
/// Interval of the renewals: five per lease, like a gateway.
const RENEW_EVERY: Duration = Duration::from_millis(600);

/// Interval of the measurement of the machine's own pauses.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// One busy process per core.
struct Hogs(Vec<Child>);

impl Hogs {
    fn start() -> Self {
        let cores = std::thread::available_parallelism().unwrap().get();
        let hog = |_| Command::new("yes").stdout(Stdio::null()).spawn().unwrap();
        Self((0..cores).map(hog).collect())
    }
}

impl Drop for Hogs {
    fn drop(&mut self) {
        for hog in &mut self.0 {
            let _ = hog.kill();
            let _ = hog.wait();
        }
    }
}

/// Renews a session until `end`. Returns the duration of each successful renewal and the number of
/// failures.
async fn renew(api: String, name: String, end: Instant) -> (Vec<Duration>, usize) {
    let http = Http::default();
    let open = json!({ "gateway": name, "nonce": "n", "lease_ms": 3000 });
    let session = http.open_session(&api, open).await;
    let mut ticks = interval(RENEW_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut took, mut failed) = (Vec::new(), 0);
    while Instant::now() < end {
        ticks.tick().await;
        let began = Instant::now();
        if session.renew(&api).await {
            took.push(began.elapsed());
        } else {
            failed += 1;
        }
    }
    (took, failed)
}

/// Longest time for which this idle process got no processor, as a measure of the machine's own
/// pauses.
async fn longest_pause(end: Instant) -> Duration {
    let mut ticks = interval(LOOK_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut longest = Duration::ZERO;
    let mut last = Instant::now();
    while Instant::now() < end {
        ticks.tick().await;
        longest = longest.max(last.elapsed().saturating_sub(LOOK_EVERY));
        last = Instant::now();
    }
    longest
}

/// Numbers of served and refused clients.
#[derive(Default)]
struct ClientCounts {
    served: AtomicU64,
    turned_away: AtomicU64,
}

/// Connects one client after the other, with one push each.
async fn come_and_go(
    clients: String,
    api: String,
    name: String,
    end: Instant,
    count: Arc<ClientCounts>,
) {
    let http = Http::default();
    while Instant::now() < end {
        let path = format!("/ws?user={name}&device=soak");
        if serve(&http, &clients, &api, &path).await.is_some() {
            count.served.fetch_add(1, Relaxed);
        } else {
            count.turned_away.fetch_add(1, Relaxed);
            pause().await;
        }
    }
}

/// Connects a client that is welcomed and receives a push.
async fn serve(http: &Http, clients: &str, api: &str, path: &str) -> Option<()> {
    let mut socket = Socket::try_open_at(clients, path).await.ok()?;
    let welcome = socket
        .next()
        .await
        .ok()
        .filter(|frame| frame["type"] == "welcome")?;
    let push = format!("/v1/connections/{}/push", welcome["connection"].as_str()?);
    let pushed = http.try_post(api, &push, &json!({ "data": 1 })).await?;
    (pushed.body["delivered"] == 1).then_some(())
}

/// Counters that must not change: term, changes of leader, ended sessions, fenced gateways.
pub(crate) async fn upheavals(cluster: &Cluster) -> Value {
    let group = cluster
        .http
        .get(&cluster.node(1).api(), "/v1/cluster")
        .await
        .body;
    let (mut changes, mut expired, mut fenced) = (0.0, 0.0, 0.0);
    for node in cluster.nodes.values() {
        changes += cluster
            .metric(&node.api(), "switchboard_raft_leader_changes_total")
            .await;
        expired += cluster
            .metric(&node.api(), "switchboard_session_expirations_total")
            .await;
    }
    for gateway in cluster.gateways.values() {
        fenced += cluster
            .metric(&gateway.api(), "switchboard_gateway_self_fenced_total")
            .await;
    }
    json!({ "term": group["term"], "leader": group["leader"], "leader changes": changes, "expirations": expired,
            "fenced": fenced })
}

/// Waits until every node knows a leader and the counters are stable for 2 s, because some metrics
/// are updated only once per second. Returns the counters.
pub(crate) async fn settled(cluster: &Cluster) -> Value {
    let (mut last, mut since) = (Value::Null, Instant::now());
    eventually("the figures stand still", async || {
        let now = upheavals(cluster).await;
        if now != last {
            (last, since) = (now, Instant::now());
        }
        let looked_up = since.elapsed() > Duration::from_secs(2);
        (looked_up && last["leader changes"].as_f64() >= Some(3.0)).then(|| last.clone())
    })
    .await
}

fn quantile(sorted: &[Duration], part: f64) -> Duration {
    sorted[((sorted.len() - 1) as f64 * part) as usize]
}

fn minutes() -> u64 {
    std::env::var("SOAK_MINUTES").map_or(10, |text| text.parse().expect("SOAK_MINUTES is a number"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "it takes ten minutes"]
async fn nobody_is_elected_while_disks_stall_and_every_core_is_taken() {
    let mut cluster = Cluster::on_failing_disks(3).with_defaults();
    cluster.start_all(&[], 2).await;
    cluster.connect("gw-1", "first").await;
    let before = settled(&cluster).await;
    let _hogs = Hogs::start();
    cluster
        .nodes
        .keys()
        .for_each(|id| cluster.disk(*id).obey(STALLS));
    let (began, end) = (
        Instant::now(),
        Instant::now() + Duration::from_secs(60 * minutes()),
    );
    let clients = Arc::new(ClientCounts::default());
    let (mut renewing, mut coming) = (JoinSet::new(), JoinSet::new());
    for node in cluster.nodes.values() {
        for nth in 0..SESSIONS {
            renewing.spawn(renew(
                node.api(),
                format!("soak-{}-{nth}", node.ready()["id"].as_str().unwrap()),
                end,
            ));
        }
    }
    for (id, gateway) in &cluster.gateways {
        for nth in 0..CLIENTS {
            let (address, name) = (gateway.address("clients").to_owned(), format!("{id}-{nth}"));
            coming.spawn(come_and_go(
                address,
                gateway.api(),
                name,
                end,
                Arc::clone(&clients),
            ));
        }
    }
    let (mut took, mut failed) = (Vec::new(), 0);
    let machine = longest_pause(end).await;
    while let Some(of_one) = renewing.join_next().await {
        let of_one = of_one.unwrap();
        took.extend(of_one.0);
        failed += of_one.1;
    }
    while let Some(done) = coming.join_next().await {
        done.unwrap();
    }
    took.sort_unstable();
    let after = upheavals(&cluster).await;
    let load = std::fs::read_to_string("/proc/loadavg").unwrap();
    println!(
        "{:?} at load {}; the machine paused this process for up to {machine:?}",
        began.elapsed(),
        load.trim()
    );
    println!("before {before}\nafter  {after}");
    let (served, turned_away) = (
        clients.served.load(Relaxed),
        clients.turned_away.load(Relaxed),
    );
    println!("{served} clients came, got a push and went; {turned_away} were turned away");
    let [median, p99, longest] = [0.5, 0.99, 1.0].map(|part| quantile(&took, part));
    println!(
        "{} renewals: median {median:?}, p99 {p99:?}, longest {longest:?}; {failed} failed",
        took.len()
    );
    for node in cluster.nodes.values() {
        let flushes = cluster
            .metric(&node.api(), "switchboard_raft_fsync_duration_seconds_count")
            .await;
        let quick = cluster
            .metric(
                &node.api(),
                "switchboard_raft_fsync_duration_seconds_bucket{le=\"0.25\"}",
            )
            .await;
        println!(
            "{}: {flushes} flushes, {} of them longer than 250 ms",
            node.api(),
            flushes - quick
        );
    }
    assert_eq!(
        before, after,
        "an election, or a session that ended or was fenced"
    );
    assert!(took.len() > 100 && served > 100, "there was a load");
}
