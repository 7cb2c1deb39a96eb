//! WebSocket clients of any of the servers, which count the messages that they receive, and answer
//! calls.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use rustix::time::{ClockId, clock_gettime};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::CLIENTS;
use crate::crowd::{PATIENCE, frame, masked, upgrade_to};
use crate::floors::connect;
use crate::table::Times;

/// First byte of each payload, and of nothing else that servers send.
pub(super) const MARK: u8 = b'~';

/// End of the payload of a call that its client never answers.
pub(super) const UNANSWERED: &str = "unanswered";

/// Size of a read, which has room for about 100 messages.
const READ_BYTES: usize = 16 << 10;

/// Clients that connect to several servers at the same time.
const AT_ONCE: usize = 50;

/// Time after which a message counts as lost.
const ARRIVAL: Duration = Duration::from_secs(20);

/// Answer of a client to a call: the payload, with the client's name over its first 8 bytes.
pub(super) fn reply(user: &str, data: &str) -> String {
    format!("{user:-<8}{}", &data[8..])
}

/// Text after the first `start`, up to the next quotation mark.
pub(super) fn string_after<'a>(text: &'a str, start: &str) -> Option<&'a str> {
    Some(text.split_once(start)?.1.split_once('"')?.0)
}

/// Way in which a client becomes the receiver for its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Dialect {
    Switchboard,
    /// The upgrade is enough.
    Plain,
    Nats,
    SocketIo,
    /// The server sends a welcome, and its payloads start with `~@NANOSECONDS@SENDER@`.
    OwnServer,
}

impl Dialect {
    fn target(self, user: &str) -> String {
        match self {
            Self::Switchboard => format!("/ws?user={user}&calls=true"),
            Self::Plain | Self::OwnServer => format!("/ws?user={user}"),
            Self::Nats => String::from("/"),
            Self::SocketIo => format!("/socket.io/?EIO=4&transport=websocket&user={user}"),
        }
    }

    /// Answer to a frame of the server, and whether the frame confirms the client.
    fn react(self, user: &str, payload: &[u8]) -> (Option<String>, bool) {
        let answer = |text: &str| (Some(text.to_owned()), false);
        match self {
            Self::Switchboard if payload.starts_with(br#"{"type":"ping""#) => {
                answer(r#"{"type":"pong"}"#)
            }
            Self::Switchboard if payload.starts_with(br#"{"type":"call""#) => {
                (answer_call(user, payload), false)
            }
            Self::Switchboard | Self::OwnServer => {
                (None, payload.starts_with(br#"{"type":"welcome""#))
            }
            Self::Plain => (None, false),
            Self::Nats if payload.starts_with(b"INFO") => answer(&format!(
                "CONNECT {{\"verbose\":false}}\r\nSUB {user} 1\r\nPING\r\n"
            )),
            Self::Nats => (answer_nats(user, payload), payload.starts_with(b"PONG")),
            Self::SocketIo if payload.starts_with(b"0{") => answer("40"),
            Self::SocketIo if payload == b"2" => answer("3"),
            Self::SocketIo => (acknowledge(user, payload), payload.starts_with(b"40")),
        }
    }
}

fn reply_if_due(user: &str, data: &str) -> Option<String> {
    (!data.ends_with(UNANSWERED)).then(|| reply(user, data))
}

/// Answer to a `call` frame of Switchboard.
fn answer_call(user: &str, frame: &[u8]) -> Option<String> {
    let frame = str::from_utf8(frame).ok()?;
    let (id, data) = (
        string_after(frame, r#""id":""#)?,
        string_after(frame, r#""data":""#)?,
    );
    Some(format!(
        r#"{{"type":"answer","re":"{id}","data":"{}"}}"#,
        reply_if_due(user, data)?
    ))
}

/// Acknowledgement of an event of Socket.IO that has an id: `42ID["ask","DATA"]`.
fn acknowledge(user: &str, frame: &[u8]) -> Option<String> {
    let (id, event) = str::from_utf8(frame.strip_prefix(b"42")?)
        .ok()?
        .split_once('[')?;
    let data = event.strip_prefix(r#""ask",""#)?.strip_suffix(r#""]"#)?;
    Some(format!(r#"43{id}["{}"]"#, reply_if_due(user, data)?))
}

/// Answers to the pings in a frame of NATS, and to its requests: `MSG USER SID INBOX LENGTH`.
fn answer_nats(user: &str, frame: &[u8]) -> Option<String> {
    let (mut lines, mut answers) = (str::from_utf8(frame).ok()?.lines(), String::new());
    while let Some(line) = lines.next() {
        if line == "PING" {
            answers += "PONG\r\n";
        } else if line.starts_with("MSG ")
            && let Some(data) = lines.next()
            && let Some(inbox) = line
                .split(' ')
                .nth(3)
                .filter(|word| word.starts_with("_INBOX."))
            && let Some(reply) = reply_if_due(user, data)
        {
            answers += &format!("PUB {inbox} {}\r\n{reply}\r\n", reply.len());
        }
    }
    (!answers.is_empty()).then_some(answers)
}

/// Age of a push with `~@NANOSECONDS@SENDER@`, unless it is from this server. Node's `hrtime` and
/// Python's `monotonic_ns` read the same clock.
fn latency(server: &str, frame: &[u8]) -> Option<Duration> {
    let mut fields = str::from_utf8(frame).ok()?.split('@').skip(1);
    let (sent, sender) = (
        Duration::from_nanos(fields.next()?.parse().ok()?),
        fields.next()?,
    );
    let now = clock_gettime(ClockId::Monotonic);
    (sender != server).then(|| Duration::new(now.tv_sec as u64, now.tv_nsec as u32) - sent)
}

/// Totals of all clients.
#[derive(Default)]
struct Counts {
    messages: AtomicU64,
    /// Reads of a socket that completed at least one message.
    reads: AtomicU64,
    latencies: Mutex<Times>,
}

/// Usual names of the clients: `u0` and following.
pub(super) fn numbered_users() -> Vec<String> {
    (0..CLIENTS).map(|n| format!("u{n}")).collect()
}

/// Connected clients. Dropping them closes their sockets.
pub(super) struct Clients {
    counts: Arc<Counts>,
    _tasks: JoinSet<()>,
}

impl Clients {
    pub(super) async fn connect(address: &str, dialect: Dialect) -> Self {
        Self::gather(&[address.to_owned()], dialect, &numbered_users(), 1).await
    }

    /// Connects the client `uN` to the server `N % addresses.len()`.
    pub(super) async fn spread(addresses: &[String], dialect: Dialect) -> Self {
        Self::gather(addresses, dialect, &numbered_users(), AT_ONCE).await
    }

    /// Connects a client of each of these users to a gateway. A user may occur several times.
    pub(super) async fn of_users(address: &str, users: &[String]) -> Self {
        Self::gather(&[address.to_owned()], Dialect::Switchboard, users, AT_ONCE).await
    }

    async fn gather(
        addresses: &[String],
        dialect: Dialect,
        users: &[String],
        at_once: usize,
    ) -> Self {
        let (counts, mut tasks) = (Arc::<Counts>::default(), JoinSet::new());
        let arrive = async |n: usize| {
            let mut client =
                Client::upgrade(&addresses[n % addresses.len()], dialect, users[n].clone()).await;
            let confirmed = async {
                while dialect != Dialect::Plain && !client.read(&counts).await.expect("it is open")
                {
                }
            };
            timeout(PATIENCE, confirmed)
                .await
                .expect("the server confirms its client");
            client
        };
        let mut arrivals = stream::iter(0..users.len())
            .map(arrive)
            .buffer_unordered(at_once);
        while let Some(mut client) = arrivals.next().await {
            let counts = Arc::clone(&counts);
            tasks.spawn(async move { while client.read(&counts).await.is_some() {} });
        }
        Self {
            counts: Arc::clone(&counts),
            _tasks: tasks,
        }
    }

    pub(super) fn received(&self) -> u64 {
        self.counts.messages.load(Ordering::Relaxed)
    }

    pub(super) fn reads(&self) -> u64 {
        self.counts.reads.load(Ordering::Relaxed)
    }

    /// Latencies of the pushes between servers since the last call, if they carry their time.
    pub(super) fn take_latencies(&self) -> Times {
        std::mem::take(&mut *self.counts.latencies.lock().expect("no client panics"))
    }

    /// Waits until the clients have received exactly this number of messages since they connected.
    pub(super) async fn expect(&self, total: u64) {
        let give_up = Instant::now() + ARRIVAL;
        while self.received() < total {
            assert!(
                Instant::now() < give_up,
                "{} messages did not arrive",
                total - self.received()
            );
            sleep(Duration::from_millis(2)).await;
        }
        assert_eq!(
            self.received(),
            total,
            "more messages arrived than were sent"
        );
    }

    /// Waits until no more messages arrive, and returns their number.
    pub(super) async fn settled(&self) -> u64 {
        loop {
            let before = self.received();
            sleep(Duration::from_millis(100)).await;
            if self.received() == before {
                return before;
            }
        }
    }
}

struct Client {
    stream: TcpStream,
    dialect: Dialect,
    /// Address of the server.
    server: String,
    user: String,
    held: Vec<u8>,
    /// Whether the latest read is in [`Counts::reads`].
    is_read_counted: bool,
}

impl Client {
    async fn upgrade(address: &str, dialect: Dialect, user: String) -> Self {
        let (mut stream, mut held) = (connect(address).await, Vec::with_capacity(READ_BYTES));
        stream
            .write_all(upgrade_to(address, &dialect.target(&user)).as_bytes())
            .await
            .expect("the server reads");
        loop {
            assert_ne!(
                stream
                    .read_buf(&mut held)
                    .await
                    .expect("the server answers"),
                0,
                "{address} hung up"
            );
            if let Some(head) = held.windows(4).position(|four| four == b"\r\n\r\n") {
                assert!(
                    held.starts_with(b"HTTP/1.1 101"),
                    "{}",
                    String::from_utf8_lossy(&held)
                );
                held.drain(..head + 4);
                return Self {
                    stream,
                    dialect,
                    server: address.to_owned(),
                    user,
                    held,
                    is_read_counted: false,
                };
            }
        }
    }

    /// Handles the next frame. Returns whether it confirms the client; `None` at the end.
    async fn read(&mut self, counts: &Counts) -> Option<bool> {
        let (header, length) = loop {
            match frame(&self.held).filter(|(header, length)| self.held.len() >= header + length) {
                Some(lengths) => break lengths,
                None => self
                    .stream
                    .read_buf(&mut self.held)
                    .await
                    .ok()
                    .filter(|read| *read > 0)?,
            };
            self.is_read_counted = false;
        };
        let payload = &self.held[header..header + length];
        let messages = payload.iter().filter(|byte| **byte == MARK).count() as u64;
        if messages > 0 && !std::mem::replace(&mut self.is_read_counted, true) {
            counts.reads.fetch_add(1, Ordering::Relaxed);
        }
        counts.messages.fetch_add(messages, Ordering::Relaxed);
        if matches!(self.dialect, Dialect::OwnServer | Dialect::SocketIo)
            && let Some(latency) = latency(&self.server, payload)
        {
            counts
                .latencies
                .lock()
                .expect("no client panics")
                .push(latency);
        }
        let (answer, is_confirmed) = self.dialect.react(&self.user, payload);
        self.held.drain(..header + length);
        if let Some(answer) = answer {
            self.stream
                .write_all(&masked(answer.as_bytes()))
                .await
                .ok()?;
        }
        Some(is_confirmed)
    }
}
