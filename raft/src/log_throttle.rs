//! Limit for log lines that a lasting fault would repeat.

use std::sync::Mutex;
use std::time::Duration;

use tokio::time::Instant;

/// Shortest time between two lines: enough to explain a problem, and too little to fill a disk.
const PERIOD: Duration = Duration::from_secs(60);

/// Allows a log line once a minute.
#[derive(Debug, Default)]
pub(crate) struct LogThrottle(Mutex<Option<Instant>>);

impl LogThrottle {
    /// Whether to write the line now. `true` starts the next period.
    pub(crate) fn is_due(&self) -> bool {
        let mut last = self
            .0
            .lock()
            .expect("nothing panics while it holds the time");
        let is_due = last.is_none_or(|last| last.elapsed() >= PERIOD);
        if is_due {
            *last = Some(Instant::now());
        }
        is_due
    }
}
