//! Errors of verbs, with a message for people and an exit code for scripts.

use std::process::ExitCode;

use switchboard_wire::http::{ErrorBody, ErrorCode};

use super::http::Answer;
use super::print;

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

    /// Creates the error for a refusal by the API. `what` names the attempted action.
    pub(super) fn of_answer(what: &str, answer: &Answer) -> Self {
        let Ok(ErrorBody { error, more }) = serde_json::from_slice(&answer.body) else {
            return Self::of_foreign_answer(what, answer, &format!("answered {}", answer.status));
        };

        let exit = match error.code {
            ErrorCode::BadRequest => Exit::Usage,
            ErrorCode::NotFound | ErrorCode::Offline => Exit::NotFound,
            ErrorCode::Unavailable => Exit::NoQuorum,
            _ => Exit::Failed,
        };

        let advice = match error.code {
            ErrorCode::Unavailable
                if more
                    .get("cause")
                    .is_some_and(|cause| cause == "message_store") =>
            {
                "; try again when the message store runs and has room"
            }
            ErrorCode::Unavailable => {
                "; see `switchboard status`, or try again when a majority of the nodes runs"
            }
            ErrorCode::Unauthorized => {
                "; give a key with --key-file FILE, SWITCHBOARD_KEY or --profile NAME"
            }
            ErrorCode::Forbidden => {
                "; give another key with --key-file FILE, SWITCHBOARD_KEY or --profile NAME"
            }
            ErrorCode::Compacted => "; omit --from to start at the current revision",
            _ if error.temporary => "; try again",
            _ => "",
        };

        // A temporary problem concerns one process, so the message names its address.
        let at = if error.temporary {
            format!("{} says: ", answer.api())
        } else {
            String::new()
        };
        Self::new(exit, format!("{what}: {at}{}{advice}", error.message))
    }

    /// Creates the error for an answer that is not from Switchboard.
    pub(super) fn of_foreign_answer(what: &str, answer: &Answer, why: &str) -> Self {
        let api = answer.api();
        let message = format!(
            "{what}: {api} {why}: this is no API of Switchboard; give the address of --listen-api with --api"
        );
        Self::new(Exit::Failed, message)
    }

    /// Writes the message to stderr.
    pub fn report(&self) {
        if !self.message.is_empty() {
            print::note(&format!("switchboard: {}", self.message));
        }
    }
}
