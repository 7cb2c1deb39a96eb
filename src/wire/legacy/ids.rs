//! Facts that earlier releases have only in the id of a message, and in the text of a push.
//!
//! An id is `m-`, or `m-k-` with an idempotency key, and letters. Then follows either `@` and the
//! sender of a Pusher event, or the link of a stored message. All releases make such ids, so only
//! this direction needs a translation.

use serde::Deserialize;
use switchboard_directory::Revision;

use super::forms::{self, KEYED_PREFIX};
use crate::client::{PushTail, TailFields};
use crate::delivery::Message;
use crate::stored::{Link, tag_of};

impl Link {
    /// Link in the id of a message; `None` if the message is not stored.
    pub fn of_message_id(id: &str) -> Option<Self> {
        // A sender can be any text.
        let (_, link) = id
            .split_once('.')
            .filter(|(plain_id, _)| !plain_id.contains('@'))?;
        let (position, previous_tag) = link.split_once('.')?;

        Some(Self {
            position: position.parse().ok()?,
            previous_tag: tag_of(previous_tag)?,
        })
    }
}

impl From<&forms::Message> for Message {
    fn from(message: &forms::Message) -> Self {
        let id = &*message.id;
        Self {
            id: id.into(),
            topic: message.topic.clone(),
            event: message.event.clone(),
            data: message.data.clone(),
            ack: message.ack,
            timeout_ms: message.timeout_ms,
            keep_ms: message.keep_ms,
            is_keyed: id.starts_with(KEYED_PREFIX),
            link: Link::of_message_id(id),
            sender: id.split_once('@').map(|(_, sender)| sender.into()),
            ..Self::default()
        }
    }
}

impl From<&Message> for forms::Message {
    fn from(message: &Message) -> Self {
        Self {
            id: (*message.id).into(),
            topic: message.topic.clone(),
            event: message.event.clone(),
            data: message.data.clone(),
            ack: message.ack,
            timeout_ms: message.timeout_ms,
            keep_ms: message.keep_ms,
        }
    }
}

/// Positional form of a [`PushTail`].
#[derive(Deserialize)]
pub(crate) struct TailText {
    text: Box<str>,
    id_end: u16,
    resolved: Option<Revision>,
}

impl From<TailText> for PushTail {
    fn from(old: TailText) -> Self {
        // The text is a JSON object without its opening brace.
        let json = format!("{{{}", old.text);
        let fields: TailFields = serde_json::from_str(&json).unwrap_or_default();

        let mut tail = Self::from_parts(old.text, old.id_end, old.resolved, TailFields::default());
        tail.fields = fields.with_id(tail.id());
        tail
    }
}

impl TailFields {
    fn with_id(self, id: &str) -> Self {
        Self {
            is_keyed: id.starts_with(KEYED_PREFIX),
            link: Link::of_message_id(id),
            ..self
        }
    }
}

impl PushTail {
    /// Encodes the shared part. `data` is `("data", JSON text)` or `("data_b64", JSON string)`, and
    /// is copied unchanged.
    pub fn new(
        id: &str,
        topic: Option<&str>,
        event: Option<&str>,
        data: (&str, &str),
        ack: bool,
    ) -> Self {
        let fields = TailFields {
            topic: topic.map(Into::into),
            event: event.map(Into::into),
            ..TailFields::default()
        };
        Self::encode(id, fields.with_id(id), ack, &["\"", data.0, "\":", data.1])
    }
}
