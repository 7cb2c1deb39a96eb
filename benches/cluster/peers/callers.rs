//! Callers that push to the clients: 64 that saturate a system, or one that keeps a pace.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use futures_util::future::join_all;
use switchboard_test_kit::installed_as;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::clients::{Clients, MARK};
use super::{CLIENTS, System};
use crate::floors::connect;
use crate::push::{CALLERS, post};

/// Pushes in a request with several.
pub(super) const BATCH: usize = 100;

/// Interval of paced batches: 20,000 pushes per second, one for each client every 50 ms.
const PACE: Duration = Duration::from_millis(5);

/// Messages on their way at which the paced caller skips a turn. Consecutive pushes go to different
/// clients, so a client has read its message before the next one for it leaves.
const PACED_IN_FLIGHT_MAX: u64 = CLIENTS as u64 / 2;

/// Protocol in which a system takes pushes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Protocol {
    /// Switchboard's routes for pushes, which the other HTTP servers serve, too.
    Http,
    /// `PUB` for each push, and a `PING` after each batch.
    Nats,
}

/// Callers of one system. Each sends its next request after the answer to the previous one.
pub(super) enum Callers {
    /// `wrk` with a script, and the pushes in each request.
    Wrk { url: String, script: PathBuf, batch: usize },
    /// 64 publishers of batches to NATS.
    Nats { address: String },
    /// One caller with a batch every [`PACE`].
    Paced { address: String, protocol: Protocol },
    /// 64 concurrent calls of `pushToUser`.
    NodeLibrary(Box<NodeLibrary>),
}

/// Payload of 100 bytes.
fn payload() -> String {
    format!("{:x<100}", char::from(MARK))
}

/// Receivers of one of the prepared requests, spread over all clients.
fn receivers(request: usize, batch: usize) -> impl Iterator<Item = usize> {
    (request * batch..(request + 1) * batch).map(|push| push * 7919 % CLIENTS)
}

/// Paths and bodies of requests that together reach each client once. NATS has no paths.
fn requests(protocol: Protocol, batch: usize) -> Vec<(String, String)> {
    let data = payload();
    let request = |request| match (protocol, receivers(request, batch)) {
        (Protocol::Nats, users) => {
            let messages = users.map(|n| format!("PUB u{n} {}\r\n{data}\r\n", data.len()));
            (String::new(), messages.collect::<String>() + "PING\r\n")
        }
        (Protocol::Http, users) if batch == 1 => {
            (users.map(|n| format!("/v1/users/u{n}/push")).collect(), format!(r#"{{"data":"{data}"}}"#))
        }
        (Protocol::Http, users) => {
            let items: Vec<_> = users.map(|n| format!(r#"{{"user":"u{n}","data":"{data}"}}"#)).collect();
            (String::from("/v1/push:batch"), format!(r#"{{"items":[{}]}}"#, items.join(",")))
        }
    };
    (0..CLIENTS / batch).map(request).collect()
}

impl Callers {
    /// 64 callers without pauses, with this number of pushes in a request.
    pub(super) fn saturating(dir: &Path, system: &System, batch: usize) -> Self {
        let address = system.entrance.clone();
        if system.protocol == Protocol::Nats {
            return Self::Nats { address };
        }
        let requests: String =
            requests(Protocol::Http, batch).iter().map(|(path, body)| format!(r#"{{"{path}", '{body}'}},"#)).collect();
        let text = format!(
            "local all, at = {{{requests}}}, 0
             function init() for i, one in ipairs(all) do all[i] = wrk.format('POST', one[1], nil, one[2]) end end
             function request() at = at % #all + 1; return all[at] end"
        );
        let script = dir.join(format!("{address}.lua"));
        std::fs::write(&script, text).expect("a file can be written");
        Self::Wrk { url: format!("http://{address}"), script, batch }
    }

    /// One caller of batches, slow enough that each write to a client has one message.
    pub(super) fn paced(system: &System) -> Self {
        Self::Paced { address: system.entrance.clone(), protocol: system.protocol }
    }

    /// Addition to the name of a system that has several kinds of callers in one comparison.
    pub(super) fn remark(&self) -> &'static str {
        if matches!(self, Self::NodeLibrary(_)) { ", Node library" } else { "" }
    }

    /// Pushes for some time. Returns the number of pushes that were answered.
    pub(super) async fn run(&mut self, time: Duration, clients: &Clients) -> u64 {
        match self {
            Self::Wrk { url, script, batch } => wrk(url, script, time).await * *batch as u64,
            Self::Nats { address } => join_all((0..CALLERS).map(|n| publish(address, n, time))).await.into_iter().sum(),
            Self::Paced { address, protocol } => keep_pace(address, *protocol, time, clients).await,
            Self::NodeLibrary(library) => library.call(time, usize::MAX).await,
        }
    }
}

/// Connection of one caller.
struct Caller<'a> {
    address: &'a str,
    protocol: Protocol,
    stream: BufReader<TcpStream>,
}

impl<'a> Caller<'a> {
    async fn connect(address: &'a str, protocol: Protocol) -> Self {
        let mut stream = BufReader::new(connect(address).await);
        if protocol == Protocol::Nats {
            stream.write_all(b"CONNECT {\"verbose\":false}\r\n").await.expect("NATS reads");
        }
        Self { address, protocol, stream }
    }

    /// Sends one of the prepared requests, and waits for its answer.
    async fn ask(&mut self, (path, body): &(String, String)) {
        if self.protocol == Protocol::Http {
            let answer = post(self.stream.get_mut(), self.address, path, body).await;
            assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
            return;
        }
        self.stream.write_all(body.as_bytes()).await.expect("NATS reads");
        let mut lines = String::new();
        while !lines.ends_with("PONG\r\n") {
            assert_ne!(self.stream.read_line(&mut lines).await.expect("NATS answers"), 0, "{lines}");
        }
    }
}

async fn wrk(url: &str, script: &Path, time: Duration) -> u64 {
    let mut command = Command::new("wrk");
    command.args(["-t1", &format!("-c{CALLERS}"), &format!("-d{}s", time.as_secs()), "-s"]).arg(script).arg(url);
    let output = command.output().await.expect("wrk runs");
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(!report.contains("Non-2xx"), "{report}");
    let requests = report.lines().find_map(|line| line.trim().split_once(" requests in")?.0.parse().ok());
    requests.unwrap_or_else(|| panic!("{report}{}", String::from_utf8_lossy(&output.stderr)))
}

async fn publish(address: &str, number: usize, time: Duration) -> u64 {
    let (began, batches) = (Instant::now(), requests(Protocol::Nats, BATCH));
    let (mut caller, mut answered) = (Caller::connect(address, Protocol::Nats).await, 0);
    for batch in batches.iter().cycle().skip(number).take_while(|_| began.elapsed() < time) {
        caller.ask(batch).await;
        answered += BATCH as u64;
    }
    answered
}

async fn keep_pace(address: &str, protocol: Protocol, time: Duration, clients: &Clients) -> u64 {
    let (mut caller, batches) = (Caller::connect(address, protocol).await, requests(protocol, BATCH));
    let (began, received, mut ticks, mut answered) = (Instant::now(), clients.received(), interval(PACE), 0);
    // A burst after a delay would queue several messages for one client.
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut batches = batches.iter().cycle();
    while began.elapsed() < time {
        ticks.tick().await;
        if received + answered < clients.received() + PACED_IN_FLIGHT_MAX {
            caller.ask(batches.next().expect("a cycle has no end")).await;
            answered += BATCH as u64;
        }
    }
    answered
}

/// Process that calls the Node library. It stays between turns, so that its code is compiled.
pub(super) struct NodeLibrary(Child);

impl NodeLibrary {
    /// Starts the process for the API at this address; `None` without Node.
    pub(super) fn start(api: &str) -> Option<Self> {
        let mut command = Command::new(installed_as(&["node"])?);
        command.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("benches/cluster/peers/library-callers.mjs"));
        command.args([format!("http://{api}"), CALLERS.to_string(), CLIENTS.to_string(), payload()]);
        Some(Self(
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn().expect("Node starts"),
        ))
    }

    /// Pushes until the first of the two limits, and returns the number of pushes.
    pub(super) async fn call(&mut self, time: Duration, pushes_max: usize) -> u64 {
        let (input, output) =
            (self.0.stdin.as_mut().expect("it is piped"), self.0.stdout.as_mut().expect("it is piped"));
        input.write_all(format!("{} {pushes_max}\n", time.as_millis()).as_bytes()).await.expect("Node reads");
        let mut line = String::new();
        BufReader::new(output).read_line(&mut line).await.expect("Node answers");
        line.trim().parse().expect("Node prints a count, or else its error above")
    }
}

/// Sends `rounds` messages to each client over HTTP, with this number of pushes in a request.
pub(super) async fn push_rounds(address: &str, callers: usize, batch: usize, rounds: usize) {
    let requests = requests(Protocol::Http, batch);
    let share = async |number: usize| {
        let mut caller = Caller::connect(address, Protocol::Http).await;
        for request in requests.iter().cycle().take(requests.len() * rounds).skip(number).step_by(callers) {
            caller.ask(request).await;
        }
    };
    join_all((0..callers).map(share)).await;
}
