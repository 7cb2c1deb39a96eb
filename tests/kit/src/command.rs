//! Commands of the program that end by themselves.

use std::io;
use std::path::Path;
use std::process::Stdio;

use serde_json::Value;
use tokio::process::Command;

/// Result of a command.
#[derive(Debug)]
pub struct CommandOutput {
    /// Exit code; -1 after a signal.
    pub code: i32,
    /// Standard output.
    pub out: String,
    /// Standard error.
    pub err: String,
}

impl CommandOutput {
    /// Parsed standard output.
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.out).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }
}

/// Runs a command to its end, with additional environment variables. Cancelling the call kills it.
///
/// # Errors
/// When the program can't be started, or prints invalid UTF-8.
pub async fn run_command(
    program: &Path,
    words: &[&str],
    environment: &[(&str, &str)],
) -> io::Result<CommandOutput> {
    let output = Command::new(program)
        .args(words)
        .env_remove("SWITCHBOARD_CONFIG")
        .env_remove("SWITCHBOARD_API")
        .envs(environment.iter().copied())
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output()
        .await?;

    let text = |bytes| String::from_utf8(bytes).map_err(io::Error::other);
    Ok(CommandOutput {
        code: output.status.code().unwrap_or(-1),
        out: text(output.stdout)?,
        err: text(output.stderr)?,
    })
}
