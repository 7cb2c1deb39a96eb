//! Webhooks of apps: the leader posts the changes of channels, and records its progress in the log.
//!
//! The changes wait in the outboxes of the state. Until all nodes can read format 8, each node
//! keeps them in its memory instead, and the log records only the progress of the slowest receiver.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use serde_json::json;
use switchboard_api::courier::{Courier, CourierNews, PostError, REPORT_EVERY, Route, SourceItem};
use switchboard_api::pusher::webhooks::{AppReceiver, WebhookPoster, event_json, receiver_key};
use switchboard_deadline::Deadline;
use switchboard_directory::{
    App, AppCommand, AppOutboxes, AppWebhook, Command, DeadLetter, FORM_8, FeedPlace, Outcome,
    ReceiverProgress, ReceiverReport, Revision, WebhookReport,
};
use switchboard_runtime::clock;
use tokio::task::JoinSet;

use super::TICK;
use super::channel_source::ChannelSource;
use crate::leases::Leases;
use crate::log::adoption::Adoption;

/// Time that an arrival may take from its proposal to this node, in ms.
const COMMIT_MS: u64 = 100;

/// Changes that are read at once.
const READ_MAX: usize = 256;

/// Task that posts the outboxes of all apps while this node leads.
pub(crate) struct AppWebhooks {
    pub(crate) adoption: Adoption,
    pub(crate) leases: Leases,
    pub(crate) poster: Arc<WebhookPoster>,
    pub(crate) dead_after: Duration,
}

/// Courier of a receiver. Dropping it ends its task.
struct RunningCourier {
    task: JoinSet<()>,
    /// App at the start of the courier.
    app: Arc<App>,
    /// Revision up to which the receiver needs no change.
    posted: Arc<AtomicU64>,
}

/// Couriers of the apps that have waiting changes, by the key of their receiver.
type Couriers = BTreeMap<Arc<str>, BTreeMap<u64, RunningCourier>>;

impl AppWebhooks {
    pub(crate) async fn run(self) {
        let (mut leadership, mut couriers, mut report) =
            (None, Couriers::new(), Deadline::after(Duration::ZERO));
        let mut dropped = BTreeMap::new();
        let mut ticks = self.leases.ticks(TICK);
        loop {
            ticks.next().await;
            let now = self.leases.table().leadership.clone();
            if leadership != now {
                couriers.clear();
                leadership = now;
            }
            let waiting = self.waiting(&mut dropped, leadership.is_some());
            couriers.retain(|app, _| waiting.contains_key(app));
            if leadership.is_none() {
                continue;
            }
            let apps = self.poster.backend.apps();
            for app in waiting.keys().filter_map(|id| apps.get(id)) {
                self.keep_couriers(app, couriers.entry(Arc::clone(&app.id)).or_default());
            }
            if report.has_passed() {
                report = Deadline::after(REPORT_EVERY);
                let has_webhooks = || apps.iter().any(|app| !app.webhooks.is_empty());
                let is_needed = self.adoption.state.read().form() < FORM_8 && has_webhooks();
                // The next round makes up for what fails.
                let _ = report
                    .limit(async { is_needed && self.adoption.form_8().await })
                    .await;
                let _ = report.limit(self.forget_posted(&couriers, &waiting)).await;
            }
        }
    }

    /// Apps with waiting changes, each with the revision of the last one. The leader counts the
    /// changes that were dropped since the last call.
    fn waiting(
        &self,
        dropped: &mut BTreeMap<Arc<str>, u64>,
        leads: bool,
    ) -> BTreeMap<Arc<str>, Revision> {
        let (mut waiting, mut totals) = (BTreeMap::new(), BTreeMap::<Arc<str>, u64>::new());
        self.adoption.state.forget_unstored();
        for (app, outbox) in self.adoption.state.outboxes().iter().flatten() {
            waiting.extend(
                outbox
                    .changes
                    .get_max()
                    .map(|(last, _)| (Arc::clone(app), last.revision)),
            );
            if outbox.dropped > 0 {
                *totals.entry(Arc::clone(app)).or_default() += outbox.dropped;
            }
        }
        for (app, total) in totals.iter().filter(|_| leads) {
            let new = total.saturating_sub(dropped.get(app).copied().unwrap_or(0));
            self.poster
                .lose(app, new, "too many events wait for the receivers");
        }
        *dropped = totals;
        waiting
    }

    fn keep_couriers(&self, app: &App, running: &mut BTreeMap<u64, RunningCourier>) {
        let wanted: BTreeMap<u64, &AppWebhook> = app
            .webhooks
            .iter()
            .map(|webhook| (receiver_key(webhook), webhook))
            .collect();
        // A task ends only by a panic, and then begins again.
        running.retain(|key, courier| {
            wanted.contains_key(key)
                && app.continues(&courier.app)
                && courier.task.try_join_next().is_none()
        });
        for (key, webhook) in wanted {
            running
                .entry(key)
                .or_insert_with(|| self.start(app, key, webhook));
        }
    }

    fn start(&self, app: &App, key: u64, webhook: &AppWebhook) -> RunningCourier {
        let (posted, mut recorded) = {
            let directory = self.adoption.state.read();
            let known = directory
                .outboxes()
                .get(&app.id)
                .and_then(|outbox| outbox.receivers.get(&key));
            (
                directory.posted(&app.id),
                known.map(|known| known.report.clone()).unwrap_or_default(),
            )
        };
        recorded.next = recorded.next.max(FeedPlace::after((posted, None)));
        let posted = Arc::new(AtomicU64::new(posted_of(&recorded)));
        let receiver = AppReceiver::new(&self.poster, app, webhook);
        let app = Arc::clone(&receiver.app);
        let courier = Courier::new(
            receiver.policy(self.dead_after),
            REPORT_EVERY,
            recorded,
            |read| OutboxRoute {
                receiver,
                adoption: self.adoption.clone(),
                source: ChannelSource::default(),
                read,
                posted: Arc::clone(&posted),
            },
        );
        let mut task = JoinSet::new();
        task.spawn(courier.run());
        RunningCourier { task, app, posted }
    }

    /// Removes the changes that no receiver needs.
    async fn forget_posted(&self, couriers: &Couriers, waiting: &BTreeMap<Arc<str>, Revision>) {
        let report = |(app, running): (&Arc<str>, &BTreeMap<u64, RunningCourier>)| {
            let posted = running
                .values()
                .map(|courier| courier.posted.load(Ordering::Relaxed))
                .min()
                .unwrap_or(waiting[app]);
            let command = Command::App(AppCommand::ReportWebhooks {
                app: Arc::clone(app),
                posted,
            });
            (posted > self.adoption.state.read().posted(app))
                .then(|| self.adoption.proposals.propose(command))
        };
        join_all(couriers.iter().filter_map(report).collect::<Vec<_>>()).await;
    }
}

/// Revision up to which a receiver needs no change.
fn posted_of(report: &WebhookReport) -> Revision {
    report
        .behind
        .iter()
        .map(|(_, place)| *place)
        .fold(report.next, FeedPlace::min)
        .revision
        .saturating_sub(1)
}

/// Route from the outbox of an app to one of its receivers.
struct OutboxRoute {
    receiver: AppReceiver,
    adoption: Adoption,
    source: ChannelSource,
    /// Place before which everything was read.
    read: FeedPlace,
    posted: Arc<AtomicU64>,
}

impl OutboxRoute {
    /// Reads the next changes. Returns whether more are there.
    fn read_on(&mut self) -> bool {
        let (now_ms, outboxes) = (clock::wall_ms(), self.adoption.state.outboxes());
        let of_app = outboxes
            .iter()
            .filter_map(|outboxes: &AppOutboxes| outboxes.get(&self.receiver.app.id));
        let from = self.read;
        let mut changes = of_app
            .flat_map(|outbox| outbox.changes.range(from..))
            .peekable();
        for _ in 0..READ_MAX {
            let Some((place, (at_ms, change))) = changes.next() else {
                self.source.release(now_ms.saturating_sub(COMMIT_MS));
                return false;
            };
            self.source.add(*place, *at_ms, change.clone());
            let is_last = changes
                .peek()
                .is_none_or(|(next, _)| next.revision > place.revision);
            self.read = FeedPlace::after((place.revision, (!is_last).then_some(place.n)));
        }
        true
    }
}

impl Route for OutboxRoute {
    const PASSED_OVER_MAX: Revision = 1;

    async fn next(&mut self) -> SourceItem {
        let mut has_more = true;
        loop {
            while let Some((place, change)) = self.source.take() {
                if self.receiver.webhook.wants(change.event(), &change.channel) {
                    let fields = change
                        .user
                        .as_ref()
                        .map_or_else(|| json!({}), |user| json!({ "user_id": user }));
                    let json = event_json(change.event(), &change.channel, fields);
                    return SourceItem::Event(Some(change.channel), place, json);
                }
            }
            if !has_more {
                tokio::time::sleep(TICK).await;
            }
            has_more = self.read_on();
        }
    }

    fn settled(&self) -> FeedPlace {
        self.source.first().unwrap_or(self.read)
    }

    fn send(&self, events: Vec<Bytes>) -> BoxFuture<'static, Result<(), PostError>> {
        self.receiver.send(events)
    }

    fn record(&self, report: WebhookReport, letters: Vec<DeadLetter>) -> BoxFuture<'static, bool> {
        let (adoption, posted, up_to) = (
            self.adoption.clone(),
            Arc::clone(&self.posted),
            posted_of(&report),
        );
        let command = Command::App(AppCommand::ReportReceiver(Box::new(ReceiverReport {
            app: Arc::clone(&self.receiver.app.id),
            receiver: receiver_key(&self.receiver.webhook),
            current: self.receiver.keys_of_app(),
            progress: ReceiverProgress { report, letters },
        })));
        let recorded = async move {
            let is_stored = adoption.state.read().form() >= FORM_8;
            let is_done = !is_stored
                || matches!(
                    adoption.proposals.propose(command).await,
                    Ok((_, Outcome::App(Ok(true))))
                );
            posted.fetch_max(if is_done { up_to } else { 0 }, Ordering::Relaxed);
            is_done
        };
        recorded.boxed()
    }

    fn note(&mut self, news: CourierNews<'_>) {
        self.receiver.note(
            news,
            "GET /v1/apps/{id}/webhooks shows the events that the receiver refused for too long",
        );
    }
}
