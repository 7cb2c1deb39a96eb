//! Overload must not expire the session of a healthy gateway.
//!
//! For ten leases, the directory gets more requests than it can process, or its leader gets a fifth
//! of a core. The tests need the machine for themselves:
//!
//! ```sh
//! cargo test --workspace --test cluster overload -- --ignored --test-threads=1 --nocapture
//! ```

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::{Instant, interval};

use crate::harness::{Cluster, CustomSession, Http, Load, SYNC, Socket, let_pass, pause};
use crate::soak::{settled, upheavals};

/// Ten leases of 3 s.
const TEN_LEASES: Duration = Duration::from_secs(30);

/// Number of sessions in a flood, each with one batch after the other.
const FLOODERS: usize = 64;

/// Number of registrations in a batch. The batch also unregisters them, so that the state stays
/// small.
const BATCH: u64 = 200;

/// Time slice of the leader. It runs for one slice in five.
const SLICE: Duration = Duration::from_millis(20);

/// Number of clients at each gateway.
const CLIENTS: usize = 10;

/// Results of the batches in a flood.
#[derive(Default)]
struct Flood {
    done: AtomicU64,
    refused: AtomicU64,
}

async fn flood(api: String, name: String, stop: Arc<AtomicBool>, flood: Arc<Flood>) {
    let http = Http::default();
    // A long lease, because this session is not under test.
    let open = json!({ "gateway": name, "nonce": "n", "lease_ms": 60_000 });
    let session = loop {
        let opened = http.try_post(&api, SYNC, &open).await;
        if let Some(opened) = opened.filter(|answer| answer.status == 200) {
            break CustomSession::new(&http, open, &opened.body);
        }
        assert!(!stop.load(Relaxed), "{name} has no session in all the time");
        pause().await;
    };
    let mut first = 1;
    while !stop.load(Relaxed) {
        let registers = (first..first + BATCH)
            .map(|serial| json!({ "op": "register", "serial": serial, "user": format!("{name}-{serial}") }));
        let unregisters =
            (first..first + BATCH).map(|serial| json!({ "op": "unregister", "serial": serial }));
        let ops: Vec<Value> = registers.chain(unregisters).collect();
        first += BATCH;
        let batch = session.request(json!({ "ops": ops }));
        let Some(answer) = http.try_post(&api, SYNC, &batch).await else {
            pause().await;
            continue;
        };
        if answer.status == 200 && answer.body["error"].is_null() {
            flood.done.fetch_add(1, Relaxed);
        } else {
            assert_eq!(
                answer.body["error"]["temporary"], true,
                "{} {}",
                answer.status, answer.body
            );
            flood.refused.fetch_add(1, Relaxed);
        }
    }
}

/// Connects clients to all gateways, and returns them with the counters that must not change.
async fn calm(cluster: &Cluster) -> (Vec<Socket>, Value) {
    let mut clients = Vec::new();
    for gateway in cluster.gateways.keys() {
        for nth in 0..CLIENTS {
            clients.push(cluster.connect(gateway, &format!("{gateway}-{nth}")).await);
        }
    }
    (clients, settled(cluster).await)
}

/// Asserts that no session ended, no gateway fenced itself, and every client still has its first
/// connection.
async fn assert_calm(cluster: &Cluster, clients: Vec<Socket>, before: &Value) {
    let after = upheavals(cluster).await;
    println!("before {before}\nafter  {after}");
    for what in ["expirations", "fenced"] {
        assert_eq!(before[what], after[what], "{what}");
    }
    for (nth, mut client) in clients.into_iter().enumerate() {
        let (gateway, nth) = (1 + nth / CLIENTS, nth % CLIENTS);
        let (api, user) = (cluster.gateway("gw-1").api(), format!("gw-{gateway}-{nth}"));
        cluster
            .http
            .post(
                &api,
                &format!("/v1/users/{user}/push"),
                json!({ "data": user }),
            )
            .await;
        assert_eq!(
            client.expect_push().await,
            json!(user),
            "no frame came before it"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "it takes the whole machine for half a minute"]
async fn overload_a_flood_of_registrations_ends_no_session() {
    let mut cluster = Cluster::found(3).with_defaults();
    cluster.start_all(&[], 2).await;
    let (clients, before) = calm(&cluster).await;
    let (stop, count) = (Arc::new(AtomicBool::new(false)), Arc::new(Flood::default()));
    let mut flooders = JoinSet::new();
    let apis = cluster.apis();
    for nth in 0..FLOODERS {
        let api = apis[nth % apis.len()].clone();
        flooders.spawn(flood(
            api,
            format!("flood-{nth}"),
            Arc::clone(&stop),
            Arc::clone(&count),
        ));
    }
    let began = Instant::now();
    let_pass(TEN_LEASES, "the flood lasts").await;
    stop.store(true, Relaxed);
    while let Some(done) = flooders.join_next().await {
        done.unwrap();
    }
    let (done, refused) = (count.done.load(Relaxed), count.refused.load(Relaxed));
    println!(
        "{} registrations and as many unregistrations in {:?}; {refused} batches refused",
        done * BATCH,
        began.elapsed()
    );
    assert!(done > 100, "there was a flood");
    assert_calm(&cluster, clients, &before).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "it takes the whole machine for half a minute"]
async fn overload_a_leader_with_a_fifth_of_a_core_ends_no_session() {
    let mut cluster = Cluster::found(3).with_defaults();
    cluster.start_all(&[], 2).await;
    let (clients, before) = calm(&cluster).await;
    let load = Load::start(&cluster.apis(), 8);
    load.flood();
    let leader = &cluster.nodes[&cluster.leader().await];
    let (began, mut ticks) = (Instant::now(), interval(SLICE));
    for slice in 0_u64.. {
        ticks.tick().await;
        match slice % 5 {
            0 => leader.thaw(),
            1 => leader.freeze(),
            _ => {}
        }
        if began.elapsed() >= TEN_LEASES {
            leader.thaw();
            break;
        }
    }
    let registered = load.finish().await;
    println!("{} registrations were acknowledged", registered.len());
    assert!(registered.len() > 100, "it goes on, if slowly");
    assert_calm(&cluster, clients, &before).await;
}
