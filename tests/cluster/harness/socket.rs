//! Client with a WebSocket.

use std::io;
use std::net::SocketAddr;

use futures_util::future::join_all;
use futures_util::{SinkExt, StreamExt};
use serde_json::{Value, json};
use switchboard_test_kit::{Socket as WebSocket, SocketEvent};
use tokio::net::{TcpSocket, TcpStream};
use tokio_tungstenite::tungstenite::protocol::CloseFrame;
use tokio_tungstenite::tungstenite::{Error, Message};

use super::{Process, in_time};

/// Connects from another address of this machine, like a client on another machine.
pub async fn connect_from(from: [u8; 4], address: &str) -> io::Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    socket.bind(SocketAddr::from((from, 0)))?;
    socket.connect(address.parse().unwrap()).await
}

/// Client with a WebSocket.
pub struct Socket {
    socket: WebSocket,
    /// Id of the connection, set by the welcome.
    pub id: String,
    /// The welcome.
    pub greeting: Value,
}

impl Socket {
    /// Opens a WebSocket at a gateway.
    pub async fn open(gateway: &Process, path: &str) -> Self {
        Self::try_open(gateway, path).await.unwrap()
    }

    /// Opens a WebSocket. The error contains the HTTP status of a refusal.
    pub async fn try_open(gateway: &Process, path: &str) -> Result<Self, Error> {
        Self::try_open_at(gateway.address("clients"), path).await
    }

    /// Opens a WebSocket like [`Self::try_open`], at an address.
    pub async fn try_open_at(address: &str, path: &str) -> Result<Self, Error> {
        Self::try_open_asking(address, path, &[]).await
    }

    /// Opens a WebSocket like [`Self::try_open`], with additional headers.
    pub async fn try_open_with(
        gateway: &Process,
        path: &str,
        headers: &[(&str, &str)],
    ) -> Result<Self, Error> {
        Self::try_open_asking(gateway.address("clients"), path, headers).await
    }

    /// Opens a WebSocket like [`Self::try_open`], from another address of this machine.
    pub async fn try_open_from(
        from: [u8; 4],
        gateway: &Process,
        path: &str,
    ) -> Result<Self, Error> {
        Self::try_open_between(from, gateway.address("clients"), path).await
    }

    /// Opens a WebSocket like [`Self::try_open_at`], from another address of this machine.
    pub async fn try_open_between(from: [u8; 4], address: &str, path: &str) -> Result<Self, Error> {
        Self::open_on(
            connect_from(from, address).await.map_err(Error::Io)?,
            address,
            path,
            &[],
        )
        .await
    }

    pub async fn try_open_asking(
        address: &str,
        path: &str,
        headers: &[(&str, &str)],
    ) -> Result<Self, Error> {
        Self::open_on(
            TcpStream::connect(address).await.map_err(Error::Io)?,
            address,
            path,
            headers,
        )
        .await
    }

    async fn open_on(
        tcp: TcpStream,
        address: &str,
        path: &str,
        headers: &[(&str, &str)],
    ) -> Result<Self, Error> {
        let socket = in_time(
            "an upgrade",
            WebSocket::open_on(tcp, address, path, headers),
        )
        .await?;
        Ok(Self {
            socket,
            id: String::new(),
            greeting: Value::Null,
        })
    }

    /// Waits for the welcome.
    pub async fn welcome(&mut self) -> Value {
        let welcome = self.frame("welcome").await;
        self.id = welcome["connection"].as_str().unwrap().to_owned();
        self.greeting = welcome.clone();
        welcome
    }

    /// Waits for the next frame, and returns whether it is a welcome.
    pub async fn try_welcome(&mut self) -> bool {
        let Some(welcome) = self
            .next_or_end()
            .await
            .filter(|frame| frame["type"] == "welcome")
        else {
            return false;
        };
        self.id = welcome["connection"].as_str().unwrap().to_owned();
        self.greeting = welcome;
        true
    }

    /// Sends a close frame. Frames in transit from the gateway can still be read.
    pub async fn begin_close(&mut self) {
        // The gateway may have closed the socket already.
        let _ = self.socket.stream().close(None).await;
    }

    /// Closes with this code, like a library after an error, and waits for the gateway.
    pub async fn close_with(mut self, code: u16) {
        let frame = CloseFrame {
            code: code.into(),
            reason: "".into(),
        };
        self.socket.stream().close(Some(frame)).await.unwrap();
        while let Some(Ok(_)) = in_time("the close", self.socket.stream().next()).await {}
    }

    /// Next frame other than a ping, which must have this type.
    pub async fn frame(&mut self, kind: &str) -> Value {
        let frame = self
            .next()
            .await
            .unwrap_or_else(|close| panic!("closed ({close:?}) instead of a {kind}"));
        assert_eq!(frame["type"], kind, "{frame}");
        frame
    }

    /// Next frame other than a ping, or the close frame as an error.
    pub async fn next(&mut self) -> Result<Value, Option<CloseFrame>> {
        // Pings must not extend the wait.
        let other_than_ping = async {
            loop {
                let frame: Value = serde_json::from_str(&self.socket.text().await?).unwrap();
                if frame["type"] != "ping" {
                    return Ok(frame);
                }
            }
        };
        in_time("a frame", other_than_ping).await
    }

    /// Next frame other than a ping, without a time limit; `None` at the end of the socket. Answers
    /// pings.
    pub async fn next_or_end(&mut self) -> Option<Value> {
        loop {
            match self.socket.event().await {
                SocketEvent::Frame(frame) => return Some(frame),
                // Reading on completes the closing handshake.
                SocketEvent::Closed(Some(_)) => {}
                SocketEvent::Closed(None) => return None,
            }
        }
    }

    /// Payload of the next frame, which must be a push.
    pub async fn expect_push(&mut self) -> Value {
        self.frame("push").await["data"].clone()
    }

    /// Expects a goodbye and a close frame, both with this code, and returns the goodbye.
    pub async fn expect_close(&mut self, code: u16) -> Value {
        let goodbye = self.frame("goodbye").await;
        assert_eq!(goodbye["code"], code, "{goodbye}");
        assert_eq!(self.expect_close_frame().await, code);
        goodbye
    }

    /// Reads up to the close frame, and returns its code.
    pub async fn expect_close_frame(&mut self) -> u16 {
        loop {
            match self.next().await {
                Ok(_) => {}
                Err(close) => return close.expect("never without a close frame").code.into(),
            }
        }
    }

    pub async fn send(&mut self, frame: Value) {
        self.send_message(Message::text(frame.to_string())).await;
    }

    pub async fn send_message(&mut self, message: Message) {
        self.socket.stream().send(message).await.unwrap();
    }

    /// Acknowledges all pushes up to `seq`.
    pub async fn ack(&mut self, seq: u64) {
        self.send(json!({ "type": "ack", "seq": seq })).await;
    }

    /// The TCP stream below the WebSocket.
    pub fn raw(&mut self) -> &mut TcpStream {
        self.socket.stream().get_mut()
    }

    /// Closes the socket with a complete handshake.
    pub async fn close(mut self) {
        self.socket.stream().close(None).await.unwrap();
        while let Some(Ok(_)) = in_time("the close", self.socket.stream().next()).await {}
    }
}

/// Executes `work` while these clients stay connected and answer pings.
pub async fn while_they_stay<T>(clients: &mut [Socket], work: impl Future<Output = T>) -> T {
    let stay = join_all(
        clients
            .iter_mut()
            .map(async |client| while client.next_or_end().await.is_some() {}),
    );
    tokio::select! {
        done = work => done,
        _ = stay => panic!("all of them have left"),
    }
}
