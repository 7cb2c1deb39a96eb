//! State of a registry, without I/O. The tasks of the registry and those of the application change
//! it under one lock, so all of them see one order of events.

mod calls;
mod carrier;
mod deliveries;
mod health;
mod link;
mod log;
mod losses;
mod mailbox;
mod members;
mod names;
mod open_frames;
#[cfg(feature = "simulation")]
pub mod probe;
mod pushes;
mod queries;
mod receipt;
mod recent_writes;
mod rooms;
mod rules;
mod session;
mod sockets;
mod stream;
mod topics;

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::time::Duration;

use switchboard_wire::session_stream::CallStatus;

pub(super) use carrier::Identity;
pub(super) use deliveries::Write;
pub(super) use mailbox::Queued;
pub(super) use names::Grant;
pub(super) use pushes::{EncodedPush, PushResponse, PushResult};
pub(super) use receipt::Receipt;
pub(super) use rooms::RoomTicket;
pub(super) use topics::Ticket;

use super::{Closed, ConnectionState, Health, Status};
use crate::random::KeyedHasher;
use carrier::{Attachments, SyncState};
use health::HealthRecord;
use link::Link;
use log::Log;
use losses::Losses;
use mailbox::Mailbox;
use open_frames::{OpenFrames, Work};
use pushes::Pushes;
use recent_writes::RecentWrites;
use rooms::Rooms;
use session::{Effect, Session};

/// Time on the clock of leases.
pub(super) type Moment = Duration;

/// A moment as frames and cutoffs state it.
fn clock_ms(moment: Moment) -> u64 {
    u64::try_from(moment.as_millis()).unwrap_or(u64::MAX)
}

/// Number of a socket in this process, from 1.
pub(super) type Serial = u64;

/// Number of a stream. A later stream has a higher one.
pub(super) type StreamId = u64;

/// Serial of the mailbox for messages to the process itself.
pub(super) const PROCESS: Serial = 0;

/// Frame of a carrier that needs a result.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FrameId {
    stream: StreamId,
    seq: u64,
}

/// Facts for which the tasks of the registry wait.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Signals {
    pub(super) needs_carrier: bool,
    pub(super) stream: Option<StreamId>,
    pub(super) has_untold_losses: bool,
    /// Whether the application still has a name that is lost.
    pub(super) has_finishing_names: bool,
    pub(super) is_closed: bool,
    /// Whether the registry is closed, and all its pushes have their results.
    pub(super) is_flushed: bool,
    /// Whether the registry is closed, and the application has dropped all registrations.
    pub(super) is_deserted: bool,
}

#[derive(Debug)]
pub(super) struct State {
    /// Time of the present change.
    pub(super) now: Moment,
    pub(super) log: Log,
    pub(super) losses: Losses,
    pub(super) attachments: Attachments,
    identity: Identity,
    closes_at_drain: bool,
    is_closed: bool,
    health: HealthRecord,
    link: Link,
    session: Session,
    pushes: Pushes,
    rooms: Rooms,

    latest_serial: Serial,
    /// One for each registration that the application holds, also after its socket was closed.
    mailboxes: HashMap<Serial, Mailbox>,
    /// Sockets with a task that waits for a response of the cluster.
    waiting: BTreeSet<Serial>,
    has_warned_of_pattern: bool,
    /// Times at which lost names are given up, the earliest first.
    finishing_deadlines: VecDeque<(Moment, Serial)>,

    open: OpenFrames,
    /// Indexes of `open`: calls by socket, watches by topic, and requests to subscribe.
    calls: BTreeSet<(Serial, FrameId)>,
    watchers: HashMap<String, Vec<FrameId>>,
    subscribes: BTreeSet<FrameId>,
    recent_writes: RecentWrites,
    hasher: KeyedHasher,
    queued_writes: usize,
    dropped_writes: u64,
    #[cfg(feature = "simulation")]
    observer: probe::Observer,
}

impl State {
    pub(super) fn new(identity: Identity, closes_at_drain: bool, now: Moment) -> Self {
        let mut session = Session::default();
        session.expect_results(now);

        Self {
            now,
            log: Log::default(),
            losses: Losses::default(),
            attachments: Attachments::default(),
            identity,
            closes_at_drain,
            is_closed: false,
            health: HealthRecord::default(),
            link: Link::default(),
            session,
            pushes: Pushes::default(),
            rooms: Rooms::default(),
            latest_serial: PROCESS,
            mailboxes: HashMap::new(),
            waiting: BTreeSet::new(),
            has_warned_of_pattern: false,
            finishing_deadlines: VecDeque::new(),
            open: OpenFrames::default(),
            calls: BTreeSet::new(),
            watchers: HashMap::new(),
            subscribes: BTreeSet::new(),
            recent_writes: RecentWrites::default(),
            hasher: KeyedHasher::new(),
            queued_writes: 0,
            dropped_writes: 0,
            #[cfg(feature = "simulation")]
            observer: probe::Observer::default(),
        }
    }

    /// Takes messages to the process from now on.
    pub(super) fn accept_messages(&mut self) {
        self.mailboxes.insert(PROCESS, Mailbox::default());
    }

    /// Stops serving everybody. Open pushes go on.
    pub(super) fn close(&mut self) {
        self.is_closed = true;
        self.health.state = ConnectionState::Closed;
        self.session.close(&Closed::stopped());
        self.close_mailbox(PROCESS, Closed::stopped());
        self.mailboxes.remove(&PROCESS);
    }

    /// Carries out all that follows from a change.
    pub(super) fn propagate(&mut self) {
        while !self.session.effects.is_empty() || !self.session.topics.changed.is_empty() {
            for effect in std::mem::take(&mut self.session.effects) {
                self.apply(effect);
            }
            for topic in std::mem::take(&mut self.session.topics.changed) {
                self.wake_watchers(&topic);
            }
        }

        self.send_pushes();
        if matches!(self.attachments.sync, SyncState::Waiting(_)) && self.session.has_unsent() {
            self.request_sync();
        }
    }

    /// Earliest time at which [`Self::tick`] has work.
    pub(super) fn deadline(&self) -> Option<Moment> {
        let deadlines = [
            self.lease_deadline(),
            self.sync_deadline(),
            self.session.outage_at(),
            self.open.first().map(|(deadline, _)| deadline),
            self.pushes.sweep_at,
            self.losses.deadline(),
            self.finishing_deadlines.front().map(|(at, _)| *at),
        ];
        let acks = self.link.streams.values().map(stream::Stream::deadline);
        deadlines.into_iter().chain(acks).flatten().min()
    }

    /// Does the work whose time has come.
    pub(super) fn tick(&mut self) {
        let now = self.now;
        let is_due = |deadline: Option<Moment>| deadline.is_some_and(|at| at <= now);

        if is_due(self.lease_deadline()) {
            self.health.lose();
        }
        self.tick_sync();
        self.session.tick(now);
        self.give_up_overdue_names();

        while let Some((deadline, frame)) = self.open.first()
            && deadline <= now
        {
            self.finish(frame);
        }
        for stream in self.link.streams.values_mut() {
            stream.tick(now);
        }

        if is_due(self.pushes.sweep_at) {
            self.expire_pushes(now, "no result before the deadline of the push");
        }
        if is_due(self.losses.deadline()) {
            self.losses.log(now);
        }
    }

    pub(super) fn signals(&self) -> Signals {
        Signals {
            needs_carrier: self.needs_carrier(),
            stream: self.link.current,
            has_untold_losses: self.losses.are_untold(),
            has_finishing_names: self.session.has_finishing_names(),
            is_closed: self.is_closed,
            is_flushed: self.is_closed && self.pushes.unsettled == 0,
            is_deserted: self.is_closed && self.mailboxes.is_empty(),
        }
    }

    pub(super) fn health(&self) -> Health {
        Health {
            state: self.health.state,
            is_draining: self.session.is_draining,
            outages: self.health.outages,
        }
    }

    pub(super) fn status(&self) -> Status {
        let is_connected = self.health.state == ConnectionState::Connected;
        let pending_changes = if self.is_closed {
            0
        } else {
            self.session.pending_changes()
        };

        Status {
            state: self.health.state,
            is_healthy: is_connected && self.session.has_lease(self.now),
            session: self.session.id.clone(),
            carrier: self.link.current().map(|s| s.hello.gateway.clone()),
            error: self.health.cause.clone().filter(|_| !is_connected),
            registrations: self.session.socket_count(),
            pending_changes,
            queued_pushes: self.pushes.unsettled,
            queued_push_bytes: self.pushes.unsettled_bytes,
            queued_writes: self.queued_writes,
            reconnects: self.attachments.reconnects,
            dropped_writes: self.dropped_writes,
        }
    }

    fn lease_deadline(&self) -> Option<Moment> {
        let is_connected = self.health.state == ConnectionState::Connected;
        self.session.serve_until().filter(|_| is_connected)
    }

    fn apply(&mut self, effect: Effect) {
        match effect {
            Effect::Missed(serial) => self.tell(serial, Queued::Missed),
            Effect::Closed(serial, closed) => {
                self.close_mailbox(serial, closed);
                self.limit_finishing(serial);
            }
            Effect::Unsubscribed(serial, topic) => {
                self.tell(serial, Queued::Unsubscribed(vec![topic.to_string()]));
            }
            Effect::Unwatched(serial, topic) => self.unwatch_room(&(serial, topic)),
            Effect::Resume(serial) => self.resume(serial),
            Effect::ResumeAll => {
                for serial in std::mem::take(&mut self.waiting) {
                    self.resume(serial);
                }
                for frame in self.subscribes.clone() {
                    self.review_subscribe(frame);
                }
            }
            Effect::Ended(session) => {
                let line = format_args!(
                    "the session {session} has ended: its lease ran out, or its stream broke. All \
                     sockets are registered again"
                );
                self.log.fault("lost", line);
                self.disconnect_calls(None);
            }
            Effect::Refusal(kind, line) => self.log.refusal(kind, line, self.now),
        }
    }

    fn resume(&mut self, serial: Serial) {
        if let Some(mailbox) = self.mailboxes.get_mut(&serial) {
            mailbox.wake();
        }
    }

    /// Sends the result of an open frame as it stands now.
    fn finish(&mut self, frame: FrameId) {
        match self.open.remove(frame) {
            Some(Work::Push(push)) => self.end_push(frame, push),
            Some(Work::Call(call)) => self.interrupt_call(frame, call, Some(CallStatus::Timeout)),
            Some(Work::Watch(page)) => self.end_watch(frame, &page, true),
            Some(Work::Subscribe(request)) => self.end_subscribe(frame, request),
            None => {}
        }
    }

    /// Ends a call or a watch whose sender has given up. Pushes and subscriptions go on.
    fn cancel(&mut self, frame: FrameId) {
        if !matches!(self.open.get(frame), Some(Work::Call(_) | Work::Watch(_))) {
            return;
        }

        match self.open.remove(frame) {
            Some(Work::Call(call)) => self.interrupt_call(frame, call, None),
            Some(Work::Watch(page)) => self.end_watch(frame, &page, false),
            _ => {}
        }
    }
}
