//! Clients of one topic that return at once, from many different positions.

use std::ops::ControlFlow;
use std::sync::Arc;

use serde_json::json;
use switchboard_test_kit::http::Method;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::client::{Client, number_after};
use super::{Service, ask};
use crate::crowd::PATIENCE;
use crate::table::{Table, Target};

/// Messages in the topic. Each client has one of their positions.
const MESSAGES: u64 = 200;

/// Clients that wait for their upgrade. More would overflow the queue of the listener, and the time
/// would be that of TCP's retransmissions.
const UPGRADES_MAX: usize = 512;

const READS: &str = "switchboard_gateway_stream_reads_total";

pub(super) async fn run(table: &mut Table, service: &Service, count: usize) {
    let Service {
        engine,
        cluster,
        entrance,
        exit,
        ..
    } = service;
    let mut positions = Vec::new();
    for n in 0..MESSAGES {
        let body = json!({ "data": { "n": n, "text": "x".repeat(100) }, "store": true });
        let answer = ask(
            cluster,
            Method::POST,
            entrance,
            "/v1/topics/hall/push",
            Some(body),
        )
        .await;
        positions.push(
            answer["position"]
                .as_str()
                .expect("a stored push has a position")
                .to_owned(),
        );
    }
    // No rule gives these users an inbox, which would need a read for each of them.
    let queries = (0..count).map(|n| {
        let at = n * 7919 % positions.len();
        (
            format!("user=guest-{n}&topics=hall&since={}:hall", positions[at]),
            Some(at as u64 + 1),
        )
    });
    let before = exit.metric(&cluster.http, READS).await;
    let seconds = all_at_once(&exit.clients, queries.collect()).await;
    let reads = exit.metric(&cluster.http, READS).await - before;
    let newcomers = (0..count).map(|n| (format!("user=newcomer-{n}&topics=lobby"), None));
    let floor = all_at_once(&entrance.clients, newcomers.collect()).await;
    let what = format!(
        "{engine}: {count} clients return at once to {MESSAGES} positions, until all have all"
    );
    table.line(
        &what,
        "s",
        Target::None,
        seconds,
        Some(("as many only connect and subscribe", floor)),
    );
    table.line(
        "... reads of the store",
        "count",
        Target::RatioAtMost(0.1),
        reads,
        Some(("clients", count as f64)),
    );
}

/// Connects all clients at the same moment. Each has its query, and the number of its first missing
/// message if it recovers. Returns the seconds until the last one is done.
async fn all_at_once(address: &str, clients: Vec<(String, Option<u64>)>) -> f64 {
    let (began, mut tasks) = (Instant::now(), JoinSet::new());
    let upgrades = Arc::new(Semaphore::new(UPGRADES_MAX));
    for (n, (query, missing)) in clients.into_iter().enumerate() {
        let (address, upgrades) = (address.to_owned(), Arc::clone(&upgrades));
        tasks.spawn(async move {
            let turn = upgrades.acquire().await;
            let client = Client::upgraded(&address, n, &query).await;
            drop(turn);
            catch_up(client, &query, missing).await
        });
    }
    let clients = timeout(PATIENCE * 2, tasks.join_all())
        .await
        .expect("all clients get their messages in time");
    let seconds = began.elapsed().as_secs_f64();
    drop(clients);
    // The ends of these connections must not burden the next measurement.
    sleep(began.elapsed().min(PATIENCE / 20)).await;
    seconds
}

/// Asserts that the client gets each missing message once and in order, without a gap.
async fn catch_up(mut client: Client, query: &str, missing: Option<u64>) -> Client {
    let mut next = missing.unwrap_or(MESSAGES);
    let last_frame = if missing.is_some() {
        r#""recovered":true"#
    } else {
        r#""type":"welcome""#
    };
    let reading = client.read(|text| {
        if let Some(number) = number_after(text, r#""data":{"n":"#) {
            assert_eq!(number, next, "{query}: {text}");
            next += 1;
        } else if text.contains(last_frame) {
            return ControlFlow::Break(());
        } else {
            assert!(text.contains(r#""type":"welcome""#), "{query}: {text}");
        }
        ControlFlow::Continue(())
    });
    reading
        .await
        .unwrap_or_else(|| panic!("{query}: the gateway hung up"));
    assert_eq!(next, MESSAGES, "{query}: the last messages are missing");
    client
}
