//! Limit for log lines that others can cause.

use std::sync::Mutex;
use std::time::Duration;

use tokio::time::Instant;

/// Allows a log line once per period.
#[derive(Debug)]
pub struct LogThrottle {
    period: Duration,
    last: Mutex<Option<Instant>>,
}

impl Default for LogThrottle {
    /// Once a minute: enough to explain a problem, and too little to fill a disk.
    fn default() -> Self {
        Self::every(Duration::from_secs(60))
    }
}

impl LogThrottle {
    /// Creates a throttle with this period.
    pub fn every(period: Duration) -> Self {
        Self {
            period,
            last: Mutex::default(),
        }
    }

    /// Whether to write the line now. `true` starts the next period.
    pub fn is_due(&self) -> bool {
        let mut last = self
            .last
            .lock()
            .expect("no code panics while holding this lock");
        let is_due = last.is_none_or(|last| last.elapsed() >= self.period);
        if is_due {
            *last = Some(Instant::now());
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_line_is_due_once_a_period() {
        let throttle = LogThrottle::default();
        let mut written = Vec::new();
        for second in 0..150 {
            if throttle.is_due() {
                written.push(second);
            }
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        assert_eq!(written, [0, 60, 120]);
    }
}
