//! Streams of a session: the current one, former ones that still answer, and that of an attempt.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::value::to_raw_value;
use switchboard_wire::session_stream::{Hello, ProcessFrame, Receivers};

use super::pushes::EncodedPush;
use super::stream::Stream;
use super::{FrameId, Moment, StreamId, clock_ms};

#[derive(Debug, Default)]
pub(super) struct Link {
    pub(super) streams: BTreeMap<StreamId, Stream>,
    /// Stream of the latest attachment.
    pub(super) current: Option<StreamId>,
    /// Latest id of a stream or a request.
    latest_id: u64,
}

impl Link {
    pub(super) fn next_id(&mut self) -> u64 {
        self.latest_id += 1;
        self.latest_id
    }

    pub(super) fn hello(&self, stream: StreamId) -> Option<&Hello> {
        self.streams.get(&stream).map(|stream| &stream.hello)
    }

    pub(super) fn current(&self) -> Option<&Stream> {
        self.streams.get(&self.current?)
    }

    pub(super) fn current_mut(&mut self) -> Option<&mut Stream> {
        self.streams.get_mut(&self.current?)
    }

    /// Sends a push, and returns the id of its request.
    pub(super) fn send_push(&mut self, stream: StreamId, push: &EncodedPush, began: Moment) -> u64 {
        let id = self.next_id();
        let is_broadcast = !matches!(push.to, Receivers::User(_) | Receivers::Connection(_));
        let frame = ProcessFrame::Push {
            id,
            began: is_broadcast.then(|| clock_ms(began)),
            body: &push.body,
        };

        if let Some(stream) = self.streams.get_mut(&stream) {
            stream.send(&frame, push.binary.as_deref());
        }
        id
    }

    /// Sends the result of a frame. One that is too large becomes an empty result, which the
    /// carrier counts as a failure.
    pub(super) fn answer(&mut self, frame: FrameId, body: &impl Serialize) {
        if !self.try_answer(frame, body) {
            self.try_answer(frame, &serde_json::Map::new());
        }
    }

    /// Sends the result of a frame, and returns `false` if it is too large.
    pub(super) fn try_answer(&mut self, frame: FrameId, body: &impl Serialize) -> bool {
        // The sender of a frame on a closed stream has got its failure from the carrier.
        let Some(stream) = self.streams.get_mut(&frame.stream) else {
            return true;
        };

        let body = &to_raw_value(body).expect("results have a JSON form");
        let re = frame.seq;
        stream.send(&ProcessFrame::Result { re, body }, None)
    }
}
