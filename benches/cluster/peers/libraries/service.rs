//! Processes that call a library or a client of Redis, in five languages.
//!
//! A process finds its servers in `SWITCHBOARD_API`, `SWITCHBOARD_KEY` and `REDIS_URL`, and prints
//! `ready`. Then each line of its input is a turn:
//!
//! ```text
//! METHOD CALLERS MILLISECONDS COUNT PAYLOAD NAMES...
//! ```
//!
//! Each caller makes one call after the other until the time is over, and the process prints the
//! number of all calls. The calls take the `NAMES` in rotation; each is one name, or a list with
//! commas. The process fails unless each call finds or reaches `COUNT` connections.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use switchboard_test_kit::{installed_as, skip};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::loads::Load;
use super::rust_callers;
use super::setup::Setup;
use crate::crowd::PATIENCE;
use crate::peers::servers::packages;

const FOLDER: &str = "benches/cluster/peers/libraries";

/// Exit code of a script that lacks a program or a package.
const UNAVAILABLE: i32 = 3;

/// Library in one language.
pub(super) struct Language {
    pub(super) name: &'static str,
    /// Installs packages, and returns the command of a process; `None` without its tools.
    command: fn() -> Option<Command>,
    /// Time for which each load runs before its measurement, longer for a compiler at run time.
    pub(super) warm_up: Duration,
    /// Methods that the library does not have.
    pub(super) lacks: &'static [&'static str],
    pub(super) peers: &'static [Peer],
}

/// Client of Redis, with the largest good ratios of a lookup to its `GET`.
pub(super) struct Peer {
    pub(super) name: &'static str,
    pub(super) method: &'static str,
    pub(super) target: f64,
    /// The same for one caller.
    pub(super) lone_target: Option<f64>,
}

impl Peer {
    const fn usual(name: &'static str) -> Self {
        Self {
            name,
            method: "get",
            target: 1.0,
            lone_target: None,
        }
    }
}

pub(super) const LANGUAGES: [Language; 5] = [
    Language {
        name: "Node",
        command: node,
        warm_up: Duration::from_millis(600),
        lacks: &[],
        peers: &[
            Peer {
                target: 0.7,
                lone_target: Some(3.5),
                ..Peer::usual("ioredis")
            },
            Peer {
                method: "getPipelined",
                ..Peer::usual("ioredis, pipelined")
            },
        ],
    },
    Language {
        name: "Python",
        command: python,
        warm_up: Duration::from_millis(100),
        lacks: &[],
        peers: &[Peer {
            target: 0.5,
            lone_target: Some(2.5),
            ..Peer::usual("redis-py")
        }],
    },
    Language {
        name: "Go",
        command: || Some(script("go")),
        warm_up: Duration::from_millis(100),
        lacks: &["pushBatch"],
        peers: &[Peer::usual("go-redis")],
    },
    Language {
        name: "Java",
        command: || Some(script("java")),
        warm_up: Duration::from_millis(1200),
        lacks: &[],
        peers: &[Peer::usual("Lettuce")],
    },
    Language {
        name: "Rust",
        command: || Some(rust()),
        warm_up: Duration::from_millis(100),
        lacks: &["topic", "pushBatch"],
        peers: &[Peer::usual("redis-rs")],
    },
];

fn node() -> Option<Command> {
    let mut command = Command::new(installed_as(&["node"])?);
    command.arg(packages(&format!("{FOLDER}/node"), &["clients/node"])?.join("callers.js"));
    Some(command)
}

fn python() -> Option<Command> {
    let folder = packages(&format!("{FOLDER}/python"), &[])?;
    let mut command = Command::new(folder.join(".venv/bin/python"));
    command.arg(folder.join("callers.py"));
    Some(command)
}

/// Script that builds the callers, and then becomes their process.
fn script(language: &str) -> Command {
    let project = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut command = Command::new(project.join(FOLDER).join(language).join("run"));
    command.env("CARGO_TARGET_TMPDIR", env!("CARGO_TARGET_TMPDIR"));
    command
}

fn rust() -> Command {
    let mut command = Command::new(std::env::current_exe().expect("this program has a path"));
    command.arg(rust_callers::ROLE);
    command
}

/// Process with callers. It stays between turns, so that its code is compiled.
pub(super) struct Service {
    process: Child,
    pipes: Mutex<(ChildStdin, Lines<BufReader<ChildStdout>>)>,
}

impl Service {
    /// Starts a process; `None` if the tools of its language are missing.
    pub(super) async fn start(language: &Language, setup: &Setup) -> Option<Self> {
        let mut process = (language.command)()?
            .env("SWITCHBOARD_API", format!("http://{}", setup.api))
            .env("SWITCHBOARD_KEY", &setup.key)
            .env("REDIS_URL", &setup.redis_url)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .expect("the callers start");
        let input = process.stdin.take().expect("it is piped");
        let mut output = BufReader::new(process.stdout.take().expect("it is piped")).lines();

        let first_line = output.next_line().await.expect("a pipe can be read");
        if first_line.is_none() {
            let status = process.wait().await.expect("the process is a child");
            assert_eq!(status.code(), Some(UNAVAILABLE), "its error is above");
            skip(&format!(
                "{}: a tool or a package is missing",
                language.name
            ));
            return None;
        }

        assert_eq!(first_line.as_deref(), Some("ready"));
        Some(Self {
            process,
            pipes: Mutex::new((input, output)),
        })
    }

    pub(super) fn pid(&self) -> u32 {
        self.process.id().expect("the process runs")
    }

    /// Takes a turn, and returns the number of calls.
    pub(super) async fn call(&self, load: &Load, time: Duration) -> u64 {
        let (input, output) = &mut *self.pipes.lock().await;
        let sent = input.write_all(load.line(time).as_bytes()).await;
        sent.expect("the callers read");

        let line = timeout(time + PATIENCE, output.next_line()).await;
        let line = line.expect("the turn ends").expect("a pipe can be read");
        let calls = line.and_then(|line| line.parse().ok());
        calls.expect("the callers print a count, or else their error above")
    }
}
