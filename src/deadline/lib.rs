//! Deadline of a wait, and pauses between attempts.
//!
//! A timeout inside a loop or a branch of a `select!` restarts in each round, so other events
//! prolong the wait. A deadline is fixed when the wait begins.

mod backoff;

use std::future::Future;
use std::io;
use std::time::Duration;

use futures_util::TryFutureExt;
use tokio::time::{Instant, sleep_until, timeout_at};

pub use backoff::Backoff;

/// Substitute for a wait that exceeds the range of the clock.
const FAR_OFF: Duration = Duration::from_secs(30 * 365 * 24 * 3600);

/// Point in time at which a wait ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Deadline(Instant);

/// The deadline passed before the work was done.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("it took too long")]
pub struct DeadlineExceeded;

impl Deadline {
    /// Deadline after `wait`, counted from now.
    pub fn after(wait: Duration) -> Self {
        Self::since(Instant::now(), wait)
    }

    /// Deadline after `wait`, counted from `begin`.
    pub fn since(begin: Instant, wait: Duration) -> Self {
        Self(begin.checked_add(wait).unwrap_or_else(|| begin + FAR_OFF))
    }

    /// Deadline that is later by `more`.
    #[must_use]
    pub fn extended(self, more: Duration) -> Self {
        Self::since(self.0, more)
    }

    /// Time left; zero after the deadline.
    pub fn left(self) -> Duration {
        self.0.saturating_duration_since(Instant::now())
    }

    /// Whether the deadline has passed.
    pub fn has_passed(self) -> bool {
        self.left().is_zero()
    }

    /// Waits until the deadline.
    pub async fn passed(self) {
        sleep_until(self.0).await;
    }

    /// Result of `work`, if it finishes before the deadline. Work that is already done counts as
    /// finished in time, even after the deadline.
    ///
    /// # Errors
    /// When the deadline passes first.
    pub fn limit<F: Future>(
        self,
        work: F,
    ) -> impl Future<Output = Result<F::Output, DeadlineExceeded>> {
        // An `async fn` would hold `work` twice, and nested limits multiply that.
        timeout_at(self.0, work).map_err(|_| DeadlineExceeded)
    }
}

impl From<DeadlineExceeded> for io::Error {
    fn from(late: DeadlineExceeded) -> Self {
        io::Error::new(io::ErrorKind::TimedOut, late)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_deadline_holds_however_often_the_wait_is_taken_up_again() {
        let deadline = Deadline::after(Duration::from_secs(2));
        let mut rounds = 0;
        while deadline
            .limit(tokio::time::sleep(Duration::from_secs(3)))
            .await
            .is_err()
            && !deadline.has_passed()
        {
            rounds += 1;
        }
        assert_eq!((rounds, deadline.left()), (0, Duration::ZERO));
        assert_eq!(
            deadline.limit(std::future::ready(7)).await,
            Ok(7),
            "what is done counts"
        );

        let deadline = Deadline::after(Duration::from_secs(2));
        for _ in 0..4 {
            let other = tokio::time::sleep(Duration::from_millis(400));
            tokio::select! {
                () = deadline.passed() => panic!("it is not over yet"),
                () = other => {}
            }
        }
        assert_eq!(deadline.left(), Duration::from_millis(400));
        assert!(Deadline::after(Duration::MAX).left() > Duration::from_secs(1 << 20));
    }
}
