//! Message for clients of other protocols than ours. Each protocol encodes it once, for all of its
//! clients.

use std::sync::OnceLock;

use switchboard_directory::scope;
use switchboard_wire::delivery::Message;

use super::client_kind::ClientKind;

/// Message with its encodings.
#[derive(Debug)]
pub(crate) struct Publication {
    pub(crate) message: Message,
    /// Encoding for each [`ClientKind`]; `None` if the protocol can't express the message.
    encodings: [OnceLock<Option<Box<[u8]>>>; ClientKind::COUNT],
}

impl Publication {
    pub(crate) fn new(message: &Message) -> Self {
        // The limits of an outbox count only this payload.
        Self {
            message: Message {
                data: message.data.copied(),
                ..message.clone()
            },
            encodings: Default::default(),
        }
    }

    /// Encoding for a protocol. Only the first caller runs `encode`.
    pub(crate) fn encoded(
        &self,
        kind: ClientKind,
        encode: impl FnOnce(&Message) -> Option<Vec<u8>>,
    ) -> Option<&[u8]> {
        self.encodings[kind as usize]
            .get_or_init(|| encode(&self.message).map(Vec::into_boxed_slice))
            .as_deref()
    }
}

/// Topic of a message as clients name it.
pub(crate) fn topic_of(message: &Message) -> Option<&str> {
    message
        .topic
        .as_deref()
        .map(scope::bare)
        .filter(|topic| !topic.is_empty())
}
