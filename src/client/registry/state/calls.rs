//! Calls that wait for the answers of the sockets of this process.

use std::sync::Arc;
use std::time::Duration;

use switchboard_wire::http::CallBody;
use switchboard_wire::session_stream::{CallResult, CallResultBody, CallStatus, Delivery};

use super::mailbox::Queued;
use super::open_frames::Work;
use super::{FrameId, Serial, State};
use crate::registry::message::Content;

/// Most open calls of one socket, as in the gateways, and of the process.
const PER_SOCKET_MAX: usize = 512;
const CALLS_MAX: usize = 10_000;

#[derive(Debug)]
pub(super) struct OpenCall {
    id: String,
    serial: Serial,
    /// Whether the application has the call, so that the client may have it, too.
    is_taken: bool,
}

fn body_of(result: impl Into<CallResult>) -> CallResultBody {
    CallResultBody {
        call: Some(result.into()),
    }
}

impl State {
    pub(super) fn begin_call(&mut self, frame: FrameId, body: &Delivery<'_>, content: Content) {
        let serial = match self.callee(&body.connection) {
            Ok(serial) => serial,
            Err(status) => return self.link.answer(frame, &body_of(status)),
        };

        let call = OpenCall {
            id: content.id.clone(),
            serial,
            is_taken: false,
        };
        let within = Duration::from_millis(body.timeout_ms.map_or(CallBody::TIMEOUT_MS, u64::from));
        self.open.insert(frame, self.now + within, Work::Call(call));
        self.calls.insert((serial, frame));
        self.enqueue(serial, Queued::Call(frame, Arc::new(content)));
    }

    /// Hands a queued call to the application, unless the call has ended or its socket is fenced.
    pub(super) fn take_call(&mut self, frame: FrameId, is_fenced: bool) -> bool {
        if is_fenced {
            self.answer_call(frame, CallStatus::Fenced.into());
        }

        let Some(Work::Call(call)) = self.open.get_mut(frame) else {
            return false;
        };
        call.is_taken = true;
        true
    }

    /// Sends the result of a call, unless the call has ended.
    pub(crate) fn answer_call(&mut self, frame: FrameId, result: CallResult) {
        let Some(Work::Call(call)) = self.open.remove(frame) else {
            return;
        };
        self.calls.remove(&(call.serial, frame));
        if self.link.try_answer(frame, &body_of(result)) {
            return;
        }

        let failure = CallResult::failed("too_large", "the answer exceeds the largest frame", None);
        self.link.answer(frame, &body_of(failure));
    }

    /// Ends a call without an answer. A caller that has given up needs no `status`.
    pub(super) fn interrupt_call(
        &mut self,
        frame: FrameId,
        call: OpenCall,
        status: Option<CallStatus>,
    ) {
        self.calls.remove(&(call.serial, frame));
        if let Some(status) = status {
            self.link.answer(frame, &body_of(status));
        }
        if call.is_taken {
            self.tell(call.serial, Queued::CallEnded(call.id));
        }
    }

    /// Ends the calls of one socket, or of all.
    pub(super) fn disconnect_calls(&mut self, serial: Option<Serial>) {
        let frames: Vec<_> = match serial {
            Some(serial) => self.calls_of(serial).collect(),
            None => self.calls.iter().map(|(_, frame)| *frame).collect(),
        };

        for frame in frames {
            if let Some(Work::Call(call)) = self.open.remove(frame) {
                let status = if call.is_taken {
                    CallStatus::Disconnected
                } else {
                    CallStatus::Gone
                };
                self.interrupt_call(frame, call, Some(status));
            }
        }
    }

    fn calls_of(&self, serial: Serial) -> impl Iterator<Item = FrameId> {
        let first = FrameId::default();
        let calls = self.calls.range((serial, first)..(serial + 1, first));
        calls.map(|(_, frame)| *frame)
    }

    /// Socket of a connection, if it can take a call now.
    fn callee(&mut self, connection: &str) -> Result<Serial, CallStatus> {
        let serial = self.session.find(connection).ok_or(CallStatus::Gone)?;
        if !self
            .session
            .socket(serial)
            .is_some_and(|s| s.usage.takes_calls)
        {
            Err(CallStatus::Unsupported)
        } else if self.is_fenced(serial) {
            Err(CallStatus::Fenced)
        } else if self.calls.len() >= CALLS_MAX || self.calls_of(serial).count() >= PER_SOCKET_MAX {
            Err(CallStatus::Busy)
        } else if !self.has_room(serial) {
            // A full mailbox has closed a socket, while a name stays.
            let is_name = self.session.is_name(serial);
            Err(if is_name {
                CallStatus::Busy
            } else {
                CallStatus::Gone
            })
        } else {
            Ok(serial)
        }
    }
}
