//! Push frames. Each consists of a head for one connection, and a tail that all receivers share.

use std::io::Write;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, OnceLock};

use serde::{Deserialize, Serialize};
use serde_json::json;
use smallvec::SmallVec;
use switchboard_directory::{Revision, scope};
use switchboard_runtime::clock::Rfc3339;

use crate::delivery::{Message, Order, Payload};
use crate::receipt::Ack;
use crate::stored::Link;

/// Event of the push that replaces a message which the client rejects.
pub const DROPPED_EVENT: &str = "switchboard.dropped";

/// Shared part of a push, encoded once for all receivers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PushTail {
    text: Box<str>,
    /// Position in the text where the id ends.
    id_end: u16,
    /// Set for a broadcast: revision that its sender knew.
    resolved: Option<Revision>,
    fields: TailFields,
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

/// Facts about a message that a gateway needs as values.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct TailFields {
    topic: Option<Arc<str>>,
    event: Option<Arc<str>>,
    /// Absent in the first attempt.
    attempt: Option<u32>,
    is_keyed: bool,
    link: Option<Link>,
    /// Such a message never enters a replay buffer, and so never travels as a tail.
    #[serde(skip)]
    is_volatile: bool,
    /// Only the gateway that got the message from its sender needs this.
    #[serde(skip)]
    order: Option<Order>,
}

impl TailFields {
    fn is_notice(&self) -> bool {
        self.topic.is_none() && self.event.as_deref() == Some(DROPPED_EVENT)
    }
}

/// Tagged form of a list of tails, which has their fields beside their texts.
pub(crate) mod tagged_tails {
    use super::{Arc, Deserialize, PushTail, Serialize};

    pub(crate) fn serialize<S: serde::Serializer>(
        tails: &[Arc<PushTail>],
        to: S,
    ) -> Result<S::Ok, S::Error> {
        let all = tails
            .iter()
            .map(|tail| (&tail.text, tail.id_end, tail.resolved, &tail.fields));
        all.collect::<Vec<_>>().serialize(to)
    }

    pub(crate) fn deserialize<'de, D: serde::Deserializer<'de>>(
        from: D,
    ) -> Result<Vec<Arc<PushTail>>, D::Error> {
        let tail = |(text, id_end, resolved, fields)| {
            Arc::new(PushTail::from_parts(text, id_end, resolved, fields))
        };
        Ok(Vec::deserialize(from)?.into_iter().map(tail).collect())
    }
}

/// Text before the id.
const BEFORE_ID: &str = "\"id\":\"";

/// Text between the id and the rest.
const AFTER_ID: &str = "\",";

/// Maximum length of a topic or event that a replacement for a rejected message repeats, in bytes.
const NAME_BYTES_MAX: usize = 128;

impl PushTail {
    /// Encodes the part of a message that all of its receivers share.
    pub fn of(message: &Message) -> Self {
        // A push to all clients of an app has only the scope of that app as its topic.
        let bare = |topic: &Arc<str>| match scope::bare(topic) {
            "" => None,
            bare if bare.len() == topic.len() => Some(Arc::clone(topic)),
            bare => Some(bare.into()),
        };
        let fields = TailFields {
            topic: message.topic.as_ref().and_then(bare),
            event: message.event.clone(),
            attempt: None,
            is_keyed: message.is_keyed,
            link: message.link,
            is_volatile: message.is_volatile,
            order: message.order,
        };

        let at = message
            .stored_ms
            .map_or_else(String::new, |ms| format!("\"at\":\"{}\",", Rfc3339(ms)));
        let from = message.publisher().map_or_else(String::new, |from| {
            let json = serde_json::to_string(&from).expect("texts have a JSON form");
            format!("\"from\":{json},")
        });
        let volatile = if message.is_volatile {
            "\"volatile\":true,"
        } else {
            ""
        };
        let (before, after) = match &message.data {
            Payload::Json(_) => ("\"data\":", ""),
            Payload::Base64(_) | Payload::Binary(_) => ("\"data_b64\":\"", "\""),
        };
        let data = message.data.text();

        let parts = [&*at, &from, volatile, before, &data, after];
        Self::encode(&message.id, fields, message.ack == Ack::Client, &parts)
    }

    /// Place of the message among those of its sender, if it has one.
    pub fn order(&self) -> Option<Order> {
        self.fields.order
    }

    /// Encodes the fields of a call.
    pub fn of_call(message: &Message) -> Self {
        let fields = TailFields {
            event: message.event.clone(),
            ..Default::default()
        };

        let mut digits = itoa::Buffer::new();
        let timeout_ms = digits.format(message.timeout_ms);
        let data = message.data.text();
        let parts = ["\"timeout_ms\":", timeout_ms, ",\"data\":", &data];
        Self::encode(&message.id, fields, false, &parts)
    }

    /// Encodes a message. The parts of `data` are its last fields.
    fn encode(id: &str, fields: TailFields, ack: bool, data: &[&str]) -> Self {
        let mut head = Head::new();
        field(&mut head, "id", id);
        // An id that is longer than any generated one is not compared.
        let id_end = u16::try_from(head.len() - AFTER_ID.len()).unwrap_or_default();

        if let Some(topic) = &fields.topic {
            field(&mut head, "topic", topic);
        }
        if let Some(event) = &fields.event {
            field(&mut head, "event", event);
        }
        // A replacement has no topic, so a client would take its position for that of the inbox.
        if let Some(link) = fields.link
            && !fields.is_notice()
        {
            write!(head, "\"position\":\"{}\",", link.position).expect("a vector takes all bytes");
        }
        if ack {
            head.extend_from_slice(b"\"ack\":true,");
        }

        let data_bytes: usize = data.iter().map(|part| part.len()).sum();
        let mut text = String::with_capacity(head.len() + data_bytes + 1);
        text.push_str(str::from_utf8(&head).expect("it consists of texts"));
        text.extend(data.iter().copied());
        text.push('}');
        Self::from_parts(text.into(), id_end, None, fields)
    }

    fn from_parts(
        text: Box<str>,
        id_end: u16,
        resolved: Option<Revision>,
        fields: TailFields,
    ) -> Self {
        Self {
            text,
            id_end,
            resolved,
            fields,
            charge: Charge::default(),
        }
    }

    /// Marks the message as a broadcast whose sender knew this revision. To keep a broadcast for
    /// another client costs hardly any memory.
    #[must_use]
    pub fn shared(self, resolved: Revision) -> Self {
        Self {
            resolved: Some(resolved),
            ..self
        }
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
        self.text
            .get(BEFORE_ID.len()..self.id_end.into())
            .unwrap_or_default()
    }

    /// Topic and link of a stored message. Without a topic, the message is from an inbox.
    pub fn stored(&self) -> Option<(Option<&str>, Link)> {
        if self.is_notice() {
            return None;
        }

        let link = self.link()?;
        Some((self.fields.topic.as_deref(), link))
    }

    /// Link of a stored message, or of the one that this message replaces.
    pub fn link(&self) -> Option<Link> {
        self.fields.link
    }

    /// Whether the id stands for an idempotency key.
    pub fn is_keyed(&self) -> bool {
        self.fields.is_keyed
    }

    /// Whether the frame asks its client for an acknowledgement.
    pub fn asks_for_ack(&self) -> bool {
        // The quotes of names are escaped, so only the data could contain these texts, too.
        self.text
            .split_once(",\"data")
            .is_some_and(|(head, _)| head.contains(",\"ack\":true"))
    }

    /// Whether the message is dropped for a client that is away or behind.
    #[inline]
    pub fn is_volatile(&self) -> bool {
        self.fields.is_volatile
    }

    /// Length of the shared part, in bytes.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.text.len()
    }

    /// Memory that is freed when one client no longer needs the message, in bytes.
    #[inline]
    pub fn own_bytes(&self) -> usize {
        // A later attempt is a copy for one client.
        if self.is_shared() && self.attempt() == 1 {
            0
        } else {
            self.text.len()
        }
    }

    /// Adds the bytes that no single client owns to a counter, once, for the life of this value.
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
        self.fields.attempt.unwrap_or(1)
    }

    /// The same message for the next attempt. `None` if the text has no place for the number.
    pub fn next_attempt(&self) -> Option<Self> {
        if self.id_end == 0 {
            return None;
        }

        // The number follows the id, and replaces that of the earlier attempt.
        let after_id = usize::from(self.id_end) + AFTER_ID.len();
        let (before, rest) = self.text.split_at_checked(after_id)?;
        let rest = if self.fields.attempt.is_some() {
            rest.split_once(',')?.1
        } else {
            rest
        };

        let attempt = self.attempt().saturating_add(1);
        let fields = TailFields {
            attempt: Some(attempt),
            ..self.fields.clone()
        };
        let text = format!("{before}\"attempt\":{attempt},{rest}").into();
        Some(Self::from_parts(text, self.id_end, self.resolved, fields))
    }

    /// Replacement for this message after the client closed the connection over it with this code.
    /// `None` if this message is such a replacement itself.
    pub fn dropped(&self, close_code: u16) -> Option<Self> {
        if self.is_notice() {
            return None;
        }

        let mut data = json!({ "bytes": self.bytes(), "close_code": close_code });
        for (name, value) in [("topic", &self.fields.topic), ("event", &self.fields.event)] {
            if let Some(value) = value.as_ref().filter(|value| value.len() <= NAME_BYTES_MAX) {
                data[name] = json!(**value);
            }
        }

        let fields = TailFields {
            topic: None,
            event: Some(DROPPED_EVENT.into()),
            attempt: None,
            ..self.fields
        };
        let notice = Self::encode(self.id(), fields, false, &["\"data\":", &data.to_string()]);
        Some(Self {
            resolved: self.resolved,
            ..notice
        })
    }

    /// Whether this message replaces a rejected one.
    pub fn is_notice(&self) -> bool {
        self.fields.is_notice()
    }
}

/// Text of a tail before its data. It lives on the stack, unless its names are long.
type Head = SmallVec<[u8; 256]>;

#[inline]
fn field(to: &mut Head, name: &str, value: &str) {
    to.push(b'"');
    to.extend_from_slice(name.as_bytes());
    to.extend_from_slice(b"\":");

    let needs_no_escape = |byte: u8| byte >= b' ' && byte != b'"' && byte != b'\\';
    if value.bytes().all(needs_no_escape) {
        to.push(b'"');
        to.extend_from_slice(value.as_bytes());
        to.push(b'"');
    } else {
        serde_json::to_writer(&mut *to, value).expect("a vector takes all bytes");
    }
    to.push(b',');
}

/// Text of one push for one connection, in two parts: the head with its sequence number and grant,
/// and the shared tail.
#[inline]
pub fn push_frame(seq: u64, granted: u64, tail: &PushTail) -> (PushHead, &str) {
    let mut digits = itoa::Buffer::new();
    let start = ["{\"type\":\"push\",\"seq\":", digits.format(seq)];
    (PushHead::new(&start, granted), &tail.text)
}

/// Like [`push_frame`], for a call. A call has no place in the sequence of pushes.
pub fn call_frame(granted: u64, tail: &PushTail) -> (PushHead, &str) {
    (PushHead::new(&["{\"type\":\"call\""], granted), &tail.text)
}

/// Head of a push frame, with the fields of one connection. It lives on the stack.
#[derive(Debug)]
pub struct PushHead {
    text: [u8; 80],
    length: usize,
}

impl PushHead {
    #[inline]
    fn new(start: &[&str], granted: u64) -> Self {
        let mut head = Self {
            text: [0; 80],
            length: 0,
        };

        for part in start {
            head.add(part);
        }
        head.add(",\"granted\":");
        head.add(itoa::Buffer::new().format(granted));
        head.add(",");
        head
    }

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
