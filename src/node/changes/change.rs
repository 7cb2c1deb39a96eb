//! Changes of one revision, retained as the frame that watchers get. Older frames are compressed.

use std::sync::{Arc, Weak};

use switchboard_directory::{Event, MemberEvent, Revision};
use switchboard_runtime::lock::Lock;
use switchboard_runtime::net::framed::{self, Encoded};
use switchboard_wire::frames::WatchMessage;
use switchboard_wire::http::ServerEndCause;
use switchboard_wire::peer::WatchFrame;

use super::closed_connections::RetainedSessionEnd;
use super::event_json;
use super::member_events::{MemberCursor, RetainedMembers};
use super::user_index::{RUN_BYTES, STEP_BYTES};

/// Estimated memory of a change besides its fields: the overhead of three allocations, and its
/// entry in the queue.
const OVERHEAD_BYTES: usize = 96;

/// Size from which a frame is compressed. Smaller ones have too few similar events.
const COMPRESSED_FROM_BYTES: usize = 512;

/// Retained form of a frame.
#[derive(Debug, Clone)]
enum StoredFrame {
    Plain(Encoded<WatchMessage>),
    Compressed(Arc<[u8]>),
}

/// The changes of one revision.
#[derive(Debug)]
pub(crate) struct Change {
    pub(crate) revision: Revision,
    pub(crate) at_ms: u64,
    /// Ends of sessions among the events, in order.
    pub(crate) ends: Box<[RetainedSessionEnd]>,
    frame: Lock<StoredFrame>,
    /// Number of events in the frame.
    len: usize,
    members: Option<Box<RetainedMembers>>,
    /// Decoded events, which readers share as long as one of them has them.
    events: Lock<Weak<Vec<Event>>>,
}

impl Change {
    /// Encodes events, and returns them beside the change.
    pub(super) fn new(
        revision: Revision,
        at_ms: u64,
        events: Vec<Event>,
        ends: Vec<RetainedSessionEnd>,
        members: Vec<MemberEvent>,
    ) -> (Arc<Self>, Arc<Vec<Event>>) {
        let message = WatchMessage::from(WatchFrame::Events {
            revision,
            at_ms,
            events,
        });
        let frame = Lock::new(StoredFrame::Plain(framed::encode(&message).fitted()));
        let events = Arc::new(events_of(message));

        let change = Self {
            revision,
            at_ms,
            ends: ends.into(),
            frame,
            len: events.len(),
            members: (!members.is_empty()).then(|| Box::new(RetainedMembers::new(members))),
            events: Lock::new(Arc::downgrade(&events)),
        };
        (Arc::new(change), events)
    }

    /// Whether the frame has events. A revision may have only member events.
    pub(crate) fn concerns_replicas(&self) -> bool {
        self.len > 0
    }

    /// Frame for watchers.
    pub(crate) fn frame(&self) -> Encoded<WatchMessage> {
        let stored = self.frame.lock().clone();
        match stored {
            StoredFrame::Plain(frame) => frame,
            StoredFrame::Compressed(bytes) => {
                let plain = lz4_flex::decompress_size_prepended(&bytes)
                    .expect("this process has compressed it");
                Encoded::from_encoded(plain.into())
            }
        }
    }

    /// Compresses a large frame. From now on each reader makes a copy of it.
    pub(super) fn compress(&self) {
        let frame = self.frame();
        if frame.len() >= COMPRESSED_FROM_BYTES {
            *self.frame.lock() =
                StoredFrame::Compressed(lz4_flex::compress_prepend_size(&frame).into());
        }
    }

    /// Number of events, including member events.
    pub(super) fn len(&self) -> usize {
        self.len + self.members.as_deref().map_or(0, RetainedMembers::len)
    }

    /// Member events, if there are any.
    pub(crate) fn members(&self) -> Option<MemberCursor> {
        self.members.as_deref().map(RetainedMembers::cursor)
    }

    /// Events, in order.
    pub(crate) fn events(&self) -> Arc<Vec<Event>> {
        let mut shared = self.events.lock();
        if let Some(events) = shared.upgrade() {
            return events;
        }

        let events = Arc::new(events_of(self.frame().decoded()));
        *shared = Arc::downgrade(&events);
        events
    }

    /// Details of an event that is the end of a session.
    pub(crate) fn end(&self, event: usize) -> Option<&RetainedSessionEnd> {
        self.ends.iter().find(|end| end.event == event)
    }

    /// Cause of an event that is the end of a server's session.
    pub(crate) fn server_cause(&self, event: usize) -> Option<ServerEndCause> {
        self.end(event)?.server_cause
    }

    /// Number of the first line after these first events. All ends of sessions among them must be
    /// listed.
    pub(crate) fn number(&self, before: &[Event]) -> u32 {
        let lines: u32 = before.iter().map(event_json::count).sum();
        let ends = self
            .ends
            .iter()
            .filter(|end| end.event < before.len())
            .filter_map(RetainedSessionEnd::listed);
        lines + ends.map(|listed| listed.lines()).sum::<u32>()
    }

    pub(super) fn is_settled(&self) -> bool {
        self.ends.iter().all(|end| end.listed().is_some())
    }

    /// Estimated memory, with the steps in the index.
    pub(super) fn bytes(&self) -> usize {
        let closed = |end: &RetainedSessionEnd| {
            let rows = end.listed().map_or(end.expected(), |listed| listed.len());
            size_of::<RetainedSessionEnd>() + end.bytes() + rows * STEP_BYTES
        };
        let fixed = size_of::<Self>() + OVERHEAD_BYTES + RUN_BYTES;
        let frame = match &*self.frame.lock() {
            StoredFrame::Plain(frame) => frame.len(),
            StoredFrame::Compressed(bytes) => bytes.len(),
        };
        let ends: usize = self.ends.iter().map(closed).sum();
        let members = self.members.as_deref().map_or(0, RetainedMembers::bytes);

        fixed + frame + self.len * STEP_BYTES + ends + members
    }
}

fn events_of(message: WatchMessage) -> Vec<Event> {
    let WatchMessage::Directory(WatchFrame::Events { events, .. }) = message else {
        unreachable!("a change is a frame of events")
    };
    events
}
