//! Changes of one revision, retained as the frame that watchers get. Older frames are compressed.

use std::ops::Range;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use switchboard_directory::{Event, InboxEvent, MemberEvent, Revision};
use switchboard_runtime::lock::Lock;
use switchboard_runtime::net::framed::{self, Encoded};
use switchboard_wire::frames::WatchMessage;
use switchboard_wire::http::ServerEndCause;
use switchboard_wire::peer::WatchFrame;

use super::closed_connections::{EndRecord, RetainedSessionEnd};
use super::compression::decompress;
use super::erasure::{Eraser, LiveApps};
use super::event_json;
use super::member_events::{MemberCursor, RetainedMembers};
use super::owners::Owners;
use super::skim::{FrameHead, skim};
use super::user_index::{EventIndex, EventPlace, RUN_BYTES, STEP_BYTES, UserEvent};

/// Estimated memory of a change besides its fields: the overhead of three allocations, and its
/// entry in the queue.
const OVERHEAD_BYTES: usize = 96;

/// Estimated memory of an event about an inbox, beside the name of its user.
const INBOX_EVENT_BYTES: usize = 112;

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
    pub(crate) owners: Owners,
    frame: Lock<StoredFrame>,
    /// Number of events in the frame.
    len: u32,
    /// Whether an event has a `deliver_url`, whose credentials are in plain text here.
    has_url: bool,
    members: Option<Box<RetainedMembers>>,
    /// Events about inboxes. A change with these has no others.
    inboxes: Box<[InboxEvent]>,
    /// Decoded events, which readers share as long as one of them has them.
    events: Lock<Weak<Vec<Event>>>,
}

/// Stored form of a change. It has no `deliver_url`, and so is not fit for replicas.
#[derive(Serialize, Deserialize)]
pub(super) struct ChangeRecord {
    frame: FrameRecord,
    ends: Vec<EndRecord>,
    members: Option<Bytes>,
    owners: Owners,
}

#[derive(Serialize, Deserialize)]
enum FrameRecord {
    Plain(Bytes),
    Compressed(Bytes),
}

impl Change {
    /// Encodes events, and returns them beside the change.
    pub(crate) fn new(
        revision: Revision,
        at_ms: u64,
        events: Vec<Event>,
        ends: Vec<RetainedSessionEnd>,
        members: Vec<MemberEvent>,
        owners: Owners,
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
            owners,
            frame,
            len: narrow(events.len()),
            has_url: events.iter().any(has_url),
            members: (!members.is_empty()).then(|| Box::new(RetainedMembers::new(members))),
            inboxes: Box::default(),
            events: Lock::new(Arc::downgrade(&events)),
        };
        (Arc::new(change), events)
    }

    /// Change without events for replicas. It has its time, and perhaps events about inboxes.
    pub(super) fn without_frame(
        revision: Revision,
        at_ms: u64,
        inboxes: Vec<InboxEvent>,
    ) -> Arc<Self> {
        let owners = Owners::default();
        let (change, _) = Self::new(revision, at_ms, Vec::new(), Vec::new(), Vec::new(), owners);
        let change = Arc::into_inner(change).expect("it was just made");
        Arc::new(change.with_inboxes(inboxes))
    }

    pub(super) fn with_inboxes(self, inboxes: Vec<InboxEvent>) -> Self {
        Self {
            inboxes: inboxes.into(),
            ..self
        }
    }

    pub(crate) fn inboxes(&self) -> &[InboxEvent] {
        &self.inboxes
    }

    /// Stored form. Blocks if the end of a session is not listed yet.
    pub(super) fn record(&self) -> ChangeRecord {
        let frame = if self.has_url {
            StoredFrame::Plain(self.frame_without_urls())
        } else {
            self.frame.lock().clone()
        };

        ChangeRecord {
            frame: match frame {
                StoredFrame::Plain(frame) => FrameRecord::Plain(Bytes::copy_from_slice(&frame)),
                StoredFrame::Compressed(bytes) => FrameRecord::Compressed(Bytes::from_owner(bytes)),
            },
            ends: self.ends.iter().map(RetainedSessionEnd::record).collect(),
            members: self.members.as_deref().map(RetainedMembers::record),
            owners: self.owners.clone(),
        }
    }

    /// Copy without the names and texts of removed apps; `None` if the change has none. Blocks.
    pub(super) fn without_removed(&self, live: &LiveApps) -> Option<Arc<Self>> {
        let mut eraser = Eraser::new(live, self.revision);
        if !self.inboxes.is_empty() {
            let mut inboxes = self.inboxes.to_vec();
            for event in &mut inboxes {
                eraser.inbox(event);
            }
            let erased = || Self::without_frame(self.revision, self.at_ms, inboxes);
            return eraser.has_erased.then(erased);
        }

        let mut events = Arc::unwrap_or_clone(self.events());
        for event in &mut events {
            eraser.event(event);
        }

        let mut members = self
            .members
            .as_deref()
            .map(RetainedMembers::events)
            .unwrap_or_default();
        for event in &mut members {
            eraser.member(event);
        }

        let ends = self
            .ends
            .iter()
            .map(|end| end.with_events(|event| eraser.event(event)));
        let ends = ends.collect();
        if !eraser.has_erased {
            return None;
        }

        let owners = self.owners.clone();
        let (change, _) = Self::new(self.revision, self.at_ms, events, ends, members, owners);
        change.compress();
        Some(change)
    }

    fn frame_without_urls(&self) -> Encoded<WatchMessage> {
        let mut events = Arc::unwrap_or_clone(self.events());
        for event in &mut events {
            if let Event::SessionOpened { session, .. } = event {
                Arc::make_mut(session).addresses.deliver_url = None;
            }
        }

        framed::encode(&WatchMessage::from(WatchFrame::Events {
            revision: self.revision,
            at_ms: self.at_ms,
            events,
        }))
    }

    /// Checks a stored form, and visits its events. `None` if the form is invalid.
    pub(super) fn from_record(
        record: ChangeRecord,
        visit: impl FnMut(Option<UserEvent<'_>>),
    ) -> Option<Self> {
        let plain = match &record.frame {
            FrameRecord::Plain(bytes) => bytes.clone(),
            FrameRecord::Compressed(bytes) => decompress(bytes)?.into(),
        };
        let (_length, message) = plain.split_first_chunk::<4>()?;
        let FrameHead {
            revision,
            at_ms,
            len,
        } = skim(message, visit)?;

        let ends: Box<[_]> = record
            .ends
            .iter()
            .map(RetainedSessionEnd::from_record)
            .collect();
        let is_in_order = ends.is_sorted_by(|earlier, later| earlier.event < later.event);
        if !is_in_order || ends.last().is_some_and(|last| last.event >= len) {
            return None;
        }

        let frame = match record.frame {
            FrameRecord::Plain(bytes) => StoredFrame::Plain(Encoded::from_encoded(bytes).fitted()),
            FrameRecord::Compressed(bytes) => StoredFrame::Compressed(Arc::from(&*bytes)),
        };
        let members = match record.members {
            Some(members) => Some(Box::new(RetainedMembers::from_record(&members)?)),
            None => None,
        };
        let change = Self {
            revision,
            at_ms,
            ends,
            owners: record.owners,
            frame: Lock::new(frame),
            len: narrow(len),
            has_url: false,
            members,
            inboxes: Box::default(),
            events: Lock::default(),
        };
        change.compress();
        Some(change)
    }

    /// Whether the frame has events. A revision may have only member events, or only its time.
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
    pub(crate) fn compress(&self) {
        let stored = self.frame.lock().clone();
        if let StoredFrame::Plain(frame) = stored
            && frame.len() >= COMPRESSED_FROM_BYTES
        {
            *self.frame.lock() =
                StoredFrame::Compressed(lz4_flex::compress_prepend_size(&frame).into());
        }
    }

    /// Number of events, including those about members and inboxes.
    pub(super) fn len(&self) -> usize {
        let members = self.members.as_deref().map_or(0, RetainedMembers::len);
        self.len as usize + members + self.inboxes.len()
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

    /// Adds the events of this change to an index.
    pub(super) fn index_events(&self, events: &[Event], index: &mut EventIndex) {
        index.add(self.first_place(), events.iter().map(user_event));
    }

    /// Place of the first event.
    pub(super) fn first_place(&self) -> EventPlace {
        EventPlace {
            revision: self.revision,
            event: 0,
            row: None,
        }
    }

    /// Adds some of the connections that the end of a session closed, if they are listed.
    pub(super) fn index_rows(&self, event: usize, rows: Range<usize>, index: &mut EventIndex) {
        let Some(listed) = self.end(event).and_then(RetainedSessionEnd::listed) else {
            return;
        };

        let first = EventPlace {
            revision: self.revision,
            event: narrow(event),
            row: Some(narrow(rows.start)),
        };
        let closes = rows.map(|row| {
            Some(UserEvent {
                user: listed.user(row),
                is_close: true,
            })
        });
        index.add(first, closes);
    }

    /// Estimated number of steps in an index.
    pub(super) fn steps(&self) -> usize {
        let rows =
            |end: &RetainedSessionEnd| end.listed().map_or(end.expected(), |listed| listed.len());
        self.len as usize + self.ends.iter().map(rows).sum::<usize>()
    }

    pub(super) fn is_settled(&self) -> bool {
        self.ends.iter().all(|end| end.listed().is_some())
    }

    /// Estimated memory, with the steps in the index.
    pub(super) fn bytes(&self) -> usize {
        let closed = |end: &RetainedSessionEnd| size_of::<RetainedSessionEnd>() + end.bytes();
        let fixed = size_of::<Self>() + OVERHEAD_BYTES + RUN_BYTES;
        let frame = match &*self.frame.lock() {
            StoredFrame::Plain(frame) => frame.len(),
            StoredFrame::Compressed(bytes) => bytes.len(),
        };
        let ends: usize = self.ends.iter().map(closed).sum();
        let members = self.members.as_deref().map_or(0, RetainedMembers::bytes);
        let inboxes: usize = self
            .inboxes
            .iter()
            .map(|it| INBOX_EVENT_BYTES + it.user.len())
            .sum();

        fixed + frame + self.steps() * STEP_BYTES + ends + members + inboxes + self.owners.bytes()
    }
}

/// Facts of an event for the index; `None` if it has no user.
pub(super) fn user_event(event: &Event) -> Option<UserEvent<'_>> {
    Some(UserEvent {
        user: event.user()?,
        is_close: event_json::is_close(event),
    })
}

fn has_url(event: &Event) -> bool {
    matches!(event, Event::SessionOpened { session, .. } if session.addresses.deliver_url.is_some())
}

fn narrow(number: usize) -> u32 {
    u32::try_from(number).expect("an entry changes far less than 2^32 connections")
}

fn events_of(message: WatchMessage) -> Vec<Event> {
    let WatchMessage::Directory(WatchFrame::Events { events, .. }) = message else {
        unreachable!("a change is a frame of events")
    };
    events
}
