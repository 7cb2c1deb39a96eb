//! Webhooks of apps: the leader posts the changes of channels, and records its progress in the log.
//!
//! The changes wait in the outboxes of the state.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use serde_json::json;
use switchboard_api::pusher::webhooks::{AppReceiver, WebhookPoster, event_json, receiver_key};
use switchboard_api::webhook_sender::{
    PostError, REPORT_EVERY, Route, SenderEvent, SourceItem, WebhookSender,
};
use switchboard_deadline::Deadline;
use switchboard_directory::{
    App, AppCommand, AppOutboxes, AppWebhook, Command, DeadLetter, FeedPlace, Outcome,
    ReceiverProgress, ReceiverReport, Revision, WebhookReport,
};
use switchboard_raft::Raft;
use switchboard_runtime::clock;
use tokio::task::JoinSet;

use super::channel_source::ChannelSource;
use super::{ConfirmFn, TICK, confirmation};
use crate::leases::Leases;
use crate::log::proposals::Proposals;
use crate::log::replicated::ReplicatedDirectory;

/// Time that an arrival may take from its proposal to this node, in ms.
const COMMIT_MS: u64 = 100;

/// Changes that are read at once.
const READ_MAX: usize = 256;

/// Task that posts the outboxes of all apps while this node leads.
pub(crate) struct AppWebhooks {
    pub(crate) raft: Raft,
    pub(crate) state: Arc<ReplicatedDirectory>,
    pub(crate) proposals: Proposals,
    pub(crate) leases: Leases,
    pub(crate) poster: Arc<WebhookPoster>,
    pub(crate) dead_after: Duration,
}

/// Sender of a receiver. Dropping it ends its task.
struct RunningSender {
    task: JoinSet<()>,
    /// App at the start of the sender.
    app: Arc<App>,
    /// Revision up to which the receiver needs no change.
    posted: Arc<AtomicU64>,
}

/// Leadership in which senders run.
struct Tenure {
    confirm: ConfirmFn,
    /// Revision up to which a former leader may have read the changes.
    inherited: Revision,
}

/// Senders of the apps that have waiting changes, by the key of their receiver.
type Senders = BTreeMap<Arc<str>, BTreeMap<u64, RunningSender>>;

impl AppWebhooks {
    pub(crate) async fn run(self) {
        let mut leadership = None;
        let mut tenure = None;
        let mut senders = Senders::new();
        let mut report = Deadline::after(Duration::ZERO);
        let mut dropped = BTreeMap::new();
        let mut has_waiting = false;
        let mut turns = self.leases.turns(TICK, &self.state);

        loop {
            turns.next(has_waiting).await;
            let now = self.leases.table().leadership.clone();
            if leadership != now {
                // Another leader may have posted since, so the senders restart from the log.
                senders.clear();
                tenure = now.as_ref().map(|now| Tenure {
                    confirm: confirmation(&self.raft, now),
                    inherited: self.state.read().revision(),
                });
                leadership = now;
            }

            let waiting = self.waiting(&mut dropped, leadership.is_some());
            let is_paused = self.state.read().has_paused_webhooks();
            has_waiting = !waiting.is_empty() && !is_paused;
            senders.retain(|app, _| waiting.contains_key(app));
            let Some(tenure) = tenure.as_ref().filter(|_| !is_paused) else {
                continue;
            };

            let apps = self.poster.backend.apps();
            for app in waiting.keys().filter_map(|id| apps.get(id)) {
                let running = senders.entry(Arc::clone(&app.id)).or_default();
                self.update_senders(app, running, tenure);
            }

            if report.has_passed() {
                report = Deadline::after(REPORT_EVERY);
                // The next round makes up for what fails.
                let _ = report.limit(self.forget_posted(&senders, &waiting)).await;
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
        let mut waiting = BTreeMap::new();
        let mut totals = BTreeMap::<Arc<str>, u64>::new();

        for (app, outbox) in self.state.outboxes().iter().flatten() {
            if let Some((last, _)) = outbox.changes.get_max() {
                waiting.insert(Arc::clone(app), last.revision);
            }
            if outbox.dropped > 0 {
                *totals.entry(Arc::clone(app)).or_default() += outbox.dropped;
            }
        }

        if leads {
            for (app, total) in &totals {
                let new = total.saturating_sub(dropped.get(app).copied().unwrap_or(0));
                self.poster
                    .lose(app, new, "too many events wait for the receivers");
            }
        }
        *dropped = totals;
        waiting
    }

    fn update_senders(
        &self,
        app: &App,
        running: &mut BTreeMap<u64, RunningSender>,
        tenure: &Tenure,
    ) {
        let wanted: BTreeMap<u64, &AppWebhook> = app
            .webhooks
            .iter()
            .map(|webhook| (receiver_key(webhook), webhook))
            .collect();
        // A task ends only by a panic, and then begins again.
        running.retain(|key, sender| {
            wanted.contains_key(key)
                && app.continues(&sender.app)
                && sender.task.try_join_next().is_none()
        });

        for (key, webhook) in wanted {
            running
                .entry(key)
                .or_insert_with(|| self.start(app, key, webhook, tenure));
        }
    }

    fn start(&self, app: &App, key: u64, webhook: &AppWebhook, tenure: &Tenure) -> RunningSender {
        let (posted, mut recorded) = {
            let directory = self.state.read();
            let known = directory
                .outboxes()
                .get(&app.id)
                .and_then(|outbox| outbox.receivers.get(&key));
            (
                directory.posted(&app.id),
                known.map(|known| known.report.clone()).unwrap_or_default(),
            )
        };
        // A receiver without a report of its own begins after what the app has posted.
        recorded.next = recorded.next.max(FeedPlace::after((posted, None)));
        let posted = Arc::new(AtomicU64::new(posted_of(&recorded)));

        let receiver = AppReceiver::new(&self.poster, app, webhook);
        let app = Arc::clone(&receiver.app);
        let sender = WebhookSender::new(
            receiver.policy(self.dead_after),
            REPORT_EVERY,
            recorded,
            |read| OutboxRoute {
                receiver,
                state: Arc::clone(&self.state),
                proposals: self.proposals.clone(),
                confirm: Arc::clone(&tenure.confirm),
                source: ChannelSource::new(tenure.inherited),
                read,
                posted: Arc::clone(&posted),
            },
        );

        let mut task = JoinSet::new();
        task.spawn(sender.run());
        RunningSender { task, app, posted }
    }

    /// Removes the changes that no receiver needs.
    async fn forget_posted(&self, senders: &Senders, waiting: &BTreeMap<Arc<str>, Revision>) {
        let mut proposals = Vec::new();
        for (app, running) in senders {
            // The slowest receiver decides. An app without receivers needs none of its changes.
            let posted = running
                .values()
                .map(|sender| sender.posted.load(Ordering::Relaxed))
                .min()
                .unwrap_or(waiting[app]);
            let command = Command::App(AppCommand::ReportWebhooks {
                app: Arc::clone(app),
                posted,
            });
            if posted > self.state.read().posted(app) {
                proposals.push(self.proposals.propose(command));
            }
        }

        join_all(proposals).await;
    }
}

/// Revision up to which a receiver needs no change.
fn posted_of(report: &WebhookReport) -> Revision {
    let behind = report.behind.iter().map(|(_, place)| *place);
    let first_needed = behind.fold(report.next, FeedPlace::min);
    first_needed.revision.saturating_sub(1)
}

/// Route from the outbox of an app to one of its receivers.
struct OutboxRoute {
    receiver: AppReceiver,
    state: Arc<ReplicatedDirectory>,
    proposals: Proposals,
    confirm: ConfirmFn,
    source: ChannelSource,
    /// Place before which everything was read.
    read: FeedPlace,
    posted: Arc<AtomicU64>,
}

impl OutboxRoute {
    /// Reads the next changes. Returns whether more are there.
    fn read_on(&mut self) -> bool {
        let now_ms = clock::wall_ms();
        let outboxes = self.state.outboxes();
        let of_app = outboxes
            .iter()
            .filter_map(|outboxes: &AppOutboxes| outboxes.get(&self.receiver.app.id));
        let from = self.read;
        let mut changes = of_app
            .flat_map(|outbox| outbox.changes.range(from..))
            .peekable();

        for _ in 0..READ_MAX {
            let Some((place, (at_ms, change))) = changes.next() else {
                // An arrival that cancels a departure may still be on its way through the log.
                self.source.release(now_ms.saturating_sub(COMMIT_MS));
                return false;
            };

            self.source.add(*place, *at_ms, change.clone());
            // After its last change the whole revision counts as read, and so can be forgotten.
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
        let sent = self.receiver.send(events);
        (self.confirm)().then(|()| sent).boxed()
    }

    fn record(&self, report: WebhookReport, letters: Vec<DeadLetter>) -> BoxFuture<'static, bool> {
        let proposals = self.proposals.clone();
        let posted = Arc::clone(&self.posted);
        let up_to = posted_of(&report);
        let command = Command::App(AppCommand::ReportReceiver(Box::new(ReceiverReport {
            app: Arc::clone(&self.receiver.app.id),
            receiver: receiver_key(&self.receiver.webhook),
            current: self.receiver.keys_of_app(),
            progress: ReceiverProgress { report, letters },
        })));

        let recorded = async move {
            let result = proposals.propose(command).await;
            if !matches!(result, Ok((_, Outcome::App(Ok(true))))) {
                return false;
            }

            posted.fetch_max(up_to, Ordering::Relaxed);
            true
        };
        recorded.boxed()
    }

    fn note(&mut self, news: SenderEvent<'_>) {
        self.receiver.note(
            news,
            "GET /v1/apps/{id}/webhooks shows the events that the receiver refused for too long",
        );
    }
}
