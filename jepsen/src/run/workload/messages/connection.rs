//! Connection of a follower: a WebSocket, or a stream of server-sent events.

use std::time::Duration;

use serde_json::Value;
use switchboard_test_kit::Socket;
use switchboard_test_kit::http::{Client as HttpClient, ResponseStream};
use tokio::time::timeout;

const OPEN_WITHIN: Duration = Duration::from_secs(2);

/// Silence after which a connection counts as dead. Gateways are frozen for a shorter time, too, so
/// that some connections outlast a lease.
const SILENCE_MAX: Duration = Duration::from_secs(7);

pub(super) enum Connection {
    WebSocket(Box<Socket>),
    Events(Box<Events>),
}

/// Reader of events, as an `EventSource` has it.
pub(super) struct Events {
    stream: ResponseStream,
    /// Data and id of the event that is not complete yet.
    data: String,
    id: Option<String>,
}

/// Frame of a gateway, and the id of its event if it has one.
pub(super) type Received = (Value, Option<String>);

impl Connection {
    pub(super) async fn web_socket(address: &str, query: &str) -> Option<Self> {
        let socket = Socket::open(address, &format!("/ws?{query}"), OPEN_WITHIN)
            .await
            .ok()?;
        Some(Self::WebSocket(Box::new(socket)))
    }

    pub(super) async fn events(
        http: &HttpClient,
        address: &str,
        query: &str,
        last_id: Option<&str>,
    ) -> Option<Self> {
        let headers: Vec<_> = last_id
            .map(|id| ("last-event-id", id))
            .into_iter()
            .collect();
        let stream = http
            .stream(
                &format!("http://{address}/sse?{query}"),
                &headers,
                OPEN_WITHIN,
                SILENCE_MAX,
            )
            .await;
        let stream = stream.ok().filter(|stream| stream.status == 200)?;
        Some(Self::Events(Box::new(Events {
            stream,
            data: String::new(),
            id: None,
        })))
    }

    /// Next frame, also a ping; `None` at the end. Cancelling the call loses no frame.
    pub(super) async fn next(&mut self) -> Option<Received> {
        match self {
            Self::WebSocket(socket) => {
                let text = timeout(SILENCE_MAX, socket.text()).await.ok()?.ok()?;
                Some((serde_json::from_str(&text).ok()?, None))
            }
            Self::Events(events) => events.next().await,
        }
    }

    /// Sends a frame if the transport can. The next read reports a broken connection.
    pub(super) async fn send(&mut self, frame: &Value) {
        if let Self::WebSocket(socket) = self {
            let _ = socket.send(frame).await;
        }
    }
}

impl Events {
    async fn next(&mut self) -> Option<Received> {
        loop {
            let line = self.stream.line().await.ok()??;
            let line = String::from_utf8_lossy(&line);
            match line.split_once(':') {
                Some(("data", data)) => self.data.push_str(data),
                Some(("id", id)) => self.id = Some(id.trim().to_owned()),
                None if line.is_empty() && !self.data.is_empty() => {
                    let frame =
                        serde_json::from_str(&std::mem::take(&mut self.data)).unwrap_or_default();
                    return Some((frame, self.id.take()));
                }
                _ => {}
            }
        }
    }
}
