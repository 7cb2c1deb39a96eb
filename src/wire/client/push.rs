//! Push frames. Each consists of a head for one connection, and a tail that all receivers share.
//!
//! Between gateways a tail travels as its text, which also has the number of the attempt. So this
//! number moves with the client, also through gateways of older releases.

use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, OnceLock};

use serde::{Deserialize, Serialize};
use serde_json::json;
use switchboard_directory::Revision;

use crate::stored::Link;

/// Event of the push that replaces a message which the client rejects.
pub const DROPPED_EVENT: &str = "switchboard.dropped";

/// Shared part of a push, encoded once for all receivers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "TransferredTail")]
pub struct PushTail {
    text: Box<str>,
    /// Position in the text where the id ends.
    id_end: u16,
    /// Set for a broadcast: revision that its sender knew.
    resolved: Option<Revision>,
    #[serde(skip)]
    labels: Labels,
    #[serde(skip)]
    charge: Charge,
}

/// Bytes of a tail in a counter that all of its receivers share. They leave the counter with the
/// tail. A charge is no part of the message: a copy has none, and all are equal.
#[derive(Debug, Default)]
struct Charge(OnceLock<(Arc<AtomicI64>, i64)>);

impl Clone for Charge {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl PartialEq for Charge {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Charge {}

impl Drop for Charge {
    fn drop(&mut self) {
        if let Some((counter, bytes)) = self.0.get() {
            counter.fetch_sub(*bytes, Ordering::Relaxed);
        }
    }
}

/// Fields of the text that a gateway needs as values.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
struct Labels {
    topic: Option<Box<str>>,
    event: Option<Box<str>>,
    /// Absent in the first attempt.
    attempt: Option<u32>,
}

/// Tail from another gateway.
#[derive(Deserialize)]
struct TransferredTail {
    text: Box<str>,
    id_end: u16,
    resolved: Option<Revision>,
}

impl From<TransferredTail> for PushTail {
    fn from(TransferredTail { text, id_end, resolved }: TransferredTail) -> Self {
        let labels = serde_json::from_str(&format!("{{{text}")).unwrap_or_default();
        Self { text, id_end, resolved, labels, charge: Charge::default() }
    }
}

/// Text before the id.
const BEFORE_ID: &str = "\"id\":\"";

/// Text between the id and the rest.
const AFTER_ID: &str = "\",";

/// Maximum length of a topic or event that a replacement for a rejected message repeats, in bytes.
const NAME_BYTES_MAX: usize = 128;

impl PushTail {
    /// Encodes the shared part. `data` is `("data", JSON text)` or `("data_b64", JSON string)`, and
    /// is copied unchanged.
    pub fn new(id: &str, topic: Option<&str>, event: Option<&str>, data: (&str, &str), ack: bool) -> Self {
        let mut tail = String::with_capacity(48 + id.len() + data.1.len() + event.map_or(0, str::len));
        field(&mut tail, "id", id);
        // An id that is longer than any generated one is not compared.
        let id_end = u16::try_from(tail.len() - AFTER_ID.len()).unwrap_or_default();
        // A replacement has no topic, so a client would take its position for that of the inbox.
        let link = Link::of_message_id(id).filter(|_| topic.is_some() || event != Some(DROPPED_EVENT));
        let position = link.map(|link| link.position.to_string());
        for (name, value) in [("topic", topic), ("event", event), ("position", position.as_deref())] {
            if let Some(value) = value {
                field(&mut tail, name, value);
            }
        }
        if ack {
            tail.push_str("\"ack\":true,");
        }
        tail.push('"');
        tail.push_str(data.0);
        tail.push_str("\":");
        tail.push_str(data.1);
        tail.push('}');
        let labels = Labels { topic: topic.map(Box::from), event: event.map(Box::from), attempt: None };
        Self { text: tail.into(), id_end, resolved: None, labels, charge: Charge::default() }
    }

    /// Marks the message as a broadcast whose sender knew this revision. To keep a broadcast for
    /// another client costs hardly any memory.
    #[must_use]
    pub fn shared(self, resolved: Revision) -> Self {
        Self { resolved: Some(resolved), ..self }
    }

    /// Revision that the sender of a broadcast knew; `None` for other messages.
    pub fn resolved(&self) -> Option<Revision> {
        self.resolved
    }

    /// Whether the message is a broadcast.
    #[inline]
    pub fn is_shared(&self) -> bool {
        self.resolved.is_some()
    }

    /// Id of the message.
    pub fn id(&self) -> &str {
        // A message from another process can contain anything.
        self.text.get(BEFORE_ID.len()..self.id_end.into()).unwrap_or_default()
    }

    /// Topic and link of a stored message. Without a topic, the message is from an inbox.
    #[doc(hidden)]
    pub fn stored(&self) -> Option<(Option<&str>, Link)> {
        let link = Link::of_message_id(self.id()).filter(|_| !self.is_notice())?;
        Some((self.labels.topic.as_deref(), link))
    }

    /// Length of the shared part, in bytes.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.text.len()
    }

    /// Memory that is freed when one client no longer needs the message, in bytes.
    #[inline]
    pub fn own_bytes(&self) -> usize {
        if self.is_shared() && self.attempt() == 1 { 0 } else { self.text.len() }
    }

    /// Adds the bytes that no single client owns to a counter, once, for the life of this value.
    #[doc(hidden)]
    pub fn charge(&self, counter: &Arc<AtomicI64>) {
        self.charge.0.get_or_init(|| {
            let bytes = i64::try_from(self.bytes() - self.own_bytes()).unwrap_or_default();
            counter.fetch_add(bytes, Ordering::Relaxed);
            (Arc::clone(counter), bytes)
        });
    }

    /// Number of this attempt to send the message to its client, from 1.
    #[inline]
    pub fn attempt(&self) -> u32 {
        self.labels.attempt.unwrap_or(1)
    }

    /// The same message for the next attempt. `None` if the text has no place for the number.
    pub fn next_attempt(&self) -> Option<Self> {
        let after_id = usize::from(self.id_end) + AFTER_ID.len();
        let (before, rest) = self.text.split_at_checked(after_id).filter(|_| self.id_end > 0)?;
        let rest = if self.labels.attempt.is_some() { rest.split_once(',')?.1 } else { rest };
        let attempt = self.attempt().saturating_add(1);
        let labels = Labels { attempt: Some(attempt), ..self.labels.clone() };
        Some(Self {
            text: format!("{before}\"attempt\":{attempt},{rest}").into(),
            labels,
            charge: Charge::default(),
            ..*self
        })
    }

    /// Replacement for this message after the client closed the connection over it with this code.
    /// `None` if this message is such a replacement itself.
    pub fn dropped(&self, close_code: u16) -> Option<Self> {
        let mut data = json!({ "bytes": self.bytes(), "close_code": close_code });
        for (name, value) in [("topic", &self.labels.topic), ("event", &self.labels.event)] {
            if let Some(value) = value.as_ref().filter(|value| value.len() <= NAME_BYTES_MAX) {
                data[name] = json!(value);
            }
        }
        let notice = Self::new(self.id(), None, Some(DROPPED_EVENT), ("data", &data.to_string()), false);
        (!self.is_notice()).then_some(Self { resolved: self.resolved, ..notice })
    }

    /// Whether this message replaces a rejected one.
    pub fn is_notice(&self) -> bool {
        self.labels.topic.is_none() && self.labels.event.as_deref() == Some(DROPPED_EVENT)
    }
}

fn field(to: &mut String, name: &str, value: &str) {
    to.push('"');
    to.push_str(name);
    to.push_str("\":");
    if value.bytes().any(|byte| byte < b' ' || byte == b'"' || byte == b'\\') {
        to.push_str(&serde_json::to_string(value).expect("a string has a JSON form"));
    } else {
        to.extend(["\"", value, "\""]);
    }
    to.push(',');
}

/// Text of one push for one connection, in two parts: the head with its sequence number and grant,
/// and the shared tail.
#[inline]
pub fn push_frame(seq: u64, granted: u64, tail: &PushTail) -> (PushHead, &str) {
    let (mut head, mut digits) = (PushHead { text: [0; 80], length: 0 }, itoa::Buffer::new());
    head.add("{\"type\":\"push\",\"seq\":");
    head.add(digits.format(seq));
    head.add(",\"granted\":");
    head.add(digits.format(granted));
    head.add(",");
    (head, &tail.text)
}

/// Head of a push frame, with the fields of one connection. It lives on the stack.
#[derive(Debug)]
pub struct PushHead {
    text: [u8; 80],
    length: usize,
}

impl PushHead {
    #[inline]
    fn add(&mut self, text: &str) {
        self.text[self.length..][..text.len()].copy_from_slice(text.as_bytes());
        self.length += text.len();
    }

    /// The text.
    pub fn as_bytes(&self) -> &[u8] {
        &self.text[..self.length]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_push_frame_is_the_json_of_the_contract() {
        let tail = PushTail::new("m-1", None, Some("chat\"x"), ("data", "{\"a\":1}"), true);
        let (head, rest) = push_frame(42, 900, &tail);
        let value: serde_json::Value = serde_json::from_slice(&[head.as_bytes(), rest.as_bytes()].concat()).unwrap();
        let expected = serde_json::json!({"type":"push","id":"m-1","seq":42,"event":"chat\"x","data":{"a":1},"ack":true,"granted":900});
        assert_eq!(value, expected);
        assert_eq!(tail.id(), "m-1");
        assert_eq!(push_frame(u64::MAX, u64::MAX, &tail).0.as_bytes().len(), 73, "the longest fits");
    }
    #[test]
    fn an_attempt_is_counted_in_the_text_of_the_message() {
        let first = PushTail::new("m-1", Some("room"), Some("e"), ("data", "[1,2]"), true).shared(7);
        assert_eq!((first.attempt(), first.own_bytes()), (1, 0));
        let third = first.next_attempt().and_then(|second| second.next_attempt()).unwrap();
        assert_eq!((third.attempt(), third.id(), third.resolved()), (3, "m-1", Some(7)));
        assert_eq!(third.own_bytes(), third.bytes(), "it is a copy for one client");
        let (head, rest) = push_frame(1, 2, &third);
        let value: serde_json::Value = serde_json::from_slice(&[head.as_bytes(), rest.as_bytes()].concat()).unwrap();
        assert_eq!((&value["attempt"], &value["topic"], &value["data"]), (&3.into(), &"room".into(), &json!([1, 2])));
        let endless = PushTail::new(&"x".repeat(70_000), None, None, ("data", "1"), false);
        assert_eq!((endless.attempt(), endless.next_attempt()), (1, None));
    }

    #[test]
    fn what_takes_the_place_of_a_message_names_it_and_is_never_replaced_itself() {
        let message = PushTail::new("m-1", Some("room"), Some("e\""), ("data", &"1".repeat(5000)), true);
        let notice = message.next_attempt().unwrap().dropped(1009).unwrap();
        let (head, rest) = push_frame(1, 2, &notice);
        let value: serde_json::Value = serde_json::from_slice(&[head.as_bytes(), rest.as_bytes()].concat()).unwrap();
        assert_eq!((&value["id"], &value["event"]), (&json!("m-1"), &json!(DROPPED_EVENT)));
        let bytes = message.next_attempt().unwrap().bytes();
        assert_eq!(value["data"], json!({"topic": "room", "event": "e\"", "bytes": bytes, "close_code": 1009}));
        assert_eq!(notice.dropped(1003), None);
        assert_eq!(notice.next_attempt().unwrap().dropped(1003), None);
    }

    #[test]
    fn a_tail_is_the_same_at_another_gateway() {
        let first = PushTail::new("m-1", Some("r\"é"), Some("e"), ("data", r#"{"attempt":7}"#), true).shared(7);
        for tail in [first.next_attempt().unwrap(), first.dropped(1009).unwrap(), first] {
            assert_eq!(serde_json::from_value::<PushTail>(serde_json::to_value(&tail).unwrap()).unwrap(), tail);
        }
    }
}
