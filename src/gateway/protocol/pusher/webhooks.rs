//! Webhook events that no log has: client events, cache misses and counts. They wait in the memory
//! of this gateway, with a sender for each receiver that has any.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use serde_json::Value;
use switchboard_api::pusher::webhooks::{AppReceiver, WebhookPoster, event_json, receiver_key};
use switchboard_api::webhook_sender::{
    PostError, REPORT_EVERY, Route, SenderEvent, SourceItem, WebhookSender,
};
use switchboard_directory::{App, AppEvent, DeadLetter, FeedPlace, Revision, WebhookReport};
use switchboard_runtime::lock::Lock;
use switchboard_runtime::task_set::TaskSet;
use tokio::sync::mpsc;

/// Time after its first attempt at which an event is dropped.
const GIVE_UP_AFTER: Duration = Duration::from_secs(300);

/// Maximum size of the events that a sender has not read yet. Further events are dropped.
const UNREAD_BYTES_MAX: usize = 16 << 20;

/// Interval of the checks whether a sender is still needed.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Queues by the id of the app and the key of the receiver.
type Queues = Lock<BTreeMap<(Arc<str>, u64), Queue>>;

struct Queue {
    /// App at the start of the queue.
    app: Arc<App>,
    /// Channels with their events. [`Counts::unread_bytes`] bounds them.
    events: mpsc::UnboundedSender<(Arc<str>, Bytes)>,
    counts: Arc<Counts>,
}

#[derive(Default)]
struct Counts {
    unread_bytes: AtomicUsize,
    /// Events that are neither delivered nor dropped.
    open: AtomicU64,
}

/// Queues of this gateway's events. Dropping them drops the events that wait.
pub(super) struct WebhookQueues {
    poster: Arc<WebhookPoster>,
    queues: Arc<Queues>,
    tasks: TaskSet,
}

impl WebhookQueues {
    pub(super) fn new(poster: Arc<WebhookPoster>) -> Self {
        Self {
            poster,
            queues: Arc::default(),
            tasks: TaskSet::new("webhooks of apps"),
        }
    }

    /// Queues an event for the receivers that want it. `fields` is an object with its other fields.
    pub(super) fn post(&self, app: &App, event: AppEvent, channel: &str, fields: Value) {
        let mut wanting = app
            .webhooks
            .iter()
            .filter(|webhook| webhook.wants(event, channel))
            .peekable();
        if wanting.peek().is_none() {
            return;
        }

        let json = event_json(event, channel, fields);
        for webhook in wanting {
            let key = receiver_key(webhook);
            let mut queues = self.queues.lock();
            let start = || self.start(AppReceiver::new(&self.poster, app, webhook), key);
            let queue = queues
                .entry((Arc::clone(&app.id), key))
                .or_insert_with(start);
            // The app of a client can be older or newer than that of the queue.
            if !app.continues(&queue.app) && !queue.app.continues(app) {
                *queue = start();
            }

            let Queue { events, counts, .. } = queue;
            if counts.unread_bytes.load(Ordering::Relaxed) >= UNREAD_BYTES_MAX {
                self.poster
                    .lose(&app.id, 1, "too many events wait for the receiver");
                continue;
            }

            counts.unread_bytes.fetch_add(json.len(), Ordering::Relaxed);
            counts.open.fetch_add(1, Ordering::Relaxed);
            // The sending task lives as long as its queue.
            let _ = events.send((channel.into(), json.clone()));
        }
    }

    fn start(&self, receiver: AppReceiver, key: u64) -> Queue {
        let (sender, events) = mpsc::unbounded_channel();
        let counts = Arc::<Counts>::default();
        let queues = Arc::clone(&self.queues);
        let poster = Arc::clone(&self.poster);
        let own = Arc::clone(&counts);
        let app = Arc::clone(&receiver.app);
        let name = (Arc::clone(&app.id), key);

        let policy = receiver.policy(GIVE_UP_AFTER);
        let route = |read| MemoryRoute {
            receiver,
            poster: Arc::clone(&poster),
            events,
            counts: Arc::clone(&counts),
            read,
        };
        let delivery = WebhookSender::new(policy, REPORT_EVERY, WebhookReport::default(), route);

        let owner = Arc::clone(&app);
        let unneeded = async move {
            loop {
                tokio::time::sleep(CHECK_INTERVAL).await;
                let present = poster
                    .backend
                    .apps()
                    .get(&name.0)
                    .filter(|present| present.continues(&owner))
                    .cloned();
                let exists = present
                    .is_some_and(|app| app.webhooks.iter().any(|it| receiver_key(it) == key));

                // `post` counts events under this lock, so none enters a queue that is removed as
                // idle.
                let mut queues = queues.lock();
                let is_replaced = queues
                    .get(&name)
                    .is_none_or(|queue| !Arc::ptr_eq(&queue.counts, &own));
                if is_replaced {
                    return None;
                }
                if !exists || own.open.load(Ordering::Relaxed) == 0 {
                    return queues.remove(&name);
                }
            }
        };

        self.tasks.run(async move {
            tokio::select! {
                () = delivery.run() => {}
                _ = unneeded => {}
            }
        });

        Queue {
            app,
            events: sender,
            counts,
        }
    }
}

/// Route from a queue in memory to a receiver.
struct MemoryRoute {
    receiver: AppReceiver,
    poster: Arc<WebhookPoster>,
    events: mpsc::UnboundedReceiver<(Arc<str>, Bytes)>,
    counts: Arc<Counts>,
    /// Place of the next event, whose revision is its number.
    read: FeedPlace,
}

impl Route for MemoryRoute {
    const PASSED_OVER_MAX: Revision = 1;

    async fn next(&mut self) -> SourceItem {
        let Some((channel, json)) = self.events.recv().await else {
            return std::future::pending().await;
        };

        self.counts
            .unread_bytes
            .fetch_sub(json.len(), Ordering::Relaxed);

        let place = self.read;
        self.read.revision += 1;
        SourceItem::Event(Some(channel), place, json)
    }

    fn settled(&self) -> FeedPlace {
        self.read
    }

    fn send(&self, events: Vec<Bytes>) -> BoxFuture<'static, Result<(), PostError>> {
        self.receiver.send(events)
    }

    /// Nobody continues after this gateway.
    fn record(&self, _: WebhookReport, _: Vec<DeadLetter>) -> BoxFuture<'static, bool> {
        std::future::ready(true).boxed()
    }

    fn note(&mut self, news: SenderEvent<'_>) {
        let completed = match news {
            SenderEvent::Taken(events) => events as u64,
            SenderEvent::Dead(events, _) => events,
            _ => 0,
        };
        self.counts.open.fetch_sub(completed, Ordering::Relaxed);
        self.receiver
            .note(news, "the receiver refused them for 5 minutes");
    }
}

impl Drop for MemoryRoute {
    fn drop(&mut self) {
        let why = "the webhook was removed, or the gateway stops";
        self.poster.lose(
            &self.receiver.app.id,
            self.counts.open.load(Ordering::Relaxed),
            why,
        );
    }
}
