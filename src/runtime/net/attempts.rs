//! Limit for the attempts to reach a peer that keeps failing.
//!
//! A pause in each caller is not enough, because the number of callers has no limit. So all callers
//! of a peer share one [`AttemptPace`]. A peer that works is never limited, and its first success
//! ends the limit at once.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use crate::lock::Lock;

/// Interval between two attempts at a failing peer: 8 a second. Two limits at one peer stay below
/// 20 a second together.
pub const ATTEMPT_INTERVAL: Duration = Duration::from_millis(125);

/// Failures in a row after which attempts are limited.
const FREE_FAILURES: u32 = 10;

/// Time without a failure after which earlier failures no longer count.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(30);

/// Maximum failing peers of one limit. Attempts at further ones are not limited.
const PEERS_MAX: usize = 4096;

/// Schedule of the attempts at one peer, for a caller with a queue of its own. It has no clock.
#[derive(Debug, Default)]
pub struct AttemptPace {
    /// Time from the first failure in which attempts are not limited.
    grace: Duration,
    streak: Option<FailureStreak>,
}

/// Failures without a success between them.
#[derive(Debug)]
struct FailureStreak {
    count: u32,
    first: Instant,
    last: Instant,
    next_attempt: Instant,
}

impl AttemptPace {
    /// Whether the peer has failed for so long that its attempts are limited.
    pub fn is_limited(&self, now: Instant) -> bool {
        self.current(now)
            .is_some_and(|streak| streak.count >= FREE_FAILURES && now >= streak.first + self.grace)
    }

    /// Time of the next attempt; `None` if it may begin now.
    pub fn held_until(&self, now: Instant) -> Option<Instant> {
        let next = self.streak.as_ref()?.next_attempt;
        (self.is_limited(now) && now < next).then_some(next)
    }

    /// Records the beginning of an attempt.
    pub fn begin(&mut self, now: Instant) {
        if let Some(streak) = &mut self.streak {
            streak.next_attempt = now + ATTEMPT_INTERVAL;
        }
    }

    /// Begins an attempt if one may begin now.
    pub fn try_begin(&mut self, now: Instant) -> bool {
        let may_begin = self.held_until(now).is_none();
        if may_begin {
            self.begin(now);
        }
        may_begin
    }

    /// Records a failure.
    pub fn fail(&mut self, now: Instant) {
        self.streak = Some(match self.current(now) {
            Some(streak) => FailureStreak {
                count: streak.count.saturating_add(1),
                last: now,
                ..*streak
            },
            None => FailureStreak {
                count: 1,
                first: now,
                last: now,
                next_attempt: now,
            },
        });
    }

    /// Records a success, which ends the limit.
    pub fn succeed(&mut self) {
        self.streak = None;
    }

    fn current(&self, now: Instant) -> Option<&FailureStreak> {
        self.streak
            .as_ref()
            .filter(|streak| now < streak.last + FORGOTTEN_AFTER)
    }
}

/// Limit for the attempts of concurrent callers, by the name of the peer. `E` is the reason for a
/// failure.
///
/// Callers that arrive between two attempts at a failing peer wait for the next one, which one of
/// them makes. If it succeeds, all go on. Otherwise all get its failure, and have sent nothing. So
/// no caller fails because of an attempt that began before it arrived.
pub struct AttemptLimit<E> {
    grace: Duration,
    failing: Lock<BTreeMap<Box<str>, FailingPeer<E>>>,
}

struct FailingPeer<E> {
    pace: AttemptPace,
    /// Failure of the attempt that began last. Dropping the sender lets all waiting callers go on.
    latest: watch::Sender<Option<FailedAttempt<E>>>,
}

struct FailedAttempt<E> {
    began: Instant,
    failure: HeldBack<E>,
}

/// Failure of another caller's attempt, with its reason. An attempt that was given up has none.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeldBack<E>(pub Option<E>);

/// Permission for one attempt. Dropping it counts as a failure, because callers give up on a frozen
/// peer.
#[must_use]
pub struct Attempt<'a, E> {
    limit: &'a AttemptLimit<E>,
    peer: &'a str,
    began: Instant,
    outcome: Result<(), HeldBack<E>>,
}

impl<E> Default for AttemptLimit<E> {
    fn default() -> Self {
        Self::after(Duration::ZERO)
    }
}

impl<E> fmt::Debug for AttemptLimit<E> {
    /// Names of peers may be URLs with secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AttemptLimit")
            .field("failing", &self.failing.lock().len())
            .finish_non_exhaustive()
    }
}

impl<E> AttemptLimit<E> {
    /// Creates a limit that leaves a peer alone until it has failed for `grace`.
    pub fn after(grace: Duration) -> Self {
        Self {
            grace,
            failing: Lock::default(),
        }
    }

    /// Ends the limits of all peers, after news that they may work again.
    pub fn reset(&self) {
        self.failing.lock().clear();
    }

    fn fail(&self, peer: &str, began: Instant, failure: HeldBack<E>) {
        let mut failing = self.failing.lock();
        let now = Instant::now();
        if !failing.contains_key(peer) {
            failing.retain(|_, peer| peer.pace.current(now).is_some());
            if failing.len() < PEERS_MAX {
                let pace = AttemptPace {
                    grace: self.grace,
                    streak: None,
                };
                let latest = watch::Sender::new(None);
                failing.insert(peer.into(), FailingPeer { pace, latest });
            }
        }

        let Some(FailingPeer { pace, latest }) = failing.get_mut(peer) else {
            return;
        };
        pace.fail(now);

        let began_last = latest
            .borrow()
            .as_ref()
            .is_none_or(|other| other.began <= began);
        if began_last {
            latest.send_replace(Some(FailedAttempt { began, failure }));
        }
    }

    /// Begins an attempt now, or returns the peer's next turn and a receiver of its failures.
    fn try_begin(&self, peer: &str) -> Option<(Instant, FailureReceiver<E>)> {
        let mut failing = self.failing.lock();
        let FailingPeer { pace, latest } = failing.get_mut(peer)?;
        let now = Instant::now();

        let Some(turn) = pace.held_until(now) else {
            pace.begin(now);
            return None;
        };
        Some((turn, latest.subscribe()))
    }
}

type FailureReceiver<E> = watch::Receiver<Option<FailedAttempt<E>>>;

impl<E: Clone> AttemptLimit<E> {
    /// Waits for the permission to make an attempt. Returns at once unless the peer keeps failing;
    /// then the wait lasts up to [`ATTEMPT_INTERVAL`] and the time of another caller's attempt.
    ///
    /// # Errors
    /// If the attempt of another caller has failed in the meantime.
    pub async fn begin<'a>(&'a self, peer: &'a str) -> Result<Attempt<'a, E>, HeldBack<E>> {
        if let Some((turn, failures)) = self.try_begin(peer) {
            // Boxed, so that the callers of working peers have small futures.
            Box::pin(self.wait(peer, turn, failures)).await?;
        }

        Ok(Attempt {
            limit: self,
            peer,
            began: Instant::now(),
            outcome: Err(HeldBack(None)),
        })
    }

    /// Competes for one turn only. The attempt of a caller that had waited for many turns would
    /// have no time left to succeed.
    async fn wait(
        &self,
        peer: &str,
        turn: Instant,
        mut failures: FailureReceiver<E>,
    ) -> Result<(), HeldBack<E>> {
        let own_turn = async {
            sleep_until(turn).await;
            if self.try_begin(peer).is_some() {
                std::future::pending::<()>().await;
            }
        };

        let is_of_this_turn = |latest: &Option<FailedAttempt<E>>| {
            latest.as_ref().is_some_and(|attempt| attempt.began >= turn)
        };
        tokio::select! {
            biased;
            latest = failures.wait_for(is_of_this_turn) => match latest.as_deref() {
                Ok(Some(attempt)) => Err(attempt.failure.clone()),
                // The limit has ended.
                _ => Ok(()),
            },
            () = own_turn => Ok(()),
        }
    }
}

impl<E> Attempt<'_, E> {
    /// Ends the attempt with the reason for its failure, or with `None` if the peer works.
    pub fn end(mut self, failure: Option<E>) {
        self.outcome = match failure {
            Some(reason) => Err(HeldBack(Some(reason))),
            None => Ok(()),
        };
    }
}

impl<E> Drop for Attempt<'_, E> {
    fn drop(&mut self) {
        match std::mem::replace(&mut self.outcome, Ok(())) {
            Ok(()) => {
                self.limit.failing.lock().remove(self.peer);
            }
            Err(failure) => self.limit.fail(self.peer, self.began, failure),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures_util::future::join_all;
    use switchboard_deadline::Deadline;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    async fn fail(limit: &AttemptLimit<&'static str>, peer: &str, times: u32) {
        for _ in 0..times {
            limit.begin(peer).await.unwrap().end(Some("refused"));
        }
    }

    /// Lets a caller arrive every millisecond for 4 s, each with a time limit of 500 ms. `peer`
    /// makes an attempt and returns its failure. Returns the arrival of each caller and whether it
    /// succeeded.
    async fn crowd(peer: impl AsyncFn() -> Option<&'static str>) -> Vec<(Duration, bool)> {
        let limit = AttemptLimit::default();
        let call = async || {
            let attempt = limit.begin("a").await.ok()?;
            let failure = peer().await;
            attempt.end(failure);
            failure.is_none().then_some(())
        };
        let caller = async |arrival| {
            Deadline::after(arrival).passed().await;
            (
                arrival,
                Deadline::after(SECOND / 2).limit(call()).await == Ok(Some(())),
            )
        };
        join_all((0..4000).map(Duration::from_millis).map(caller)).await
    }

    #[tokio::test(start_paused = true)]
    async fn a_dead_peer_gets_eight_attempts_a_second_and_no_caller_fails_after_its_return() {
        let back = Instant::now() + 3 * SECOND;
        let failures = Cell::new(0);
        let callers = crowd(async || {
            let is_dead = Instant::now() < back;
            failures.set(failures.get() + u32::from(is_dead));
            is_dead.then_some("refused")
        });
        assert!(
            callers
                .await
                .iter()
                .all(|(arrival, succeeded)| *succeeded || *arrival < 3 * SECOND)
        );
        assert_eq!(failures.get(), FREE_FAILURES + 3 * 8 - 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_frozen_peer_is_tried_by_callers_that_have_time_left() {
        let began = Instant::now();
        let late_attempts = Cell::new(0);
        let callers = crowd(async || {
            let is_frozen = began.elapsed() < 3 * SECOND;
            late_attempts
                .set(late_attempts.get() + u32::from(is_frozen && began.elapsed() >= SECOND));
            Deadline::after(if is_frozen { 60 * SECOND } else { SECOND / 10 })
                .passed()
                .await;
            None
        });
        assert!(
            callers
                .await
                .iter()
                .all(|(arrival, succeeded)| *succeeded || *arrival < 3 * SECOND)
        );
        assert_eq!(late_attempts.get(), 2 * 8);
    }

    #[tokio::test(start_paused = true)]
    async fn callers_that_wait_get_the_reason_and_other_peers_are_not_limited() {
        let limit = AttemptLimit::default();
        let began = Instant::now();
        fail(&limit, "a", FREE_FAILURES).await;
        fail(&limit, "b", FREE_FAILURES).await;
        assert_eq!(began.elapsed(), Duration::ZERO);
        let call = async || {
            limit
                .begin("a")
                .await
                .map(|attempt| attempt.end(Some("still refused")))
        };
        let mut outcomes = join_all([call(), call()]).await;
        outcomes.sort_by_key(Result::is_err);
        assert_eq!(outcomes, [Ok(()), Err(HeldBack(Some("still refused")))]);
        assert_eq!(began.elapsed(), ATTEMPT_INTERVAL);
    }

    #[tokio::test(start_paused = true)]
    async fn short_and_old_failures_limit_nothing_and_a_reset_ends_every_wait() {
        let limit = AttemptLimit::after(SECOND);
        fail(&limit, "a", 100).await;
        tokio::time::advance(FORGOTTEN_AFTER).await;
        let began = Instant::now();
        fail(&limit, "b", 100).await;
        assert_eq!(
            (began.elapsed(), limit.failing.lock().len()),
            (Duration::ZERO, 1)
        );
        tokio::time::advance(SECOND).await;
        fail(&limit, "b", 1).await;
        let mut waiting = std::pin::pin!(limit.begin("b"));
        assert!(futures_util::poll!(&mut waiting).is_pending());
        limit.reset();
        assert!(futures_util::poll!(&mut waiting).is_ready());
    }
}
