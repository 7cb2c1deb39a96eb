//! Test client that writes raw bytes, so that it can violate the protocol.

use std::net::SocketAddr;
use std::time::Duration;

use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

use switchboard_test_support::patience;

pub(super) const TEXT: u8 = 1;
pub(super) const BINARY: u8 = 2;
pub(super) const CLOSE: u8 = 8;
pub(super) const PING: u8 = 9;
pub(super) const PONG: u8 = 10;

/// Socket of the test client.
pub(super) struct RawClient {
    stream: TcpStream,
}

impl RawClient {
    /// Requests an upgrade. Returns the socket and the head of the response.
    pub(super) async fn ask(address: SocketAddr, target: &str, headers: &str) -> (Self, String) {
        Self::ask_on(TcpStream::connect(address).await.unwrap(), target, headers).await
    }

    /// Opens a WebSocket with a small receive buffer.
    pub(super) async fn open_narrow(address: SocketAddr, target: &str) -> Self {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_recv_buffer_size(8 << 10).unwrap();
        let (raw, head) = Self::ask_on(socket.connect(address).await.unwrap(), target, "").await;
        assert!(head.starts_with("HTTP/1.1 101 "), "{head}");
        raw
    }

    async fn ask_on(mut stream: TcpStream, target: &str, headers: &str) -> (Self, String) {
        let request = format!(
            "GET {target} HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
             Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n{headers}\r\n"
        );
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut raw = Self { stream };
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(raw.byte().await.expect("an answer"));
        }
        (raw, String::from_utf8(head).unwrap())
    }

    /// Opens a WebSocket.
    pub(super) async fn open(address: SocketAddr, target: &str) -> Self {
        let (raw, head) = Self::ask(address, target, "").await;
        assert!(head.starts_with("HTTP/1.1 101 "), "{head}");
        assert!(head.contains("s3pPLMBiTxaQ9kYGzzhZRbK+xOo="), "{head}");
        raw
    }

    /// Sends a request without an upgrade.
    pub(super) async fn send_plain(address: SocketAddr, request: &str) -> Self {
        let mut raw = Self {
            stream: TcpStream::connect(address).await.unwrap(),
        };
        raw.write(request.as_bytes()).await;
        raw
    }

    /// Reads the text of the next server-sent event, without the lines of HTTP and its chunks.
    pub(super) async fn event(&mut self) -> Option<String> {
        let mut event = Vec::new();
        while !event.ends_with(b"\n\n") {
            event.push(self.byte().await?);
            if let Some(line) = event.strip_suffix(b"\r\n") {
                event.truncate(
                    line.iter()
                        .rposition(|byte| *byte == b'\n')
                        .map_or(0, |end| end + 1),
                );
            }
        }
        Some(String::from_utf8(event).unwrap())
    }

    pub(super) async fn write(&mut self, bytes: &[u8]) {
        // The server may have closed the socket already. Tests check what it sent before.
        let _ = self.stream.write_all(bytes).await;
    }

    /// Sends a frame. The mask is all zeros, so the payload stays readable.
    pub(super) async fn send(&mut self, opcode: u8, payload: &[u8]) {
        self.write(&frame(0x80 | opcode, payload)).await;
    }

    pub(super) async fn say(&mut self, text: &str) {
        self.send(TEXT, text.as_bytes()).await;
    }

    /// Reads the next frame. Returns `None` if the server closed the socket properly.
    pub(super) async fn frame(&mut self) -> Option<(u8, Vec<u8>)> {
        let opcode = self.byte().await? & 0x0f;
        let length = match self.byte().await.unwrap() {
            126 => u64::from(u16::from_be_bytes([
                self.byte().await.unwrap(),
                self.byte().await.unwrap(),
            ])),
            127 => {
                let mut bytes = [0; 8];
                self.stream.read_exact(&mut bytes).await.unwrap();
                u64::from_be_bytes(bytes)
            }
            short => u64::from(short),
        };
        let mut payload = vec![0; usize::try_from(length).unwrap()];
        self.stream.read_exact(&mut payload).await.unwrap();
        Some((opcode, payload))
    }

    /// Reads the next frame that is not a control ping. The frame must contain JSON.
    pub(super) async fn json(&mut self) -> Value {
        loop {
            let (opcode, payload) = self.frame().await.expect("a frame");
            if opcode != PING {
                assert_eq!(opcode, TEXT, "{payload:?}");
                return serde_json::from_slice(&payload).unwrap();
            }
        }
    }

    /// Reads the next JSON frame, which must have this type.
    pub(super) async fn expect(&mut self, kind: &str) -> Value {
        let frame = self.json().await;
        assert_eq!(frame["type"], kind, "{frame}");
        frame
    }

    /// Expects a `goodbye`, a close frame with the same code, and the end of the stream.
    pub(super) async fn expect_end(&mut self, code: u16) -> Value {
        let goodbye = loop {
            let frame = self.json().await;
            if frame["type"] == "goodbye" {
                break frame;
            }
            assert!(
                frame["type"] == "error" || frame["type"] == "ping",
                "{frame}"
            );
        };
        assert_eq!(goodbye["code"], code, "{goodbye}");
        let (opcode, payload) = self.frame().await.expect("a close frame");
        assert_eq!((opcode, &payload[..2]), (CLOSE, &code.to_be_bytes()[..]));
        assert_eq!(
            &payload[2..],
            goodbye["reason"].as_str().unwrap().as_bytes()
        );
        assert_eq!(self.frame().await, None, "the stream ends");
        goodbye
    }

    /// Waits until data arrives, and leaves it in the socket.
    pub(super) async fn peek(&mut self) {
        let read = tokio::time::timeout(patience(), self.stream.peek(&mut [0])).await;
        assert!(
            read.is_ok_and(|read| read.is_ok_and(|bytes| bytes > 0)),
            "something arrives"
        );
    }

    /// Reads this number of bytes in pieces, with a pause after each. Returns the number of bytes
    /// read.
    pub(super) async fn trickle(&mut self, bytes: usize, piece: usize, pause: Duration) -> usize {
        let mut read = 0;
        let mut buffer = vec![0; piece];
        let mut pace = tokio::time::interval(pause);
        while read < bytes {
            pace.tick().await;
            match self.stream.read(&mut buffer).await.expect("no reset") {
                0 => break,
                more => read += more,
            }
        }
        read
    }

    /// Checks that nothing arrives for 150 ms.
    pub(super) async fn expect_silence(&mut self) {
        let mut byte = [0];
        let read =
            tokio::time::timeout(Duration::from_millis(150), self.stream.peek(&mut byte)).await;
        assert!(read.is_err(), "something arrived: {read:?}");
    }

    /// Reads until nothing arrives for 1 s or the stream ends. Returns the bytes, and whether the
    /// stream ended.
    pub(super) async fn drain(&mut self) -> (Vec<u8>, bool) {
        let mut bytes = Vec::new();
        loop {
            let read = self.stream.read_buf(&mut bytes);
            match tokio::time::timeout(Duration::from_secs(1), read).await {
                Ok(Ok(0) | Err(_)) => return (bytes, true),
                Ok(Ok(_)) => {}
                Err(_) => return (bytes, false),
            }
        }
    }

    async fn byte(&mut self) -> Option<u8> {
        let mut byte = [0];
        let read = tokio::time::timeout(patience(), self.stream.read(&mut byte))
            .await
            .expect("data in time");
        (read.expect("no reset") > 0).then_some(byte[0])
    }
}

/// Builds a masked frame with this first byte.
pub(super) fn frame(first: u8, payload: &[u8]) -> Vec<u8> {
    let mut frame = vec![first];
    match payload.len() {
        short @ 0..=125 => frame.push(0x80 | short as u8),
        medium @ 126..=0xffff => {
            frame.push(0x80 | 126);
            frame.extend_from_slice(&(medium as u16).to_be_bytes());
        }
        long => {
            frame.push(0x80 | 127);
            frame.extend_from_slice(&(long as u64).to_be_bytes());
        }
    }
    frame.extend_from_slice(&[0; 4]);
    frame.extend_from_slice(payload);
    frame
}
