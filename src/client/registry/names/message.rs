//! Messages for a name, and their results.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::value::{RawValue, to_raw_value};

use crate::Error;
use crate::registry::message::Content;
use crate::registry::state::Serial;
use crate::registry::{self, IncomingCall, Registration, Registry};

/// Request whose sender waits for a result.
#[derive(Debug)]
enum Request {
    Push(registry::Message),
    Call(IncomingCall),
}

/// Push or call for a name. The sender gets a [`reply`](Self::reply) if it waits for one.
///
/// A push that is dropped counts as received, and not as acknowledged. A call that is dropped has
/// the outcome `unknown`.
#[derive(Debug)]
pub struct Message {
    /// `None` once the result is sent.
    request: Option<Request>,
    registry: Registry,
    serial: Serial,
}

impl Message {
    pub(super) fn of_push(push: registry::Message, name: &Registration) -> Self {
        Self::new(Request::Push(push), name)
    }

    pub(super) fn of_call(call: IncomingCall, name: &Registration) -> Self {
        Self::new(Request::Call(call), name)
    }

    fn new(request: Request, name: &Registration) -> Self {
        Self {
            request: Some(request),
            registry: name.registry().clone(),
            serial: name.serial(),
        }
    }

    /// ID of the message.
    pub fn id(&self) -> &str {
        &self.content().id
    }

    /// Name that the sender gave the message.
    pub fn event(&self) -> Option<&str> {
        self.content().event.as_deref()
    }

    /// Reads the JSON of the message.
    ///
    /// # Errors
    /// If the message has another form.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, serde_json::Error> {
        serde_json::from_slice(self.bytes())
    }

    /// Binary data of the message, or its JSON text.
    pub fn bytes(&self) -> &[u8] {
        self.content().data()
    }

    /// Acknowledges the message, with an answer for the sender.
    ///
    /// # Errors
    /// If the value has no JSON form. The message then counts as dropped.
    pub fn reply(mut self, value: &impl Serialize) -> Result<(), Error> {
        let reply = to_raw_value(value)
            .map_err(|error| Error::argument(format!("reply: no JSON form: {error}")))?;

        match self.take_answerable() {
            Some(Request::Push(push)) => push.acknowledged(&reply),
            Some(Request::Call(call)) => call.reply(&reply),
            None => {}
        }
        Ok(())
    }

    /// Acknowledges the message without an answer. A caller gets `null`.
    pub fn ack(mut self) {
        match self.take_answerable() {
            Some(Request::Push(push)) => push.acknowledged_without_reply(),
            Some(Request::Call(call)) => call.reply(&RawValue::NULL),
            None => {}
        }
    }

    fn content(&self) -> &Content {
        match self.request.as_ref().expect("a result ends the message") {
            Request::Push(push) => push.content(),
            Request::Call(call) => call.content(),
        }
    }

    /// Takes the request while this process has the name. Later, the next owner does not know the
    /// effect of the message, so the sender learns that the outcome is unknown.
    fn take_answerable(&mut self) -> Option<Request> {
        let request = self.request.take()?;
        if self.registry.hub().update(|s| s.may_answer(self.serial)) {
            return Some(request);
        }

        if let Request::Push(push) = request {
            push.timed_out();
        }
        None
    }
}

impl Drop for Message {
    fn drop(&mut self) {
        if let Some(Request::Push(push)) = self.take_answerable() {
            push.written();
        }
    }
}
