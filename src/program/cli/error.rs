//! Errors of verbs, with a message for people and an exit code for scripts.

use std::process::ExitCode;

/// Exit codes of the program.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Exit {
    /// The verb succeeded.
    Done = 0,
    /// The verb failed.
    Failed = 1,
    /// The arguments or the configuration are invalid.
    Usage = 2,
    /// The object was not found, or the user is offline.
    NotFound = 3,
    /// There is no quorum, so the state is unknown or can't be changed now.
    NoQuorum = 4,
    /// The time that `--timeout` gives is over, or the outcome of a call is unknown.
    Timeout = 5,
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit as u8)
    }
}

/// Error of a verb.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct CommandError {
    /// Exit code.
    pub exit: Exit,
    /// Problem and remedy. Empty if the output explains the error already.
    pub message: String,
}

impl CommandError {
    pub(super) fn new(exit: Exit, message: impl Into<String>) -> Self {
        Self {
            exit,
            message: message.into(),
        }
    }
}
