//! Clients with server-sent events. `combinations` runs the life cycle of all transports on them.

mod posts;
mod python;
mod returns;
mod stored;
mod streams;

use serde_json::{Value, json};

use crate::harness::{Cluster, Events};

/// Starts one node, and two gateways with these flags.
async fn start(flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::start(1, 0).await;
    for gateway in ["gw-1", "gw-2"] {
        cluster
            .start_gateway_with(gateway, &[&["--lease", "30s"], flags].concat())
            .await;
    }
    cluster.wait_ready().await;
    cluster
}

/// Opens a stream, and waits for its welcome.
async fn enter(cluster: &Cluster, gateway: &str, query: &str) -> Events {
    let mut events = Events::open(cluster.gateway(gateway), query).await;
    events.frame("welcome").await;
    events
}

/// Pushes to a target such as `users/alice`, and returns the answer.
async fn push(cluster: &Cluster, target: &str, body: Value) -> Value {
    let path = format!("/v1/{target}/push?consistency=linearizable");
    let answer = cluster
        .http
        .post(&cluster.gateway("gw-2").api(), &path, body)
        .await;
    assert!(answer.status < 300, "{answer:?}");
    answer.body
}

/// Checks that a push to `alice` is the next frame of a stream.
async fn expect_served(cluster: &Cluster, events: &mut Events) {
    push(cluster, "users/alice", json!({ "data": "served" })).await;
    assert_eq!(events.frame("push").await["data"], "served");
}
