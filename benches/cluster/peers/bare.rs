//! Floor of a push and of an idle client: a server on the same libraries as the gateway, with a map
//! from names to sockets and nothing else. It parses no body, and answers before it writes.

use std::collections::HashMap;
use std::sync::{Arc, RwLock};

use axum::Router;
use axum::extract::ws::{Message, WebSocket, WebSocketUpgrade};
use axum::extract::{Path, Query, State};
use axum::response::Response;
use axum::routing::{get, post};
use axum::serve::ListenerExt;
use tokio::net::TcpListener;
use tokio::sync::mpsc;

/// Argument with which this program runs as that server.
pub(crate) const BARE: &str = "bare-push";

/// Read buffer of a client, in bytes, unless its parameter `buffer` names another size.
const BUFFER: usize = 256;

type Outboxes = Arc<RwLock<HashMap<String, mpsc::UnboundedSender<String>>>>;

/// Serves for ever.
pub(crate) async fn serve(address: &str) {
    let routes = Router::new().route("/ws", get(upgrade)).route("/v1/users/{user}/push", post(push));
    let listener = TcpListener::bind(address).await.expect("the address is free");
    let listener = listener.tap_io(|stream| drop(stream.set_nodelay(true)));
    axum::serve(listener, routes.with_state(Outboxes::default())).await.expect("it never ends");
}

async fn push(State(outboxes): State<Outboxes>, Path(user): Path<String>, body: String) -> &'static str {
    let outboxes = outboxes.read().expect("no handler panics");
    if outboxes.get(&user).is_some_and(|outbox| outbox.send(body).is_ok()) { "delivered" } else { "offline" }
}

async fn upgrade(
    State(outboxes): State<Outboxes>,
    Query(mut query): Query<HashMap<String, String>>,
    upgrade: WebSocketUpgrade,
) -> Response {
    let (outbox, messages) = mpsc::unbounded_channel();
    if query.contains_key("welcome") {
        let _ = outbox.send(String::from(r#"{"type":"welcome"}"#));
    }
    outboxes.write().expect("no handler panics").insert(query.remove("user").unwrap_or_default(), outbox);
    let buffer = query.get("buffer").and_then(|bytes| bytes.parse().ok()).unwrap_or(BUFFER);
    upgrade.read_buffer_size(buffer).write_buffer_size(0).on_upgrade(|socket| write(socket, messages))
}

async fn write(mut socket: WebSocket, mut messages: mpsc::UnboundedReceiver<String>) {
    loop {
        let goes_on = tokio::select! {
            Some(text) = messages.recv() => socket.send(Message::text(text)).await.is_ok(),
            frame = socket.recv() => frame.is_some_and(|frame| frame.is_ok()),
        };
        if !goes_on {
            return;
        }
    }
}
