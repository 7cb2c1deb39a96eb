//! Pauses between attempts, each longer than the one before.

use std::time::Duration;

use switchboard_runtime::random;

/// First pause. An election of the directory takes several of them.
const FIRST: Duration = Duration::from_millis(100);

/// Longest pause, so that work goes on soon after a long outage.
const LONGEST: Duration = Duration::from_secs(5);

/// Random share of each pause.
const JITTER: f64 = 0.3;

/// Pauses between attempts.
#[derive(Debug)]
pub(crate) struct Backoff(Duration);

impl Default for Backoff {
    fn default() -> Self {
        Self(FIRST)
    }
}

impl Backoff {
    /// Waits before the next attempt.
    pub(crate) async fn pause(&mut self) {
        let pause = random::jittered(self.0, JITTER);
        self.0 = (self.0 * 2).min(LONGEST);
        tokio::time::sleep(pause).await;
    }
}
