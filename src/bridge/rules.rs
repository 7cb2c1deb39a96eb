//! Rules that make a push of a message: its receiver, event, payload and options.

use std::collections::BTreeSet;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde_json::value::RawValue;
use sha2::{Digest, Sha256};
use switchboard_client::apis::encoded;
use switchboard_wire::http::PushBody;
use switchboard_wire::http::hex;
use switchboard_wire::peer::Ack;

use crate::formats::{self, GoimError, SocketIoError};
use crate::message::{Content, Message, NameError, Part, Selector};
use crate::narrowing::{self, NarrowingError};
use crate::receiver::{Destination, Receiver, Requests};

/// Maximum receivers of one message.
const RECEIVERS_MAX: usize = 10_000;

/// Maximum length of the path of a push, in bytes. Every valid name fits. Servers and proxies
/// answer a much longer one in ways that look like an outage.
const PATH_BYTES_MAX: usize = 2048;

/// Reason why a message makes no push.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MessageError {
    #[error("this --message-format is for channels and topics, not for streams")]
    NoEnvelope,
    #[error("it is no packet of socket.io's emitter: {0}")]
    SocketIo(#[from] SocketIoError),
    #[error(transparent)]
    Goim(#[from] GoimError),
    #[error(transparent)]
    Name(#[from] NameError),
    #[error(transparent)]
    Narrowing(#[from] NarrowingError),
    #[error("the name of a receiver is too long")]
    LongName,
    #[error("it names no receiver in {}", selectors.join(" or "))]
    NoReceiver { selectors: Vec<String> },
    #[error("it names {0} receivers, and may name {RECEIVERS_MAX}")]
    TooManyReceivers(usize),
}

/// Payload of a push.
enum Payload {
    Json(Box<RawValue>),
    Base64(String),
}

/// Form of the messages.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Format {
    /// JSON, text or binary data, by the content.
    #[default]
    Auto,
    /// Payloads are texts, also those that look like JSON.
    Text,
    /// Payloads are binary data.
    Binary,
    /// Packets of socket.io's emitter.
    SocketIo,
    /// Records `PushMsg` of goim.
    Goim,
}

/// Push of one message.
#[derive(Debug, Clone)]
pub struct Push {
    /// Receiver.
    pub receiver: Receiver,
    /// Path of the request.
    pub path: String,
    /// Body of the request.
    pub body: Bytes,
    /// Key with which a repetition is written once.
    pub idempotency_key: String,
    /// Field `ack` of the body; `None` for a route of goim, which has none.
    pub ack: Option<Ack>,
}

impl Push {
    /// Lets this push wait for no write. One that waits for acknowledgements stays as it is.
    pub(crate) fn skip_writes(&mut self) {
        if self.ack.is_none_or(|ack| ack == Ack::Written) {
            self.skip_clients();
        }
    }

    /// Lets this push wait for no client.
    pub(crate) fn skip_clients(&mut self) {
        let Some(ack) = &mut self.ack else {
            self.path = formats::goim_without_wait(&self.path);
            return;
        };

        let mut body: PushBody = serde_json::from_slice(&self.body).expect("the rules made it");
        body.ack = Ack::None;
        *ack = Ack::None;
        self.body = serde_json::to_vec(&body)
            .expect("a push has a JSON form")
            .into();
    }
}

/// Rules for all messages of a bridge.
#[derive(Debug, Clone, Default)]
pub struct Rules {
    /// Places of the user, the first with a name counts.
    pub users: Vec<Selector>,
    /// Places of the topic, for messages without a user.
    pub topics: Vec<Selector>,
    /// Place of the event.
    pub event: Option<Selector>,
    /// Place of the payload; the whole message by default.
    pub data: Option<Selector>,
    /// Place of the connections that don't get the message.
    pub except: Option<Selector>,
    /// Form of the messages.
    pub format: Format,
    /// Condition for the answer to a push.
    pub ack: Ack,
    /// Time for which a push waits for disconnected clients, in ms.
    pub ttl_ms: Option<u64>,
    /// Field `store` of the pushes.
    pub store: Option<bool>,
}

impl Rules {
    /// Pushes of a message: at least one.
    ///
    /// # Errors
    /// When the message can't be read, or names no receiver.
    pub(crate) fn pushes(&self, message: &Message) -> Result<Vec<Push>, MessageError> {
        let Requests { destinations, body } = match self.format {
            Format::Goim => formats::goim(envelope(message)?)?,
            Format::SocketIo => {
                let content =
                    Content::Payload(formats::socket_io(envelope(message)?)?.to_string().into());
                let message = Message {
                    content,
                    ..message.clone()
                };
                self.requests(&message)?
            }
            _ => self.requests(message)?,
        };
        if destinations.len() > RECEIVERS_MAX {
            return Err(MessageError::TooManyReceivers(destinations.len()));
        }
        if destinations.iter().any(|to| to.path.len() > PATH_BYTES_MAX) {
            return Err(MessageError::LongName);
        }

        // A key has at most 128 bytes, and names of channels can be longer.
        let key = format!("bridge-{}", hex(&Sha256::digest(&message.identity)[..16]));
        let body = Bytes::from(body);
        let has_many = destinations.len() > 1;
        let ack = (self.format != Format::Goim).then_some(self.ack);

        let push = |(n, Destination { receiver, path })| {
            let idempotency_key = if has_many {
                format!("{key}-{n}")
            } else {
                key.clone()
            };
            Push {
                receiver,
                path,
                body: body.clone(),
                idempotency_key,
                ack,
            }
        };
        Ok(destinations.into_iter().enumerate().map(push).collect())
    }

    /// Text that equal rules with the same place for dead letters have in every release. A rule
    /// with its default value is left out, so a new rule changes no text.
    pub(crate) fn description(&self, dead_letters: &str) -> String {
        let Self {
            users,
            topics,
            event,
            data,
            except,
            format,
            ack,
            ttl_ms,
            store,
        } = self;
        let mut words = Vec::new();
        let mut add = |flag: &str, value: Option<String>| {
            words.extend(value.map(|value| format!("{flag}={value:?}")));
        };

        add("dead-letters", Some(dead_letters.to_owned()));
        for selector in users {
            add("user-from", Some(selector.to_string()));
        }
        for selector in topics {
            add("topic-from", Some(selector.to_string()));
        }
        add("event-from", event.as_ref().map(ToString::to_string));
        add("data-from", data.as_ref().map(ToString::to_string));
        add("except-from", except.as_ref().map(ToString::to_string));
        add(
            "format",
            (*format != Format::default()).then(|| format!("{format:?}")),
        );
        add("ack", (*ack != Ack::default()).then(|| format!("{ack:?}")));
        add("ttl", ttl_ms.map(|ms| ms.to_string()));
        add("store", store.map(|store| store.to_string()));
        words.join(" ")
    }

    fn requests(&self, message: &Message) -> Result<Requests, MessageError> {
        let destinations = self.destinations(message)?;

        // Without this selector, all fields are the payload, which means nothing to the bridge.
        if let Some(Selector::Field(data)) = &self.data {
            let receivers = self.users.iter().chain(&self.topics);
            let others = [&self.event, &self.data, &self.except];
            let selectors: Vec<_> = receivers.chain(others.into_iter().flatten()).collect();
            narrowing::check_envelope(message, data, &selectors, &destinations[0].receiver)?;
        }

        Ok(Requests {
            destinations,
            body: self.body(message)?,
        })
    }

    /// Destinations of a message: at least one.
    fn destinations(&self, message: &Message) -> Result<Vec<Destination>, MessageError> {
        // A message whose user is lost may name that user elsewhere, but must not go to a topic.
        let mut lost_user = None;
        for selector in &self.users {
            match selector.receivers(message) {
                Ok(Some(users)) => return Ok(destinations("users", Receiver::User, users)),
                Ok(None) => {}
                Err(error @ (NameError::Empty(_) | NameError::Unreadable(_))) => {
                    lost_user.get_or_insert(error);
                }
                Err(error) => return Err(error.into()),
            }
        }
        if let Some(error) = lost_user {
            return Err(error.into());
        }

        for selector in &self.topics {
            if let Some(topics) = selector.receivers(message)? {
                return Ok(destinations("topics", Receiver::Topic, topics));
            }
        }

        let selectors = self
            .users
            .iter()
            .chain(&self.topics)
            .map(ToString::to_string)
            .collect();
        Err(MessageError::NoReceiver { selectors })
    }

    fn body(&self, message: &Message) -> Result<Vec<u8>, MessageError> {
        let event = self
            .event
            .as_ref()
            .map_or(Ok(None), |selector| selector.name(message))?;

        let except = match &self.except {
            Some(selector) => narrowing::excepted(selector, message)?,
            None => Vec::new(),
        };

        let (data, data_b64) = match self.payload(message)? {
            Payload::Json(json) => (Some(json), None),
            Payload::Base64(text) => (None, Some(text)),
        };
        let Self {
            ack, ttl_ms, store, ..
        } = *self;
        let body = PushBody {
            data,
            data_b64,
            event,
            except,
            ack,
            ttl_ms,
            store,
            ..PushBody::default()
        };
        Ok(serde_json::to_vec(&body).expect("a push has a JSON form"))
    }

    fn payload(&self, message: &Message) -> Result<Payload, NameError> {
        let bytes = match (&self.data, &message.content) {
            (Some(selector), _) => selector.bytes(message),
            (None, Content::Payload(bytes)) => Some(&**bytes),
            (None, Content::Fields(_)) => None,
        };
        let string =
            |text: &str| serde_json::value::to_raw_value(text).expect("a text has a JSON form");

        // These formats take the bytes as the broker has them.
        if let Some(bytes) = bytes {
            if self.format == Format::Binary {
                return Ok(Payload::Base64(STANDARD.encode(bytes)));
            }
            if self.format == Format::Text
                && let Ok(text) = str::from_utf8(bytes)
            {
                return Ok(Payload::Json(string(text)));
            }
        }

        let part = match &self.data {
            Some(selector) => selector.part(message)?,
            None => Some(message.whole()),
        };
        let json = match part {
            // An event without a payload is an ordinary message.
            None => RawValue::from_string(String::from("null")).expect("it is JSON"),
            Some(Part::Json(json)) => json,
            Some(Part::Binary(bytes)) => return Ok(Payload::Base64(STANDARD.encode(bytes))),
            Some(Part::Text(text)) if self.format == Format::Binary => {
                return Ok(Payload::Base64(STANDARD.encode(text)));
            }
            Some(Part::Text(text)) if self.format == Format::Text => string(&text),
            Some(Part::Text(text)) => {
                RawValue::from_string(text.trim().to_owned()).unwrap_or_else(|_| string(&text))
            }
        };
        Ok(Payload::Json(json))
    }
}

fn destinations(
    route: &str,
    receiver: fn(Arc<str>) -> Receiver,
    names: BTreeSet<String>,
) -> Vec<Destination> {
    let destination = |name: String| Destination {
        path: format!("/v1/{route}/{}/push", encoded(&name)),
        receiver: receiver(name.into()),
    };
    names.into_iter().map(destination).collect()
}

fn envelope(message: &Message) -> Result<&[u8], MessageError> {
    match &message.content {
        Content::Payload(bytes) => Ok(bytes),
        Content::Fields(_) => Err(MessageError::NoEnvelope),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use switchboard_directory::ConnectionId;

    use super::*;
    use crate::message::tests::message;

    fn rules(users: &str, event: Option<&str>, data: Option<&str>) -> Rules {
        let selector = |text: &str| text.parse::<Selector>().unwrap();
        Rules {
            users: vec![selector(users)],
            event: event.map(selector),
            data: data.map(selector),
            ..Rules::default()
        }
    }

    fn body(rules: &Rules, payload: &str) -> Value {
        body_of(rules, Content::Payload(payload.into()))
    }

    fn body_of(rules: &Rules, content: Content) -> Value {
        serde_json::from_slice(
            &rules
                .pushes(&Message {
                    content,
                    ..message("")
                })
                .unwrap()[0]
                .body,
        )
        .unwrap()
    }

    #[test]
    fn payloads_arrive_unchanged() {
        let whole = rules("channel", None, None);
        assert_eq!(
            body(&whole, "{\"a\":\"\u{7f}\u{85}\"}")["data"],
            json!({"a": "\u{7f}\u{85}"})
        );
        let entry = |value: &[u8]| Content::Fields(vec![(String::from("body"), value.to_vec())]);
        assert_eq!(
            body_of(&whole, entry(b"\x08\x96\x01\xff"))["data"],
            json!({"body": {"data_b64": "CJYB/w=="}})
        );
        let field = |format| Rules {
            format,
            ..rules("channel", None, Some("field:body"))
        };
        for text in ["42", "null", "\"q\"", " 1\n", "\u{1}"] {
            assert_eq!(
                body_of(&field(Format::Text), entry(text.as_bytes()))["data"],
                text
            );
        }
        assert_eq!(
            body_of(&field(Format::Binary), entry(b"\xff\xfea\0"))["data_b64"],
            "//5hAA=="
        );
    }

    #[test]
    fn a_message_may_name_several_receivers_and_leave_its_sender_out() {
        let rules = Rules {
            except: Some("field:socket".parse().unwrap()),
            ..rules("field:to", None, None)
        };
        let content = Content::Fields(vec![(String::from("to"), br#"["bob",7]"#.to_vec())]);
        let pushes = rules
            .pushes(&Message {
                content,
                ..message("")
            })
            .unwrap();
        assert_eq!(
            [&pushes[0].path, &pushes[1].path],
            ["/v1/users/7/push", "/v1/users/bob/push"]
        );
        assert_ne!(pushes[0].idempotency_key, pushes[1].idempotency_key);
        let id = ConnectionId {
            epoch: 5,
            serial: 12,
        };
        for socket in [
            id.to_string(),
            switchboard_api::pusher::names::socket_id(id),
        ] {
            assert_eq!(
                body(&rules, &json!({"to": "a", "socket": socket}).to_string())["except"],
                json!([id.to_string()])
            );
        }
        assert_eq!(
            body(&rules, r#"{"to":"a","socket":null}"#)["except"],
            Value::Null
        );
    }

    #[test]
    fn a_packet_of_socket_io_has_rooms_an_event_and_data() {
        let rules = Rules {
            format: Format::SocketIo,
            ..rules("field:rooms", Some("field:event"), Some("field:data"))
        };
        let packet =
            b"\x93\xa7emitter\x83\xa4type\x02\xa4data\x92\xa4chat\x81\xa1n\x01\xa3nsp\xa1/\
                       \x83\xa5rooms\x92\xa1a\xa1b\xa5flags\x80\xa6except\x90";
        let content = Content::Payload(packet.to_vec());
        assert_eq!(
            rules
                .pushes(&Message {
                    content: content.clone(),
                    ..message("")
                })
                .unwrap()
                .len(),
            2
        );
        let pushed = body_of(&rules, content);
        assert_eq!(
            (&pushed["event"], &pushed["data"]),
            (&json!("chat"), &json!({"n": 1}))
        );
    }

    #[test]
    fn a_message_becomes_the_push_that_its_publisher_means() {
        let usual = rules("field:userId", Some("field:event"), Some("field:payload"));
        let pushed = body(
            &usual,
            r#"{"userId":123,"event":"chat","payload":{"text":"hi"}}"#,
        );
        assert_eq!(
            (&pushed["event"], &pushed["data"]),
            (&json!("chat"), &json!({"text": "hi"}))
        );
        assert_eq!(
            body(&usual, r#"{"userId":123,"event":"logout"}"#)["data"],
            Value::Null
        );
        let by_channel = rules("channel:user:*", None, None);
        for (payload, data) in [
            (r#"{"a":1}"#, json!({"a": 1})),
            ("hello", json!("hello")),
            ("5\n", json!(5)),
            ("two\nlines", json!("two\nlines")),
        ] {
            assert_eq!(body(&by_channel, payload)["data"], data, "{payload}");
        }
        assert_eq!(
            body(&by_channel, "\u{8}\u{1}")["data_b64"],
            "CAE=",
            "a message of two binary bytes"
        );
        assert_eq!(
            body(
                &Rules {
                    format: Format::Binary,
                    ..by_channel
                },
                "text"
            )["data_b64"],
            "dGV4dA=="
        );
    }

    #[test]
    fn a_message_without_a_user_may_have_a_topic() {
        let topics = vec!["field:room".parse().unwrap()];
        let rules = Rules {
            topics,
            ..rules("field:user", None, None)
        };
        let receiver = |payload| {
            rules
                .pushes(&message(payload))
                .map(|pushes| pushes[0].receiver.clone())
        };
        assert_eq!(
            receiver(r#"{"user":"ann","room":"7"}"#).unwrap(),
            Receiver::User("ann".into())
        );
        assert_eq!(
            receiver(r#"{"room":"7"}"#).unwrap(),
            Receiver::Topic("7".into())
        );
        assert_eq!(
            receiver("{}").unwrap_err().to_string(),
            "it names no receiver in field:user or field:room"
        );
    }

    #[test]
    fn only_a_repetition_has_the_same_key() {
        let rules = rules("channel", None, None);
        let key = |identity: &str| {
            let message = Message {
                identity: identity.to_owned(),
                ..message("x")
            };
            rules.pushes(&message).unwrap().remove(0).idempotency_key
        };
        assert_eq!(key("a"), key("a"));
        assert_ne!(key("a"), key("b"));
        assert!(key(&"long".repeat(100)).len() <= 128);
    }
}
