//! Count of the attempts and log lines of processes, from outside.
//!
//! A dead peer has no listener that could count, so a preloaded library records the calls of
//! `connect`. Refusing stand-ins close each connection, so every request is such a call.

use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use serde_json::Value;
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::harness::{Cluster, Process, effort, preloaded};

/// Maximum attempts per second from one process to one address.
const ATTEMPTS_PER_SECOND_MAX: f64 = 20.0;

/// Minimum interval between log lines.
const LINE_EVERY: Duration = Duration::from_secs(30);

/// Requests of clients and services per second: twice the limit for attempts.
const REQUESTS_PER_SECOND: u32 = 40;

/// Shortest time after which a fault counts as lasting.
const ONSET_MIN: Duration = Duration::from_millis(2500);

/// Time in which attempts and lines are counted. From 30 s on, all lines of a process count
/// together. A shorter time may hold the first line about each effect of the fault, so only
/// repetitions count.
static WINDOW: LazyLock<Duration> = LazyLock::new(|| Duration::from_secs(effort(2, 65)));

/// Beginning of a warning about the machine of a process, which a busy test run causes.
const STALLED: &str = "this node was stalled";

/// File with the attempts of all processes of a cluster.
const CONNECTS: &str = "connects";

/// Creates a cluster whose processes are measured, without starting any process.
pub fn found(nodes: u64) -> Cluster {
    let mut cluster = Cluster::found(nodes);
    let variables = [
        ("LD_PRELOAD", preloaded("connects")),
        (
            "CONNECTS_FILE",
            cluster.file(CONNECTS).display().to_string(),
        ),
        ("SWITCHBOARD_LOG_FORMAT", "json".to_owned()),
    ];
    cluster
        .environment
        .extend(variables.map(|(name, value)| (name.to_owned(), value)));
    cluster
}

/// Fault that has just begun.
pub struct Outage<'a> {
    cluster: &'a Cluster,
    name: String,
    /// Addresses of the faulty peers.
    peers: Vec<String>,
    processes: Vec<&'a Process>,
    /// Whether requests may still wait when the measurement ends.
    abandons_requests: bool,
}

impl<'a> Outage<'a> {
    /// Outage of the peers at these addresses, for all running processes of the cluster.
    pub fn new(cluster: &'a Cluster, name: String, peers: &[impl AsRef<str>]) -> Self {
        let processes = cluster
            .nodes
            .values()
            .chain(cluster.gateways.values())
            .filter(|it| it.is_running())
            .collect();
        let peers = peers.iter().map(|peer| peer.as_ref().to_owned()).collect();
        Self {
            cluster,
            name,
            peers,
            processes,
            abandons_requests: false,
        }
    }

    /// Measures another process, too.
    pub fn and(mut self, process: &'a Process) -> Self {
        self.processes.push(process);
        self
    }

    /// Does not wait for the last requests.
    pub fn abandoning_requests(self) -> Self {
        Self {
            abandons_requests: true,
            ..self
        }
    }

    /// Calls `request` with 1, 2, 3, … at a steady pace, and asserts that no process exceeds the
    /// limits once the fault has lasted. Returns the number of requests.
    pub async fn assert_cheap(&self, request: impl AsyncFn(u64)) -> u64 {
        let requests_in = |time: Duration| (time * REQUESTS_PER_SECOND).as_secs();
        let onset = requests_in(ONSET_MIN.max(*WINDOW / 2));
        let mut ticks = interval(Duration::from_secs(1) / REQUESTS_PER_SECOND);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut waiting, mut begun) = (FuturesUnordered::new(), 0);
        let mut ask_up_to = async |last| {
            while begun < last {
                tokio::select! {
                    Some(()) = waiting.next() => {}
                    _ = ticks.tick() => {
                        begun += 1;
                        waiting.push(request(begun));
                    }
                }
            }
        };
        ask_up_to(onset).await;
        let (began, lasting) = (Instant::now(), self.connects().len());
        let logged: Vec<usize> = self
            .processes
            .iter()
            .map(|process| messages(process).len())
            .collect();
        ask_up_to(onset + requests_in(*WINDOW)).await;
        let connects = self.connects();
        let logs: Vec<Vec<String>> = self
            .processes
            .iter()
            .map(|process| messages(process))
            .collect();
        let window = began.elapsed();

        let name = &self.name;
        let is_tried = connects
            .iter()
            .any(|(_, address)| self.peers.contains(address));
        assert!(
            is_tried,
            "{name}: no attempt was recorded for {:?}",
            self.peers
        );
        for ((process, log), logged) in self.processes.iter().zip(logs).zip(logged) {
            let of_process = connects[lasting..]
                .iter()
                .filter(|(pid, _)| *pid == process.pid());
            let attempts = counted(of_process.map(|(_, address)| address));
            let name = format!(
                "{name}: {} {} in {window:.1?}",
                process.ready()["role"],
                process.ready()["id"]
            );
            println!(
                "{name}: attempts {attempts:?}, lines {:?}",
                counted(&log[logged..])
            );
            let attempts_max = ATTEMPTS_PER_SECOND_MAX * window.as_secs_f64();
            assert!(
                attempts.values().all(|count| *count as f64 <= attempts_max),
                "{name}: attempts {attempts:?}"
            );
            assert_quiet(&name, &log[logged..], window);
        }
        while !self.abandons_requests && waiting.next().await.is_some() {}
        begun
    }

    /// All attempts so far, each with the id of its process.
    fn connects(&self) -> Vec<(u32, String)> {
        let text = std::fs::read_to_string(self.cluster.file(CONNECTS)).unwrap_or_default();
        let attempts = whole_lines(&text).map(|line| line.split_once(' ').unwrap());
        attempts
            .map(|(pid, address)| (pid.parse().unwrap(), address.to_owned()))
            .collect()
    }
}

fn assert_quiet(name: &str, messages: &[String], window: Duration) {
    let counts = counted(messages);
    let lines = if *WINDOW >= LINE_EVERY {
        messages.len()
    } else {
        counts.values().copied().max().unwrap_or(0)
    };
    assert!(
        lines as u64 <= 1 + window.as_secs() / LINE_EVERY.as_secs(),
        "{name}: lines {counts:?}"
    );
}

/// Messages of all log lines of a process, without their fields.
fn messages(process: &Process) -> Vec<String> {
    let message = |line: &str| {
        Some(
            serde_json::from_str::<Value>(line).ok()?["message"]
                .as_str()?
                .to_owned(),
        )
    };
    let log = process.log();
    let messages = whole_lines(&log)
        .map(|line| message(line).unwrap_or_else(|| panic!("no message in {line}")));
    messages
        .filter(|message| !message.starts_with(STALLED))
        .collect()
}

/// Lines of a file that is being written.
fn whole_lines(text: &str) -> impl Iterator<Item = &str> {
    text.split_inclusive('\n')
        .filter_map(|line| line.strip_suffix('\n'))
}

fn counted<'a>(texts: impl IntoIterator<Item = &'a String>) -> BTreeMap<&'a str, usize> {
    let mut counts = BTreeMap::new();
    texts
        .into_iter()
        .for_each(|text| *counts.entry(text.as_str()).or_default() += 1);
    counts
}
