//! Pushes on their way to the sockets of a process: once, and within the time of the push.

use std::borrow::Cow;
use std::collections::{BTreeSet, HashSet};
use std::hash::BuildHasher;
use std::sync::Arc;
use std::time::Duration;

use switchboard_wire::close::CloseCode;
use switchboard_wire::http::{Ack, ReplyError, TargetStatus};
use switchboard_wire::session_stream::{
    BroadcastResult, ConnectionResult, ConnectionResults, Delivery, DeliveryKind, EndReason,
    WRITTEN,
};

use super::mailbox::Queued;
use super::open_frames::Work;
use super::recent_writes::{Earlier, WriteKey};
use super::{FrameId, PROCESS, Receipt, Serial, State, clock_ms};
use crate::registry::Closed;
use crate::registry::message::{Content, FrameExtras};

/// Time for the result of a push that names none: 2 s, less the way back.
const RESULT_WITHIN: Duration = Duration::from_millis(1900);

/// Push at one socket.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Write {
    frame: FrameId,
    /// Position among the receivers of the frame.
    position: usize,
    serial: Serial,
    /// Hash of the id of a keyed message.
    key: Option<u64>,
}

impl Write {
    fn key(self) -> Option<WriteKey> {
        self.key.map(|key| (key, self.serial))
    }
}

/// Push whose sender waits for some sockets.
#[derive(Debug)]
pub(super) struct OpenPush {
    tally: Tally,
    /// Number of the writes without an outcome.
    open: usize,
}

/// Result so far, in which the open writes count as timed out or failed.
#[derive(Debug)]
enum Tally {
    Connections(Vec<ConnectionResult>),
    Broadcast(BroadcastResult),
}

impl Tally {
    fn note(&mut self, position: usize, receipt: Receipt) {
        match self {
            Self::Connections(results) => receipt.enter(&mut results[position]),
            Self::Broadcast(counts) => {
                let is_acked = receipt.status == TargetStatus::Acked;
                if is_acked || receipt.status == TargetStatus::Written {
                    counts.failed -= 1;
                    counts.delivered += 1;
                    counts.acked += u64::from(is_acked);
                }
            }
        }
    }
}

/// Socket that should get a push, with the topic through which it does.
type Receiver = (Option<Serial>, Option<Arc<str>>);

impl State {
    /// Starts a delivery, whose cutoff is a time of the own clock. Its result follows at once, or
    /// when the sockets have taken it.
    pub(super) fn deliver(&mut self, frame: FrameId, mut body: Delivery<'_>, extras: FrameExtras) {
        let kind = body.kind.unwrap_or(DeliveryKind::Other);
        match kind {
            DeliveryKind::Call => {
                let content = Content::take_from(&mut body, extras);
                return self.begin_call(frame, &body, content);
            }
            DeliveryKind::Missed => self.tell_missed(&body),
            DeliveryKind::Release => {
                let reason = body.reason.as_deref();
                self.session.release(&body.connection, body.code, reason);
            }
            DeliveryKind::Other => {}
            _ => {
                let content = Content::take_from(&mut body, extras);
                return self.begin_push(frame, kind, body, &Arc::new(content));
            }
        }
        self.link.answer(frame, &ConnectionResults::default());
    }

    /// Notes the outcome of a write that has waited for its socket.
    pub(crate) fn end_write(&mut self, write: Write, receipt: Receipt) {
        self.queued_writes -= 1;
        if !matches!(receipt.status, TargetStatus::Written | TargetStatus::Acked) {
            self.dropped_writes += 1;
        }

        if let Some(key) = write.key() {
            for repetition in self.recent_writes.end(key, &receipt) {
                self.note_receipt(repetition, receipt.clone());
            }
        }
        self.note_receipt(write, receipt);
    }

    /// Sends the result of a push.
    pub(super) fn end_push(&mut self, frame: FrameId, push: OpenPush) {
        let results = match push.tally {
            Tally::Broadcast(counts) => return self.link.answer(frame, &counts),
            Tally::Connections(results) => results,
        };

        let is_written = |result: &ConnectionResult| result.status == TargetStatus::Written;
        if !results.is_empty() && results.iter().all(is_written) {
            return self.link.answer(frame, &WRITTEN);
        }

        let mut body = ConnectionResults { results };
        if self.link.try_answer(frame, &body) {
            return;
        }

        for result in &mut body.results {
            if result.reply.take().is_some() {
                result.reply_error = Some(ReplyError::TooLarge);
            }
        }
        self.link.answer(frame, &body);
    }

    /// Puts an event into the mailbox of an open socket, unless the socket is too slow.
    pub(super) fn tell(&mut self, serial: Serial, event: Queued) {
        if self.session.socket(serial).is_some() && self.has_room(serial) {
            self.enqueue(serial, event);
        }
    }

    pub(super) fn enqueue(&mut self, serial: Serial, event: Queued) {
        let mailbox = self.mailboxes.get_mut(&serial);
        mailbox.expect("an open socket has a mailbox").push(event);
    }

    /// Whether a mailbox takes a further event. A socket whose mailbox is full is closed. A name
    /// stays, because its next owner would get the same load.
    pub(super) fn has_room(&mut self, serial: Serial) -> bool {
        if !self.mailboxes.get(&serial).is_some_and(|m| m.is_full()) {
            return true;
        }

        let is_name = self.session.is_name(serial);
        let line = match self.session.socket(serial) {
            Some(name) if is_name => format!("messages to {} fail: it reads too slowly", name.user),
            Some(socket) => format!("a socket of {} is closed: it reads too slowly", socket.user),
            None => "messages to this process fail: it reads them too slowly".to_owned(),
        };
        self.log.refusal("slow", line, self.now);
        if is_name {
            return false;
        }

        let slow = CloseCode::SlowConsumer;
        let closed = Closed::new(slow.code(), slow.reason());
        self.session
            .evict(serial, closed, Some(EndReason::SlowConsumer));
        false
    }

    fn begin_push(
        &mut self,
        frame: FrameId,
        kind: DeliveryKind,
        mut body: Delivery<'_>,
        content: &Arc<Content>,
    ) {
        let (receivers, tally) = self.receivers(kind, &mut body);
        let mut push = OpenPush { tally, open: 0 };

        self.recent_writes.make_room();
        let key = body.keyed.then(|| self.hasher.hash_one(&content.id));
        let fingerprint = key.map_or(0, |_| self.hasher.hash_one(content.identity()));

        for (position, (serial, topic)) in receivers.into_iter().enumerate() {
            let Some(serial) = serial else {
                push.tally.note(position, TargetStatus::Gone.into());
                continue;
            };

            let write = Write {
                frame,
                position,
                serial,
                key,
            };
            match self.begin_write(write, fingerprint, content, topic) {
                Some(receipt) => push.tally.note(position, receipt),
                // For such a sender, the status says only that the message is queued.
                None if body.ack == Ack::None => {
                    push.tally.note(position, TargetStatus::Written.into());
                }
                None => push.open += 1,
            }
        }

        if push.open == 0 {
            self.end_push(frame, push);
        } else {
            let within = body
                .timeout_ms
                .map_or(RESULT_WITHIN, |ms| Duration::from_millis(ms.into()));
            self.open.insert(frame, self.now + within, Work::Push(push));
        }
    }

    /// Queues a message for a socket, or returns the outcome if that is known already.
    fn begin_write(
        &mut self,
        write: Write,
        fingerprint: u64,
        content: &Arc<Content>,
        topic: Option<Arc<str>>,
    ) -> Option<Receipt> {
        if let Some(status) = self.obstacle(write.serial) {
            self.dropped_writes += 1;
            return Some(status.into());
        }

        let key = write.key();
        match key.and_then(|key| self.recent_writes.begin(key, fingerprint)) {
            Some(Earlier::Done(receipt)) => return Some(receipt),
            Some(Earlier::Different) => return Some(TargetStatus::Refused.into()),
            Some(Earlier::Open) => {
                let repetitions = self.recent_writes.repetitions(key?)?;
                repetitions.retain(|other| self.open.get(other.frame).is_some());
                repetitions.push(write);
            }
            None => {
                let content = Arc::clone(content);
                let event = Queued::Push {
                    content,
                    topic,
                    write,
                };
                self.enqueue(write.serial, event);
                self.queued_writes += 1;
            }
        }
        None
    }

    /// Reason why a socket can't get a message now.
    fn obstacle(&mut self, serial: Serial) -> Option<TargetStatus> {
        if !self.has_room(serial) {
            let is_name = self.session.is_name(serial);
            Some(if is_name {
                TargetStatus::Refused
            } else {
                TargetStatus::Slow
            })
        } else if self.is_fenced(serial) {
            self.session.skip(serial);
            Some(TargetStatus::Fenced)
        } else {
            None
        }
    }

    pub(crate) fn is_fenced(&self, serial: Serial) -> bool {
        serial != PROCESS && !self.session.serves(serial, self.now)
    }

    fn note_receipt(&mut self, write: Write, receipt: Receipt) {
        let Some(Work::Push(push)) = self.open.get_mut(write.frame) else {
            return;
        };

        push.tally.note(write.position, receipt);
        push.open -= 1;
        if push.open == 0 {
            self.finish(write.frame);
        }
    }

    fn receivers(&self, kind: DeliveryKind, body: &mut Delivery<'_>) -> (Vec<Receiver>, Tally) {
        if kind == DeliveryKind::Connections {
            let ids = std::mem::take(&mut body.connections);
            let receivers = ids.iter().map(|id| (self.session.find(id), None)).collect();
            let unanswered = |connection| ConnectionResult {
                connection,
                status: TargetStatus::Timeout,
                reply: None,
                reply_error: None,
            };
            let results = ids.into_iter().map(unanswered).collect();
            return (receivers, Tally::Connections(results));
        }

        let mut counts = BroadcastResult::default();
        let receivers = if kind == DeliveryKind::Session {
            let mailbox = self.mailboxes.get(&PROCESS);
            let is_read = mailbox.is_some_and(|mailbox| mailbox.closed().is_none());
            vec![(is_read.then_some(PROCESS), None)]
        } else {
            let mut audience = self.audience(kind, body);
            let meant = audience.len();
            let except: HashSet<_> = body.except.iter().map(|id| self.session.find(id)).collect();
            audience.retain(|(serial, _)| !except.contains(serial));
            counts.excepted = (meant - audience.len()) as u64;
            audience
        };

        counts.failed = receivers.len() as u64;
        (receivers, Tally::Broadcast(counts))
    }

    /// Sockets of a broadcast, each under the first of the topics that it had at the cutoff.
    fn audience(&self, kind: DeliveryKind, body: &Delivery<'_>) -> Vec<Receiver> {
        let topics = &self.session.topics;
        let has_any = |serial, names: &[Cow<'_, str>]| {
            names.iter().any(|name| topics.get(serial, name).is_some())
        };
        let is_meant = |serial: &Serial| {
            let device = || self.session.socket(*serial)?.fields.device.as_deref();
            let has_device = |name: &Cow<'_, str>| name == device().unwrap_or_default();
            (body.devices.is_empty() || body.devices.iter().any(has_device))
                && !has_any(*serial, &body.except_topics)
        };

        let is_too_new = |serial, topic: Option<&str>| {
            let began_ms = || match topic {
                Some(name) => Some(topics.get(serial, name)?.began_ms),
                None => Some(clock_ms(self.session.socket(serial)?.arrived_at)),
            };
            body.cutoff.is_some() && began_ms() > body.cutoff
        };

        if kind == DeliveryKind::All {
            let serials = self.session.serials().into_iter().filter(is_meant);
            let serials = serials.filter(|serial| !is_too_new(*serial, None));
            return serials.map(|serial| (Some(serial), None)).collect();
        }

        let names = if kind == DeliveryKind::Topic {
            body.topic.as_slice()
        } else {
            &body.topics
        };
        let mut reached = HashSet::new();
        let mut audience = Vec::new();
        for name in names.iter().filter_map(|name| topics.name(name)) {
            for serial in topics.subscribers(name, 0).filter(is_meant) {
                if !is_too_new(serial, Some(name)) && (names.len() == 1 || reached.insert(serial)) {
                    audience.push((Some(serial), Some(Arc::clone(name))));
                }
            }
        }
        audience
    }

    fn tell_missed(&mut self, notice: &Delivery<'_>) {
        let mut serials = BTreeSet::new();
        if notice.all {
            serials.extend(self.session.serials());
        }
        let named = notice.connections.iter();
        serials.extend(named.filter_map(|id| self.session.find(id)));
        for topic in &notice.topics {
            serials.extend(self.session.topics.subscribers(topic, 0));
        }

        for serial in serials {
            self.tell(serial, Queued::Missed);
        }
    }
}
