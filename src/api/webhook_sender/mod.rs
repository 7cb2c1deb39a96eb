//! Delivery to one webhook receiver: reads the events that it lacks, posts them, and reports the
//! progress. Webhooks of both kinds use it, each with a [`Route`] of its own.

mod answer;
mod retry_queues;
#[cfg(test)]
mod tests;

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use switchboard_directory::{DeadLetter, Failing, FeedPlace, Revision, WebhookReport};
use switchboard_runtime::clock;
use switchboard_runtime::net::attempts::AttemptPace;
use tokio::time::{Instant, MissedTickBehavior, sleep_until};

pub use answer::{ANSWER_BYTES_MAX, PostError, is_over};
pub use retry_queues::{BatchLimit, QueueKey, Refusal, RetryPolicy};
use retry_queues::{EventBatch, RetryQueues};

/// Interval of progress reports. A new leader repeats what was sent since the last one.
pub const REPORT_EVERY: Duration = Duration::from_secs(1);

/// Number of due reports after which a new error text is recorded. A receiver may return a
/// different text each time.
const ERROR_AFTER_REPORTS: u32 = 10;

/// Source of a receiver's events, its requests, and the record of its progress.
pub trait Route: Send + 'static {
    /// Revisions without a wanted event after which progress is reported.
    const PASSED_OVER_MAX: Revision;

    /// Waits for the next item. Cancel-safe.
    fn next(&mut self) -> impl Future<Output = SourceItem> + Send;

    /// Place before which every event was returned or is not wanted.
    fn settled(&self) -> FeedPlace;

    /// Whether the source will soon lose the events from this place on. A sender that began there
    /// would then report a loss, although none of them was wanted.
    fn is_expiring(&self, _place: FeedPlace) -> bool {
        false
    }

    /// Frees what the source holds while nothing is read.
    fn rest(&mut self) {}

    /// Posts events. Succeeds if the receiver took them.
    fn send(&self, events: Vec<Bytes>) -> BoxFuture<'static, Result<(), PostError>>;

    /// Records progress and dead letters, and returns whether that took effect.
    fn record(&self, report: WebhookReport, letters: Vec<DeadLetter>) -> BoxFuture<'static, bool>;

    /// Counts and logs what has happened.
    fn note(&mut self, event: SenderEvent<'_>);
}

/// Next item of a source.
#[derive(Debug)]
pub enum SourceItem {
    /// Event as a JSON object. Events with equal keys keep their order.
    Event(QueueKey, FeedPlace, Bytes),
    /// No wanted event. [`Route::settled`] may have moved on.
    Nothing,
    /// Events up to this revision are no longer retained.
    Compacted(Revision),
}

/// Fact for metrics and logs.
#[derive(Debug, Clone, Copy)]
pub enum SenderEvent<'a> {
    /// Number of events in the queues.
    Waiting(usize),
    /// The receiver took a request with this number of events.
    Taken(usize),
    /// A request with this number of events failed for this reason.
    Refused(usize, &'a str),
    /// This number of events became dead letters, as the report says.
    Dead(u64, &'a WebhookReport),
    /// The receiver wants no more events.
    Gone,
}

/// Completed request or report.
enum Completion {
    Sent(EventBatch, Result<(), PostError>),
    Recorded(Box<WebhookReport>, bool),
}

/// Sender that delivers changes to one receiver until it is dropped.
pub struct WebhookSender<R> {
    route: R,
    report_every: Duration,
    queues: RetryQueues,
    /// Limit for all users together, whose pauses alone would not spare a receiver that is down.
    pace: AttemptPace,
    /// Whether the last request was a retry.
    was_retry: bool,
    /// Progress that the directory has recorded.
    recorded: WebhookReport,
    /// Set once the receiver has answered that it wants no more changes.
    gone: Option<Failing>,
    /// Reports that were due since the last recorded one.
    reports_due: u32,
    /// Number of completed changes at the last call of [`Self::is_stalled`].
    completed_before: u64,
}

impl<R: Route> WebhookSender<R> {
    /// Continues where a report ended. `route` gets the place of the first event that is missing.
    pub fn new(
        policy: RetryPolicy,
        report_every: Duration,
        recorded: WebhookReport,
        route: impl FnOnce(FeedPlace) -> R,
    ) -> Self {
        let queues = RetryQueues::new(policy, recorded.clone());
        Self {
            route: route(queues.start_place()),
            report_every,
            queues,
            pace: AttemptPace::default(),
            was_retry: false,
            recorded,
            gone: None,
            reports_due: 0,
            completed_before: 0,
        }
    }

    /// Delivers until it is dropped.
    pub async fn run(self) {
        self.deliver().await;
        // The queues are freed, but the task goes on until the webhook is removed: a finished one
        // would be started again.
        std::future::pending::<()>().await;
    }

    /// Posts changes until the log has recorded that the receiver wants no more.
    async fn deliver(mut self) {
        let mut in_flight = FuturesUnordered::<BoxFuture<'static, Completion>>::new();
        let mut is_reporting = false;
        let mut report = tokio::time::interval(self.report_every);
        report.set_missed_tick_behavior(MissedTickBehavior::Delay);

        while !is_over(&self.recorded) {
            let is_active = self.gone.is_none();
            let now = Instant::now();
            if is_active {
                self.read_ready();
                while let Some(batch) = self.next_request(now) {
                    let sent = self.route.send(batch.events.clone());
                    in_flight.push(async move { Completion::Sent(batch, sent.await) }.boxed());
                }
                self.route.note(SenderEvent::Waiting(self.queues.waiting()));
            }

            let due = if is_active {
                self.pace.held_until(now).or(self.queues.due())
            } else {
                None
            };
            tokio::select! {
                Some(done) = in_flight.next() => match done {
                    Completion::Sent(batch, result) => self.settle(batch, result),
                    Completion::Recorded(report, is_recorded) => {
                        is_reporting = false;
                        if is_recorded {
                            self.confirm(*report);
                        }
                    }
                },
                read = self.route.next(), if is_active && self.queues.has_room() => self.take(read),
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {}
                _ = report.tick(), if !is_reporting => {
                    self.queues.make_room(Instant::now(), clock::wall_ms());
                    if self.is_stalled() {
                        self.route.rest();
                    }
                    if let Some(recording) = self.report() {
                        is_reporting = true;
                        in_flight.push(recording);
                    }
                }
            }
        }
    }

    /// Next request to send now, if any. While requests are limited, new changes and retries take
    /// turns, so that many refused users do not keep the others waiting.
    fn next_request(&mut self, now: Instant) -> Option<EventBatch> {
        if self.pace.held_until(now).is_some() {
            return None;
        }

        let mut batch = None;
        if self.was_retry && self.pace.is_limited(now) {
            batch = self.queues.next_new(now);
        }
        let batch = batch.or_else(|| self.queues.next(now))?;

        self.pace.begin(now);
        self.was_retry = batch.is_retry;
        Some(batch)
    }

    /// Reads everything that is ready, so that changes that come together leave together.
    fn read_ready(&mut self) {
        while self.queues.has_room()
            && let Some(read) = self.route.next().now_or_never()
        {
            self.take(read);
        }
    }

    fn take(&mut self, read: SourceItem) {
        match read {
            SourceItem::Event(key, place, json) => self.queues.push(key, place, json),
            SourceItem::Nothing => {}
            SourceItem::Compacted(oldest) => self.queues.push_compacted(oldest),
        }
    }

    fn settle(&mut self, batch: EventBatch, result: Result<(), PostError>) {
        let now = Instant::now();
        match result {
            Ok(()) => {
                self.route.note(SenderEvent::Taken(batch.events.len()));
                self.pace.succeed();
                self.queues.complete(batch, now);
            }
            Err(PostError::Gone(error)) => {
                self.route
                    .note(SenderEvent::Refused(batch.events.len(), &error));
                self.gone.get_or_insert(Failing {
                    since_ms: clock::wall_ms(),
                    error,
                });
            }
            Err(PostError::Refused(refused)) => {
                self.route
                    .note(SenderEvent::Refused(batch.events.len(), &refused.error));
                self.pace.fail(now);
                self.queues.refuse(batch, &refused, now, clock::wall_ms());
            }
        }
    }

    /// Whether the queues are full and no change was completed since the last call.
    fn is_stalled(&mut self) -> bool {
        let completed = self.queues.completed();
        let before = std::mem::replace(&mut self.completed_before, completed);
        !self.queues.has_room() && completed == before
    }

    /// Reports the progress of the receiver, if there is news.
    fn report(&mut self) -> Option<BoxFuture<'static, Completion>> {
        let (mut report, letters) = self.queues.report(self.route.settled());
        if let Some(gone) = &self.gone {
            report.failing = Some(gone.clone());
        }
        self.reports_due += 1;

        let recorded = &self.recorded;
        let is_news = report.delivered != recorded.delivered
            || report.dead != recorded.dead
            || report.failing.is_some() != recorded.failing.is_some()
            || report.next.revision >= recorded.next.revision + R::PASSED_OVER_MAX
            || (report.next > recorded.next && self.route.is_expiring(recorded.next))
            || self.gone.is_some()
            || (report.failing != recorded.failing && self.reports_due >= ERROR_AFTER_REPORTS);
        if !is_news {
            return None;
        }

        let recording = self.route.record(report.clone(), letters);
        Some(async move { Completion::Recorded(Box::new(report), recording.await) }.boxed())
    }

    /// Continues from a report that the directory has recorded.
    fn confirm(&mut self, report: WebhookReport) {
        let given_up = report.dead - self.recorded.dead;
        if given_up > 0 {
            self.route.note(SenderEvent::Dead(given_up, &report));
        }
        if is_over(&report) {
            self.route.note(SenderEvent::Gone);
        }

        self.queues.confirm(&report);
        self.recorded = report;
        self.reports_due = 0;
    }
}
