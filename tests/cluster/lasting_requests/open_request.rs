//! Request on a socket of its own, whose answer is read later.

use std::net::SocketAddr;
use std::time::Instant;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::harness::{eventually, in_time};

/// Body of a request.
pub(super) enum Body<'a> {
    Sent(&'a str),
    /// The head announces a body that never comes.
    Withheld,
}

/// Request that was sent.
pub(super) struct OpenRequest {
    socket: TcpStream,
    /// Method and target.
    pub(super) line: String,
    pub(super) sent: Instant,
}

impl OpenRequest {
    /// Sends a request such as `GET /v1/stats`. Each of the `headers` ends with a line break.
    pub(super) async fn send(api: &str, line: &str, headers: &str, body: Body<'_>) -> Self {
        let (length, text) = match body {
            Body::Sent(text) => (text.len(), text),
            Body::Withheld => (100, ""),
        };
        let head = format!(
            "{line} HTTP/1.1\r\nhost: x\r\nconnection: close\r\ncontent-length: {length}\r\n{headers}\r\n"
        );

        let sent = Instant::now();
        let mut socket = TcpStream::connect(api.trim_start_matches("http://"))
            .await
            .unwrap();
        in_time(
            "room for a request",
            socket.write_all((head + text).as_bytes()),
        )
        .await
        .unwrap();
        Self {
            socket,
            line: line.to_owned(),
            sent,
        }
    }

    /// Waits until the processes have read these requests.
    pub(super) async fn wait_until_read(requests: &[Self]) {
        let addresses = |request: &Self| {
            let socket = &request.socket;
            format!(
                "{} {}",
                in_kernel(socket.peer_addr().unwrap()),
                in_kernel(socket.local_addr().unwrap())
            )
        };
        let ends: Vec<String> = requests.iter().map(addresses).collect();

        eventually("the requests are read", async || {
            let sockets = std::fs::read_to_string("/proc/net/tcp").unwrap();
            let has_unread = |line: &&str| {
                line.split_whitespace()
                    .nth(4)
                    .is_some_and(|queues| !queues.ends_with(":00000000"))
            };
            let mut unread = sockets.lines().filter(has_unread);
            unread
                .all(|line| !ends.iter().any(|end| line.contains(end)))
                .then_some(())
        })
        .await;
    }

    /// Reads the status of the response, and leaves the rest unread.
    pub(super) async fn status(&mut self) -> u16 {
        let mut start = [0; "HTTP/1.1 200".len()];
        in_time("a status", self.socket.read_exact(&mut start))
            .await
            .unwrap();
        str::from_utf8(&start[9..]).unwrap().parse().unwrap()
    }

    /// Reads the whole response.
    pub(super) async fn response(mut self) -> String {
        let mut response = Vec::new();
        in_time(
            &format!("the end of {}", self.line),
            self.socket.read_to_end(&mut response),
        )
        .await
        .unwrap();
        String::from_utf8_lossy(&response).into_owned()
    }
}

/// Address as `/proc/net/tcp` shows it.
fn in_kernel(address: SocketAddr) -> String {
    let SocketAddr::V4(address) = address else {
        panic!("test clusters use IPv4")
    };
    format!(
        "{:08X}:{:04X}",
        u32::from_ne_bytes(address.ip().octets()),
        address.port()
    )
}
