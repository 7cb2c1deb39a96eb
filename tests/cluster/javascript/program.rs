//! Programs of the test: the installed package, and clients in Node and Chromium.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::{Arc, Mutex, PoisonError};

use serde_json::Value;
use switchboard_test_kit::OwnedChild;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{ChildStdin, ChildStdout, Command};
use tokio::task::JoinSet;

use crate::harness::eventually;
use crate::harness::packages::Packages;

/// Folder of the client, with its development packages and its compiled test programs.
pub async fn built() -> Option<PathBuf> {
    Packages::of("clients/js").folder().await
}

/// Running client, and the events that it has reported.
pub struct Client {
    events: Arc<Mutex<Vec<Value>>>,
    commands: ChildStdin,
    _reader: JoinSet<()>,
    process: OwnedChild,
}

impl Client {
    /// Starts a client on a platform: `node`, or the path of Chromium.
    pub fn start(folder: &Path, platform: &str, settings: &Value) -> Self {
        Self::run(
            folder,
            &["target/driver.js", platform, &settings.to_string()],
        )
    }

    /// Runs a script that reports events and takes commands as the driver does.
    pub fn run(folder: &Path, arguments: &[&str]) -> Self {
        let mut command = Command::new("node");
        command.args(arguments).current_dir(folder);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = OwnedChild::spawn(&mut command).unwrap();
        let events = Arc::<Mutex<Vec<Value>>>::default();
        let mut reader = JoinSet::new();
        reader.spawn(read(process.stdout.take().unwrap(), Arc::clone(&events)));
        Self {
            events,
            commands: process.stdin.take().unwrap(),
            _reader: reader,
            process,
        }
    }

    /// Reads the events so far.
    pub fn seen<T>(&self, look: impl FnOnce(&[Value]) -> T) -> T {
        look(&self.events.lock().unwrap())
    }

    /// Number of events so far.
    pub fn count(&self) -> usize {
        self.seen(<[Value]>::len)
    }

    /// Waits until the events show something.
    pub async fn until(&self, what: &str, shows: impl Fn(&[Value]) -> bool) {
        eventually(what, async || self.seen(&shows).then_some(())).await;
    }

    /// Waits until the client is connected again after its first `since` events, and returns the
    /// name of the gateway.
    pub async fn gateway_after(&self, since: usize) -> String {
        let connected = || {
            self.seen(|events| {
                events[since..]
                    .iter()
                    .rfind(|event| event["event"] == "connected")
                    .cloned()
            })
        };
        let event = eventually("the client is connected", async || connected()).await;
        event["value"]["gateway"].as_str().unwrap().to_owned()
    }

    /// Gives a command to the page, and waits until it is done.
    pub async fn command(&mut self, command: &str) {
        let since = self.count();
        self.commands
            .write_all(format!("{command}\n").as_bytes())
            .await
            .unwrap();
        self.until(command, |events| {
            events[since..].iter().any(|event| event["event"] == "done")
        })
        .await;
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let events = self.events.lock().unwrap_or_else(PoisonError::into_inner);
            let last = events.len().saturating_sub(3);
            let shown = events
                .iter()
                .enumerate()
                .filter(|(at, event)| *at >= last || event["event"] != "push");
            eprintln!(
                "events of the client, whose process has the status {:?}:",
                self.process.try_wait()
            );
            shown.for_each(|(at, event)| eprintln!("{at}: {:.200}", event.to_string()));
        }
    }
}

async fn read(output: ChildStdout, events: Arc<Mutex<Vec<Value>>>) {
    let mut lines = BufReader::new(output).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        events
            .lock()
            .unwrap()
            .push(serde_json::from_str(&line).unwrap());
    }
}
