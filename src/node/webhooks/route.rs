//! Route of a registered webhook: changes of the directory, signed requests, and reports in the
//! log.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use switchboard_api::webhook_sender::{
    PostError, RetryPolicy, Route, SenderEvent, SourceItem, WebhookSender,
};
use switchboard_directory::{Command, DeadLetter, FeedPlace, Registered, Revision, WebhookReport};
use switchboard_runtime::net::LogThrottle;
use switchboard_runtime::net::http::Client;

use super::ConfirmFn;
use super::metrics::WebhookMetrics;
use super::post::SignedPoster;
use super::source::{self, Source};
use crate::feed::Feeds;
use crate::webhook_secrets::WebhookSecrets;

/// Function that submits a command at once. Its future tells whether the command took effect.
pub(super) type ProposeFn = Arc<dyn Fn(Command) -> BoxFuture<'static, bool> + Send + Sync>;

/// Settings and services that all senders share.
#[derive(Clone)]
pub(super) struct SenderContext {
    pub(super) feeds: Arc<Feeds>,
    pub(super) http: Client,
    /// Client for the webhooks of apps.
    pub(super) http_of_apps: Client,
    pub(super) secrets: WebhookSecrets,
    pub(super) record: ProposeFn,
    pub(super) retry_policy: RetryPolicy,
    pub(super) report_every: Duration,
    pub(super) process: Arc<str>,
}

/// Route of one webhook.
pub(super) struct ChangeRoute {
    id: Revision,
    post: Arc<SignedPoster>,
    source: Source,
    record: ProposeFn,
    confirm: ConfirmFn,
    metrics: WebhookMetrics,
    /// Limits the log lines about lost changes. Dead letters and notices report all of them.
    losses: LogThrottle,
}

impl SenderContext {
    /// Sender that continues where the last report ended. The receiver is told of an offline user
    /// only after `grace`.
    pub(super) fn sender(
        &self,
        id: Revision,
        registered: &Registered,
        grace: Duration,
        confirm: ConfirmFn,
    ) -> WebhookSender<ChangeRoute> {
        let http = match registered.webhook.app() {
            Some(_) => &self.http_of_apps,
            None => &self.http,
        };

        WebhookSender::new(
            self.retry_policy,
            self.report_every,
            registered.report.clone(),
            |from| ChangeRoute {
                id,
                post: Arc::new(SignedPoster::new(
                    http.clone(),
                    self.secrets.clone(),
                    id,
                    &registered.webhook,
                )),
                source: Source::new(
                    Arc::clone(&self.feeds),
                    id,
                    &registered.webhook,
                    grace,
                    from,
                ),
                record: Arc::clone(&self.record),
                confirm,
                metrics: WebhookMetrics::new(&self.process),
                losses: LogThrottle::default(),
            },
        )
    }
}

impl Route for ChangeRoute {
    /// Rarely enough that reports, which are revisions themselves, cause no further reports.
    const PASSED_OVER_MAX: Revision = 1000;

    async fn next(&mut self) -> SourceItem {
        match self.source.next().await {
            source::SourceItem::Line(place, entry) => {
                SourceItem::Event(entry.subject, place, entry.item.json)
            }
            source::SourceItem::Nothing => SourceItem::Nothing,
            source::SourceItem::NeedsTick => {
                // The source asks again if the tick is lost.
                drop((self.record)(Command::tick()));
                SourceItem::Nothing
            }
            source::SourceItem::Compacted(oldest) => {
                if self.losses.is_due() {
                    let webhook = self.post.id();
                    tracing::warn!(
                        webhook,
                        oldest,
                        "a webhook fell behind the retained changes; its receiver gets a notice"
                    );
                }
                SourceItem::Compacted(oldest)
            }
        }
    }

    fn settled(&self) -> FeedPlace {
        self.source.settled()
    }

    fn is_expiring(&self, place: FeedPlace) -> bool {
        self.source.is_expiring(place)
    }

    fn rest(&mut self) {
        self.source.rest();
    }

    fn send(&self, events: Vec<Bytes>) -> BoxFuture<'static, Result<(), PostError>> {
        let post = Arc::clone(&self.post);
        let confirmed = (self.confirm)();
        let sent = async move {
            confirmed.await;
            post.send(&events).await
        };
        sent.boxed()
    }

    fn record(&self, report: WebhookReport, letters: Vec<DeadLetter>) -> BoxFuture<'static, bool> {
        (self.record)(Command::ReportWebhook {
            id: self.id,
            report,
            letters,
        })
    }

    fn note(&mut self, news: SenderEvent<'_>) {
        let webhook = self.post.id();
        match news {
            SenderEvent::Waiting(events) => self.metrics.set_waiting(events),
            SenderEvent::Taken(events) => self.metrics.taken(events),
            SenderEvent::Refused(_, error) => {
                tracing::debug!(webhook, %error, "a webhook did not take a request");
                self.metrics.refused();
            }
            SenderEvent::Dead(given_up, report) => {
                self.metrics.dead(given_up);
                if self.losses.is_due() {
                    tracing::warn!(
                        webhook,
                        given_up,
                        total = report.dead,
                        "a webhook refused changes for too long; GET /v1/webhooks/{webhook}/dead shows them"
                    );
                }
            }
            SenderEvent::Gone => tracing::warn!(
                webhook,
                "the receiver of a webhook answered 410 Gone: nothing more is sent; remove the webhook, or register it again"
            ),
        }
    }
}
