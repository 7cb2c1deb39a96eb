//! Processes of the roles: check the settings, start, report readiness, wait, stop.

mod credentials;
mod dev;
mod dev_credentials;
mod directory;
mod gateway;
mod open_files;
mod serve;
mod waiting;

pub use dev::{is_child as is_dev_child, run as dev};
pub use directory::run as directory;
pub use gateway::run as gateway;
pub use open_files::{fit_gateway, fit_node, fit_serve, shortages_of_dev};
pub use serve::run as serve;

use std::io::{self, Write};

use serde::Serialize;

pub use crate::cli::CommandError;
use crate::cli::Exit;
use crate::config::ConfigError;
use crate::housekeeping::housekeeping;

impl From<ConfigError> for CommandError {
    fn from(error: ConfigError) -> Self {
        Self {
            exit: Exit::Usage,
            message: error.0,
        }
    }
}

#[expect(
    clippy::needless_pass_by_value,
    reason = "map_err hands the error over"
)]
fn failed(message: impl ToString) -> CommandError {
    CommandError {
        exit: Exit::Failed,
        message: message.to_string(),
    }
}

/// Line on stdout with the addresses of a process and its readiness.
#[derive(Debug, Serialize)]
struct ReadyLine {
    ready: bool,
    role: &'static str,
    id: String,
    api: String,
    peer: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    clients: Option<String>,
    /// TCP listener for clients of goim.
    #[serde(skip_serializing_if = "Option::is_none")]
    goim: Option<String>,
}

impl ReadyLine {
    fn print(&mut self, ready: bool) {
        self.ready = ready;
        print_line(&serde_json::to_string(self).expect("the line has a JSON form"));
    }
}

/// Prints a line. Errors are ignored, because a reader may close the pipe after the first line.
fn print_line(line: &str) {
    let mut stdout = io::stdout().lock();
    let _ = writeln!(stdout, "{line}").and_then(|()| stdout.flush());
}
