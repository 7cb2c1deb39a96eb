//! Pushes and calls in the hands of the application. Each reports its outcome exactly once.

use std::borrow::Cow;
use std::hash::Hash;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Serialize, Serializer};
use serde_json::value::{RawValue, to_raw_value};
use switchboard_wire::http::{Ack, ReplyError, TargetStatus};
use switchboard_wire::session_stream::{CallResult, CallStatus, Delivery, Publisher};

use super::Registry;
use super::state::{FrameId, Receipt, Write};

/// Data of a message.
#[derive(Debug)]
enum Payload {
    Json(Box<RawValue>),
    Binary(Bytes),
}

/// Trace context of the sender, as in the headers of W3C.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Trace {
    /// Value of `traceparent`.
    pub parent: String,
    /// Value of `tracestate`.
    pub state: Option<String>,
}

/// Parts of a delivery that travel beside its body.
#[derive(Debug)]
pub(super) struct FrameExtras {
    pub(super) binary: Option<Bytes>,
    pub(super) traceparent: Option<String>,
    pub(super) tracestate: Option<String>,
}

/// Push or call, which all its receivers share.
#[derive(Debug)]
pub(super) struct Content {
    pub(super) id: String,
    pub(super) event: Option<String>,
    payload: Payload,
    from: Option<Publisher>,
    trace: Option<Trace>,
    wants_reply: bool,
}

impl Content {
    pub(super) fn take_from(body: &mut Delivery<'_>, extras: FrameExtras) -> Self {
        let decoded = || Some(STANDARD.decode(body.data_b64.as_deref()?).ok()?.into());
        let payload = match extras.binary.or_else(decoded) {
            Some(bytes) => Payload::Binary(bytes),
            None => Payload::Json(body.data.take().map(Cow::into_owned).unwrap_or_default()),
        };
        let trace = extras.traceparent.map(|parent| Trace {
            parent,
            state: extras.tracestate,
        });

        Self {
            id: std::mem::take(&mut body.id).into_owned(),
            event: body.event.take().map(Cow::into_owned),
            payload,
            from: body.from.take(),
            trace,
            wants_reply: body.ack == Ack::Client,
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.data().len()
    }

    /// Parts that a repetition of the message must share.
    pub(super) fn identity(&self) -> impl Hash {
        (&self.event, self.data())
    }

    fn json(&self) -> &RawValue {
        match &self.payload {
            Payload::Json(json) => json,
            Payload::Binary(_) => RawValue::NULL,
        }
    }

    pub(super) fn data(&self) -> &[u8] {
        match &self.payload {
            Payload::Json(json) => json.get().as_bytes(),
            Payload::Binary(bytes) => bytes,
        }
    }
}

/// Push for one socket, or for the process.
///
/// Its sender waits for [`Self::written`] or [`Self::acknowledged`]. A message that is dropped
/// without either has the status `gone`.
#[derive(Debug)]
pub struct Message {
    registry: Registry,
    content: Arc<Content>,
    topic: Option<Arc<str>>,
    write: Write,
    receipt: Receipt,
}

/// JSON form of a [`Message`].
#[derive(Serialize)]
struct MessageFields<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    event: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    topic: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    from: Option<&'a Publisher>,
    #[serde(skip_serializing_if = "Option::is_none")]
    data: Option<&'a RawValue>,
    #[serde(skip_serializing_if = "Option::is_none")]
    data_b64: Option<String>,
}

impl Message {
    pub(super) fn new(
        registry: Registry,
        content: Arc<Content>,
        topic: Option<Arc<str>>,
        write: Write,
    ) -> Self {
        // An application may ignore what clients publish, and then nothing has failed.
        let status = match content.from {
            Some(_) => TargetStatus::Written,
            None => TargetStatus::Gone,
        };
        Self {
            registry,
            content,
            topic,
            write,
            receipt: status.into(),
        }
    }

    /// Name of the message.
    pub fn event(&self) -> Option<&str> {
        self.content.event.as_deref()
    }

    /// Topic through which the socket gets the message.
    pub fn topic(&self) -> Option<&str> {
        self.topic.as_deref()
    }

    /// Verified sender, if a client has published the message. That client has chosen the event and
    /// the data freely.
    pub fn publisher(&self) -> Option<&Publisher> {
        self.content.from.as_ref()
    }

    /// JSON data, as its sender has written it; `null` in a binary message.
    pub fn data(&self) -> &RawValue {
        self.content.json()
    }

    /// Data of a binary message.
    pub fn bytes(&self) -> Option<&Bytes> {
        match &self.content.payload {
            Payload::Json(_) => None,
            Payload::Binary(bytes) => Some(bytes),
        }
    }

    /// Reads the data.
    ///
    /// # Errors
    /// If the data has another form.
    pub fn json<T: DeserializeOwned>(&self) -> serde_json::Result<T> {
        serde_json::from_slice(self.content.data())
    }

    /// Whole message as a JSON object, with `event`, `topic` and `from` if it has them, and `data`
    /// or `data_b64`.
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("texts and JSON have a JSON form")
    }

    /// Trace context of the sender.
    pub fn trace(&self) -> Option<&Trace> {
        self.content.trace.as_ref()
    }

    /// Whether the sender counts only [`Self::acknowledged`] as delivered.
    pub fn wants_reply(&self) -> bool {
        self.content.wants_reply
    }

    /// Reports that the message is in the socket.
    pub fn written(mut self) {
        self.receipt.status = TargetStatus::Written;
    }

    /// Reports that the client has acknowledged the message, with its reply.
    pub fn acknowledged(mut self, reply: &impl Serialize) {
        if !self.wants_reply() {
            return self.written();
        }

        self.receipt.status = TargetStatus::Acked;
        match to_raw_value(reply) {
            Ok(reply) => self.receipt.reply = Some(reply),
            Err(_) => self.receipt.reply_error = Some(ReplyError::Invalid),
        }
    }

    pub(super) fn acknowledged_without_reply(mut self) {
        if !self.wants_reply() {
            return self.written();
        }

        self.receipt.status = TargetStatus::Acked;
    }

    /// Reports that the message may have taken effect, and that the sender can't rely on it.
    pub(super) fn timed_out(mut self) {
        self.receipt.status = TargetStatus::Timeout;
    }

    pub(super) fn content(&self) -> &Content {
        &self.content
    }
}

impl Serialize for Message {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (data, data_b64) = match &self.content.payload {
            Payload::Json(json) => (Some(&**json), None),
            Payload::Binary(bytes) => (None, Some(STANDARD.encode(bytes))),
        };
        let fields = MessageFields {
            event: self.event(),
            topic: self.topic(),
            from: self.publisher(),
            data,
            data_b64,
        };
        fields.serialize(serializer)
    }
}

impl Drop for Message {
    fn drop(&mut self) {
        let receipt = std::mem::replace(&mut self.receipt, TargetStatus::Gone.into());
        let hub = self.registry.hub();
        hub.update(|state| state.end_write(self.write, receipt));
    }
}

/// Call for the client of a socket. Write it in your protocol, and keep it until the client answers
/// or [`Event::CallEnded`](super::Event::CallEnded) names it.
///
/// If it is dropped without an answer, the caller learns that the outcome is unknown.
#[derive(Debug)]
pub struct IncomingCall {
    registry: Registry,
    content: Arc<Content>,
    frame: FrameId,
    result: CallResult,
}

impl IncomingCall {
    pub(super) fn new(registry: Registry, content: Arc<Content>, frame: FrameId) -> Self {
        Self {
            registry,
            content,
            frame,
            result: CallStatus::Disconnected.into(),
        }
    }

    /// Id of the call, which is unique in the cluster.
    pub fn id(&self) -> &str {
        &self.content.id
    }

    /// Name of the call, by which the client finds its handler.
    pub fn event(&self) -> &str {
        self.content.event.as_deref().unwrap_or_default()
    }

    /// Data of the call.
    pub fn data(&self) -> &RawValue {
        self.content.json()
    }

    /// Trace context of the caller.
    pub fn trace(&self) -> Option<&Trace> {
        self.content.trace.as_ref()
    }

    /// Passes the reply of the client on. One without a JSON form becomes the error `invalid`.
    pub fn reply(mut self, reply: &impl Serialize) {
        match to_raw_value(reply) {
            Ok(reply) => self.result = CallResult::replied(reply),
            Err(error) => self.fail("invalid", &format!("no JSON form: {error}"), None),
        }
    }

    /// Passes the error of the client's handler on.
    pub fn fail(mut self, code: &str, message: &str, data: Option<&RawValue>) {
        self.result = CallResult::failed(code, message, data);
    }

    pub(super) fn content(&self) -> &Content {
        &self.content
    }
}

impl Drop for IncomingCall {
    fn drop(&mut self) {
        let result = std::mem::replace(&mut self.result, CallStatus::Disconnected.into());
        let hub = self.registry.hub();
        hub.update(|state| state.answer_call(self.frame, result));
    }
}
