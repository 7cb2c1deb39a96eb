//! Real clients that resume, and the pushes to them.

use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::{Value, json};
use switchboard_test_kit::poll;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::ledger::{self, Record};
use super::servers::Rooms;
use crate::crowd::{PATIENCE, SHARE, frame, masked, upgrade};
use crate::floors::connect;
use crate::processes::Process;
use crate::push::post;
use crate::table::{Table, Target, Times};

/// One of this many small rooms has presence. The real clients are in those rooms.
const PRESENCE_EVERY: u64 = 100;

/// Interval between the first connects, and between two lost sockets later.
const ARRIVE_EVERY: Duration = Duration::from_micros(700);
const LOSE_EVERY: Duration = Duration::from_millis(20);

/// Longest pause of a client whose gateway has ended its socket.
const BACKOFF: Duration = Duration::from_secs(5);

/// Callers that push, and the pause of each between two pushes.
const CALLERS: u64 = 8;
const PUSH_PAUSE: Duration = Duration::from_millis(40);

/// Wait from which a push or a connect is printed.
const SHOWN_FROM: Duration = Duration::from_secs(1);

/// Client, as the driver knows it.
#[derive(Debug, Default)]
struct Client {
    record: Mutex<Record>,
    /// Makes the client drop its socket.
    lose: Notify,
}

impl Client {
    fn note<T>(&self, change: impl FnOnce(&mut Record) -> T) -> T {
        change(&mut self.record.lock().expect("no holder panics"))
    }
}

/// Times of all pushes and connects.
#[derive(Debug, Default)]
pub(super) struct Waits(Mutex<Vec<(&'static str, Range<Instant>)>>);

impl Waits {
    fn note(&self, what: &'static str, began: Instant) {
        self.0
            .lock()
            .expect("no holder panics")
            .push((what, began..Instant::now()));
    }

    /// Reports the waits since `began`. Only one line of each kind includes the election.
    pub(super) fn report(&self, table: &mut Table, (began, election): (Instant, Range<Instant>)) {
        for kind in ["push", "connect"] {
            let mut times = Times::default();
            let mut longest = Duration::ZERO;
            let all = self.0.lock().expect("no holder panics");
            for (_, wait) in all
                .iter()
                .filter(|(what, wait)| *what == kind && wait.start >= began)
            {
                let during = wait
                    .end
                    .min(election.end)
                    .saturating_duration_since(wait.start.max(election.start));
                let took = wait.end - wait.start - during;
                if took > SHOWN_FROM && times.len() % 16 == 0 {
                    println!(
                        "  a {kind} at {:.1} s took {} ms",
                        (wait.start - began).as_secs_f64(),
                        took.as_millis()
                    );
                }
                times.push(took);
                longest = longest.max(wait.end - wait.start);
            }
            for (share, name, target) in [
                (0.5, "p50", Target::None),
                (0.99, "p99", Target::None),
                (1.0, "longest", Target::AtMost(1000.0)),
            ] {
                table.line(
                    &format!("... {kind}, {name}"),
                    "ms",
                    target,
                    times.percentile_ms(share),
                    None,
                );
            }
            table.line(
                "... ... with the election",
                "ms",
                Target::None,
                longest.as_secs_f64() * 1e3,
                None,
            );
        }
    }
}

/// All real clients.
pub(super) struct Audience {
    clients: Arc<[Client]>,
    rooms: Rooms,
    pub(super) waits: Arc<Waits>,
    _tasks: JoinSet<()>,
}

/// Small room of a real client.
fn room_of(rooms: Rooms, n: usize) -> Arc<str> {
    rooms.small(n as u64 * PRESENCE_EVERY)
}

impl Audience {
    /// Connects the clients, and waits until each sees the presence of its small room.
    pub(super) async fn gather(gateways: &[Process], count: usize, rooms: Rooms) -> Self {
        let (clients, waits): (Arc<[Client]>, Arc<Waits>) = (
            (0..count).map(|_| Client::default()).collect(),
            Arc::default(),
        );
        let addresses: Arc<[String]> = gateways
            .iter()
            .map(|gateway| gateway.clients.clone())
            .collect();
        let mut tasks = JoinSet::new();
        for n in 0..count {
            let (clients, addresses, waits) = (
                Arc::clone(&clients),
                Arc::clone(&addresses),
                Arc::clone(&waits),
            );
            tasks.spawn(async move {
                sleep(ARRIVE_EVERY * n as u32).await;
                let mut life = Life {
                    n,
                    client: &clients[n],
                    room: room_of(rooms, n),
                    token: None,
                    seq: 0,
                };
                for address in addresses.iter().cycle().skip(n % addresses.len()) {
                    let is_own_loss = life.visit(address, &waits).await;
                    sleep(if is_own_loss {
                        LOSE_EVERY
                    } else {
                        BACKOFF.mul_f64(fastrand::f64())
                    })
                    .await;
                }
            });
        }
        let have_presence = async || {
            clients
                .iter()
                .all(|client| client.note(|of| of.has_presence))
                .then_some(())
        };
        assert!(
            poll(2 * PATIENCE, have_presence).await.is_some(),
            "the clients do not see their rooms"
        );
        Self {
            clients,
            rooms,
            waits,
            _tasks: tasks,
        }
    }

    /// Lets clients lose their sockets, and pushes through these gateways, until `tasks` end.
    pub(super) fn keep_busy(&self, gateways: &[Process], tasks: &mut JoinSet<()>) {
        let clients = Arc::clone(&self.clients);
        tasks.spawn(async move {
            loop {
                clients[fastrand::usize(..clients.len())].lose.notify_one();
                sleep(LOSE_EVERY).await;
            }
        });
        for (caller, gateway) in (0..CALLERS).zip(gateways.iter().cycle()) {
            let (api, rooms, clients) =
                (gateway.api.clone(), self.rooms, Arc::clone(&self.clients));
            let waits = Arc::clone(&self.waits);
            tasks.spawn(async move {
                let mut stream = connect(&api).await;
                for id in (caller..).step_by(CALLERS as usize) {
                    let (n, began) = (fastrand::usize(..clients.len()), Instant::now());
                    let path = match fastrand::u16(..300) {
                        0 => format!("/v1/topics/{}/push", Rooms::large(n as u64)),
                        1..100 => format!("/v1/topics/{}/push", room_of(rooms, n)),
                        100..200 => format!("/v1/topics/own-{n}/push"),
                        _ => format!("/v1/users/client-{n}/push"),
                    };
                    let answer = post(
                        &mut stream,
                        &api,
                        &path,
                        &json!({ "data": id, "ttl_ms": 20_000 }).to_string(),
                    )
                    .await;
                    waits.note("push", began);
                    clients[n].note(|of| of.note_push(id, began, &answer));
                    sleep(PUSH_PAUSE).await;
                }
            });
        }
    }

    pub(super) fn report(&self, table: &mut Table) {
        let records: Vec<_> = self
            .clients
            .iter()
            .map(|client| client.note(|of| of.clone()))
            .collect();
        ledger::report(table, &records);
    }
}

/// State of a client that outlasts its sockets.
struct Life<'a> {
    n: usize,
    client: &'a Client,
    room: Arc<str>,
    token: Option<String>,
    seq: u64,
}

impl Life<'_> {
    /// Connects, and records how the socket ends. Returns whether the client has ended it.
    async fn visit(&mut self, address: &str, waits: &Waits) -> bool {
        let began = Instant::now();
        let Some(stream) = self.dial(address).await else {
            self.client.note(|of| of.failed_dials += 1);
            return false;
        };

        let welcomes = self.client.note(|of| of.welcomes);
        let is_own_loss = self.stay_at(stream, address, began, waits).await.is_some();
        self.client.note(|of| {
            if of.welcomes == welcomes {
                of.refusals += 1;
            } else if !is_own_loss {
                of.cuts += 1;
            }
        });
        is_own_loss
    }

    /// Upgrades, and reads until the client is told to lose its socket. `None` if the gateway ends
    /// it.
    async fn stay_at(
        &mut self,
        mut stream: TcpStream,
        address: &str,
        began: Instant,
        waits: &Waits,
    ) -> Option<()> {
        let n = self.n;
        let resume = self
            .token
            .as_ref()
            .map(|token| format!("&resume={token}&seq={}", self.seq))
            .unwrap_or_default();
        let query = format!(
            "user=client-{n}&topics=own-{n},{},{}{resume}",
            self.room,
            Rooms::large(n as u64)
        );
        let mut held = Vec::new();
        stream
            .write_all(upgrade(address, &query).as_bytes())
            .await
            .ok()?;
        let head = loop {
            stream
                .read_buf(&mut held)
                .await
                .ok()
                .filter(|read| *read > 0)?;
            if let Some(head) = held.windows(4).position(|four| four == b"\r\n\r\n") {
                break held.starts_with(b"HTTP/1.1 101").then_some(head + 4)?;
            }
        };
        held.drain(..head);
        let mut is_welcome = false;
        loop {
            while let Some((header, length)) =
                frame(&held).filter(|(header, length)| held.len() >= header + length)
            {
                // Frames of the WebSocket protocol itself are no JSON, and need no answer.
                let frame: Value =
                    serde_json::from_slice(&held[header..header + length]).unwrap_or_default();
                held.drain(..header + length);
                if frame["type"] == "welcome" {
                    is_welcome = true;
                    waits.note("connect", began);
                }
                if let Some(answer) = self.take(&frame) {
                    stream
                        .write_all(&masked(answer.to_string().as_bytes()))
                        .await
                        .ok()?;
                }
            }
            tokio::select! {
                read = stream.read_buf(&mut held) => drop(read.ok().filter(|read| *read > 0)?),
                () = self.client.lose.notified(), if is_welcome => return Some(()),
            }
        }
    }

    /// Connects from an IP address that a few thousand clients share.
    async fn dial(&self, address: &str) -> Option<TcpStream> {
        let (network, socket) = (address.rsplit_once('.')?.0, TcpSocket::new_v4().ok()?);
        socket
            .bind(
                format!("{network}.{}:0", 100 + self.n / SHARE)
                    .parse()
                    .ok()?,
            )
            .ok()?;
        socket
            .connect(address.parse().ok()?)
            .await
            .ok()
            .filter(|stream| stream.set_nodelay(true).is_ok())
    }

    /// Takes a frame, and returns the answer to it.
    fn take(&mut self, frame: &Value) -> Option<Value> {
        match frame["type"].as_str()? {
            "welcome" => {
                let (is_resumed, has_missed) = (frame["resumed"] == true, frame["missed"] == true);
                self.token = frame["resume"].as_str().map(str::to_owned);
                self.client.note(|of| {
                    (of.welcomes, of.resumes) = (
                        of.welcomes + 1,
                        of.resumes + u64::from(is_resumed && !has_missed),
                    );
                    of.told = has_missed.then(Instant::now).or(of.told);
                });
                self.seq *= u64::from(is_resumed);
                return (!is_resumed).then(
                    || json!({ "type": "subscribe", "topics": [&*self.room], "presence": true }),
                );
            }
            "push" => {
                self.seq = frame["seq"].as_u64()?;
                let id = frame["data"].as_u64()?;
                self.client
                    .note(|of| of.duplicates += u64::from(!of.received.insert(id)));
            }
            "rebound" => self.client.note(|of| of.told = Some(Instant::now())),
            "presence" => self.client.note(|of| of.has_presence = true),
            "ping" => return Some(json!({ "type": "pong" })),
            _ => {}
        }
        None
    }
}
