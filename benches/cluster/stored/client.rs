//! Client on a plain socket, which costs the driver little.

use std::ops::ControlFlow;

use futures_util::{StreamExt, stream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::crowd::{PATIENCE, connect_from, frame, masked, upgrade};

/// Clients that connect at the same time, unless all return at once.
const ARRIVING: usize = 256;

/// Socket, and the bytes that were read and not yet used.
pub(super) struct Client {
    stream: TcpStream,
    held: Vec<u8>,
}

impl Client {
    /// Sends a request as client number `n`, and reads up to and including the text `end`.
    pub(super) async fn request(address: &str, n: usize, request: &str, end: &str) -> Self {
        let (mut stream, mut held) = (connect_from(address, n).await, Vec::with_capacity(1024));
        stream
            .write_all(request.as_bytes())
            .await
            .expect("the server reads");
        loop {
            let read = stream
                .read_buf(&mut held)
                .await
                .expect("the server answers");
            assert_ne!(
                read,
                0,
                "{address} hung up after {}",
                String::from_utf8_lossy(&held)
            );
            if let Some(at) = held
                .windows(end.len())
                .position(|window| window == end.as_bytes())
            {
                return Self {
                    held: held.split_off(at + end.len()),
                    stream,
                };
            }
        }
    }

    /// Opens a WebSocket.
    pub(super) async fn upgraded(address: &str, n: usize, query: &str) -> Self {
        Self::request(address, n, &upgrade(address, query), "\r\n\r\n").await
    }

    /// Sends a short text frame.
    pub(super) async fn send(&mut self, text: &str) -> Option<()> {
        self.stream.write_all(&masked(text.as_bytes())).await.ok()
    }

    /// Passes text frames to `take` until it has enough, and answers pings. Returns `None` at the
    /// end of the connection.
    pub(super) async fn read(
        &mut self,
        mut take: impl FnMut(&str) -> ControlFlow<()>,
    ) -> Option<()> {
        let mut at = 0;
        loop {
            let Some((header, length)) =
                frame(&self.held[at..]).filter(|(h, l)| self.held.len() - at >= h + l)
            else {
                self.held.drain(..std::mem::take(&mut at));
                self.held.reserve(4096);
                self.stream
                    .read_buf(&mut self.held)
                    .await
                    .ok()
                    .filter(|read| *read > 0)?;
                continue;
            };
            let text = std::str::from_utf8(&self.held[at + header..at + header + length])
                .unwrap_or_default();
            at += header + length;
            if text.starts_with(r#"{"type":"ping""#) {
                self.send(r#"{"type":"pong"}"#).await?;
            } else if take(text).is_break() {
                self.held.drain(..at);
                return Some(());
            }
        }
    }
}

/// Connects `count` clients, some at a time.
pub(super) async fn gather(count: usize, connect: impl AsyncFn(usize) -> Client) -> Vec<Client> {
    let clients = stream::iter(0..count)
        .map(|n| connect(n))
        .buffered(ARRIVING)
        .collect();
    timeout(PATIENCE, clients)
        .await
        .expect("the clients connect in time")
}

/// Number after a text in a frame.
pub(super) fn number_after(text: &str, start: &str) -> Option<u64> {
    let (_, rest) = text.split_once(start)?;
    rest[..rest.find(|c: char| !c.is_ascii_digit())?]
        .parse()
        .ok()
}
