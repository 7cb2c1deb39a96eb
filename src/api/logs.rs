//! Log of the process: its filter, its format, and its way to stderr.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::borrow::Cow;
use std::io::{self, IsTerminal};
use std::panic::PanicHookInfo;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use switchboard_runtime::log_queue::{self, Priority};
use tracing::{Level, Metadata};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::fmt::writer::MakeWriterExt;

/// Target of the lines of the audit log, which are never dropped.
pub(crate) const AUDIT: &str = "switchboard::audit";

/// Longest wait of a thread that panics for a reader of the log that takes no line.
const PANIC_PATIENCE: Duration = Duration::from_secs(1);

/// Default log filter. Warnings of openraft are off, because they repeat while a node is away and
/// `raft/` reports the same problems in its own messages. `stream_append` calls a planned stop an
/// error.
const DEFAULT_FILTER: &str = "info,openraft=error,openraft::raft::stream_append=off,raft_log=warn,chunked_wal=error,sled=warn";

/// Whether the log has only warnings and errors at present.
static IS_QUIET: AtomicBool = AtomicBool::new(false);

/// Format of log lines.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum LogFormat {
    /// Text for people.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

/// Packages of the modules that a log filter can name, such as `switchboard::api`.
const PACKAGES: [(&str, &str); 17] = [
    ("api", "api"),
    ("bridge", "bridge"),
    ("cli", "program::cli"),
    ("client", "client"),
    ("command_line", "program::command_line"),
    ("config", "program::config"),
    ("directory", "directory"),
    ("gateway", "gateway"),
    ("net", "runtime::net"),
    ("node", "node"),
    ("peer", "peer::links"),
    ("push", "push"),
    ("roles", "program::roles"),
    ("shutdown", "program::shutdown"),
    ("signature", "runtime::signature"),
    ("tokens", "gateway::tokens"),
    ("view", "push::view"),
];

/// Replaces the names of modules in a log filter by those in their packages.
fn by_package(filter: &str) -> String {
    let mut parts = filter.split("switchboard::");
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let end = part
            .find(|c: char| !c.is_ascii_alphanumeric() && c != '_')
            .unwrap_or(part.len());
        match PACKAGES.iter().find(|(module, _)| *module == &part[..end]) {
            Some((_, package)) => text.extend(["switchboard_", package, &part[end..]]),
            None => text.extend(["switchboard::", part]),
        }
    }
    text
}

/// Sends logs to stderr, filtered by `SWITCHBOARD_LOG` (`info`, `switchboard::api=debug,warn`, …).
/// By default, Switchboard logs from `info`, and the log engine only problems. Later calls change
/// nothing.
pub fn init_logs(format: LogFormat) {
    let filter = std::env::var("SWITCHBOARD_LOG")
        .ok()
        .filter(|text| !text.trim().is_empty())
        .and_then(|text| EnvFilter::try_new(by_package(&text)).ok());
    let logs = tracing_subscriber::fmt()
        .with_env_filter(filter.unwrap_or_else(|| EnvFilter::new(DEFAULT_FILTER)))
        .with_ansi(io::stderr().is_terminal())
        .with_writer(Stderr.with_filter(is_written))
        // Reporting a failed write would panic after the terminal was closed.
        .log_internal_errors(false);

    // Fails only if logging is set up already, which is no error.
    let _ = match format {
        LogFormat::Text => logs.try_init(),
        LogFormat::Json => logs.json().flatten_event(true).try_init(),
    };
}

/// Limits the log to warnings and errors, or ends that limit.
pub fn set_quiet(is_quiet: bool) {
    IS_QUIET.store(is_quiet, Ordering::Relaxed);
}

fn is_written(line: &Metadata<'_>) -> bool {
    *line.level() <= Level::WARN || !IS_QUIET.load(Ordering::Relaxed)
}

/// Lets a thread of its own write the log from now on, with the messages of panics. The process
/// has to [flush](log_queue::flush) the queue before it ends.
pub fn queue_logs() {
    log_queue::start();
    std::panic::set_hook(Box::new(report_panic));
}

fn report_panic(panic: &PanicHookInfo<'_>) {
    let thread = std::thread::current();
    let mut text = format!(
        "thread '{}' {panic}\n",
        thread.name().unwrap_or("<unnamed>")
    );
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        text.push_str(&backtrace.to_string());
    }

    // The process may abort next.
    log_queue::write(text.as_bytes(), Priority::Essential);
    log_queue::flush(PANIC_PATIENCE);
}

/// Source of a writer for each line.
struct Stderr;

/// Writer of one line, which the formatter hands over in one piece.
struct Line(Priority);

impl MakeWriter<'_> for Stderr {
    type Writer = Line;

    fn make_writer(&self) -> Line {
        Line(Priority::Ordinary)
    }

    fn make_writer_for(&self, line: &Metadata<'_>) -> Line {
        if line.target() == AUDIT {
            Line(Priority::Essential)
        } else {
            Line(Priority::Ordinary)
        }
    }
}

impl io::Write for Line {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        log_queue::write(&unbroken(line), self.0);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Line whose inner line breaks are escaped, so that no text from outside can forge another one.
fn unbroken(line: &[u8]) -> Cow<'_, [u8]> {
    let is_break = |byte: &u8| matches!(byte, b'\n' | b'\r');
    let text = line.strip_suffix(b"\n").unwrap_or(line);
    if !text.iter().any(is_break) {
        return Cow::Borrowed(line);
    }

    let mut escaped = Vec::with_capacity(line.len());
    for byte in text {
        if is_break(byte) {
            escaped.extend(byte.escape_ascii());
        } else {
            escaped.push(*byte);
        }
    }
    escaped.push(b'\n');
    Cow::Owned(escaped)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// The test runs again in a process of its own, which panics and ends without a further flush.
    #[test]
    fn queued_lines_arrive_before_the_message_of_a_panic() {
        const CHILD: &str = "SWITCHBOARD_TEST_PANIC";
        const LINES: usize = 5000;
        if std::env::var_os(CHILD).is_some() {
            queue_logs();
            for _ in 0..LINES {
                log_queue::write(b"queued\n", Priority::Ordinary);
            }
            panic!("the last words");
        }

        let name = std::thread::current().name().unwrap().to_owned();
        let mut child = Command::new(std::env::current_exe().unwrap());
        let output = child.arg(name).env(CHILD, "1").output().unwrap();
        let log = String::from_utf8(output.stderr).unwrap();
        let (before, _) = log.split_once("the last words").unwrap();
        assert_eq!(before.matches("queued\n").count(), LINES);
    }

    #[test]
    fn log_filters_name_modules_whatever_package_they_are_in() {
        let filter = "switchboard::api=debug,switchboard::net::http=trace,switchboard::roles=info,switchboard::trace=debug,switchboard=warn,info";
        let meant = "switchboard_api=debug,switchboard_runtime::net::http=trace,switchboard_program::roles=info,switchboard::trace=debug,switchboard=warn,info";
        assert_eq!(by_package(filter), meant);
        assert_eq!(by_package("switchboard::peer"), "switchboard_peer::links");
    }

    #[test]
    fn a_line_stays_one_line() {
        assert_eq!(&*unbroken(b"a\r\nERROR b\n"), b"a\\r\\nERROR b\n");
        assert_eq!(&*unbroken(b"a\n"), b"a\n");
    }
}
