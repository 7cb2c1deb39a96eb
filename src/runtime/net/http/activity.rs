//! Timeouts of an HTTP connection between requests: one for a request head that has begun to
//! arrive, one for idle connections.
//!
//! The timer of hyper does not distinguish the two. It starts when an answer is complete, so it
//! would close a pooled connection after the time for a head.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody};
use hyper::body::{Frame, SizeHint};
use tokio::time::{Instant, sleep_until};

/// State of one connection, updated by its socket, its requests and its answers.
#[derive(Debug)]
pub(super) struct ActivityTracker(Mutex<Phase>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// No request since this time, nor any part of one.
    Idle(Instant),
    /// A head began to arrive at this time.
    Head(Instant),
    /// A request is in progress.
    Busy,
}

/// Timeout that a connection exceeded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ExceededTimeout {
    Head,
    Idle,
}

impl ActivityTracker {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self(Mutex::new(Phase::Idle(Instant::now()))))
    }

    /// Records that bytes arrived.
    pub(super) fn received(&self) {
        let mut phase = self.phase();
        if matches!(*phase, Phase::Idle(_)) {
            *phase = Phase::Head(Instant::now());
        }
    }

    /// Records that bytes were sent. The end of a long answer may still be in transit when its body
    /// is complete.
    pub(super) fn sent(&self) {
        let mut phase = self.phase();
        if matches!(*phase, Phase::Idle(_)) {
            *phase = Phase::Idle(Instant::now());
        }
    }

    /// Whether a head has begun to arrive, and no handler has got it.
    pub(super) fn is_in_head(&self) -> bool {
        matches!(*self.phase(), Phase::Head(_))
    }

    /// Records that a head is complete.
    pub(super) fn begin_request(&self) {
        *self.phase() = Phase::Busy;
    }

    /// Records that the next bytes belong to another request.
    pub(super) fn set_idle(&self) {
        *self.phase() = Phase::Idle(Instant::now());
    }

    /// Waits until a timeout is exceeded. Poll this after all futures that change the phase.
    pub(super) async fn exceeded(&self, head: Duration, idle: Duration) -> ExceededTimeout {
        let mut timer = pin!(sleep_until(Instant::now() + head.min(idle)));
        poll_fn(|cx| {
            loop {
                let (due, late) = match *self.phase() {
                    Phase::Idle(since) => (since + idle, Some(ExceededTimeout::Idle)),
                    Phase::Head(since) => (since + head, Some(ExceededTimeout::Head)),
                    Phase::Busy => (Instant::now() + idle, None),
                };

                // An early timer costs less than resetting the timer for every request.
                if due < timer.deadline() {
                    timer.as_mut().reset(due);
                }
                ready!(timer.as_mut().poll(cx));

                match late {
                    Some(late) if due <= Instant::now() => return Poll::Ready(late),
                    _ => timer.as_mut().reset(due),
                }
            }
        })
        .await
    }

    fn phase(&self) -> MutexGuard<'_, Phase> {
        self.0
            .lock()
            .expect("no code panics while holding this lock")
    }
}

/// Body of an answer. Dropping it makes the connection idle.
pub(super) struct TrackedBody {
    pub(super) body: Body,
    pub(super) activity: Arc<ActivityTracker>,
}

impl HttpBody for TrackedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for TrackedBody {
    fn drop(&mut self) {
        self.activity.set_idle();
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{advance, timeout};

    use super::*;

    const HEAD: Duration = Duration::from_secs(10);
    const IDLE: Duration = Duration::from_secs(120);

    #[tokio::test(start_paused = true)]
    async fn silence_and_a_slow_head_have_limits_of_their_own() {
        let activity = ActivityTracker::new();
        let exceeds = async |within| timeout(within, activity.exceeded(HEAD, IDLE)).await.ok();
        assert_eq!(exceeds(IDLE - HEAD).await, None);
        activity.received();
        assert_eq!(exceeds(HEAD / 2).await, None);
        activity.received();
        assert_eq!(
            exceeds(HEAD / 2).await,
            Some(ExceededTimeout::Head),
            "more bytes buy no time"
        );
        activity.begin_request();
        assert_eq!(exceeds(10 * IDLE).await, None);
        activity.set_idle();
        advance(IDLE / 2).await;
        activity.sent();
        assert_eq!(exceeds(IDLE - HEAD).await, None);
        assert_eq!(exceeds(HEAD).await, Some(ExceededTimeout::Idle));
    }

    #[tokio::test(start_paused = true)]
    async fn a_head_that_ends_a_long_silence_has_its_own_time() {
        let activity = ActivityTracker::new();
        let began = Instant::now();
        let ((), late) = tokio::join!(
            biased;
            async {
                tokio::time::sleep(IDLE / 2).await;
                activity.received();
            },
            activity.exceeded(HEAD, IDLE),
        );
        assert_eq!(
            (late, began.elapsed()),
            (ExceededTimeout::Head, IDLE / 2 + HEAD)
        );
    }
}
