//! Service behind the chats of the playground: it pushes each message to its receiver.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::http::{HeaderMap, HeaderValue, Method};
use serde::Deserialize;
use serde_json::{Value, json};
use switchboard_runtime::secrets::random_text;
use tokio::time::Instant;

use super::cluster::API_TIMEOUT_MS;
use super::playground_state::Playground;

/// Users of the two chats.
pub(super) const USERS: [&str; 2] = ["alice", "bob"];

/// Time that a message waits for a client that has lost its socket, in milliseconds.
const TTL_MS: u64 = 30_000;

/// Repetitions of a push without a result.
const REPETITIONS_MAX: usize = 3;

/// Position of a user in [`USERS`].
#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(rename_all = "snake_case")]
enum User {
    Alice,
    Bob,
}

/// Message for a user.
#[derive(Debug, Deserialize)]
pub(super) struct Message {
    to: User,
    /// Device of the page that sends the message. Other open pages have the same users.
    device: String,
    data: Value,
}

/// Pushes a message, and returns the answer of the API with the moments of request and answer.
pub(super) async fn push(
    State(playground): State<Arc<Playground>>,
    Json(message): Json<Message>,
) -> Json<Value> {
    let Message { to, device, data } = message;
    let path = format!("/v1/users/{}/push", USERS[to as usize]);
    let push = json!({
        "event": "chat",
        "data": data,
        "devices": [device],
        "ack": "client",
        "timeout_ms": API_TIMEOUT_MS,
        "ttl_ms": TTL_MS,
    });

    // The push is repeated if the process that takes it is killed, or the nodes are electing.
    let mut headers = HeaderMap::new();
    headers.insert(
        "idempotency-key",
        HeaderValue::from_str(&random_text()).expect("the text is ASCII"),
    );

    let asked = playground.at(Instant::now());
    let cluster = &playground.cluster;
    let mut answer = cluster
        .request(Method::POST, &path, headers.clone(), &push)
        .await;
    for _ in 0..REPETITIONS_MAX {
        if answer.status.is_server_error() && cluster.has_majority() {
            answer = cluster
                .request(Method::POST, &path, headers.clone(), &push)
                .await;
        }
    }

    Json(json!({ "asked": asked, "at": playground.at(Instant::now()), "answer": answer.body }))
}
