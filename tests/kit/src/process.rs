//! One process of the product: launch, signals, end and log.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{WaitId, WaitIdOptions, kill_process, waitid};
use serde_json::Value;
use thiserror::Error;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep, timeout};

use crate::child::{pid_of, wait_blocking};
use crate::usage;

pub use rustix::process::Signal;

/// Longest wait for queued lines of a log. A process that logs without a pause always has some.
const LOG_WRITTEN_WITHIN: Duration = Duration::from_secs(1);

/// Command line, environment and log of a process.
#[derive(Debug, Clone)]
pub struct Launch {
    /// Command that replaces itself with the program, such as `ip netns exec NAME`. May be empty.
    pub prefix: Vec<String>,
    /// Path of the Switchboard program.
    pub program: PathBuf,
    /// Verb and flags.
    pub arguments: Vec<String>,
    /// Additional environment variables.
    pub environment: Vec<(String, String)>,
    /// Log file. Each start appends to it.
    pub log: PathBuf,
}

impl Launch {
    /// Describes a process without a prefix, in the environment of this one.
    pub fn new(program: &Path, arguments: Vec<String>, log: &Path) -> Self {
        Self {
            prefix: Vec::new(),
            program: program.to_owned(),
            arguments,
            environment: Vec::new(),
            log: log.to_owned(),
        }
    }

    /// Appends flags.
    pub fn with_flags(mut self, flags: &[&str]) -> Self {
        self.arguments
            .extend(flags.iter().map(|flag| (*flag).to_owned()));
        self
    }

    /// Sets an environment variable.
    pub fn with_variable(mut self, name: &str, value: &str) -> Self {
        self.environment.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Sets environment variables.
    pub fn with_environment(mut self, environment: &[(String, String)]) -> Self {
        self.environment.extend_from_slice(environment);
        self
    }
}

/// Reason why a process did not start.
#[derive(Debug, Error)]
pub enum StartError {
    /// The system could not start the process.
    #[error("{0}")]
    Failed(String),
    /// The process ended before it was ready, or was not ready in time. Contains its last message.
    #[error("{0}")]
    Ended(String),
}

/// Process of the product. Dropping it kills the process, without a wait for its end.
#[derive(Debug)]
pub struct Process {
    launch: Launch,
    /// The process, until its end is known to the caller.
    child: Option<Child>,
    /// Length of the log in bytes before the last start.
    logged_before: u64,
    /// Word in the last message of an expected exit.
    excuse: Option<&'static str>,
}

impl Process {
    /// Describes a process without starting it.
    pub fn new(launch: Launch) -> Self {
        Self {
            launch,
            child: None,
            logged_before: 0,
            excuse: None,
        }
    }

    /// Settings of the next start.
    pub fn launch(&mut self) -> &mut Launch {
        &mut self.launch
    }

    /// Starts the process, and waits for the JSON line that it prints when it listens. Returns this
    /// line.
    ///
    /// # Errors
    /// When the process can't be started, ends before it listens, or does not listen in time.
    pub async fn start(&mut self, within: Duration) -> Result<Value, StartError> {
        let mut child = self.launched()?;
        let mut lines = BufReader::new(child.stdout.take().expect("it is piped")).lines();
        let ready = async {
            // Messages for people may precede the JSON line.
            while let Ok(Some(line)) = lines.next_line().await {
                if let Ok(ready @ Value::Object(_)) = serde_json::from_str(&line) {
                    return Some(ready);
                }
            }
            None
        };
        let why = match timeout(within, ready).await {
            Ok(Some(ready)) => {
                self.child = Some(child);
                return Ok(ready);
            }
            Ok(None) => format!("it ended before it was ready: {}", self.last_message()),
            Err(_) => format!("not ready within {within:?}"),
        };
        Err(StartError::Ended(format!("{}: {why}", self.command_line())))
    }

    /// Starts the process without a wait. For a process that is expected to end soon.
    ///
    /// # Errors
    /// When the process can't be started.
    pub fn spawn(&mut self) -> Result<(), StartError> {
        self.child = Some(self.launched()?);
        Ok(())
    }

    fn launched(&mut self) -> Result<Child, StartError> {
        let_children_hear_hangups();
        let launch = &self.launch;
        let failed = |why: io::Error| StartError::Failed(format!("{}: {why}", self.command_line()));
        let log = File::options()
            .create(true)
            .append(true)
            .open(&launch.log)
            .map_err(failed)?;
        let logged_before = log.metadata().map_err(failed)?.len();
        let mut words = launch
            .prefix
            .iter()
            .map(OsStr::new)
            .chain([launch.program.as_os_str()]);
        let child = Command::new(words.next().expect("the program itself at least"))
            .args(words)
            .args(&launch.arguments)
            .env_remove("SWITCHBOARD_CONFIG")
            .envs(launch.environment.iter().cloned())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(log)
            .kill_on_drop(true)
            .spawn()
            .map_err(failed)?;
        self.logged_before = logged_before;
        self.excuse = None;
        Ok(child)
    }

    fn command_line(&self) -> String {
        format!(
            "{} {}",
            self.launch.program.display(),
            self.launch.arguments.join(" ")
        )
    }

    /// Process id; `None` if the process has not started, or its end is known.
    pub fn pid(&self) -> Option<u32> {
        self.child.as_ref()?.id()
    }

    /// Whether the process runs. Its exit status remains available.
    pub fn runs(&mut self) -> bool {
        self.child
            .as_mut()
            .is_some_and(|child| matches!(child.try_wait(), Ok(None)))
    }

    /// Exit status of a process that has ended by itself. Returns it once.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        let status = self.child.as_mut()?.try_wait().ok()??;
        self.child = None;
        Some(status)
    }

    /// Allows the running process to end by itself if its last message contains this word.
    pub fn excuse(&mut self, word: &'static str) {
        self.excuse = Some(word);
    }

    /// Description of an exit without an [excuse](Self::excuse). Returns it once.
    pub fn ended_by_itself(&mut self) -> Option<String> {
        let status = self.exit_status()?;
        let said = self.last_message();
        let is_excused = self.excuse.take().is_some_and(|word| said.contains(word));
        (!is_excused)
            .then(|| format!("it ended by itself ({status}); the last thing that it said: {said}"))
    }

    /// Waits until the process ends by itself, and returns its exit status; `None` if it still
    /// runs.
    pub async fn ended(&mut self, within: Duration) -> Option<ExitStatus> {
        let status = timeout(within, self.child.as_mut()?.wait())
            .await
            .ok()?
            .ok()?;
        self.child = None;
        Some(status)
    }

    /// Sends SIGKILL, which also ends a frozen process, and waits for the end.
    ///
    /// # Errors
    /// When the system refuses.
    pub async fn kill(&mut self) -> io::Result<()> {
        if let Some(mut child) = self.send_kill()? {
            child.wait().await?;
        }
        Ok(())
    }

    /// Kills the process like [`Self::kill`], but blocks the thread until the end. For `drop`.
    ///
    /// # Errors
    /// When the system refuses.
    pub fn kill_blocking(&mut self) -> io::Result<()> {
        let Some(mut child) = self.send_kill()? else {
            return Ok(());
        };
        wait_blocking(&mut child)
    }

    /// Sends SIGKILL, and returns the process if it still ran.
    fn send_kill(&mut self) -> io::Result<Option<Child>> {
        let Some(mut child) = self.child.take() else {
            return Ok(None);
        };
        if child.try_wait()?.is_some() {
            return Ok(None);
        }
        child.start_kill()?;
        Ok(Some(child))
    }

    /// Sends a signal to this process alone.
    ///
    /// # Errors
    /// When the process does not run.
    pub fn signal(&self, signal: Signal) -> io::Result<()> {
        // Nobody else can have this id, because the exit status was not read yet.
        let pid = self
            .pid()
            .and_then(pid_of)
            .ok_or_else(|| io::Error::other("the process does not run"))?;
        Ok(kill_process(pid, signal)?)
    }

    /// Sends SIGSTOP, and waits until every thread has stopped.
    ///
    /// # Errors
    /// When the process does not run, or does not stop in time.
    pub async fn freeze(&self, within: Duration) -> io::Result<()> {
        self.signal(Signal::STOP)?;

        let give_up = Instant::now() + within;
        while !self.is_frozen() {
            if Instant::now() > give_up {
                return Err(io::Error::other("a frozen process does not stand still"));
            }
            sleep(Duration::from_millis(1)).await;
        }
        Ok(())
    }

    /// Sends SIGCONT, if there is a process.
    ///
    /// # Errors
    /// When the system refuses.
    pub fn thaw(&self) -> io::Result<()> {
        if self.pid().is_some() {
            self.signal(Signal::CONT)?;
        }
        Ok(())
    }

    /// Sends SIGHUP, after which a process reads its secrets and certificates again. Without the
    /// signal it does so within 10 s. A process with a terminal gets no signal, because it would
    /// end. Returns whether the signal was sent.
    ///
    /// # Errors
    /// When the process does not run.
    pub fn reload(&self) -> io::Result<bool> {
        let is_service = !self.has_terminal();
        if is_service {
            self.signal(Signal::HUP)?;
        }
        Ok(is_service)
    }

    fn has_terminal(&self) -> bool {
        let stat = self
            .pid()
            .and_then(|pid| std::fs::read_to_string(format!("/proc/{pid}/stat")).ok());
        // The terminal is field 7 of the whole line.
        stat.is_some_and(|stat| {
            usage::fields(&stat)
                .nth(4)
                .is_some_and(|terminal| terminal != "0")
        })
    }

    /// Whether every thread stands still, which takes longer than the delivery of SIGSTOP.
    pub fn is_frozen(&self) -> bool {
        let Some(pid) = self.pid() else { return false };
        if cfg!(not(target_os = "linux")) {
            return has_stopped(pid);
        }

        let threads = std::fs::read_dir(format!("/proc/{pid}/task"))
            .into_iter()
            .flatten();
        // A thread that ends in the meantime has no file any more.
        let stats = threads
            .filter_map(|thread| std::fs::read_to_string(thread.ok()?.path().join("stat")).ok());
        stats
            .into_iter()
            .all(|stat| usage::fields(&stat).next() == Some("T"))
    }

    /// Waits a moment for the thread that writes the log, if it has lines to write.
    fn await_log_writer(&self) {
        let Some(pid) = self.pid() else { return };
        let threads = std::fs::read_dir(format!("/proc/{pid}/task"));
        let mut stats = threads
            .into_iter()
            .flatten()
            .flatten()
            .map(|it| it.path().join("stat"));
        let read = |stat: &PathBuf| std::fs::read_to_string(stat).unwrap_or_default();
        let Some(writer) = stats.find(|stat| read(stat).contains(" (log) ")) else {
            return;
        };

        let began = std::time::Instant::now();
        while matches!(usage::fields(&read(&writer)).next(), Some("R" | "D"))
            && began.elapsed() < LOG_WRITTEN_WITHIN
        {
            std::thread::yield_now();
        }
    }

    /// Log of all starts, with the lines that the process has queued so far.
    pub fn log(&self) -> String {
        self.await_log_writer();
        String::from_utf8_lossy(&std::fs::read(&self.launch.log).unwrap_or_default()).into_owned()
    }

    /// Last message of the program since its start, or else the last line of its log.
    pub fn last_message(&self) -> String {
        let log = std::fs::read(&self.launch.log).unwrap_or_default();
        let since = usize::try_from(self.logged_before)
            .unwrap_or(usize::MAX)
            .min(log.len());
        last_message(&String::from_utf8_lossy(&log[since..])).to_owned()
    }
}

/// Makes children react to SIGHUP although this process ignores it, as under `nohup`. They inherit
/// an ignored signal, but no handler. In a terminal it stays ignored, so that they outlive that.
fn let_children_hear_hangups() {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status
        .lines()
        .find_map(|line| u64::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
    // SIGHUP is the lowest bit. The handler does nothing, and stays for the life of the process.
    if ignored.is_some_and(|mask| mask & 1 == 1) && File::open("/dev/tty").is_err() {
        drop(signal(SignalKind::hangup()).expect("a process may handle SIGHUP"));
    }
}

/// Whether the system reports a child as stopped. The report stays available.
fn has_stopped(id: u32) -> bool {
    let options = WaitIdOptions::STOPPED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    pid_of(id).is_some_and(|pid| matches!(waitid(WaitId::Pid(pid), options), Ok(Some(_))))
}

/// Last line that starts with the program's name, or else the last line. Other threads may log
/// after the program's final message.
fn last_message(log: &str) -> &str {
    let own = log.lines().rfind(|line| line.starts_with("switchboard: "));
    own.or(log.lines().last()).unwrap_or("nothing")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::poll;

    const SOON: Duration = Duration::from_secs(30);

    /// Shell script in the place of the program.
    fn script(text: &str) -> Process {
        Process::new(Launch {
            prefix: Vec::new(),
            program: "/bin/sh".into(),
            arguments: vec!["-c".to_owned(), text.to_owned()],
            environment: vec![("API".to_owned(), "a:1".to_owned())],
            log: "/dev/null".into(),
        })
    }

    #[test]
    fn the_last_message_is_from_the_program_even_if_threads_log_after_it() {
        let ended = "switchboard: storage failed: x";
        assert_eq!(
            last_message(&format!(
                "a\n{ended}\n2026-11-24T03:03:16Z ERROR openraft: b\n"
            )),
            ended
        );
        assert_eq!((last_message("a\nb\n"), last_message("")), ("b", "nothing"));
    }

    #[tokio::test]
    async fn a_process_is_started_frozen_thawed_and_killed() {
        let mut process = script("echo hello; echo \"{\\\"api\\\":\\\"$API\\\"}\"; exec sleep 600");
        assert_eq!(process.start(SOON).await.expect("it starts")["api"], "a:1");
        assert!(process.runs() && !process.is_frozen());
        let pid = process.pid().expect("it runs");
        assert!(!has_stopped(pid));
        process.freeze(SOON).await.expect("it stands still");
        assert!(process.is_frozen() && has_stopped(pid));
        process
            .kill_blocking()
            .expect("a frozen process can be killed");
        assert!(
            !process.runs() && process.pid().is_none() && process.signal(Signal::CONT).is_err()
        );
        process.kill().await.expect("there is nothing to kill");
    }

    #[tokio::test]
    async fn the_end_of_a_process_is_reported_once() {
        let mut process = script("exit 3");
        assert!(matches!(
            process.start(SOON).await,
            Err(StartError::Ended(_))
        ));
        process.spawn().expect("it starts");
        assert_eq!(
            process.ended(SOON).await.and_then(|status| status.code()),
            Some(3)
        );
        assert_eq!(process.exit_status(), None);
        process.spawn().expect("it starts");
        let status = poll(SOON, async || process.exit_status()).await;
        assert_eq!(status.and_then(|status| status.code()), Some(3));
    }
}
