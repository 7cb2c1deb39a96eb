//! JavaScript client of `clients/js`: its own tests, and real clusters under faults, in Node and in
//! Chromium.
//!
//! Numbers are pushed to the client all the time. Each must arrive once and in order, unless the
//! client has told the application that pushes are missing. With `SWITCHBOARD_TEST_TRANSPORT=sse`
//! the clients use server-sent events.

mod applications;
mod network;
mod outages;
pub mod program;

use axum::http::Method;
use serde_json::{Value, json};
use switchboard_test_kit::released_program;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::harness::packages::{chromium, run};
use crate::harness::{Cluster, Http, Process, in_time, pause};
use network::Network;
use program::{Client, built};

/// Pauses between two pushes.
const PAUSES: usize = 6;

/// Pushes numbers to a user until `progress` is closed. Returns those that the cluster accepted.
async fn push_steadily(
    apis: Vec<String>,
    user: &'static str,
    progress: watch::Sender<u64>,
) -> Vec<u64> {
    let http = Http::default();
    let mut accepted = Vec::new();
    for (number, api) in (1..).zip(apis.iter().cycle()) {
        if progress.send(number).is_err() {
            break;
        }
        let body = json!({ "data": number, "ttl_ms": 30_000 });
        let answer = http
            .try_post(api, &format!("/v1/users/{user}/push"), &body)
            .await;
        // Other pushes are in doubt: they may arrive or not.
        let is_accepted =
            |answer: &Value| matches!(answer["outcome"].as_str(), Some("delivered" | "accepted"));
        if answer.is_some_and(|answer| is_accepted(&answer.body)) {
            accepted.push(number);
        }
        for _ in 0..PAUSES {
            pause().await;
        }
    }
    accepted
}

/// Numbers that are pushed to a user in the background.
struct Load {
    /// Last pushed number. The load ends when this receiver is dropped.
    progress: watch::Receiver<u64>,
    pusher: JoinSet<Vec<u64>>,
}

impl Load {
    /// Starts to push through the directory nodes.
    fn start(cluster: &Cluster, user: &'static str) -> Self {
        let (sender, progress) = watch::channel(0);
        let apis = cluster.nodes.values().map(Process::api).collect();
        let mut pusher = JoinSet::new();
        pusher.spawn(push_steadily(apis, user, sender));
        Self { progress, pusher }
    }

    /// Waits until this many more numbers were pushed.
    async fn pass(&mut self, count: u64) {
        let end = *self.progress.borrow() + count;
        in_time(
            "more pushes",
            self.progress.wait_for(|number| *number >= end),
        )
        .await
        .unwrap();
    }

    /// Stops pushing, waits for the last number, and checks all that arrived.
    async fn check(mut self, client: &Client) {
        // Earlier numbers may be lost with a gateway, and the one in flight is in doubt.
        self.pass(2).await;
        drop(self.progress);
        let accepted = self.pusher.join_all().await.remove(0);
        let last = accepted.last().unwrap();
        client
            .until("the last number", |events| {
                numbers(events).any(|number| number == *last)
            })
            .await;
        client.seen(|events| assert_promises(events, &accepted));
    }
}

/// Pushed numbers among the events.
fn numbers(events: &[Value]) -> impl Iterator<Item = u64> {
    events
        .iter()
        .filter(|event| event["event"] == "push")
        .filter_map(|event| event["value"]["data"].as_u64())
}

/// Whether the client has connected, and knows that pushes may be missing.
fn starts_over(event: &Value) -> bool {
    event["event"] == "connected" && event["value"]["resumed"] == false
}

/// Asserts that no number arrives twice, that accepted ones are in order, and that one is missing
/// only where the client has said so.
fn assert_promises(events: &[Value], accepted: &[u64]) {
    let mut all: Vec<u64> = numbers(events).collect();
    let count = all.len();
    all.sort_unstable();
    all.dedup();
    assert_eq!(all.len(), count, "a number arrived twice");

    let (mut expected, mut has_gap) = (accepted.iter().peekable(), false);
    for event in events {
        has_gap |= starts_over(event);
        let Some(number) = event["value"]["data"]
            .as_u64()
            .filter(|number| accepted.contains(number))
        else {
            continue;
        };
        while let Some(missing) = expected.next_if(|next| **next < number) {
            assert!(has_gap, "{missing} is missing or late, at {number}");
        }
        assert_eq!(expected.next(), Some(&number), "the order has changed");
        has_gap = false;
    }
}

/// Starts a cluster whose gateways send heartbeats at this interval, and wait 4 s for the answers.
async fn start(gateways: u64, heartbeat: &str) -> Cluster {
    let mut cluster = Cluster::found(1);
    cluster.start_node(1).await;
    let flags = [
        "--ping",
        heartbeat,
        "--pong-timeout",
        "4s",
        "--drain-grace",
        "20s",
    ];
    for n in 1..=gateways {
        cluster.start_gateway_with(&format!("gw-{n}"), &flags).await;
    }
    cluster.wait_ready().await;
    cluster
}

/// WebSocket URLs of all gateways.
fn urls(cluster: &Cluster) -> Vec<String> {
    cluster
        .gateways
        .values()
        .map(|gateway| format!("ws://{}/ws", gateway.address("clients")))
        .collect()
}

async fn drain(cluster: &Cluster, gateway: &str, method: Method) {
    let path = format!("/v1/gateways/{gateway}/drain");
    let plan = (method == Method::POST).then(|| json!({ "jitter_ms": 200, "deadline_ms": 60_000 }));
    let drained = cluster
        .http
        .send(method, &cluster.node(1).api(), &path, &[], plan.as_ref())
        .await
        .unwrap();
    assert!(drained.status < 300, "{}", drained.body);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_javascript_client_passes_its_own_tests() {
    let Some(folder) = built().await else { return };
    // `npm test` would build again, while the other tests run the built programs.
    run("node --test target/*.test.js", &folder).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_in_node_survives_its_gateways() {
    let Some(folder) = built().await else { return };
    let mut cluster = start(3, "2s").await;
    let settings =
        json!({ "urls": urls(&cluster), "options": { "user": "nora" }, "room": "lobby" });
    let client = Client::start(&folder, "node", &settings);
    let mut gateway = client.gateway_after(0).await;
    client
        .until("its own presence", |events| {
            events.iter().any(|event| event["value"] == json!(["nora"]))
        })
        .await;
    let load = Load::start(&cluster, "nora");

    // A drained gateway names another one, also to a newcomer that it refuses.
    let since = client.count();
    drain(&cluster, &gateway, Method::POST).await;
    let next = client.gateway_after(since).await;
    assert_ne!(next, gateway);
    client.seen(|events| {
        let is_move = events[since..]
            .iter()
            .all(|event| event["event"] != "connecting" && !starts_over(event));
        assert!(is_move, "{:?}", &events[since..]);
    });
    let refused = format!("ws://{}/ws", cluster.gateway(&gateway).address("clients"));
    let newcomer = Client::start(
        &folder,
        "node",
        &json!({ "urls": [refused], "options": { "user": "nils" } }),
    );
    assert_ne!(newcomer.gateway_after(0).await, gateway);
    drain(&cluster, &gateway, Method::DELETE).await;
    gateway = next;

    for fault in ["kill", "freeze", "stop"] {
        let since = client.count();
        let process = cluster.gateways.get_mut(&gateway).unwrap();
        match fault {
            "kill" => process.kill(),
            "freeze" => process.freeze(),
            _ => process.terminate(),
        }
        let next = client.gateway_after(since).await;
        assert_ne!(next, gateway, "after {fault}");
        let process = cluster.gateways.get_mut(&gateway).unwrap();
        match fault {
            "kill" => process.restart().await,
            "freeze" => process.thaw(),
            _ => assert_eq!(process.ended().await, 0),
        }
        gateway = next;
    }
    load.check(&client).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_in_node_resumes_after_its_network_is_gone() {
    let Some(folder) = built().await else { return };
    let cluster = start(2, "2s").await;
    let network = Network::start(
        cluster
            .gateways
            .values()
            .map(|gateway| gateway.address("clients")),
    )
    .await;
    let client = Client::start(
        &folder,
        "node",
        &json!({ "urls": network.urls(), "options": { "user": "olga" } }),
    );
    client.gateway_after(0).await;
    let load = Load::start(&cluster, "olga");
    for _ in 0..2 {
        let since = client.count();
        network.cut();
        client.gateway_after(since).await;
    }
    load.check(&client).await;
    client.seen(|events| {
        assert_eq!(
            events.iter().filter(|event| starts_over(event)).count(),
            1,
            "{events:?}"
        )
    });
}

/// The client announces calls to every gateway.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_gets_pushes_from_a_released_gateway() {
    let Some(folder) = built().await else { return };
    let Some(program) = released_program() else {
        return;
    };
    let mut cluster = Cluster::found(1);
    cluster.program = program;
    cluster.start_all(&[], 1).await;
    let client = Client::start(
        &folder,
        "node",
        &json!({ "urls": urls(&cluster), "options": { "user": "rita" } }),
    );
    client.gateway_after(0).await;
    cluster
        .http
        .post(
            &cluster.node(1).api(),
            "/v1/users/rita/push",
            json!({ "data": 7 }),
        )
        .await;
    client
        .until("the push", |events| numbers(events).eq([7]))
        .await;
    client.seen(|events| {
        assert!(
            events.iter().all(|event| event["event"] != "error"),
            "{events:?}"
        )
    });
}

/// The gateways would send their next heartbeat long after the test has given up.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_client_with_a_short_heartbeat_leaves_a_frozen_gateway() {
    let Some(folder) = built().await else { return };
    let cluster = start(2, "10m").await;
    let settings =
        json!({ "urls": urls(&cluster), "options": { "user": "ida", "heartbeat": 1000 } });
    let client = Client::start(&folder, "node", &settings);
    let frozen = client.gateway_after(0).await;
    let since = client.count();
    cluster.gateway(&frozen).freeze();
    assert_ne!(client.gateway_after(since).await, frozen);
}

/// The heartbeats of this cluster are minutes apart, so the client notices by the events of the
/// browser that it has to look. The tab is hidden from `freeze` to `show`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_in_a_browser_survives_frozen_tabs_and_changes_of_network() {
    let (Some(folder), Some(browser)) = (built().await, chromium()) else {
        return;
    };
    let mut cluster = start(2, "10m").await;
    let network = Network::start(
        cluster
            .gateways
            .values()
            .map(|gateway| gateway.address("clients")),
    )
    .await;
    let settings =
        json!({ "urls": network.urls(), "options": { "user": "pia", "topics": ["news"] } });
    let mut client = Client::start(&folder, browser.to_str().unwrap(), &settings);
    let mut gateway = client.gateway_after(0).await;
    let mut load = Load::start(&cluster, "pia");

    client.command("freeze").await;
    load.pass(5).await;
    let since = client.count();
    load.pass(10).await;
    assert_eq!(client.count(), since, "the page is not frozen");
    for commands in [&["thaw"][..], &["offline", "online"], &["show"]] {
        let since = client.count();
        network.cut();
        for command in commands {
            client.command(command).await;
        }
        gateway = client.gateway_after(since).await;
    }
    client.seen(|events| {
        assert_eq!(
            events.iter().filter(|event| starts_over(event)).count(),
            1,
            "{events:?}"
        )
    });

    let since = client.count();
    cluster.gateways.get_mut(&gateway).unwrap().kill();
    assert_ne!(client.gateway_after(since).await, gateway);
    load.check(&client).await;
}
