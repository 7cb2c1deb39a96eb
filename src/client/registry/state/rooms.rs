//! Watches on the members of rooms. The carrier decides what a watch gets. This process keeps only
//! the latest mark of each, with which the next carrier continues.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::task::{Poll, Waker};

use switchboard_wire::session_stream::{MemberChange, MemberNotice, ProcessFrame, WatchRequest};

use super::mailbox::{EVENTS_MAX, Queued};
use super::{Serial, State};
use crate::registry::failure::AttemptFailure;
use crate::registry::{JoinError, Member};

/// Socket and topic of a watch.
type RoomKey = (Serial, Arc<str>);

/// Identity of a watch on all streams.
#[derive(Debug, Clone)]
pub(crate) struct RoomTicket {
    key: RoomKey,
    first_number: u64,
}

#[derive(Debug, Default)]
pub(super) struct Rooms {
    /// Watches by the number of their latest request.
    watches: BTreeMap<u64, Watch>,
    numbers: HashMap<RoomKey, u64>,
    /// Numbers by the ids of the requests without a response.
    requests: HashMap<u64, u64>,
    latest_number: u64,
}

#[derive(Debug)]
struct Watch {
    ticket: RoomTicket,
    mark: Option<String>,
    phase: Phase,
}

#[derive(Debug)]
enum Phase {
    Waiting,
    /// The application has not taken this list yet, and these events have to follow it.
    Listed(Vec<String>, Vec<Queued>),
    Following,
    Refused(String),
}

impl State {
    pub(crate) fn is_subscribed(&self, serial: Serial, topic: &str) -> bool {
        self.session.topics.get(serial, topic).is_some()
    }

    /// Begins a watch for a subscription, in place of its former one.
    pub(crate) fn watch_room(&mut self, serial: Serial, topic: &str) -> Option<RoomTicket> {
        self.session.topics.get_mut(serial, topic)?.is_watched = true;
        let key = (serial, Arc::from(topic));
        self.unwatch_room(&key);

        let ticket = RoomTicket {
            key,
            first_number: self.rooms.latest_number + 1,
        };
        self.send_watch(Watch::new(ticket.clone()));
        Some(ticket)
    }

    /// Takes the list of a watch, and releases its events.
    pub(crate) fn poll_room(
        &mut self,
        ticket: &RoomTicket,
        waker: &Waker,
    ) -> Poll<Result<Vec<String>, JoinError>> {
        let (serial, topic) = &ticket.key;
        self.open_mailbox(*serial)?.add_waker(waker);
        let Some(watch) = self.rooms.of(ticket) else {
            return Poll::Ready(Err(JoinError::Left));
        };

        match std::mem::replace(&mut watch.phase, Phase::Following) {
            Phase::Listed(users, events) => {
                self.open_mailbox(*serial)?.drop_members_of(topic);
                for event in events {
                    self.tell(*serial, event);
                }
                Poll::Ready(Ok(users))
            }
            Phase::Refused(why) => {
                self.unwatch_room(&ticket.key);
                Poll::Ready(Err(JoinError::Refused(why)))
            }
            phase => {
                watch.phase = phase;
                Poll::Pending
            }
        }
    }

    /// Ends a watch whose list the application has not taken.
    pub(crate) fn abandon_room(&mut self, ticket: &RoomTicket) {
        let watch = self.rooms.of(ticket);
        if watch.is_some_and(|watch| !matches!(watch.phase, Phase::Following)) {
            self.unwatch_room(&ticket.key);
        }
    }

    pub(super) fn unwatch_room(&mut self, key: &RoomKey) {
        let Some(number) = self.rooms.numbers.remove(key) else {
            return;
        };

        self.rooms.watches.remove(&number);
        self.resume(key.0);
        if let Some(stream) = self.link.current_mut() {
            stream.send(&ProcessFrame::Unwatch { watch: number }, None);
        }
    }

    /// Continues all watches on a new stream. With their new numbers, no frame of an earlier stream
    /// finds them.
    pub(super) fn renew_watches(&mut self) {
        self.rooms.requests.clear();
        for (number, watch) in std::mem::take(&mut self.rooms.watches) {
            if matches!(watch.phase, Phase::Refused(_)) {
                self.rooms.watches.insert(number, watch);
            } else {
                self.send_watch(watch);
            }
        }
    }

    fn send_watch(&mut self, watch: Watch) {
        self.rooms.latest_number += 1;
        let number = self.rooms.latest_number;
        let key = watch.ticket.key.clone();

        let id = self.link.next_id();
        if let (Some(stream), Some(socket)) = (self.link.current_mut(), self.session.socket(key.0))
        {
            let body = WatchRequest {
                watch: number,
                topic: key.1.to_string(),
                user: socket.user.to_string(),
                mark: watch.mark.clone(),
            };
            stream.send(&ProcessFrame::Watch { id, body }, None);
            self.rooms.requests.insert(id, number);
        }

        self.rooms.numbers.insert(key, number);
        self.rooms.watches.insert(number, watch);
    }

    /// Takes a response, and returns whether it is that to a `watch`.
    pub(super) fn settle_watch(&mut self, re: u64, status: u16, body: &str) -> bool {
        let Some(number) = self.rooms.requests.remove(&re) else {
            return false;
        };

        if status >= 300 {
            self.fail_watch(
                number,
                &AttemptFailure::of_response(status, body).to_string(),
            );
        }
        true
    }

    pub(super) fn take_members(&mut self, notice: &MemberNotice) {
        for (_, watch) in self.rooms.watches.range_mut(..=notice.up_to.unwrap_or(0)) {
            if watch.mark.is_some() {
                watch.mark.clone_from(&notice.mark);
            }
        }

        for number in &notice.watches {
            if let Some(error) = &notice.error {
                self.fail_watch(*number, &error.message);
            } else {
                self.advance_watch(*number, notice);
            }
        }
    }

    fn advance_watch(&mut self, number: u64, notice: &MemberNotice) {
        let Some(watch) = self.rooms.watches.get_mut(&number) else {
            return;
        };
        let (serial, topic) = watch.ticket.key.clone();
        let event = |change, user: &String| {
            let member = Member {
                topic: topic.to_string(),
                user: user.clone(),
            };
            Queued::Member(change, member)
        };
        watch.mark.clone_from(&notice.mark);

        match (&notice.users, notice.change, &mut watch.phase) {
            (Some(users), ..) => {
                let later = notice.later.iter();
                let arrivals = later.map(|user| event(MemberChange::Joined, user));
                watch.phase = Phase::Listed(users.clone(), arrivals.collect());
                self.resume(serial);
            }
            (_, Some(_), Phase::Listed(_, held)) if held.len() >= EVENTS_MAX => {
                self.fail_watch(number, "the program has not taken the list");
            }
            (_, Some(change), Phase::Listed(_, held)) => held.push(event(change, &notice.user)),
            (_, Some(change), Phase::Following) => self.tell(serial, event(change, &notice.user)),
            _ => {}
        }
    }

    fn fail_watch(&mut self, number: u64, why: &str) {
        let Some(watch) = self.rooms.watches.get_mut(&number) else {
            return;
        };
        let key = watch.ticket.key.clone();

        match &mut watch.phase {
            Phase::Waiting => {
                watch.phase = Phase::Refused(why.to_owned());
                self.resume(key.0);
            }
            // Nobody has seen the list, so a new one can take its place.
            Phase::Listed(..) => {
                let ticket = watch.ticket.clone();
                self.unwatch_room(&key);
                self.send_watch(Watch::new(ticket));
            }
            Phase::Following => {
                self.unwatch_room(&key);
                self.tell(key.0, Queued::Missed);
            }
            Phase::Refused(_) => {}
        }
    }
}

impl Watch {
    fn new(ticket: RoomTicket) -> Self {
        Self {
            ticket,
            mark: None,
            phase: Phase::Waiting,
        }
    }
}

impl Rooms {
    /// Watch of a ticket, unless it has ended.
    fn of(&mut self, ticket: &RoomTicket) -> Option<&mut Watch> {
        let watch = self.watches.get_mut(self.numbers.get(&ticket.key)?)?;
        (watch.ticket.first_number == ticket.first_number).then_some(watch)
    }
}
