//! One session stream without its socket: the frames that wait for it, and their acknowledgement.

use std::task::Waker;
use std::time::Duration;

use switchboard_wire::cutoff::RemoteClock;
use switchboard_wire::session_stream::{ARRAY_BYTES_MAX, Hello, ProcessFrame, join_binary};
use tokio::sync::oneshot;
use tokio_tungstenite::tungstenite::Message;

use super::{Moment, clock_ms};

/// Wait for a result, which makes an `ack` needless. The carrier allows 100 ms.
const ACK_AFTER: Duration = Duration::from_millis(50);

#[derive(Debug)]
pub(super) struct Stream {
    pub(super) hello: Hello,
    /// Whether the carrier has asked the process to attach elsewhere.
    pub(super) is_leaving: bool,
    pub(super) is_silent: bool,
    carrier_clock: RemoteClock,
    received: u64,
    acknowledged: u64,
    ack_at: Option<Moment>,
    /// Complete messages. The credit of the carrier and the limit of open pushes bound them.
    messages: Vec<Message>,
    /// Next array of frames, without its closing bracket.
    array: String,
    writer: Option<Waker>,
    /// Ends the task of the socket when it is dropped.
    _open: oneshot::Sender<()>,
}

impl Stream {
    pub(super) fn new(hello: Hello, open: oneshot::Sender<()>) -> Self {
        Self {
            hello,
            is_leaving: false,
            is_silent: false,
            carrier_clock: RemoteClock::default(),
            received: 0,
            acknowledged: 0,
            ack_at: None,
            messages: Vec::new(),
            array: String::new(),
            writer: None,
            _open: open,
        }
    }

    /// Queues a frame, and returns `false` if it is too large for the carrier.
    pub(super) fn send(&mut self, frame: &ProcessFrame<'_>, payload: Option<&[u8]>) -> bool {
        let json = serde_json::to_string(frame).expect("frames have a JSON form");
        if json.len() > self.hello.frame_bytes_max {
            return false;
        }
        if let ProcessFrame::Result { re: seq, .. } | ProcessFrame::Ack { seq } = frame {
            self.acknowledged = self.acknowledged.max(*seq);
        }

        // The brackets, or a comma and a bracket, take two bytes.
        let room = ARRAY_BYTES_MAX - 2;
        let is_alone = json.len() > room || matches!(frame, ProcessFrame::Attach { .. });
        if payload.is_some() || is_alone || self.array.len() + json.len() > room {
            self.end_array();
        }

        if let Some(payload) = payload {
            let message = join_binary(&json, payload);
            self.messages.push(Message::binary(message));
        } else if is_alone {
            self.messages.push(Message::text(json));
        } else {
            self.array
                .push(if self.array.is_empty() { '[' } else { ',' });
            self.array.push_str(&json);
        }
        self.wake_writer();
        true
    }

    /// Takes the messages for the socket. Without any, `writer` is woken for the next one.
    pub(super) fn take_messages(&mut self, writer: &Waker) -> Vec<Message> {
        self.end_array();
        if self.messages.is_empty() {
            self.writer = Some(writer.clone());
        }
        std::mem::take(&mut self.messages)
    }

    pub(super) fn wake_writer(&mut self) {
        if let Some(writer) = self.writer.take() {
            writer.wake();
        }
    }

    /// Takes the reading of the carrier's clock in a frame that has just arrived.
    pub(super) fn observe_clock(&mut self, reading: Option<u64>, now: Moment) {
        if let Some(remote_ms) = reading {
            self.carrier_clock.observe(remote_ms, clock_ms(now));
        }
    }

    /// Converts the cutoff of a broadcast to the own clock. `None` unless the broadcast is late.
    pub(super) fn passed_cutoff(&self, cutoff: Option<u64>, now: Moment) -> Option<u64> {
        let local_ms = self.carrier_clock.local(cutoff?)?;
        (local_ms < clock_ms(now)).then_some(local_ms)
    }

    pub(super) fn note_received(&mut self, seq: u64, now: Moment) {
        if self.received == self.acknowledged {
            self.ack_at = Some(now + ACK_AFTER);
        }
        self.received = seq;
    }

    /// Time at which an `ack` is due.
    pub(super) fn deadline(&self) -> Option<Moment> {
        self.ack_at.filter(|_| self.received > self.acknowledged)
    }

    pub(super) fn tick(&mut self, now: Moment) {
        if self.deadline().is_some_and(|at| at <= now) {
            self.send(&ProcessFrame::Ack { seq: self.received }, None);
        }
    }

    fn end_array(&mut self) {
        if !self.array.is_empty() {
            self.array.push(']');
            let array = std::mem::take(&mut self.array);
            self.messages.push(Message::text(array));
        }
    }
}
