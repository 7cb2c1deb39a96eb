//! Pauses of a bridge between its attempts.

use std::time::Duration;

use switchboard_deadline::Backoff;
use switchboard_runtime::random;

/// First pause. An election of the directory takes several of them.
const FIRST: Duration = Duration::from_millis(100);

/// Longest pause, so that work goes on soon after a long outage.
const LONGEST: Duration = Duration::from_secs(5);

/// Random share of each pause.
const JITTER: f64 = 0.3;

/// Pauses before the first attempt.
pub(crate) const BACKOFF: Backoff = Backoff::new(FIRST, LONGEST);

/// Waits before the next attempt.
pub(crate) async fn pause(backoff: &mut Backoff) {
    tokio::time::sleep(random::jittered(backoff.next_pause(), JITTER)).await;
}
