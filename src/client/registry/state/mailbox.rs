//! Events that wait for the task of one socket, and the tasks that wait for that socket.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::Waker;

use switchboard_wire::session_stream::MemberChange;

use super::FrameId;
use super::deliveries::Write;
use crate::registry::message::Content;
use crate::registry::{Closed, Member};

/// Limits of the waiting events. A socket beyond them is too slow.
pub(super) const EVENTS_MAX: usize = 16_384;
const BYTES_MAX: usize = 32 << 20;

/// Capacity that an empty queue keeps, so that a burst costs no lasting memory.
const IDLE_CAPACITY: usize = 4;

/// Event without a handle of the registry, so that it can be dropped under the lock.
#[derive(Debug)]
pub(crate) enum Queued {
    Push {
        content: Arc<Content>,
        topic: Option<Arc<str>>,
        write: Write,
    },
    Call(FrameId, Arc<Content>),
    CallEnded(String),
    Missed,
    Member(MemberChange, Member),
    Subscribed(Vec<String>),
    Unsubscribed(Vec<String>),
}

impl Queued {
    fn bytes(&self) -> usize {
        match self {
            Self::Push { content, .. } | Self::Call(_, content) => content.bytes(),
            Self::Subscribed(names) | Self::Unsubscribed(names) => {
                names.iter().map(String::len).sum()
            }
            Self::CallEnded(_) | Self::Missed | Self::Member(..) => 0,
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Mailbox {
    events: VecDeque<Queued>,
    bytes: usize,
    closed: Option<Box<Closed>>,
    wakers: Vec<Waker>,
}

impl Mailbox {
    pub(super) fn is_full(&self) -> bool {
        self.events.len() >= EVENTS_MAX || self.bytes >= BYTES_MAX
    }

    pub(super) fn closed(&self) -> Option<&Closed> {
        self.closed.as_deref()
    }

    pub(super) fn push(&mut self, event: Queued) {
        let is_repeated = matches!(
            (&event, self.events.back()),
            (Queued::Missed, Some(Queued::Missed))
        );
        if !is_repeated {
            self.bytes += event.bytes();
            self.events.push_back(event);
            self.wake();
        }
    }

    pub(super) fn pop(&mut self) -> Option<Queued> {
        let event = self.events.pop_front()?;
        self.bytes -= event.bytes();
        if self.events.is_empty() {
            self.events.shrink_to(IDLE_CAPACITY);
        }
        Some(event)
    }

    /// Drops the events of a room, which a new list shows already.
    pub(super) fn drop_members_of(&mut self, topic: &str) {
        self.events
            .retain(|event| !matches!(event, Queued::Member(_, member) if member.topic == topic));
    }

    /// Ends the events, and returns those that the application has not taken.
    pub(super) fn close(&mut self, closed: Closed) -> VecDeque<Queued> {
        self.closed.get_or_insert_with(|| Box::new(closed));
        self.bytes = 0;
        self.wake();
        std::mem::take(&mut self.events)
    }

    pub(super) fn add_waker(&mut self, waker: &Waker) {
        if !self.wakers.iter().any(|known| known.will_wake(waker)) {
            self.wakers.push(waker.clone());
        }
    }

    pub(super) fn wake(&mut self) {
        for waker in self.wakers.drain(..) {
            waker.wake();
        }
    }
}
