//! Delivery to one webhook receiver: reads the changes that it lacks, posts them, and reports the
//! progress to the log.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use switchboard_api::webhook_is_over;
use switchboard_directory::{Command, Failing, Registered, Revision, WebhookReport};
use switchboard_runtime::clock;
use switchboard_runtime::net::LogThrottle;
use switchboard_runtime::net::attempts::AttemptPace;
use switchboard_runtime::net::http::Client;
use tokio::time::{Instant, MissedTickBehavior};

use super::metrics::WebhookMetrics;
use super::post::{Post, PostError};
use super::retry_queues::{EventBatch, RetryPolicy, RetryQueues};
use super::source::{Source, SourceItem};
use crate::feed::Feeds;
use crate::webhook_secrets::WebhookSecrets;

/// Interval of progress reports. A new leader repeats what was sent since the last one.
pub(super) const REPORT_EVERY: Duration = Duration::from_secs(1);

/// Revisions without a wanted change after which progress is reported. That is often enough to stay
/// within the retained changes, and rarely enough that reports, which are revisions themselves,
/// cause no further reports.
const PASSED_OVER_MAX: Revision = 1000;

/// Number of due reports after which a new error text is recorded. A receiver may return a
/// different text each time.
const ERROR_AFTER_REPORTS: u32 = 10;

/// Function that proposes a command and returns whether it took effect.
pub(super) type ProposeFn = Arc<dyn Fn(Command) -> BoxFuture<'static, bool> + Send + Sync>;

/// Settings and services that all couriers share.
#[derive(Clone)]
pub(super) struct CourierContext {
    pub(super) feeds: Arc<Feeds>,
    pub(super) http: Client,
    pub(super) secrets: WebhookSecrets,
    pub(super) record: ProposeFn,
    pub(super) retry_policy: RetryPolicy,
    pub(super) report_every: Duration,
    pub(super) process: Arc<str>,
}

/// Completed request or report.
enum CourierEvent {
    Sent(EventBatch, Result<(), PostError>),
    Recorded(Box<WebhookReport>, bool),
}

/// Courier that delivers changes to one receiver until it is dropped.
pub(super) struct Courier {
    id: Revision,
    shared: CourierContext,
    post: Arc<Post>,
    source: Source,
    queues: RetryQueues,
    /// Limit for all users together, whose pauses alone would not spare a receiver that is down.
    pace: AttemptPace,
    /// Whether the last request was a retry.
    was_retry: bool,
    /// Progress that the directory has recorded.
    recorded: WebhookReport,
    /// Set once the receiver has answered that it wants no more changes.
    over: Option<Failing>,
    /// Reports that were due since the last recorded one.
    reports_due: u32,
    /// Number of completed changes at the last call of [`Self::stands_still`].
    waited: u64,
    meters: WebhookMetrics,
    /// Limits the log lines about lost changes. Dead letters and notices report all of them.
    losses: LogThrottle,
}

impl Courier {
    /// Continues where the last report ended. The receiver is told of an offline user only after
    /// `grace`.
    pub(super) fn new(shared: CourierContext, id: Revision, registered: &Registered, grace: Duration) -> Self {
        let recorded = registered.report.clone();
        let queues = RetryQueues::new(shared.retry_policy, recorded.clone());
        let feeds = Arc::clone(&shared.feeds);
        Self {
            id,
            post: Arc::new(Post::new(shared.http.clone(), shared.secrets.clone(), id, &registered.webhook)),
            source: Source::new(feeds, &registered.webhook, grace, queues.start_place()),
            queues,
            pace: AttemptPace::default(),
            was_retry: false,
            recorded,
            over: None,
            reports_due: 0,
            waited: 0,
            meters: WebhookMetrics::new(&shared.process),
            losses: LogThrottle::default(),
            shared,
        }
    }

    pub(super) async fn run(self) {
        self.deliver().await;
        // The queues are freed, but the task goes on until the webhook is removed: a finished one
        // would be started again.
        std::future::pending::<()>().await;
    }

    /// Posts changes until the log has recorded that the receiver wants no more.
    async fn deliver(mut self) {
        let mut under_way = FuturesUnordered::<BoxFuture<'static, CourierEvent>>::new();
        let mut is_reporting = false;
        let mut report = tokio::time::interval(self.shared.report_every);
        report.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while !webhook_is_over(&self.recorded) {
            let (goes_on, now) = (self.over.is_none(), Instant::now());
            if goes_on {
                self.read_on();
                while let Some(batch) = self.next_request(now) {
                    let post = Arc::clone(&self.post);
                    under_way.push(async move { sent(&post, batch).await }.boxed());
                }
                self.meters.wait(self.queues.waiting());
            }
            let due = self.pace.held_until(now).or(self.queues.due()).filter(|_| goes_on);
            tokio::select! {
                Some(done) = under_way.next() => match done {
                    CourierEvent::Sent(batch, result) => self.settle(batch, result),
                    CourierEvent::Recorded(report, recorded) => {
                        is_reporting = false;
                        self.recorded(*report, recorded);
                    }
                },
                read = self.source.next(), if goes_on && self.queues.has_room() => self.take(read),
                () = tokio::time::sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {}
                _ = report.tick(), if !is_reporting => {
                    self.queues.make_room(Instant::now(), clock::wall_ms());
                    if self.stands_still() {
                        self.source.rest();
                    }
                    if let Some(recording) = self.report() {
                        is_reporting = true;
                        under_way.push(recording);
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
        let new_first = self.was_retry && self.pace.is_limited(now);
        let batch = new_first.then(|| self.queues.next_new(now)).flatten().or_else(|| self.queues.next(now))?;
        self.pace.begin(now);
        self.was_retry = batch.is_retry;
        Some(batch)
    }

    /// Reads everything that is ready, so that changes that come together leave together.
    fn read_on(&mut self) {
        while self.queues.has_room()
            && let Some(read) = self.source.next().now_or_never()
        {
            self.take(read);
        }
    }

    fn take(&mut self, read: SourceItem) {
        match read {
            SourceItem::Line(place, shown) => self.queues.push(shown.user, place, shown.item.json),
            SourceItem::Nothing => {}
            SourceItem::Compacted(oldest) => {
                if self.losses.is_due() {
                    tracing::warn!(
                        webhook = self.post.id(),
                        oldest,
                        "a webhook fell behind the retained changes; its receiver gets a notice"
                    );
                }
                self.queues.push_compacted(oldest);
            }
        }
    }

    fn settle(&mut self, batch: EventBatch, result: Result<(), PostError>) {
        let now = Instant::now();
        match result {
            Ok(()) => {
                self.meters.taken(batch.events.len());
                self.pace.succeed();
                self.queues.complete(batch, now);
            }
            Err(PostError::Gone(error)) => {
                self.meters.refused();
                self.over.get_or_insert(Failing { since_ms: clock::wall_ms(), error });
            }
            Err(PostError::Refused(refused)) => {
                tracing::debug!(webhook = self.post.id(), error = %refused.error, "a webhook did not take a request");
                self.meters.refused();
                self.pace.fail(now);
                self.queues.refuse(batch, &refused, now, clock::wall_ms());
            }
        }
    }

    /// Whether the queues are full and no change was completed since the last call.
    fn stands_still(&mut self) -> bool {
        let waits = std::mem::replace(&mut self.waited, self.queues.completed());
        !self.queues.has_room() && waits == self.waited
    }

    /// Reports the progress of the receiver, if there is news.
    fn report(&mut self) -> Option<BoxFuture<'static, CourierEvent>> {
        let (mut report, letters) = self.queues.report(self.source.settled());
        if let Some(over) = &self.over {
            report.failing = Some(over.clone());
        }
        self.reports_due += 1;
        let WebhookReport { next, delivered, dead, failing, .. } = &self.recorded;
        let is_news = (report.delivered, report.dead) != (*delivered, *dead)
            || report.failing.is_some() != failing.is_some()
            || report.next.revision >= next.revision + PASSED_OVER_MAX
            || self.over.is_some()
            || (report.failing != *failing && self.reports_due >= ERROR_AFTER_REPORTS);
        if !is_news {
            return None;
        }
        let command = Command::ReportWebhook { id: self.id, report: report.clone(), letters };
        let recording = (self.shared.record)(command);
        Some(async move { CourierEvent::Recorded(Box::new(report), recording.await) }.boxed())
    }

    fn recorded(&mut self, report: WebhookReport, was: bool) {
        if !was {
            return;
        }
        let given_up = report.dead - self.recorded.dead;
        if given_up > 0 {
            self.meters.dead(given_up);
        }
        if given_up > 0 && self.losses.is_due() {
            let webhook = self.post.id();
            tracing::warn!(
                webhook,
                given_up,
                total = report.dead,
                "a webhook refused changes for too long; GET /v1/webhooks/{webhook}/dead shows them"
            );
        }
        if webhook_is_over(&report) {
            let webhook = self.post.id();
            tracing::warn!(
                webhook,
                "the receiver of a webhook answered 410 Gone: nothing more is sent; remove the webhook, or register it anew"
            );
        }
        self.queues.confirm(&report);
        self.recorded = report;
        self.reports_due = 0;
    }
}

async fn sent(post: &Post, batch: EventBatch) -> CourierEvent {
    let result = post.send(&batch).await;
    CourierEvent::Sent(batch, result)
}
