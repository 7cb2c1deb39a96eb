//! Time since which a process waits in vain for a majority of the directory.

use std::time::Duration;

use switchboard_deadline::Deadline;
use switchboard_runtime::lock::Lock;
use tokio::time::Instant;

/// Time without a sign of a majority that counts as a long outage. Views get four signs a second,
/// and a registry serves an unconfirmed join after 3 s.
const LONG: Duration = Duration::from_secs(2);

/// Current outage, and the end of the latest long one. All waits count from the start of the
/// outage, so the process waits once for each outage, not once for each message.
#[derive(Debug, Default)]
pub struct Outage(Lock<Times>);

#[derive(Debug, Default)]
struct Times {
    /// Start of the earliest wait that no sign of a majority has followed.
    waiting: Option<Instant>,
    latest_sign: Option<Instant>,
    end_of_long: Option<Instant>,
}

impl Outage {
    /// End of a wait that begins now.
    pub(super) fn deadline(&self, wait_max: Duration) -> Deadline {
        let start = *self.0.lock().waiting.get_or_insert_with(Instant::now);
        Deadline::since(start, wait_max)
    }

    /// Records that a majority has answered.
    pub fn end(&self) {
        let now = Instant::now();
        let times = &mut *self.0.lock();
        times.waiting = None;

        let earlier = times.latest_sign.replace(now);
        if earlier.is_some_and(|earlier| now - earlier > LONG) {
            times.end_of_long = Some(now);
        }
    }

    /// Whether a long outage has ended within this time.
    pub(crate) fn has_ended_within(&self, time: Duration) -> bool {
        self.0
            .lock()
            .end_of_long
            .is_some_and(|end| end.elapsed() < time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_long_silence_is_remembered_and_only_for_a_while() {
        let (outage, second) = (Outage::default(), Duration::from_secs(1));
        for (silence, is_remembered) in [(9, false), (1, false), (3, true), (1, true), (1, false)] {
            tokio::time::advance(silence * second).await;
            outage.end();
            assert_eq!(outage.has_ended_within(2 * second), is_remembered);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn patience_is_spent_once_for_each_outage() {
        let (outage, second) = (Outage::default(), Duration::from_secs(1));
        for _ in 0..300 {
            outage.deadline(second).passed().await;
            assert!(outage.deadline(second).has_passed());
            assert_eq!(outage.deadline(3 * second).left(), 2 * second);
            outage.end();
            assert_eq!(outage.deadline(second).left(), second);
        }
    }
}
