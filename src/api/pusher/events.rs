//! Events of services and clients, as pushes.

use std::borrow::Cow;
use std::sync::Arc;

use serde::de::IgnoredAny;
use switchboard_directory::{ConnectionId, scope};
use switchboard_push::{PushRefused, PushRequest, Target};
use switchboard_runtime::random;
use switchboard_wire::delivery::{Message, PusherOrigin};
use switchboard_wire::peer::{Ack, Payload};

use super::names::USER_CHANNEL;
use crate::Backend;

/// Longest wait for a gateway to queue an event, in ms.
pub const QUEUE_TIMEOUT_MS: u32 = 500;

/// Event for one channel.
#[derive(Debug, Clone, Copy)]
pub struct ChannelEvent<'a> {
    /// Valid name of a channel.
    pub channel: &'a str,
    /// Name of the event.
    pub name: &'a str,
    /// Data, from [`payload`].
    pub data: &'a Payload,
    /// Connection that does not get the event.
    pub except: Option<ConnectionId>,
    /// Member of a presence channel that sent the event.
    pub sender: Option<&'a str>,
}

impl ChannelEvent<'_> {
    /// Push that carries the event in an app. The gateway of a client adds that sender.
    pub fn request(&self, app: &str) -> PushRequest {
        let (target, topic) = match self.channel.strip_prefix(USER_CHANNEL) {
            Some(user) => (Target::User(scope::scoped(app, user)), None),
            None => {
                let topic = scope::scoped(app, self.channel);
                (Target::Topic(Arc::clone(&topic)), Some(topic))
            }
        };

        // Clients of our own protocol see the sender in the id.
        let suffix = self
            .sender
            .map(|user| format!("@{user}"))
            .unwrap_or_default();
        let message = Message {
            id: format!("m-{}{suffix}", random::nonce()).into(),
            event: Some(self.name.into()),
            data: self.data.clone(),
            ack: Ack::None,
            timeout_ms: QUEUE_TIMEOUT_MS,
            // Clients of our own protocol get the events of a channel when they resume.
            keep_ms: if topic.is_some() { u32::MAX } else { 0 },
            topic,
            sender: self.sender.map(Into::into),
            pusher_origin: Some(PusherOrigin::Service),
            ..Message::default()
        };

        PushRequest {
            except: self.except.into_iter().collect(),
            ..PushRequest::new(target, message)
        }
    }
}

/// Payload for the data of an event: an object or array as it is, any other text as a string.
pub fn payload(data: &str) -> Payload {
    let is_structure = data.starts_with(['{', '['])
        && data.ends_with(['}', ']'])
        && serde_json::from_str::<IgnoredAny>(data).is_ok();
    let json = if is_structure {
        data.to_owned()
    } else {
        serde_json::Value::from(data).to_string()
    };
    Payload::Json(json.into())
}

/// Data of an event for a JSON value: the contents of a string, and any other value as its text.
/// The inverse of [`payload`].
pub fn text_of(json: &str) -> Cow<'_, str> {
    if json.starts_with('"')
        && let Ok(contents) = serde_json::from_str(json)
    {
        return Cow::Owned(contents);
    }
    Cow::Borrowed(json)
}

/// Sends events in order. Returns when the gateways that answer have queued them.
///
/// # Errors
/// If an event was not stored although a rule covers it, or if no event reached anybody and the
/// directory can't say whether there are subscribers.
pub async fn publish(backend: &dyn Backend, pushes: Vec<PushRequest>) -> Result<(), PushRefused> {
    let results = backend.push(&pushes).await;

    if let Some(Err(refused)) = results
        .iter()
        .find(|result| matches!(result, Err(PushRefused::NotStored(_))))
    {
        return Err(refused.clone());
    }

    let is_unknown =
        |result: &Result<_, PushRefused>| matches!(result, Err(PushRefused::Unavailable(_)));
    if results.iter().all(is_unknown) {
        Err(PushRefused::Unavailable(backend.view().obstacle()))
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_survives_its_payload_byte_by_byte() {
        for data in [
            "{\"n\": 1.0}",
            "[1,\n2]",
            " {}",
            "{} ",
            "{oops}",
            "\"quoted\"",
            "7",
            "null",
            "",
            "ä\u{0}\\",
        ] {
            let Payload::Json(json) = payload(data) else {
                unreachable!()
            };
            serde_json::from_slice::<IgnoredAny>(&json).unwrap();
            assert_eq!(text_of(std::str::from_utf8(&json).unwrap()), data);
        }
    }
}
