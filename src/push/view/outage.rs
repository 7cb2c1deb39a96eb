//! Time since which a process waits in vain for a majority of the directory.

use std::time::Duration;

use switchboard_deadline::Deadline;
use switchboard_runtime::lock::Lock;
use tokio::time::Instant;

/// Start of the earliest wait that no sign of a majority has followed. Pushes share their patience
/// through it: the process waits once for each outage, not once for each message.
#[derive(Debug, Default)]
pub struct Outage(Lock<Option<Instant>>);

impl Outage {
    /// End of a wait that begins now.
    pub(super) fn deadline(&self, patience: Duration) -> Deadline {
        Deadline::since(*self.0.lock().get_or_insert_with(Instant::now), patience)
    }

    /// Records that a majority has answered.
    pub fn end(&self) {
        *self.0.lock() = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
