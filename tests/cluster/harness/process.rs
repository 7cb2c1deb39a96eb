//! One Switchboard process.

use std::path::{Path, PathBuf};
use std::time::Instant;

use serde_json::Value;
use switchboard_test_kit::{
    CommandOutput, Launch, Process as Program, Signal, cpu_seconds, resident_bytes, run_command,
};

use super::patience;

/// Path of the program under test.
pub const PROGRAM: &str = env!("CARGO_BIN_EXE_switchboard");

/// Warning of a process that has misunderstood another.
const UNDECODABLE: &str = "a frame can't be decoded";

/// Switchboard process. Dropping it kills the process, and fails the test if the process could not
/// decode a frame.
pub struct Process {
    program: Program,
    ready: Value,
    has_certificate: bool,
    allows_undecodable_frames: bool,
}

impl Process {
    /// Starts the program and waits for the JSON line that shows its addresses.
    pub async fn start(arguments: &[String], log: &Path) -> Self {
        Self::start_in(arguments, log, &[]).await
    }

    /// Starts the program like [`Self::start`], with additional environment variables.
    pub async fn start_in(
        arguments: &[String],
        log: &Path,
        environment: &[(String, String)],
    ) -> Self {
        Self::start_program(PROGRAM.into(), arguments, log, environment).await
    }

    /// Starts another build of the program, like [`Self::start_in`].
    pub async fn start_program(
        program: PathBuf,
        arguments: &[String],
        log: &Path,
        environment: &[(String, String)],
    ) -> Self {
        let launch = Launch::new(&program, arguments.to_vec(), log);
        Self::launched(launch.with_environment(environment)).await
    }

    pub async fn launched(launch: Launch) -> Self {
        let mut process = Self {
            program: Program::new(launch),
            ready: Value::Null,
            has_certificate: false,
            allows_undecodable_frames: false,
        };
        process.restart().await;
        process
    }

    /// Starts an ended process again with the same arguments, waits for its end, and returns its
    /// exit code.
    pub async fn run_again(&mut self) -> i32 {
        self.spawn_again();
        self.ended().await
    }

    /// Starts an ended process again with the same arguments, without a wait for its JSON line.
    pub fn spawn_again(&mut self) {
        assert!(!self.is_running(), "it is still running");
        self.program.spawn().unwrap();
    }

    /// Restarts an ended process with the same arguments.
    pub async fn restart(&mut self) {
        assert!(!self.is_running(), "it is still running");
        let environment = &self.program.launch().environment;
        self.has_certificate = environment
            .iter()
            .any(|(name, _)| name == "SWITCHBOARD_TLS_CERT_FILE");
        self.ready = self
            .program
            .start(patience())
            .await
            .unwrap_or_else(|error| panic!("{error}"));
    }

    /// Announces that the test sends invalid frames to this process.
    pub fn allow_undecodable_frames(&mut self) {
        self.allows_undecodable_frames = true;
    }

    /// Settings of the next start.
    pub fn launch(&mut self) -> &mut Launch {
        self.program.launch()
    }

    pub fn is_running(&self) -> bool {
        self.program.pid().is_some()
    }

    /// Whether the process has not ended by itself.
    pub fn still_runs(&mut self) -> bool {
        self.program.runs()
    }

    /// JSON line that the process printed at its start.
    pub fn ready(&self) -> &Value {
        &self.ready
    }

    /// Base URL of the API: `http://host:port`, or `https://host:port` if the process has a
    /// certificate.
    pub fn api(&self) -> String {
        let scheme = if self.has_certificate {
            "https"
        } else {
            "http"
        };
        format!("{scheme}://{}", self.address("api"))
    }

    /// One of the addresses that the process printed.
    pub fn address(&self, which: &str) -> &str {
        self.ready[which].as_str().unwrap()
    }

    /// Sends SIGKILL and waits for the end.
    pub fn kill(&mut self) {
        self.program.kill_blocking().unwrap();
    }

    /// Sends SIGSTOP and waits until every thread has stopped.
    pub fn freeze(&self) {
        self.program.signal(Signal::STOP).unwrap();
        let began = Instant::now();
        while !self.program.is_frozen() {
            assert!(began.elapsed() < patience(), "it does not stand still");
            std::thread::yield_now();
        }
    }

    /// Sends SIGCONT.
    pub fn thaw(&self) {
        self.program.signal(Signal::CONT).unwrap();
    }

    /// Whether the process has installed its handler of SIGTERM.
    pub fn catches_sigterm(&self) -> bool {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid())).unwrap();
        let mask = status.lines().find_map(|line| line.strip_prefix("SigCgt:"));
        let mask = u64::from_str_radix(mask.unwrap().trim(), 16).unwrap();
        mask & (1 << (Signal::TERM.as_raw() - 1)) != 0
    }

    /// Sends SIGTERM.
    pub fn terminate(&self) {
        self.program.signal(Signal::TERM).unwrap();
    }

    /// Makes the process read its secrets again, as [`Program::reload`] does.
    pub fn reload(&self) -> bool {
        self.program.reload().unwrap()
    }

    /// Resident memory in bytes.
    pub fn resident_bytes(&self) -> u64 {
        resident_bytes(self.pid())
    }

    /// Number of open files, including sockets.
    pub fn open_files(&self) -> u64 {
        std::fs::read_dir(format!("/proc/{}/fd", self.pid()))
            .unwrap()
            .count() as u64
    }

    /// Limits the number of open files, and returns the previous limit.
    #[cfg(target_os = "linux")]
    pub fn limit_open_files(&self, most: u64) -> u64 {
        use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit};

        // The process inherited its hard limit from this one.
        let maximum = getrlimit(Resource::Nofile).maximum;
        let pid = Pid::from_raw(i32::try_from(self.pid()).unwrap());
        let before = prlimit(
            pid,
            Resource::Nofile,
            Rlimit {
                current: Some(most),
                maximum,
            },
        );
        before.unwrap().current.unwrap()
    }

    /// CPU time of the process in seconds.
    pub fn cpu_seconds(&self) -> f64 {
        cpu_seconds(self.pid())
    }

    /// Waits until the process ends by itself, and returns its exit code.
    pub async fn ended(&mut self) -> i32 {
        let status = self.program.ended(patience()).await;
        status
            .expect("the process ends in time")
            .code()
            .unwrap_or(-1)
    }

    /// Content of the log.
    pub fn log(&self) -> String {
        self.program.log()
    }

    /// Waits until the log has this text.
    pub async fn await_log(&self, text: &str) {
        let has_text = async || self.log().contains(text).then_some(());
        super::eventually(&format!("the log has {text:?}"), has_text).await;
    }

    pub fn pid(&self) -> u32 {
        self.program.pid().unwrap()
    }
}

/// Runs a verb of the command line to its end, with additional environment variables.
pub async fn verb(words: &[&str], environment: &[(&str, &str)]) -> CommandOutput {
    run_command(PROGRAM.as_ref(), words, environment)
        .await
        .unwrap()
}

impl Drop for Process {
    fn drop(&mut self) {
        // The data directory is removed next, so the process must have ended.
        let _ = self.program.kill_blocking();
        if std::thread::panicking() {
            let (log, name) = (self.log(), self.program.launch().log.display().to_string());
            let lines: Vec<&str> = log.lines().collect();
            eprintln!(
                "--- {name} ---\n{}",
                lines[lines.len().saturating_sub(40)..].join("\n")
            );
        } else if !self.allows_undecodable_frames
            && let Some(line) = self.log().lines().find(|line| line.contains(UNDECODABLE))
        {
            panic!("{}: {line}", self.program.launch().log.display());
        }
    }
}
