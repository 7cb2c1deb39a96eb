//! Requests to the webhooks of apps, which directory nodes and gateways sign and count alike.

use std::sync::Arc;
use std::time::Duration;

use axum::http::{HeaderMap, HeaderValue, Method, header};
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use switchboard_directory::{App, AppEvent, AppWebhook};
use switchboard_runtime::clock;
use switchboard_runtime::net::LogThrottle;
use switchboard_runtime::net::http::{Client, without_password};

use super::signature::sign;
use crate::webhook_sender::{BatchLimit, PostError, RetryPolicy, SenderEvent};
use crate::{Backend, app_metrics, telemetry};

/// Longest wait for the answer of a receiver.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// First pause after a failed request.
const PAUSE_MIN: Duration = Duration::from_millis(500);

/// Longest pause after a failed request. Presence is soon out of date.
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// Limit of a batch. Express refuses bodies above 100 KB by default.
const BATCH_MAX: BatchLimit = BatchLimit {
    events: 1000,
    bytes: 64 << 10,
};

/// Limit for a receiver that takes no batches.
const SINGLE_EVENT: BatchLimit = BatchLimit {
    events: 1,
    bytes: 0,
};

/// Key under which the directory records the progress of a receiver. A new password keeps it.
pub fn receiver_key(webhook: &AppWebhook) -> u64 {
    let text = json!([
        without_password(&webhook.url),
        webhook.events,
        webhook.channel_prefix,
        webhook.batch
    ])
    .to_string();
    Sha256::digest(text)
        .iter()
        .take(8)
        .fold(0, |key, byte| key << 8 | u64::from(*byte))
}

/// Event as a request has it. `fields` is an object with its other fields.
pub fn event_json(event: AppEvent, channel: &str, mut fields: Value) -> Bytes {
    fields["name"] = json!(event);
    fields["channel"] = json!(channel);
    fields.to_string().into()
}

/// Services that all receivers of a process share.
pub struct WebhookPoster {
    /// Source of the apps.
    pub backend: Arc<dyn Backend>,
    http: Client,
    process: Arc<str>,
    failures: LogThrottle,
    losses: LogThrottle,
}

impl WebhookPoster {
    /// Creates the poster for the apps of `backend`.
    pub fn new(backend: Arc<dyn Backend>, http: Client) -> Arc<Self> {
        let info = backend.info();
        let http = http.title_case_headers();
        let process = telemetry::process_name(&info.role, &info.id);
        Arc::new(Self {
            backend,
            http,
            process,
            failures: LogThrottle::default(),
            losses: LogThrottle::default(),
        })
    }

    /// Counts and logs events that a receiver never gets.
    pub fn lose(&self, app: &Arc<str>, events: u64, why: &str) {
        if events == 0 {
            return;
        }

        let count = usize::try_from(events).unwrap_or(usize::MAX);
        app_metrics::webhook_events(&self.process, app, "dropped", count);
        if self.losses.is_due() {
            tracing::warn!(%app, events, why, "events for a webhook of an app are dropped");
        }
    }

    /// Signs with the present secret, and uses the present password of the URL.
    async fn post(&self, owner: &App, key: u64, events: &[Bytes]) -> Result<(), PostError> {
        if self.backend.has_paused_webhooks() {
            return Err(PostError::refused(
                "webhooks are paused since a restore; see `switchboard webhooks resume`",
            ));
        }

        let removed = || PostError::refused("the app no longer has this webhook");
        let app = self
            .backend
            .apps()
            .get(&owner.id)
            .filter(|app| app.continues(owner))
            .cloned()
            .ok_or_else(removed)?;
        let webhook = app
            .webhooks
            .iter()
            .find(|webhook| receiver_key(webhook) == key)
            .ok_or_else(removed)?;

        let start = format!(r#"{{"time_ms":{},"events":["#, clock::wall_ms());
        let body = [start.as_bytes(), &events.join(&b","[..]), b"]}"].concat();
        let signature = sign(&app, &body).ok_or_else(|| {
            PostError::refused("no cluster secret decrypts the secret of the app")
        })?;

        let mut headers = HeaderMap::new();
        headers.insert(
            header::CONTENT_TYPE,
            HeaderValue::from_static("application/json"),
        );
        for (name, value) in [
            ("x-pusher-key", &*app.key),
            ("x-pusher-signature", &signature),
        ] {
            let value = HeaderValue::from_str(value)
                .map_err(|error| PostError::refused(&error.to_string()))?;
            headers.insert(name, value);
        }

        let url = &webhook.url;
        let answer = self
            .http
            .request(Method::POST, url, headers, body.into(), ANSWER_TIMEOUT)
            .await;
        match PostError::check(answer) {
            // The Pusher protocol gives 410 no meaning.
            Err(PostError::Gone(answer)) => Err(PostError::refused(&answer)),
            result => result,
        }
    }
}

/// Receiver of an app, as a part of the route of a webhook sender.
pub struct AppReceiver {
    poster: Arc<WebhookPoster>,
    /// App of the events. A later app with the same id and the same webhook gets none of them.
    pub app: Arc<App>,
    /// Definition of the receiver.
    pub webhook: AppWebhook,
}

impl AppReceiver {
    /// Creates the receiver for a webhook of an app.
    pub fn new(poster: &Arc<WebhookPoster>, app: &App, webhook: &AppWebhook) -> Self {
        Self {
            poster: Arc::clone(poster),
            app: Arc::new(app.clone()),
            webhook: webhook.clone(),
        }
    }

    /// Policy that gives up an event after `dead_after`.
    pub fn policy(&self, dead_after: Duration) -> RetryPolicy {
        let batch_max = if self.webhook.batch {
            BATCH_MAX
        } else {
            SINGLE_EVENT
        };
        RetryPolicy {
            first: PAUSE_MIN,
            longest: PAUSE_MAX,
            dead_after,
            batch_max,
        }
    }

    /// Keys of all receivers that the app has now.
    pub fn keys_of_app(&self) -> Vec<u64> {
        self.poster
            .backend
            .apps()
            .get(&self.app.id)
            .iter()
            .flat_map(|app| &app.webhooks)
            .map(receiver_key)
            .collect()
    }

    /// Posts events.
    pub fn send(&self, events: Vec<Bytes>) -> BoxFuture<'static, Result<(), PostError>> {
        let poster = Arc::clone(&self.poster);
        let app = Arc::clone(&self.app);
        let key = receiver_key(&self.webhook);
        async move { poster.post(&app, key, &events).await }.boxed()
    }

    /// Counts and logs the progress of its sender. `if_dead` explains events that were given up.
    pub fn note(&self, event: SenderEvent<'_>, if_dead: &str) {
        let poster = &self.poster;
        let app = &self.app.id;
        match event {
            SenderEvent::Taken(events) => {
                app_metrics::webhook_events(&poster.process, app, "delivered", events)
            }
            SenderEvent::Refused(events, why) => {
                app_metrics::webhook_events(&poster.process, app, "failed", events);
                if poster.failures.is_due() {
                    tracing::warn!(%app, why, "a webhook of an app failed; it is repeated");
                }
            }
            SenderEvent::Dead(events, _) => poster.lose(app, events, if_dead),
            SenderEvent::Waiting(_) | SenderEvent::Gone => {}
        }
    }
}
