//! Pushes as frames of goim. A broadcast is encoded once for all clients.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::value::RawValue;
use switchboard_wire::client::PushTail;
use switchboard_wire::goim::{CLIENTS_TOPIC, DEFAULT_OPERATION, operation_of_event};

use super::accepts::Accepts;
use super::frame::push_header;
use crate::driver::pushes::{PushFields, Translations};
use crate::transport::frames::Frames;

/// Encoded push.
#[derive(Debug, PartialEq, Eq)]
struct EncodedPush {
    frame: Box<[u8]>,
    /// Operation that a client has to accept, if the push is not for everybody in a room.
    filter: Option<i32>,
}

/// Encoder of pushes for all clients of a gateway.
#[derive(Debug, Default)]
pub(super) struct PushEncoder {
    translations: Translations<EncodedPush>,
}

impl PushEncoder {
    /// Adds a push to the frames, unless the client does not accept its operation. Returns whether
    /// it did.
    pub(super) fn add(&self, frames: &mut Frames, tail: &Arc<PushTail>, accepts: &Accepts) -> bool {
        let Some(push) = self.translations.of(tail, encode) else { return false };
        let is_wanted = push.filter.is_none_or(|operation| accepts.contains(operation));
        if is_wanted {
            frames.raw(&[&push.frame]);
        }
        is_wanted
    }
}

/// Encodes a push. `None` if its binary data is invalid.
fn encode(PushFields { topic, event, data, data_b64, .. }: PushFields<'_>) -> Option<EncodedPush> {
    let body = match data_b64 {
        Some(encoded) => STANDARD.decode(&*encoded).ok()?,
        None => body_of(data.map_or("null", RawValue::get)),
    };
    let operation = event.and_then(|event| operation_of_event(&event));
    let is_for_room = topic.is_some_and(|topic| topic != CLIENTS_TOPIC);
    let header = push_header(operation.unwrap_or(DEFAULT_OPERATION), body.len());
    let frame = [&header[..], &body].concat().into();
    Some(EncodedPush { frame, filter: operation.filter(|_| !is_for_room) })
}

/// Body for JSON data: the bytes of a string, and any other value as its text.
fn body_of(data: &str) -> Vec<u8> {
    serde_json::from_str::<String>(data).map_or_else(|_| data.as_bytes().to_vec(), String::into_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tail(topic: Option<&str>, event: Option<&str>, data: (&str, &str)) -> Arc<PushTail> {
        Arc::new(PushTail::new("m-1", topic, event, data, true))
    }

    /// Bytes that a client gets who accepts operation 1000.
    fn sent(tail: &Arc<PushTail>) -> Option<Vec<u8>> {
        let (mut frames, mut accepts) = (Frames::default(), Accepts::default());
        accepts.add(&[1000]).unwrap();
        PushEncoder::default().add(&mut frames, tail, &accepts).then(|| frames.as_bytes().to_vec())
    }

    #[test]
    fn a_push_has_the_operation_and_the_bytes_of_its_message() {
        let hello = b"\0\0\0\x15\0\x10\0\x01\0\0\x03\xe8\0\0\0\0hello".to_vec();
        for (event, data) in [
            (Some("1000"), ("data_b64", "\"aGVsbG8=\"")),
            (Some("1000"), ("data", "\"hello\"")),
            (None, ("data", "\"h\\u0065llo\"")),
            (Some("greeting"), ("data", "\"hello\"")),
        ] {
            assert_eq!(sent(&tail(None, event, data)).as_ref(), Some(&hello), "{event:?} {data:?}");
        }
        for (data, body) in [("{\"a\":1}", "{\"a\":1}"), ("5", "5"), ("null", "null"), ("\"\"", "")] {
            let frame = sent(&tail(None, None, ("data", data))).unwrap();
            assert_eq!(&frame[16..], body.as_bytes());
        }
        assert_eq!(sent(&tail(None, None, ("data_b64", "\"?\""))), None);
    }

    #[test]
    fn a_client_gets_other_operations_only_in_its_room() {
        for (topic, event, is_sent) in [
            (None, Some("1001"), false),
            (Some(CLIENTS_TOPIC), Some("1001"), false),
            (Some("live://1"), Some("1001"), true),
            (None, Some("chat"), true),
        ] {
            assert_eq!(sent(&tail(topic, event, ("data", "1"))).is_some(), is_sent, "{topic:?} {event:?}");
        }
    }
}
