//! Pushes as frames of goim. A broadcast is encoded once for all clients.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use switchboard_wire::delivery::Message;
use switchboard_wire::goim::{CLIENTS_TOPIC, DEFAULT_OPERATION, operation_of_event};
use switchboard_wire::peer::Payload;

use super::accepts::Accepts;
use super::frame::push_header;
use crate::connection::client_kind::ClientKind;
use crate::connection::publication::{Publication, topic_of};

/// Frame of a push; `None` if the client does not accept its operation. Everybody in a room accepts
/// all operations.
pub(super) fn frame_for<'a>(publication: &'a Publication, accepts: &Accepts) -> Option<&'a [u8]> {
    let message = &publication.message;
    let is_for_room = topic_of(message).is_some_and(|topic| topic != CLIENTS_TOPIC);
    let is_wanted =
        is_for_room || operation_of(message).is_none_or(|operation| accepts.contains(operation));
    // A frame has no place for a sender, so a published message would pass for that of a service.
    if !is_wanted || message.sender_connection.is_some() {
        return None;
    }

    publication.encoded(ClientKind::Goim, encode)
}

fn operation_of(message: &Message) -> Option<i32> {
    message.event.as_deref().and_then(operation_of_event)
}

/// Encodes a push. `None` if its binary data is invalid.
fn encode(message: &Message) -> Option<Vec<u8>> {
    let body = match &message.data {
        Payload::Base64(encoded) => STANDARD.decode(encoded).ok()?,
        Payload::Binary(binary) => binary.to_vec(),
        Payload::Json(text) => body_of(&String::from_utf8_lossy(text)),
    };

    let operation = operation_of(message).unwrap_or(DEFAULT_OPERATION);
    let header = push_header(operation, body.len());
    Some([&header[..], &body].concat())
}

/// Body for JSON data: the bytes of a string, and any other value as its text.
fn body_of(data: &str) -> Vec<u8> {
    serde_json::from_str::<String>(data)
        .map_or_else(|_| data.as_bytes().to_vec(), String::into_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tail(topic: Option<&str>, event: Option<&str>, (field, text): (&str, &str)) -> Publication {
        let data = match field {
            "data" => Payload::Json(text.to_owned().into()),
            _ => Payload::Base64(text.trim_matches('"').to_owned().into()),
        };
        let topic = topic.map(Into::into);
        let event = event.map(Into::into);
        let ack = switchboard_wire::peer::Ack::None;
        Publication::new(&Message {
            id: "m-1".into(),
            topic,
            event,
            data,
            ack,
            ..Message::default()
        })
    }

    /// Bytes that a client gets who accepts operation 1000.
    fn sent(publication: &Publication) -> Option<Vec<u8>> {
        let mut accepts = Accepts::default();
        accepts.add(&[1000]).unwrap();
        frame_for(publication, &accepts).map(<[u8]>::to_vec)
    }

    #[test]
    fn a_message_is_encoded_once_for_all_clients() {
        let publication = tail(None, None, ("data", "1"));
        let accepts = Accepts::default();
        assert!(std::ptr::eq(
            frame_for(&publication, &accepts).unwrap(),
            frame_for(&publication, &accepts).unwrap()
        ));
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
            assert_eq!(
                sent(&tail(None, event, data)).as_ref(),
                Some(&hello),
                "{event:?} {data:?}"
            );
        }
        for (data, body) in [
            ("{\"a\":1}", "{\"a\":1}"),
            ("5", "5"),
            ("null", "null"),
            ("\"\"", ""),
        ] {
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
            assert_eq!(
                sent(&tail(topic, event, ("data", "1"))).is_some(),
                is_sent,
                "{topic:?} {event:?}"
            );
        }
    }
}
