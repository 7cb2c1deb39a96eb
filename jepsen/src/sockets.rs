//! WebSockets and HTTP requests over the streams of the product, which are real or simulated.

use std::time::Duration;

use serde_json::Value;
use switchboard_runtime::net;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;
use tokio_tungstenite::WebSocketStream;

/// Maximum wait for an upgrade.
const UPGRADE_WITHIN: Duration = Duration::from_secs(4);

/// Maximum wait for a welcome. A new connection may have to wait for the end of another lease.
pub(crate) const WELCOME: Duration = Duration::from_secs(12);

pub(crate) type Socket = WebSocketStream<net::Stream>;

/// Opens a WebSocket at a gateway; `None` after a timeout or a refusal.
pub(crate) async fn open(gateway: &str, query: &str) -> Option<Socket> {
    upgrade(gateway, &format!("/ws?{query}")).await
}

/// Opens a WebSocket at any path; `None` after a timeout or a refusal.
pub(crate) async fn upgrade(address: &str, path: &str) -> Option<Socket> {
    let opening = async {
        let stream = net::connect(address).await.ok()?;
        let url = format!("ws://{address}{path}");
        tokio_tungstenite::client_async(url, stream)
            .await
            .ok()
            .map(|(socket, _)| socket)
    };
    timeout(UPGRADE_WITHIN, opening).await.ok().flatten()
}

/// Posts a request over an open stream, and returns the body of the answer.
pub(crate) async fn post(stream: net::Stream, path: &str, body: &Value) -> Option<Value> {
    exchange(stream, "POST", path, &body.to_string()).await
}

/// Sends a `GET` over an open stream, and returns the body of the answer.
pub(crate) async fn get(stream: net::Stream, path: &str) -> Option<Value> {
    exchange(stream, "GET", path, "").await
}

/// Sends a request over an open stream, and returns the body of the answer.
pub(crate) async fn exchange(
    stream: net::Stream,
    method: &str,
    path: &str,
    body: &str,
) -> Option<Value> {
    let answer = request(stream, method, path, body).await?;
    serde_json::from_str(answer.split_once("\r\n\r\n")?.1).ok()
}

/// Sends a request over an open stream, and returns the answer with its head.
pub(crate) async fn request(
    mut stream: net::Stream,
    method: &str,
    path: &str,
    body: &str,
) -> Option<String> {
    let head = "host: switchboard\r\nconnection: close\r\ncontent-type: application/json";
    let request = format!(
        "{method} {path} HTTP/1.1\r\n{head}\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes()).await.ok()?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.ok()?;
    Some(answer)
}
