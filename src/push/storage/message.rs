//! Form of a message in a store, and the stream of a name.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use switchboard_directory::{ConnectionId, Stream, StreamKind};
use switchboard_wire::peer::Payload;
use switchboard_wire::stored::Entry;

use crate::view::{FreshnessError, LINEARIZE_MAX, View};

/// First byte of a body. Postcard follows.
const FORMAT: u8 = 1;

/// Message with the filters of its push.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredMessage {
    /// Id of the message. In the store it lacks the link.
    pub id: Arc<str>,
    /// Name of the message for the receiving program.
    pub event: Option<Arc<str>>,
    /// Payload.
    pub data: Payload,
    /// Devices that get the message. Empty: all.
    pub devices: Vec<Arc<str>>,
    /// Connections that do not get the message.
    pub except: Vec<ConnectionId>,
}

impl StoredMessage {
    /// Decodes an entry. `None` if it is damaged or of a later release; readers report a gap.
    pub fn of(entry: &Entry) -> Option<Self> {
        let message: Self = postcard::from_bytes(entry.body.strip_prefix(&[FORMAT])?).ok()?;
        Some(Self {
            id: entry.link.message_id(&message.id).into(),
            ..message
        })
    }

    /// Encodes the message for an append.
    pub fn body(&self) -> Bytes {
        let mut body = Vec::with_capacity(self.data.bytes() + 64);
        body.push(FORMAT);
        postcard::to_extend(self, body)
            .expect("a vector takes every message")
            .into()
    }
}

/// Stream of the user or topic with this stored name; `None` if no rule covers it, which is exact.
///
/// # Errors
/// If the view has no rule, and can't be confirmed.
pub async fn stream_of(
    view: &dyn View,
    kind: StreamKind,
    name: &str,
) -> Result<Option<Stream>, FreshnessError> {
    if let Some(stream) = view.stream(kind, name) {
        return Ok(Some(stream));
    }

    view.refresh(LINEARIZE_MAX).await?;
    Ok(view.stream(kind, name))
}

#[cfg(test)]
mod tests {
    use switchboard_wire::stored::{Link, Position};

    use super::*;

    /// Body of format 1, which every later release has to read.
    const GOLDEN: &[u8] = b"\x01\x03m-1\x01\x01e\x00\x03[1]\x01\x03web\x01\x07\x09";

    #[test]
    fn the_format_of_a_body_stays() {
        let message = StoredMessage {
            id: "m-1".into(),
            event: Some("e".into()),
            data: Payload::Json("[1]".into()),
            devices: vec!["web".into()],
            except: vec![ConnectionId {
                epoch: 7,
                serial: 9,
            }],
        };
        assert_eq!(message.body(), GOLDEN);
        let link = Link {
            position: Position { offset: 16, tag: 2 },
            previous_tag: 3,
        };
        let read = |body: &'static [u8]| {
            StoredMessage::of(&Entry {
                link,
                at_ms: 0,
                body: body.into(),
            })
        };
        assert_eq!(
            read(GOLDEN),
            Some(StoredMessage {
                id: "m-1.10-00000002.00000003".into(),
                ..message
            })
        );
        assert_eq!(
            (read(&GOLDEN[..9]), read(b"\x02"), read(b"")),
            (None, None, None)
        );
    }
}
