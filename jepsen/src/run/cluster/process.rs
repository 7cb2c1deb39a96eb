//! One process under faults.

use std::process::ExitStatus;
use std::time::Duration;

use switchboard_test_kit::{Launch, Process as Program, Signal, StartError};
use tokio::time::Instant;

use super::{HarnessError, READY_WITHIN};

impl From<StartError> for HarnessError {
    fn from(error: StartError) -> Self {
        Self(error.to_string())
    }
}

/// Process of Switchboard or Redis. Dropping it kills the process.
#[derive(Debug)]
pub struct Process {
    program: Program,
    frozen: bool,
    /// Word in the last message of an expected exit.
    excuse: Option<&'static str>,
}

impl Process {
    /// Describes a process without starting it.
    pub fn new(launch: Launch) -> Self {
        Self {
            program: Program::new(launch),
            frozen: false,
            excuse: None,
        }
    }

    /// Settings of the next start.
    pub fn launch(&mut self) -> &mut Launch {
        self.program.launch()
    }

    /// Starts the process with its current settings, and waits until it prints that it listens.
    ///
    /// # Errors
    /// When the process can't be started or ends before it listens.
    pub async fn restart(&mut self) -> Result<(), StartError> {
        self.program.start(READY_WITHIN).await?;
        self.excuse = None;
        Ok(())
    }

    /// Starts a program that prints nothing when it listens.
    pub(super) fn spawn(&mut self) -> Result<(), StartError> {
        self.program.spawn()
    }

    /// Whether the process runs.
    pub fn runs(&mut self) -> bool {
        self.program.runs()
    }

    /// Allows the process to end by itself if its last message contains this word.
    pub fn excuse(&mut self, word: &'static str) {
        self.excuse = Some(word);
    }

    /// Description of an unexpected exit since the last call.
    pub fn ended_by_itself(&mut self) -> Option<String> {
        let status = self.program.exit_status()?;
        let said = self.last_message();
        let excused = self.excuse.take().is_some_and(|word| said.contains(word));
        (!excused)
            .then(|| format!("it ended by itself ({status}); the last thing that it said: {said}"))
    }

    /// Waits until the process ends by itself, and returns its exit status; `None` if it still
    /// runs.
    pub async fn ended(&mut self, within: Duration) -> Option<ExitStatus> {
        self.program.ended(within).await
    }

    /// Last message of the program since its start, or else the last line of its log.
    pub fn last_message(&self) -> String {
        self.program.last_message()
    }

    /// Sends SIGKILL and waits for the end of the process.
    ///
    /// # Errors
    /// When the system refuses.
    pub async fn kill(&mut self) -> Result<(), HarnessError> {
        self.frozen = false;
        self.program
            .kill()
            .await
            .map_err(|error| HarnessError(format!("can't kill a process: {error}")))
    }

    /// Sends SIGSTOP and waits until every thread has stopped.
    ///
    /// # Errors
    /// When the process does not run, or does not stop in time.
    pub async fn freeze(&mut self) -> Result<(), HarnessError> {
        self.signal(Signal::STOP)?;
        self.frozen = true;
        let give_up = Instant::now() + READY_WITHIN;
        while !self.program.is_frozen() {
            if Instant::now() > give_up {
                return Err(HarnessError(
                    "a frozen process does not stand still".to_owned(),
                ));
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        Ok(())
    }

    /// Sends SIGCONT if the process is frozen.
    ///
    /// # Errors
    /// When the system refuses.
    pub fn thaw(&mut self) -> Result<(), HarnessError> {
        if std::mem::take(&mut self.frozen) {
            self.signal(Signal::CONT)
        } else {
            Ok(())
        }
    }

    /// Sends SIGTERM.
    ///
    /// # Errors
    /// When the process does not run.
    pub fn terminate(&mut self) -> Result<(), HarnessError> {
        self.signal(Signal::TERM)
    }

    /// Makes the process read its credentials again. In a terminal SIGHUP would end the process, so
    /// there the process finds changed files by itself, within 10 s.
    ///
    /// # Errors
    /// When the process does not run.
    pub fn ask_to_reload(&self) -> Result<(), HarnessError> {
        if self.program.has_terminal() {
            Ok(())
        } else {
            self.signal(Signal::HUP)
        }
    }

    /// Log of all starts.
    pub fn log(&self) -> String {
        self.program.log()
    }

    /// Process id; `None` if the process does not run.
    pub(super) fn pid(&self) -> Option<u32> {
        self.program.pid()
    }

    fn signal(&self, signal: Signal) -> Result<(), HarnessError> {
        self.program
            .signal(signal)
            .map_err(|error| HarnessError(format!("can't send a signal: {error}")))
    }
}
