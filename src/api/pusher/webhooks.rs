//! Delivery of events to the webhooks of apps.
//!
//! Each receiver has a bounded queue, and a task while the queue has events. The task sends one
//! request at a time, so events keep their order, and a dead receiver delays no other.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use axum::http::{HeaderMap, HeaderValue, Method, header};
use serde_json::{Value, json};
use switchboard_deadline::Deadline;
use switchboard_directory::{App, AppEvent, Revision};
use switchboard_runtime::lock::Lock;
use switchboard_runtime::net::LogThrottle;
use switchboard_runtime::net::http::Client;
use switchboard_runtime::task_set::TaskSet;
use switchboard_runtime::{chance, clock};
use tokio::time::sleep;

use super::signature::sign;
use crate::{Backend, telemetry};

/// Time after which an event that its receiver does not take is dropped.
const GIVE_UP_AFTER: Duration = Duration::from_secs(300);

/// Longest wait for the answer of a receiver.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// First and longest pause after a failed request.
const PAUSE: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(30));

/// Time in which events gather for a receiver that takes batches.
const GATHER: Duration = Duration::from_millis(50);

/// Size at which a batch is complete. Express refuses bodies above 100 KB by default.
const BATCH_BYTES: usize = 64 << 10;

/// Maximum size of the events that wait for one receiver. Further events are dropped.
const QUEUE_BYTES_MAX: usize = 16 << 20;

/// Id of an app, and URL of a receiver.
type Receiver = (Arc<str>, Arc<str>);

struct QueuedEvent {
    json: Arc<str>,
    revision: Option<Revision>,
    end: Deadline,
}

#[derive(Default)]
struct Queue {
    events: VecDeque<QueuedEvent>,
    bytes: usize,
}

/// Sender of webhooks. Dropping it drops the events that wait.
pub struct WebhookSender {
    queues: Arc<Queues>,
    tasks: TaskSet,
}

struct Queues {
    by_receiver: Lock<BTreeMap<Receiver, Queue>>,
    backend: Arc<dyn Backend>,
    http: Client,
    process: Arc<str>,
    failures: LogThrottle,
}

impl WebhookSender {
    /// Creates a sender for the apps of `backend`.
    pub fn new(backend: Arc<dyn Backend>, http: Client) -> Self {
        let info = backend.info();
        let process = telemetry::process_name(&info.role, &info.id);
        let queues = Queues { by_receiver: Lock::default(), backend, http, process, failures: LogThrottle::default() };
        Self { queues: Arc::new(queues), tasks: TaskSet::new("webhooks of apps") }
    }

    /// Queues an event for the receivers that want it. `fields` is an object with its other fields;
    /// `revision` is set for a change of the directory.
    pub fn post(&self, app: &App, event: AppEvent, channel: &str, mut fields: Value, revision: Option<Revision>) {
        (fields["name"], fields["channel"]) = (json!(event), json!(channel));
        let mut text = None;
        for webhook in app.webhooks.iter().filter(|webhook| webhook.wants(event, channel)) {
            let json = Arc::clone(text.get_or_insert_with(|| Arc::<str>::from(fields.to_string())));
            let receiver = (Arc::clone(&app.id), Arc::clone(&webhook.url));
            let mut by_receiver = self.queues.by_receiver.lock();
            let queue = by_receiver.entry(receiver).or_insert_with_key(|receiver| {
                self.tasks.run(Arc::clone(&self.queues).deliver(receiver.clone()));
                Queue::default()
            });
            if queue.bytes >= QUEUE_BYTES_MAX {
                self.queues.count(&app.id, "dropped", 1);
                continue;
            }
            queue.bytes += json.len();
            queue.events.push_back(QueuedEvent { json, revision, end: Deadline::after(GIVE_UP_AFTER) });
        }
    }

    /// Lowest revision among the events of an app that still wait.
    pub fn oldest(&self, app: &Arc<str>) -> Option<Revision> {
        let by_receiver = self.queues.by_receiver.lock();
        let of_app = by_receiver.range((Arc::clone(app), Arc::default())..).take_while(|((of, _), _)| of == app);
        of_app.flat_map(|(_, queue)| &queue.events).filter_map(|event| event.revision).min()
    }
}

impl Queues {
    /// Posts the events of a receiver until none is left, or the app no longer has the receiver.
    async fn deliver(self: Arc<Self>, receiver: Receiver) {
        let ((id, url), mut pause) = (&receiver, PAUSE.0);
        sleep(GATHER).await;
        while let Some(app) = self.backend.apps().get(id).cloned()
            && let Some(webhook) = app.webhooks.iter().find(|webhook| webhook.url == *url)
        {
            let Some(events) = self.next(&receiver, if webhook.batch { BATCH_BYTES } else { 0 }) else { return };
            match self.send(&app, url, &events).await {
                Ok(()) => {
                    self.remove(&receiver, "delivered", |_| events.len());
                    pause = PAUSE.0;
                }
                Err(why) => {
                    self.count(id, "failed", events.len());
                    if self.failures.is_due() {
                        tracing::warn!(app = %id, why, "a webhook of an app failed; it is repeated for 5 minutes");
                    }
                    sleep(chance::jittered(pause, 0.2)).await;
                    pause = PAUSE.1.min(pause * 2);
                    self.remove(&receiver, "dropped", |events| events.partition_point(|event| event.end.has_passed()));
                }
            }
        }
        self.by_receiver.lock().remove(&receiver);
    }

    /// Events for the next request. Without any, the queue is removed and its task has to end.
    fn next(&self, receiver: &Receiver, bytes_max: usize) -> Option<Vec<Arc<str>>> {
        let mut by_receiver = self.by_receiver.lock();
        let (mut events, mut bytes) = (Vec::new(), 0);
        for event in &by_receiver.get(receiver)?.events {
            events.push(Arc::clone(&event.json));
            bytes += event.json.len();
            if bytes >= bytes_max {
                break;
            }
        }
        if events.is_empty() {
            by_receiver.remove(receiver);
            return None;
        }
        Some(events)
    }

    /// Removes the oldest events of a queue.
    fn remove(&self, receiver: &Receiver, result: &'static str, number: impl FnOnce(&VecDeque<QueuedEvent>) -> usize) {
        let mut by_receiver = self.by_receiver.lock();
        let Some(queue) = by_receiver.get_mut(receiver) else { return };
        let number = number(&queue.events);
        queue.bytes -= queue.events.drain(..number).map(|event| event.json.len()).sum::<usize>();
        self.count(&receiver.0, result, number);
    }

    async fn send(&self, app: &App, url: &str, events: &[Arc<str>]) -> Result<(), String> {
        let body = format!(r#"{{"time_ms":{},"events":[{}]}}"#, clock::wall_ms(), events.join(","));
        let signature = sign(app, body.as_bytes()).ok_or("no cluster secret decrypts the secret of the app")?;
        let mut headers = HeaderMap::new();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        for (name, value) in [("x-pusher-key", &*app.key), ("x-pusher-signature", &signature)] {
            headers.insert(name, HeaderValue::from_str(value).map_err(|error| error.to_string())?);
        }
        match self.http.request(Method::POST, url, headers, body.into(), ANSWER_TIMEOUT).await {
            Ok(answer) if answer.status.is_success() => Ok(()),
            Ok(answer) => Err(format!("the receiver answered {}", answer.status)),
            Err(error) => Err(error.to_string()),
        }
    }

    fn count(&self, app: &Arc<str>, result: &'static str, events: usize) {
        crate::app_metrics::webhook_events(&self.process, app, result, events);
    }
}
