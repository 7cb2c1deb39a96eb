//! Client of goim that reads and writes raw bytes, over WebSocket or on a bare stream.

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

use super::{Process, in_time};

/// First byte of a binary WebSocket message, and the opcode of a ping.
const BINARY: u8 = 0x82;
const PING: u8 = 0x09;

/// Builds a frame: version 1, and this operation and sequence.
pub fn frame(operation: u32, sequence: u32, body: &[u8]) -> Vec<u8> {
    let length = u32::try_from(16 + body.len()).unwrap();
    [
        &length.to_be_bytes()[..],
        &[0, 16, 0, 1],
        &operation.to_be_bytes(),
        &sequence.to_be_bytes(),
        body,
    ]
    .concat()
}

/// Client of goim.
pub struct GoimClient<S = TcpStream> {
    stream: S,
    is_web: bool,
    /// Head of the response to the upgrade.
    pub head: String,
}

impl GoimClient {
    /// Connects by TCP.
    pub async fn tcp(gateway: &Process) -> Self {
        Self::on(TcpStream::connect(gateway.address("goim")).await.unwrap())
    }

    /// Connects by WebSocket, with additional headers.
    pub async fn web(gateway: &Process, headers: &str) -> Self {
        Self::upgrade(
            TcpStream::connect(gateway.address("clients"))
                .await
                .unwrap(),
            headers,
        )
        .await
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> GoimClient<S> {
    /// Speaks on an open stream.
    pub fn on(stream: S) -> Self {
        Self {
            stream,
            is_web: false,
            head: String::new(),
        }
    }

    /// Opens a WebSocket on an open stream.
    pub async fn upgrade(mut stream: S, headers: &str) -> Self {
        let request = format!(
            "GET /sub HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
             Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n{headers}\r\n"
        );
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(in_time("an upgrade", stream.read_u8()).await.unwrap());
        }
        Self {
            stream,
            is_web: true,
            head: String::from_utf8(head).unwrap(),
        }
    }

    /// Sends bytes as they are.
    pub async fn write(&mut self, bytes: &[u8]) {
        // The gateway may have closed the connection already. Tests check what it sent before.
        let _ = self.stream.write_all(bytes).await;
    }

    /// Sends bytes as one message, or without one on a bare stream.
    pub async fn send(&mut self, bytes: &[u8]) {
        self.send_as(BINARY, bytes).await;
    }

    /// Sends a WebSocket message with this first byte. The mask is all zeros.
    pub async fn send_as(&mut self, first: u8, bytes: &[u8]) {
        if !self.is_web {
            return self.write(bytes).await;
        }
        let length = match bytes.len() {
            short @ 0..=125 => vec![0x80 | short as u8],
            long => [&[0xfe][..], &u16::try_from(long).unwrap().to_be_bytes()].concat(),
        };
        self.write(&[&[first], &length[..], &[0; 4], bytes].concat())
            .await;
    }

    /// Sends a request, and expects the answer with these bytes.
    pub async fn ask(&mut self, operation: u32, body: &[u8], answer: u32, expected: &[u8]) {
        self.send(&frame(operation, 77, body)).await;
        assert_eq!(
            self.next().await,
            Some(frame(answer, 77, expected)),
            "the answer to {operation}"
        );
    }

    /// Authenticates with this body.
    pub async fn enter(&mut self, body: &str) {
        self.ask(7, body.as_bytes(), 8, b"").await;
    }

    /// Expects a push with this operation and body, and nothing before it.
    pub async fn expect(&mut self, operation: u32, body: &[u8]) {
        let push = frame(operation, 0, body);
        let expected = if self.is_web {
            frame(9, 0, &push)
        } else {
            push
        };
        assert_eq!(self.next().await, Some(expected), "a push");
    }

    /// Number of clients in the room, by a heartbeat.
    pub async fn online(&mut self) -> u32 {
        self.send(&frame(2, 5, b"ignored")).await;
        let answer = self.next().await.unwrap();
        assert_eq!(
            (&answer[..16], answer.len()),
            (&b"\0\0\0\x14\0\x10\0\x01\0\0\0\x03\0\0\0\x05"[..], 20)
        );
        u32::from_be_bytes(answer[16..].try_into().unwrap())
    }

    /// Next message, or frame on a bare stream; `None` at the end of the connection.
    pub async fn next(&mut self) -> Option<Vec<u8>> {
        in_time("a frame", self.read()).await.ok()
    }

    async fn read(&mut self) -> io::Result<Vec<u8>> {
        if !self.is_web {
            let length = self.stream.read_u32().await?;
            let mut frame = vec![0; length as usize];
            frame[..4].copy_from_slice(&length.to_be_bytes());
            self.stream.read_exact(&mut frame[4..]).await?;
            return Ok(frame);
        }
        loop {
            let first = self.stream.read_u8().await?;
            let length = match self.stream.read_u8().await? {
                126 => u64::from(self.stream.read_u16().await?),
                127 => self.stream.read_u64().await?,
                short => u64::from(short),
            };
            let mut message = vec![0; usize::try_from(length).unwrap()];
            self.stream.read_exact(&mut message).await?;
            if first & 0x0f != PING {
                assert_eq!(first, BINARY, "{message:?}");
                return Ok(message);
            }
        }
    }

    /// Sends a ping of the WebSocket protocol, and expects its answer next.
    pub async fn ping(&mut self) {
        self.send_as(0x89, b"now").await;
        let mut pong = [0; 5];
        in_time("a pong", self.stream.read_exact(&mut pong))
            .await
            .unwrap();
        assert_eq!(pong, *b"\x8a\x03now");
    }

    /// Expects the end of the connection without another byte.
    pub async fn expect_end(&mut self) {
        let mut rest = Vec::new();
        let read = in_time("the end", self.stream.read_to_end(&mut rest)).await;
        // A connection that broke is over, too.
        assert!(rest.is_empty(), "{rest:?} {read:?}");
    }
}
