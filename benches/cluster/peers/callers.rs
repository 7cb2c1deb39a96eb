//! Callers that push to the clients or call them: 64 that saturate a system, or one that keeps a
//! pace.

use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use futures_util::future::join_all;
use switchboard_test_kit::installed_as;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

use super::clients::{Clients, MARK, UNANSWERED, reply, string_after};
use super::commands::Load;
use super::servers::packages;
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

/// Timeout of a call that is expected to end.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Protocol in which a system takes pushes and calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Protocol {
    /// Switchboard's routes, which the other HTTP servers serve, too.
    Http,
    /// `PUB` for each push, and a `PING` after each batch. A call is a `PUB` with an inbox.
    Nats,
}

/// Kind of a request for one client.
#[derive(Debug, Clone, Copy)]
pub(super) enum Exchange {
    Push,
    Call,
}

/// Call with a payload of 100 bytes.
pub(super) struct Call {
    user: String,
    data: String,
    /// Maximum wait for a connection of the user; only Switchboard has it.
    wait: Duration,
    timeout: Duration,
}

impl Call {
    /// Call with a payload of its own. Consecutive numbers go to different clients.
    pub(super) fn numbered(number: usize) -> Self {
        let (user, data) = (
            format!("u{}", number * 7919 % CLIENTS),
            format!("{}{number:x>99}", char::from(MARK)),
        );
        Self {
            user,
            data,
            wait: Duration::ZERO,
            timeout: CALL_TIMEOUT,
        }
    }

    /// Call that its client receives and never answers.
    pub(super) fn unanswered(number: usize, timeout: Duration) -> Self {
        Self {
            data: format!("{}{UNANSWERED:x>99}", char::from(MARK)),
            timeout,
            ..Self::numbered(number)
        }
    }

    /// Call that waits for a user without a connection. Each number has a user of its own.
    pub(super) fn to_absent_user(number: usize, wait: Duration) -> Self {
        Self {
            user: format!("absent-{number}"),
            wait,
            ..Self::numbered(number)
        }
    }
}

/// Callers of one system. Each sends its next request after the answer to the previous one.
pub(super) enum Callers {
    /// `wrk` with a script, and the pushes in each request.
    Wrk {
        url: String,
        script: PathBuf,
        batch: usize,
    },
    /// 64 publishers of batches to NATS.
    Nats { address: String },
    /// Callers in this process, with one push or call in a request. Unlike `wrk`, they know the
    /// request of each response.
    Single {
        address: String,
        protocol: Protocol,
        exchange: Exchange,
        count: usize,
    },
    /// One caller with a batch every [`PACE`].
    Paced { address: String, protocol: Protocol },
    /// 64 concurrent calls of `pushToUser`.
    NodeLibrary(Box<NodeLibrary>),
    /// The servers themselves.
    OwnServers(Load),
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
pub(super) fn requests(protocol: Protocol, batch: usize) -> Vec<(String, String)> {
    let data = payload();
    let request = |request| match (protocol, receivers(request, batch)) {
        (Protocol::Nats, users) => {
            let messages = users.map(|n| format!("PUB u{n} {}\r\n{data}\r\n", data.len()));
            (String::new(), messages.collect::<String>() + "PING\r\n")
        }
        (Protocol::Http, users) if batch == 1 => (
            users.map(|n| format!("/v1/users/u{n}/push")).collect(),
            format!(r#"{{"data":"{data}"}}"#),
        ),
        (Protocol::Http, users) => {
            let items: Vec<_> = users
                .map(|n| format!(r#"{{"user":"u{n}","data":"{data}"}}"#))
                .collect();
            (
                String::from("/v1/push:batch"),
                format!(r#"{{"items":[{}]}}"#, items.join(",")),
            )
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
        let requests: String = requests(Protocol::Http, batch)
            .iter()
            .map(|(path, body)| format!(r#"{{"{path}", '{body}'}},"#))
            .collect();
        let text = format!(
            "local all, at = {{{requests}}}, 0
             function init() for i, one in ipairs(all) do all[i] = wrk.format('POST', one[1], nil, one[2]) end end
             function request() at = at % #all + 1; return all[at] end"
        );
        let script = dir.join(format!("{address}.lua"));
        std::fs::write(&script, text).expect("a file can be written");
        Self::Wrk {
            url: format!("http://{address}"),
            script,
            batch,
        }
    }

    /// 64 callers without pauses, which check each reply.
    pub(super) fn single(system: &System, exchange: Exchange) -> Self {
        Self::counted(system, exchange, CALLERS)
    }

    /// Like [`Self::single`], with this number of callers.
    pub(super) fn counted(system: &System, exchange: Exchange, count: usize) -> Self {
        Self::Single {
            count,
            address: system.entrance.clone(),
            protocol: system.protocol,
            exchange,
        }
    }

    /// One caller of batches, slow enough that each write to a client has one message.
    pub(super) fn paced(system: &System) -> Self {
        Self::Paced {
            address: system.entrance.clone(),
            protocol: system.protocol,
        }
    }

    /// Addition to the name of a system that has several kinds of callers in one comparison.
    pub(super) fn remark(&self) -> &'static str {
        match self {
            Self::NodeLibrary(_) => ", Node library",
            Self::Single {
                exchange: Exchange::Push,
                ..
            } => ", push",
            _ => "",
        }
    }

    /// Sends requests for some time. Returns the number of pushes or calls that were answered.
    pub(super) async fn run(&mut self, time: Duration, clients: &Clients) -> u64 {
        match self {
            Self::Wrk { url, script, batch } => wrk(url, script, time).await * *batch as u64,
            Self::Nats { address } => publish(address, CALLERS, BATCH, time).await,
            Self::Single {
                address,
                protocol,
                exchange,
                count,
            } => send_singles(address, *protocol, *exchange, *count, time).await,
            Self::Paced { address, protocol } => keep_pace(address, *protocol, time, clients).await,
            Self::NodeLibrary(library) => library.call(time, usize::MAX).await,
            Self::OwnServers(load) => load.run(time).await,
        }
    }
}

/// Connection of one caller.
pub(super) struct Caller<'a> {
    address: &'a str,
    protocol: Protocol,
    stream: BufReader<TcpStream>,
    /// Prefix of the subjects for replies of NATS, from the first call on.
    inbox: Option<String>,
    /// Calls to NATS so far.
    calls: u64,
}

impl<'a> Caller<'a> {
    pub(super) async fn connect(address: &'a str, protocol: Protocol) -> Self {
        let mut stream = BufReader::new(connect(address).await);
        if protocol == Protocol::Nats {
            let options = r#"{"verbose":false,"headers":true,"no_responders":true}"#;
            stream
                .write_all(format!("CONNECT {options}\r\n").as_bytes())
                .await
                .expect("NATS reads");
        }
        Self {
            address,
            protocol,
            stream,
            inbox: None,
            calls: 0,
        }
    }

    /// Sends one of the prepared requests, and waits for its answer.
    async fn ask(&mut self, (path, body): &(String, String)) {
        if self.protocol == Protocol::Http {
            let answer = post(self.stream.get_mut(), self.address, path, body).await;
            // Nchan answers 201 or 202.
            assert!(answer.starts_with("HTTP/1.1 20"), "{answer}");
            return;
        }
        self.stream
            .write_all(body.as_bytes())
            .await
            .expect("NATS reads");
        let mut lines = String::new();
        while !lines.ends_with("PONG\r\n") {
            assert_ne!(
                self.stream
                    .read_line(&mut lines)
                    .await
                    .expect("NATS answers"),
                0,
                "{lines}"
            );
        }
    }

    /// Makes a call, and checks that its reply belongs to it. An error describes how the call ended
    /// without a reply.
    pub(super) async fn call(&mut self, call: &Call) -> Result<(), String> {
        let got = match self.protocol {
            Protocol::Http => self.post_call(call).await?,
            // A server of NATS keeps no state of a request, so the timeout is that of the caller.
            Protocol::Nats => timeout(call.timeout, self.request(call))
                .await
                .map_err(|_| "timeout of the caller")??,
        };
        assert_eq!(
            got,
            reply(&call.user, &call.data),
            "a reply belongs to its call"
        );
        Ok(())
    }

    async fn post_call(
        &mut self,
        Call {
            user,
            data,
            wait,
            timeout,
        }: &Call,
    ) -> Result<String, String> {
        let (wait_ms, timeout_ms) = (wait.as_millis(), timeout.as_millis());
        let body = format!(
            r#"{{"event":"ask","data":"{data}","wait_ms":{wait_ms},"timeout_ms":{timeout_ms}}}"#
        );
        let response = post(
            self.stream.get_mut(),
            self.address,
            &format!("/v1/users/{user}/call"),
            &body,
        )
        .await;
        let (head, body) = response
            .split_once("\r\n\r\n")
            .expect("a response has a head");
        let status = head.split(' ').nth(1).unwrap_or_default();
        let reply = string_after(body, r#""reply":""#).filter(|_| status == "200");
        reply
            .map(str::to_owned)
            .ok_or_else(|| format!("{status} {body}"))
    }

    /// Sends a request as the libraries of NATS do: one subscription for all replies, and a subject
    /// for each.
    async fn request(&mut self, Call { user, data, .. }: &Call) -> Result<String, String> {
        let mut commands = String::new();
        let inbox = self.inbox.get_or_insert_with(|| {
            let inbox = format!("_INBOX.{:016x}", fastrand::u64(..));
            commands = format!("SUB {inbox}.* 1\r\n");
            inbox
        });
        self.calls += 1;
        commands += &format!(
            "PUB {user} {inbox}.{} {}\r\n{data}\r\n",
            self.calls,
            data.len()
        );
        self.stream
            .write_all(commands.as_bytes())
            .await
            .expect("NATS reads");
        loop {
            let line = self.read_line().await;
            match line.split(' ').next() {
                Some("MSG") => return Ok(self.read_line().await),
                Some("HMSG") => return Err(self.read_line().await),
                Some("PING") => self
                    .stream
                    .write_all(b"PONG\r\n")
                    .await
                    .expect("NATS reads"),
                _ => assert!(line.starts_with("INFO"), "{line}"),
            }
        }
    }

    async fn read_line(&mut self) -> String {
        let mut line = String::new();
        assert_ne!(
            self.stream
                .read_line(&mut line)
                .await
                .expect("NATS answers"),
            0,
            "NATS hung up"
        );
        line.truncate(line.trim_end().len());
        line
    }
}

async fn send_singles(
    address: &str,
    protocol: Protocol,
    exchange: Exchange,
    callers: usize,
    time: Duration,
) -> u64 {
    let (began, pushes, sent) = (Instant::now(), requests(protocol, 1), Cell::new(0));
    let send = async |_| {
        let mut caller = Caller::connect(address, protocol).await;
        while began.elapsed() < time {
            let number = sent.replace(sent.get() + 1);
            match exchange {
                Exchange::Push => caller.ask(&pushes[number % pushes.len()]).await,
                Exchange::Call => caller
                    .call(&Call::numbered(number))
                    .await
                    .expect("the client answers"),
            }
        }
    };
    join_all((0..callers).map(send)).await;
    sent.get() as u64
}

async fn wrk(url: &str, script: &Path, time: Duration) -> u64 {
    let mut command = Command::new("wrk");
    command
        .args([
            "-t1",
            &format!("-c{CALLERS}"),
            &format!("-d{}s", time.as_secs()),
            "-s",
        ])
        .arg(script)
        .arg(url);
    let output = command.output().await.expect("wrk runs");
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(!report.contains("Non-2xx"), "{report}");
    let requests = report
        .lines()
        .find_map(|line| line.trim().split_once(" requests in")?.0.parse().ok());
    requests.unwrap_or_else(|| panic!("{report}{}", String::from_utf8_lossy(&output.stderr)))
}

/// Publishes batches to NATS, with a connection for each caller. Returns the number of messages.
pub(super) async fn publish(address: &str, callers: usize, batch: usize, time: Duration) -> u64 {
    let began = Instant::now();
    let batches = requests(Protocol::Nats, batch);
    let send = async |number: usize| {
        let mut caller = Caller::connect(address, Protocol::Nats).await;
        let mut answered = 0;
        for request in batches.iter().cycle().skip(number) {
            caller.ask(request).await;
            answered += batch as u64;
            if began.elapsed() >= time {
                break;
            }
        }
        answered
    };
    join_all((0..callers).map(send)).await.into_iter().sum()
}

async fn keep_pace(address: &str, protocol: Protocol, time: Duration, clients: &Clients) -> u64 {
    let (mut caller, batches) = (
        Caller::connect(address, protocol).await,
        requests(protocol, BATCH),
    );
    let (began, received, mut ticks, mut answered) =
        (Instant::now(), clients.received(), interval(PACE), 0);
    // A burst after a delay would queue several messages for one client.
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut batches = batches.iter().cycle();
    while began.elapsed() < time {
        ticks.tick().await;
        if received + answered < clients.received() + PACED_IN_FLIGHT_MAX {
            caller
                .ask(batches.next().expect("a cycle has no end"))
                .await;
            answered += BATCH as u64;
        }
    }
    answered
}

/// Process that calls the Node library. It stays between turns, so that its code is compiled.
pub(super) struct NodeLibrary(Child);

impl NodeLibrary {
    /// Starts the process for the API at this address; `None` without Node or its packages.
    pub(super) fn start(api: &str) -> Option<Self> {
        let mut command = Command::new(installed_as(&["node"])?);
        let folder = packages("benches/cluster/peers/libraries/node", &["clients/node"])?;
        command.arg(folder.join("pushes.js"));
        command.args([
            format!("http://{api}"),
            CALLERS.to_string(),
            CLIENTS.to_string(),
            payload(),
        ]);
        Some(Self(
            command
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .kill_on_drop(true)
                .spawn()
                .expect("Node starts"),
        ))
    }

    /// Pushes until the first of the two limits, and returns the number of pushes.
    pub(super) async fn call(&mut self, time: Duration, pushes_max: usize) -> u64 {
        let (input, output) = (
            self.0.stdin.as_mut().expect("it is piped"),
            self.0.stdout.as_mut().expect("it is piped"),
        );
        input
            .write_all(format!("{} {pushes_max}\n", time.as_millis()).as_bytes())
            .await
            .expect("Node reads");
        let mut line = String::new();
        BufReader::new(output)
            .read_line(&mut line)
            .await
            .expect("Node answers");
        line.trim()
            .parse()
            .expect("Node prints a count, or else its error above")
    }
}

/// Sends `rounds` messages to each client over HTTP, with this number of pushes in a request.
pub(super) async fn push_rounds(address: &str, callers: usize, batch: usize, rounds: usize) {
    let requests = requests(Protocol::Http, batch);
    let share = async |number: usize| {
        let mut caller = Caller::connect(address, Protocol::Http).await;
        for request in requests
            .iter()
            .cycle()
            .take(requests.len() * rounds)
            .skip(number)
            .step_by(callers)
        {
            caller.ask(request).await;
        }
    };
    join_all((0..callers).map(share)).await;
}
