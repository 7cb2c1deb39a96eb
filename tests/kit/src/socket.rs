//! WebSocket client of a gateway.

use std::io::{self, ErrorKind};
use std::time::Duration;

use futures_util::{SinkExt, StreamExt};
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_tungstenite::tungstenite::http::{HeaderName, HeaderValue};
use tokio_tungstenite::tungstenite::protocol::CloseFrame;
use tokio_tungstenite::tungstenite::{Error, Message, Utf8Bytes};

/// Maximum wait for the gateway's part of the closing handshake.
const CLOSE_WITHIN: Duration = Duration::from_secs(1);

/// Open WebSocket, on TCP or on TLS.
#[derive(Debug)]
pub struct Socket<S = TcpStream> {
    pub(crate) stream: WebSocketStream<S>,
}

/// Event from the gateway.
#[derive(Debug, Clone, PartialEq)]
pub enum SocketEvent {
    /// Frame other than a ping. Pings are answered automatically.
    Frame(Value),
    /// End of the connection, with the close code; `None` if the connection broke.
    Closed(Option<u16>),
}

impl Socket {
    /// Opens a WebSocket at `address` (`host:port`). The path contains the user: `/ws?user=…`.
    ///
    /// # Errors
    /// When no upgrade happens in time. The error contains the HTTP answer of a refusal.
    pub async fn open(address: &str, path: &str, within: Duration) -> Result<Self, Error> {
        let opening =
            async { Self::open_on(TcpStream::connect(address).await?, address, path, &[]).await };
        timeout(within, opening).await.unwrap_or_else(|_| {
            let why = format!("no upgrade by {address} within {within:?}");
            Err(io::Error::new(ErrorKind::TimedOut, why).into())
        })
    }

    /// Opens a WebSocket on an open connection, with additional headers and without a time limit.
    ///
    /// # Errors
    /// When no upgrade happens. The error contains the HTTP answer of a refusal.
    pub async fn open_on(
        tcp: TcpStream,
        address: &str,
        path: &str,
        headers: &[(&str, &str)],
    ) -> Result<Self, Error> {
        tcp.set_nodelay(true)?;
        Self::upgrade(tcp, address, path, headers).await
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Socket<S> {
    /// Opens a WebSocket on an open stream, such as one of a [`TlsClient`](crate::TlsClient).
    ///
    /// # Errors
    /// When no upgrade happens. The error contains the HTTP answer of a refusal.
    pub async fn upgrade(
        stream: S,
        address: &str,
        path: &str,
        headers: &[(&str, &str)],
    ) -> Result<Self, Error> {
        let mut request = format!("ws://{address}{path}").into_client_request()?;
        for (name, value) in headers {
            let name =
                HeaderName::from_bytes(name.as_bytes()).expect("tests send valid names of headers");
            request.headers_mut().insert(
                name,
                HeaderValue::from_str(value).expect("tests send valid headers"),
            );
        }
        let (stream, _) = tokio_tungstenite::client_async(request, stream).await?;
        Ok(Self { stream })
    }

    /// Waits for the next text without a time limit; also a ping of the gateway is a text. The
    /// error is the close frame, or `None` at the end of the connection. Reading on after a close
    /// frame answers it. Cancelling the call loses nothing.
    pub async fn text(&mut self) -> Result<Utf8Bytes, Option<CloseFrame>> {
        loop {
            match self.stream.next().await {
                Some(Ok(Message::Text(text))) => return Ok(text),
                Some(Ok(Message::Close(close))) => return Err(close),
                Some(Ok(_)) => {}
                Some(Err(_)) | None => return Err(None),
            }
        }
    }

    /// Waits for the next event without a time limit, and answers pings. Cancelling the call loses
    /// no frame.
    pub async fn event(&mut self) -> SocketEvent {
        loop {
            let text = match self.text().await {
                Ok(text) => text,
                Err(close) => return SocketEvent::Closed(close.map(|close| close.code.into())),
            };
            let frame: Value =
                serde_json::from_str(&text).unwrap_or_else(|_| Value::String(text.to_string()));
            if frame["type"] != "ping" {
                return SocketEvent::Frame(frame);
            }
            if self.pong().await.is_err() {
                return SocketEvent::Closed(None);
            }
        }
    }

    /// Answers a ping.
    ///
    /// # Errors
    /// When the connection is broken.
    pub async fn pong(&mut self) -> Result<(), Error> {
        self.stream.send(Message::text(r#"{"type":"pong"}"#)).await
    }

    /// Sends a frame.
    ///
    /// # Errors
    /// When the connection is broken.
    pub async fn send(&mut self, frame: &Value) -> Result<(), Error> {
        self.stream.send(Message::text(frame.to_string())).await
    }

    /// The WebSocket itself, for messages that no correct client sends.
    pub fn stream(&mut self) -> &mut WebSocketStream<S> {
        &mut self.stream
    }

    /// Closes the connection with a handshake, or without one if the gateway does not answer in
    /// time.
    pub async fn close(mut self) {
        let closing = async {
            if self.stream.close(None).await.is_ok() {
                while let Some(Ok(_)) = self.stream.next().await {}
            }
        };
        // Without an answer, dropping the stream closes the connection.
        let _ = timeout(CLOSE_WITHIN, closing).await;
    }
}
