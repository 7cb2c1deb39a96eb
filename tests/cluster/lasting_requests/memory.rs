//! Memory of requests that last, each with its largest fields.

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use serde_json::{Value, json};
use switchboard_test_kit::peak_resident_bytes;

use super::open_request::{Body, OpenRequest};
use super::{FAR_REVISION, Operation, SilentServer, create_key, delete};
use crate::harness::{Cluster, Http, effort, eventually};
use crate::session_streams::process::Stream;

/// Growth of a gateway beside the budgets of one app. Lists have 128 MiB, the pushes to the users
/// of these requests 180 MiB, and the allocator keeps some.
const GROWTH_BYTES_MAX: u64 = 384 << 20;

/// Most requests that are open at once. Their bodies fit into the budget for bodies.
const REQUESTS: usize = 60;

/// Routes that wait with a body of at most 64 KiB, or without a list.
const SMALL_BODIES: [&str; 5] = [
    "POST /v1/sessions/{session}/push",
    "POST /v1/users/{user}/disconnect",
    "POST /v1/users/{user}/subscribe",
    "POST /v1/users/{user}/unsubscribe",
    "PUT /v1/bans/{user}",
];

/// List of texts that takes ten times its size in memory.
fn short_names(count: usize) -> Value {
    json!(vec!["a"; count])
}

/// Largest request of a route, as its query and its body.
fn largest(operation: &Operation) -> (&'static str, Value) {
    let devices = short_names(60_000);
    match operation.name.as_str() {
        "POST /v1/push:batch" => (
            FAR_REVISION,
            json!({ "items": [{ "user": "alice", "data": 1, "devices": devices }] }),
        ),
        "POST /v1/users:push" => {
            let users: Vec<String> = (0..10_000).map(|n| n.to_string()).collect();
            (
                FAR_REVISION,
                json!({ "users": users, "data": 1, "devices": devices }),
            )
        }
        "POST /v1/users/{user}/call" => (
            "",
            json!({ "event": "e", "devices": devices, "wait_ms": 300_000 }),
        ),
        "POST /v1/connections/{id}/call" => {
            let mut devices = devices;
            devices[0] = json!("");
            (
                "",
                json!({ "event": "e", "devices": devices, "timeout_ms": 300_000 }),
            )
        }
        "POST /v1/users:lookup" => {
            let users: Vec<String> = (0..10_000).map(|n| format!("{n:0100}")).collect();
            (FAR_REVISION, json!({ "users": users }))
        }
        name => {
            assert!(
                operation.takes("devices") && operation.takes("min_revision"),
                "list the largest body of {name}"
            );
            let mut body = operation.example.clone();
            body["devices"] = devices;
            (FAR_REVISION, body)
        }
    }
}

/// Sends requests, and expects that some wait and the others are refused for their memory.
async fn fill(cluster: &Cluster, http: &Http, line: &str, body: &str) {
    let api = cluster.gateway("gw-1").api();
    let headers = format!("authorization: Bearer {}\r\n", http.key().unwrap());
    let mut responses = FuturesUnordered::new();
    let mut first = None;
    while first.is_none() && responses.len() < REQUESTS {
        responses.push(
            OpenRequest::send(&api, line, &headers, Body::Sent(body))
                .await
                .response(),
        );

        // A backlog of bodies to parse would keep the gateway from its links.
        cluster.http.get(&api, "/livez").await;
        first = responses.next().now_or_never().flatten();
    }

    let first = match first {
        Some(first) => first,
        None => responses.next().await.unwrap(),
    };
    assert!(first.starts_with("HTTP/1.1 429"), "{line}: {first}");

    let other = cluster
        .http
        .post(
            &api,
            "/v1/users/bob/push",
            json!({ "data": 1, "devices": short_names(60_000) }),
        )
        .await;
    assert_eq!(
        other.status, 404,
        "{line} has taken the room of another app: {}",
        other.body
    );

    delete(cluster, "/v1/keys/filler?app=shop").await;
    let rest: Vec<String> = responses.collect().await;
    assert!(
        rest.iter()
            .any(|response| response.contains("during this request")),
        "{line}: none has waited"
    );
}

async fn start() -> (Cluster, Http) {
    let cluster = Cluster::start_secured(1, 1).await;
    assert_eq!(
        cluster
            .http
            .post(&cluster.node(1).api(), "/v1/apps", json!({ "id": "shop" }))
            .await
            .status,
        201
    );
    let shop = create_key(&cluster, "shop", "server").await;
    (cluster, shop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_largest_requests_of_every_route_that_waits_stay_within_the_share_of_their_app() {
    let (cluster, shop) = start().await;
    let pid = cluster.gateway("gw-1").pid();
    let before = peak_resident_bytes(pid);

    let mut operations = Operation::lasting(&cluster).await;
    operations.retain(|operation| operation.has_body && operation.takes("timeout_ms"));
    operations.retain(|operation| !SMALL_BODIES.contains(&operation.name.as_str()));
    for (number, operation) in operations.iter().enumerate() {
        // Each route has a server of its own, whose lease needs no renewal.
        let mut server = SilentServer::start(&cluster, &shop, &format!("chat-{number}")).await;
        let (query, body) = largest(operation);
        let http = create_key(&cluster, "shop", "filler").await;
        let line = format!("{}?{query}", operation.request_for(&server.names));
        server
            .reading_during(fill(&cluster, &http, &line, &body.to_string()))
            .await;
        server.stream.begin("end", json!({ "fenced": true })).await;
        server.stream.closed().await;

        let growth = peak_resident_bytes(pid) - before;
        println!("{}: {} MiB", operation.name, growth >> 20);
        assert!(
            growth <= GROWTH_BYTES_MAX,
            "{}: {} MiB",
            operation.name,
            growth >> 20
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_open_pushes_of_streams_count_their_lists() {
    let (cluster, shop) = start().await;
    let gateway = cluster.gateway("gw-1");
    let _alice = cluster.connect("gw-1", "alice").await;
    let before = peak_resident_bytes(gateway.pid());

    let mut devices = json!(vec!["d".repeat(120); 29_000]);
    devices[0] = json!("web");
    let push = json!({ "user": "alice", "data": 1, "ack": "client", "timeout_ms": 60_000, "devices": devices });
    let mut stream = Stream::start(&cluster, "gw-1", "chat").await;
    for n in 1..=effort(30, 100) {
        stream.begin("push", push.clone()).await;
        // Renews the lease, which a busy machine may need for all pushes.
        if n % 10 == 0 {
            stream.sync(json!({})).await;
        }
    }
    let refusal = stream.frame("response").await;
    assert_eq!(refusal["status"], 429, "{refusal}");

    // All frames were read when the last `sync` had its answer.
    let growth = peak_resident_bytes(gateway.pid()) - before;
    assert!(growth <= 128 << 20, "{} MiB", growth >> 20);

    let mut other = SilentServer::start(&cluster, &shop, "chat").await;
    assert_eq!(
        other
            .stream
            .request(
                "push",
                json!({ "user": "bob", "data": 1, "devices": devices })
            )
            .await
            .0,
        404
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn answers_that_nobody_reads_count_against_the_share_of_their_app() {
    let (cluster, shop) = start().await;
    let api = cluster.gateway("gw-1").api();
    let stream = Stream::try_open(&api, shop.key()).await.unwrap();
    let mut stream = stream.attached("chat", 1, None).await;

    // An answer of 12 MB is more than the buffers of a socket hold.
    let meta = json!({ "text": "m".repeat(4000) });
    for seq in 1..=30 {
        let register = |serial: u64| json!({ "op": "register", "serial": serial, "user": serial.to_string(), "meta": meta });
        stream.sync(json!({ "seq": seq, "ops": (seq * 100..seq * 100 + 100).map(register).collect::<Vec<_>>() })).await;
    }

    let headers = format!("authorization: Bearer {}\r\n", shop.key().unwrap());
    let list = async || {
        OpenRequest::send(
            &api,
            "GET /v1/connections?limit=3000",
            &headers,
            Body::Sent(""),
        )
        .await
    };
    let mut unread = Vec::new();
    loop {
        let mut request = list().await;
        match request.status().await {
            200 => unread.push(request),
            429 => break,
            other => panic!("{other}"),
        }
        assert!(unread.len() < 40, "no answer is refused");
    }
    assert!(unread.len() >= 10, "{}", unread.len());

    drop(unread);
    eventually("the answers have left", async || {
        (list().await.status().await == 200).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_push_to_many_topics_has_its_devices_once() {
    let cluster = Cluster::start(1, 1).await;
    let gateway = cluster.gateway("gw-1");
    let topics: Vec<String> = (0..256).map(|n| format!("t{n}")).collect();
    let _alice = cluster
        .connect("gw-1", &format!("alice&topics={}", topics.join(",")))
        .await;
    let before = peak_resident_bytes(gateway.pid());

    let mut devices = short_names(60_000);
    devices[0] = json!("web");
    let push = json!({ "topics": topics, "data": 1, "devices": devices });
    let answer = cluster
        .http
        .post(&gateway.api(), "/v1/topics:push", push)
        .await;
    assert_eq!(answer.body["delivered"], 1, "{}", answer.body);

    let growth = peak_resident_bytes(gateway.pid()) - before;
    assert!(growth <= 64 << 20, "{} MiB", growth >> 20);
}
