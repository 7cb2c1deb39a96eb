//! Messages that a client publishes to the subscribers of a topic.

use std::sync::Arc;

use serde_json::json;
use serde_json::value::to_raw_value;
use switchboard_api::app_metrics;
use switchboard_api::pusher::events::QUEUE_TIMEOUT_MS;
use switchboard_api::token_bucket::TokenBucket;
use switchboard_directory::limits::{NAME_BYTES_MAX, is_optional_name};
use switchboard_directory::{ConnectionId, scope};
use switchboard_push::{PushRefused, PushRequest, PushResult, Target};
use switchboard_runtime::random;
use switchboard_wire::client::{RawValueEq, ServerFrame};
use switchboard_wire::delivery::{Message, Payload};
use switchboard_wire::peer::Ack;

use super::Native;
use super::requests::PublishRequest;
use super::subscribe::bad_topic;
use crate::connection::handle::Handle;
use crate::connection::reply::{Notice, SubscriptionError, answer_frame};
use crate::protocol::client_events::ClientEvents;

/// Maximum size of the data, in bytes. Every subscriber gets a copy, and 64 of them fill an outbox.
const DATA_BYTES_MAX: usize = 16 << 10;

/// Messages of a connection per second. The other half of its frames remains for other requests.
const PER_SECOND: u32 = 50;

/// Messages of a connection at once.
const BURST: u32 = 100;

impl PublishRequest {
    /// Push from this connection of a user.
    fn into_push(self, user: &str, connection: ConnectionId) -> PushRequest {
        let topic = scope::stored(scope::app_of(user), &self.topic);
        let message = Message {
            id: format!("m-{}", random::nonce()).into(),
            topic: Some(Arc::clone(&topic)),
            event: self.event.filter(|event| !event.is_empty()).map(Into::into),
            data: Payload::Json(self.data.into()),
            ack: Ack::None,
            timeout_ms: QUEUE_TIMEOUT_MS,
            keep_ms: if self.is_volatile { 0 } else { u32::MAX },
            sender: Some(scope::bare(user).into()),
            sender_connection: Some(connection),
            is_volatile: self.is_volatile,
            ..Message::default()
        };

        PushRequest {
            except: [connection].into(),
            ..PushRequest::new(Target::Topic(topic), message)
        }
    }
}

/// State of a client that has published.
pub(super) struct Publisher {
    rate: TokenBucket,
    events: Arc<ClientEvents>,
}

impl Publisher {
    pub(super) fn new(native: &Native, handle: &Arc<Handle>) -> Self {
        Self {
            rate: TokenBucket::new(BURST, native.driver.now_ms()),
            events: ClientEvents::new(&native.backend, handle),
        }
    }

    /// Sends a message on its way; the answer follows later. Returns the refusal, if any.
    pub(super) fn take(
        &mut self,
        native: &Native,
        handle: &Handle,
        request: PublishRequest,
    ) -> Option<ServerFrame> {
        let id = request.id.clone();
        match self.send(native, handle, request) {
            Ok(()) => None,
            Err(error) => answer_frame(id.map(|id| id.0), Err(error)),
        }
    }

    fn send(
        &mut self,
        native: &Native,
        handle: &Handle,
        mut request: PublishRequest,
    ) -> Result<(), SubscriptionError> {
        let driver = &native.driver;
        let user = &handle.client.user;
        check(handle, &request)?;

        let bytes = request.data.len();
        if bytes > DATA_BYTES_MAX {
            driver.metrics().limit_exceeded("publish_bytes");
            let why =
                format!("\"data\" has {bytes} bytes; a client publishes at most {DATA_BYTES_MAX}");
            return Err(SubscriptionError::new("too_large", why));
        }
        if !self.rate.take(PER_SECOND, BURST, driver.now_ms()) {
            driver.metrics().limit_exceeded("publish_rate");
            let why = format!(
                "a client publishes at most {PER_SECOND} messages per second, and {BURST} at once"
            );
            return Err(SubscriptionError::temporary("rate_limited", &why));
        }

        let epoch = handle
            .grant()
            .ok_or_else(SubscriptionError::too_early)?
            .epoch;
        let id = request.id.take();
        let connection = ConnectionId {
            epoch,
            serial: handle.serial(),
        };
        let push = request.into_push(user, connection);

        let on_result = move |handle: &Handle, result| {
            if let Some(frame) = answer(id, result) {
                handle.notice(Notice::Frame(frame.to_json().into()));
            }
        };
        if !self.events.add(&driver.tasks, push, Box::new(on_result)) {
            driver.metrics().limit_exceeded("open_publishes");
            let why = "too many messages of this connection are under way";
            return Err(SubscriptionError::temporary("overloaded", why));
        }

        if let Some(app) = scope::app_of(user) {
            app_metrics::events(driver.metrics().process(), &app.into(), "client", 1);
        }
        Ok(())
    }
}

/// Checks the names, and the right of the client.
fn check(handle: &Handle, request: &PublishRequest) -> Result<(), SubscriptionError> {
    let PublishRequest { topic, event, .. } = request;
    let app = scope::app_of(&handle.client.user);
    if !scope::is_topic(app, topic) {
        return Err(SubscriptionError::new(
            "bad_request",
            bad_topic(scope::topic_bytes_max(app)),
        ));
    }
    if !event.as_deref().is_none_or(is_optional_name) {
        let why = format!(
            "\"event\" is at most {NAME_BYTES_MAX} bytes of text without control characters"
        );
        return Err(SubscriptionError::new("bad_request", why));
    }
    if !handle.permissions.may_publish(topic) {
        let why = format!(
            "publishing to {topic:?} needs a token whose claim `publish` has a pattern for this topic"
        );
        return Err(SubscriptionError::new("forbidden", why));
    }
    Ok(())
}

/// Answer to a message that has left the queue. A topic without other subscribers is no error.
fn answer(id: Option<RawValueEq>, result: Option<PushResult>) -> Option<ServerFrame> {
    let (revision, failed) = match result {
        Some(Ok(report)) => (
            report.revision,
            report.totals.map_or(0, |totals| totals.failed),
        ),
        Some(Err(PushRefused::Offline { as_of, .. })) => (as_of, 0),
        // Names of gateways and nodes are not for clients.
        Some(Err(_)) | None => {
            let why = "the gateways of this topic can't be found or reached now; some subscribers may have the message";
            return answer_frame(
                id.map(|id| id.0),
                Err(SubscriptionError::temporary("unavailable", why)),
            );
        }
    };

    let data = (failed > 0)
        .then(|| to_raw_value(&json!({ "failed": failed })).expect("a number has a JSON form"));
    id.map(|id| ServerFrame::Ok {
        re: Box::new(id),
        revision,
        data: data.map(|data| Box::new(RawValueEq::from(data))),
    })
}
