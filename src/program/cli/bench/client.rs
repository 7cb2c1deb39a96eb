//! Clients of a load test: WebSockets that measure how long messages take.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use axum::http::header::AUTHORIZATION;
use axum::http::{HeaderValue, StatusCode, Uri};
use futures_util::{SinkExt, StreamExt};
use serde::Deserialize;
use switchboard_deadline::Deadline;
use switchboard_runtime::net::{self, Stream, http::connect_encrypted};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_tungstenite::tungstenite::protocol::CloseFrame;
use tokio_tungstenite::tungstenite::{Error, Message};
use tokio_util::sync::CancellationToken;

use super::super::http::encoded;
use super::super::{CommandError, Exit};
use super::credentials::Credentials;

/// Clients that connect at the same time.
const CONNECTING_MAX: usize = 50;

/// Time limit of a client from its first packet to its welcome.
const CONNECT_WITHIN: Duration = Duration::from_secs(15);

/// Time limit of the closing handshake of all clients.
const CLOSE_WITHIN: Duration = Duration::from_secs(5);

/// WebSocket URL of a gateway.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct WebSocketUrl {
    is_encrypted: bool,
    host: String,
    port: u16,
    path: String,
    /// App of clients without a token.
    app: Option<String>,
}

impl FromStr for WebSocketUrl {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong =
            || format!("{text:?} is no WebSocket URL; give one such as ws://127.0.0.1:8001/ws");
        let uri: Uri = text.parse().map_err(|_| wrong())?;
        let scheme = uri.scheme_str().map(str::to_ascii_lowercase);
        let is_encrypted = match scheme.as_deref() {
            Some("ws") => false,
            Some("wss") => true,
            _ => return Err(wrong()),
        };

        let host = uri
            .host()
            .filter(|host| !host.is_empty())
            .ok_or_else(wrong)?
            .to_owned();
        let port = uri
            .port_u16()
            .unwrap_or(if is_encrypted { 443 } else { 80 });
        let path = if uri.path().len() > 1 {
            uri.path()
        } else {
            "/ws"
        };

        Ok(Self {
            is_encrypted,
            host,
            port,
            path: path.to_owned(),
            app: None,
        })
    }
}

impl fmt::Display for WebSocketUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.is_encrypted { "wss" } else { "ws" };
        write!(f, "{scheme}://{}:{}{}", self.host, self.port, self.path)
    }
}

impl WebSocketUrl {
    pub(super) fn in_app(self, app: Option<&str>) -> Self {
        Self {
            app: app.map(str::to_owned),
            ..self
        }
    }

    /// Opens a WebSocket for a user, with a token or by name.
    async fn open(
        &self,
        user: &str,
        token: Option<String>,
    ) -> Result<WebSocketStream<Stream>, Error> {
        let address = format!("{}:{}", self.host, self.port);
        let app = self
            .app
            .as_ref()
            .map(|id| format!("&app={id}"))
            .unwrap_or_default();
        let query = if token.is_some() {
            String::new()
        } else {
            format!("&user={}{app}", encoded(user))
        };

        let mut request = format!("{self}?device=bench{query}").into_client_request()?;
        if let Some(token) = token {
            let token = HeaderValue::try_from(format!("Bearer {token}")).expect("a token is ASCII");
            request.headers_mut().insert(AUTHORIZATION, token);
        }

        let stream = if self.is_encrypted {
            // An IPv6 address has brackets in a URL, and none in a certificate.
            connect_encrypted(&address, self.host.trim_matches(['[', ']']), None).await?
        } else {
            net::connect(&address).await?
        };
        Ok(tokio_tungstenite::client_async(request, stream).await?.0)
    }
}

/// Frame of a gateway, as far as a client here reads it.
#[derive(Deserialize)]
struct Frame {
    #[serde(rename = "type")]
    kind: String,
    data: Option<Payload>,
    message: Option<String>,
}

/// Payload of a push.
#[derive(Deserialize)]
struct Payload {
    /// Time of the push since the beginning of the test, in microseconds.
    sent_us: u64,
}

/// Reason why a client got no welcome.
#[derive(Debug, thiserror::Error)]
enum ConnectError {
    #[error(
        "the gateway wants a token (401); give --secret-file or --token-key-file, as for `switchboard token mint`"
    )]
    Unauthorized,
    #[error("the gateway answered {status} {body}")]
    UpgradeRefused { status: StatusCode, body: String },
    /// Message of an `error` or `goodbye` frame.
    #[error("{0}")]
    Refused(String),
    #[error("the gateway closed the connection ({} {})", .0.code, .0.reason)]
    Closed(CloseFrame),
    #[error("the gateway closed the connection")]
    ClosedWithoutCode,
    #[error("the connection ended")]
    Ended,
    #[error("no welcome within {CONNECT_WITHIN:?}")]
    Timeout,
    #[error(transparent)]
    Socket(Error),
}

/// State that all clients share.
struct SharedState {
    begin: Instant,
    stop: CancellationToken,
    /// Number of messages that have arrived.
    arrived: watch::Sender<u64>,
}

/// All clients of a test.
pub(super) struct Clients {
    /// Start of the names of the users.
    user_prefix: String,
    urls: Vec<WebSocketUrl>,
    credentials: Credentials,
    test: Arc<SharedState>,
    /// Tasks of the open connections, which return the times of their messages.
    open: JoinSet<Vec<Duration>>,
    count: u32,
}

impl Clients {
    /// Creates a group without clients. `stop` closes their connections, also while they open.
    pub(super) fn new(
        user_prefix: String,
        urls: Vec<WebSocketUrl>,
        credentials: Credentials,
        stop: CancellationToken,
    ) -> Self {
        let test = SharedState {
            begin: Instant::now(),
            stop,
            arrived: watch::Sender::new(0),
        };
        Self {
            user_prefix,
            urls,
            credentials,
            test: Arc::new(test),
            open: JoinSet::new(),
            count: 0,
        }
    }

    /// Beginning of the test, to which the times in messages refer.
    pub(super) fn begin(&self) -> Instant {
        self.test.begin
    }

    /// Names of the connected users.
    pub(super) fn users(&self) -> Vec<String> {
        (1..=self.count)
            .map(|nth| format!("{}-{nth}", self.user_prefix))
            .collect()
    }

    /// Connects clients, and returns the time that each took until its welcome.
    pub(super) async fn connect(&mut self, count: u32) -> Result<Vec<Duration>, CommandError> {
        let mut opening = JoinSet::new();
        let mut times = Vec::new();
        let mut next = 1;

        while (next <= count || !opening.is_empty()) && !self.test.stop.is_cancelled() {
            if next <= count && opening.len() < CONNECTING_MAX {
                let user = format!("{}-{next}", self.user_prefix);
                let token = self.credentials.token(&user)?;
                let url = self.urls[next as usize % self.urls.len()].clone();
                opening.spawn(async move {
                    let begin = Instant::now();
                    let opened = Deadline::after(CONNECT_WITHIN)
                        .limit(open(&url, &user, token))
                        .await;
                    match opened.unwrap_or(Err(ConnectError::Timeout)) {
                        Ok(socket) => Ok((socket, begin.elapsed())),
                        Err(error) => Err(CommandError::new(
                            Exit::Failed,
                            format!("bench: a client can't connect to {url}: {error}"),
                        )),
                    }
                });
                next += 1;
                continue;
            }

            let Some(opened) = opening.join_next().await else {
                break;
            };
            let (socket, took) = opened.expect("no client panics")?;
            times.push(took);
            self.open
                .spawn(receive_messages(socket, Arc::clone(&self.test)));
        }

        self.count = u32::try_from(times.len()).expect("there are as many as asked for");
        Ok(times)
    }

    /// Waits until `count` messages have arrived.
    pub(super) async fn received(&self, count: u64, deadline: Deadline, stop: &CancellationToken) {
        let mut arrived = self.test.arrived.subscribe();
        tokio::select! {
            // What has not arrived by then is counted as lost.
            _ = deadline.limit(arrived.wait_for(|arrived| *arrived >= count)) => {}
            () = stop.cancelled() => {}
        }
    }

    /// Closes all connections, and returns the times of all messages.
    pub(super) async fn close(mut self) -> Vec<Duration> {
        self.test.stop.cancel();

        let mut times = Vec::new();
        while let Some(closed) = self.open.join_next().await {
            times.extend(closed.expect("no client panics"));
        }
        times
    }
}

/// Opens a connection, and waits for its welcome.
async fn open(
    url: &WebSocketUrl,
    user: &str,
    token: Option<String>,
) -> Result<WebSocketStream<Stream>, ConnectError> {
    let mut socket = url.open(user, token).await.map_err(|error| match error {
        Error::Http(answer) if answer.status() == 401 => ConnectError::Unauthorized,
        Error::Http(answer) => {
            let body = answer.body().as_deref().unwrap_or_default();
            ConnectError::UpgradeRefused {
                status: answer.status(),
                body: String::from_utf8_lossy(body).into_owned(),
            }
        }
        error => ConnectError::Socket(error),
    })?;

    loop {
        match socket.next().await {
            Some(Ok(Message::Text(text))) => match serde_json::from_str::<Frame>(&text) {
                Ok(frame) if frame.kind == "welcome" => return Ok(socket),
                Ok(frame) if matches!(&*frame.kind, "error" | "goodbye") => {
                    let message = frame.message.unwrap_or_else(|| text.to_string());
                    return Err(ConnectError::Refused(message));
                }
                _ => {}
            },
            Some(Ok(Message::Close(Some(close)))) => return Err(ConnectError::Closed(close)),
            Some(Ok(Message::Close(None))) => return Err(ConnectError::ClosedWithoutCode),
            Some(Ok(_)) => {}
            Some(Err(error)) => return Err(ConnectError::Socket(error)),
            None => return Err(ConnectError::Ended),
        }
    }
}

/// Reads messages until the test ends, then closes the connection. Returns the times of the
/// messages.
async fn receive_messages(
    mut socket: WebSocketStream<Stream>,
    test: Arc<SharedState>,
) -> Vec<Duration> {
    let mut times = Vec::new();
    loop {
        let text = tokio::select! {
            () = test.stop.cancelled() => break,
            message = socket.next() => match message {
                Some(Ok(Message::Text(text))) => text,
                Some(Ok(_)) => continue,
                Some(Err(_)) | None => return times,
            },
        };

        let now = test.begin.elapsed();
        match serde_json::from_str::<Frame>(&text) {
            Ok(Frame {
                data: Some(Payload { sent_us }),
                ..
            }) => {
                times.push(now.saturating_sub(Duration::from_micros(sent_us)));
                test.arrived.send_modify(|arrived| *arrived += 1);
            }
            Ok(frame) if frame.kind == "ping" => {
                // If the connection is broken, the next read says so.
                let _ = socket.send(Message::text(r#"{"type":"pong"}"#)).await;
            }
            _ => {}
        }
    }

    let closing = async {
        if socket.close(None).await.is_ok() {
            while let Some(Ok(_)) = socket.next().await {}
        }
    };
    // Without an answer, dropping the socket closes the connection.
    let _ = Deadline::after(CLOSE_WITHIN).limit(closing).await;
    times
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_has_the_usual_port_and_path() {
        for (text, url) in [
            ("ws://a:1/ws", "ws://a:1/ws"),
            ("wss://chat.example.com", "wss://chat.example.com:443/ws"),
            ("ws://[::1]:8001/sub", "ws://[::1]:8001/sub"),
        ] {
            assert_eq!(text.parse::<WebSocketUrl>().unwrap().to_string(), url);
        }
        for text in ["http://a:1", "a:1", "", "ws://"] {
            assert!(
                text.parse::<WebSocketUrl>()
                    .unwrap_err()
                    .contains("such as ws://"),
                "{text}"
            );
        }
    }
}
