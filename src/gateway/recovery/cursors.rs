//! Cursors of one client in its streams of stored messages. Pure state.
//!
//! Senders race after the append, and any of them can die before it has routed its message. So a
//! stored message is written only if it names the cursor as its predecessor. Others wait here or
//! are dropped, and a [`Check`] asks the store what follows the cursor. The cursor moves without a
//! message only with a notice to the client.
//!
//! Only the task of the socket moves a cursor, and it writes all that it has passed before it goes
//! on. So no notice overtakes a message.

use std::sync::Arc;

use switchboard_runtime::limit::Limit;
use switchboard_wire::client::PushTail;
use switchboard_wire::peer::TargetStatus;
use switchboard_wire::stored::{Link, Position};

use crate::connection::outbox::{Origin, Push, settle};
use crate::transport::labels::StreamKey;

/// Early messages that wait for their predecessors, for each stream. Further ones are read from the
/// store.
const EARLY_MAX: Limit = Limit::new("early_messages", 64);

/// Size of these messages in all streams of a client, in bytes.
const EARLY_BYTES_MAX: usize = 256 << 10;

/// Rejected messages that a connection remembers.
const REJECTED_MAX: usize = 16;

/// Name of the inbox among those of topics.
pub(crate) const INBOX: &str = "";

/// Place at which a client wants a stream to begin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Start {
    Now,
    /// Before this many of the newest messages.
    Last(u32),
    Since(Position),
    /// After the confirmed messages of the inbox.
    Confirmed,
    /// The client has sent text that is no position.
    Invalid,
    /// The client may have had the stream, and has no position. A gap comes first, and then this
    /// many of the newest messages if the client has asked for some.
    AfterGap(Option<u32>),
}

impl Start {
    /// Start for a client that may have had the stream before.
    pub(crate) fn on_return(self) -> Self {
        match self {
            Self::Now => Self::AfterGap(None),
            Self::Last(count) => Self::AfterGap(Some(count)),
            Self::Since(_) | Self::Confirmed | Self::Invalid | Self::AfterGap(_) => self,
        }
    }

    /// Whether the client expects an answer also without a rule. Clients ask for `Confirmed` by
    /// default, so that start needs none.
    pub(crate) fn is_named(self) -> bool {
        !matches!(self, Self::Now | Self::Confirmed | Self::AfterGap(None))
    }
}

/// Reason why a client may lack messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum GapReason {
    Lost,
    NoPosition,
    InvalidPosition,
    NotStored,
}

impl GapReason {
    /// Name in frames and metrics.
    pub(crate) fn word(self) -> &'static str {
        match self {
            Self::Lost => "lost",
            Self::NoPosition => "no_position",
            Self::InvalidPosition => "invalid_position",
            Self::NotStored => "not_stored",
        }
    }
}

/// News about a stream. It keeps its order with the pushes of that stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StreamNotice {
    /// Topic as the client names it; `None` for the inbox.
    pub(crate) topic: Option<Arc<str>>,
    /// Position of the client from now on; `None` if the stream is not stored.
    pub(crate) position: Option<Position>,
    pub(crate) kind: NoticeKind,
}

/// Meaning of a [`StreamNotice`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NoticeKind {
    /// The client has all that was stored when the stream began for it.
    Synced {
        recovered: bool,
    },
    Gap(GapReason),
    /// The cursor has passed messages for others.
    Moved,
}

/// Place of a cursor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CursorPlace {
    At(Position),
    /// The stream begins at its confirmed position, which the store has not told yet.
    Confirmed,
    /// The stream begins with a gap, before `last` of the newest messages.
    Unknown {
        reason: GapReason,
        last: u32,
    },
}

/// Stream that begins for a client.
#[derive(Debug, Clone)]
pub(crate) struct StreamOpening {
    /// Topic as the client names it, or [`INBOX`].
    pub(crate) name: Arc<str>,
    pub(crate) start: Start,
    pub(crate) place: CursorPlace,
}

/// Request that has begun streams.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Request(u64);

impl Request {
    /// Opening of the connection, which its `welcome` confirms.
    pub(crate) const CONNECT: Self = Self(0);
}

/// Need to ask the store, by urgency.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Need {
    /// A recent answer for another client will do.
    Routine,
    /// An early message waits, and its predecessor is probably on its way.
    AfterGrace,
    /// Only a new answer will do.
    Fresh,
    /// The last answer has shown more messages.
    NextPage,
    /// The result is known without the store.
    Local,
}

/// Question about one stream. A stream has one at a time.
#[derive(Debug, Clone)]
pub(crate) struct Check {
    pub(crate) name: Arc<str>,
    pub(crate) place: CursorPlace,
    pub(crate) need: Need,
    /// Request of the cursor, which a later one can replace meanwhile.
    request: Request,
}

/// Answer to a [`Check`].
#[derive(Debug)]
pub(crate) enum CheckResult {
    /// Nothing follows the place.
    Current,
    /// Messages that follow the place without a gap, each with whether it is for this client, and
    /// the offset of the head.
    Messages(Vec<(Arc<PushTail>, bool)>, u64),
    /// The stream goes on after a gap, at this position.
    Gap(Position),
    /// The stream is confirmed up to this position.
    Confirmed(Position),
    /// The check has asked nobody.
    Skipped,
    /// The store has not answered.
    Failed,
    /// No rule covers the stream.
    NotStored,
    /// The client does not have the topic.
    Left,
}

/// Progress of a stream that has begun for a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The client wants no earlier messages, so `synced` is due at once.
    Starting,
    /// `synced` follows the earlier messages.
    CatchingUp {
        recovered: bool,
    },
    Live,
}

#[derive(Debug)]
struct Cursor {
    name: Arc<str>,
    request: Request,
    place: CursorPlace,
    phase: Phase,
    /// Whether every later push finds this client. An earlier look at the head proves nothing.
    is_joined: bool,
    is_checking: bool,
    /// Whether the client knows the place.
    is_announced: bool,
    need: Option<Need>,
    /// Offset of the head in the last answer, until the cursor is there.
    goal: Option<u64>,
    /// Offset up to which the client has not asked for messages.
    floor: u64,
    early: Vec<(Link, Push)>,
}

/// Cursors of one client, ordered by name.
#[derive(Debug, Default)]
pub(crate) struct Cursors {
    cursors: Vec<Cursor>,
    /// Number of the latest request.
    requests: u64,
    confirmed: Vec<Request>,
    /// Whether a cursor may need a check.
    is_due: bool,
    /// Messages of the store that wait in the outbox.
    fed: usize,
    early_bytes: usize,
    /// Messages that a notice has replaced, because the client can't process them.
    rejected: Vec<Position>,
    /// Positions that the client has brought for topics that it does not have yet.
    spare: Vec<(StreamKey, Position)>,
}

/// Result of a message that is next in the outbox.
#[derive(Debug, Default)]
pub(crate) struct CursorStep {
    /// The message, if it is to be written.
    pub(crate) due: Option<Push>,
    /// Early message that follows it.
    pub(crate) successor: Option<Push>,
}

impl Cursors {
    /// Begins streams, or begins them again. They rest until the returned request is confirmed, so
    /// the answer to the client separates an old start from the new one.
    pub(crate) fn open_all(&mut self, openings: Vec<StreamOpening>) -> Request {
        self.requests += 1;
        let request = Request(self.requests);

        for opening in openings {
            self.open(opening, request);
        }
        request
    }

    /// Begins a stream as part of a request.
    pub(crate) fn open(
        &mut self,
        StreamOpening { name, start, place }: StreamOpening,
        request: Request,
    ) {
        self.remove(&name);

        let (phase, floor) = match (start, place) {
            (Start::Now, CursorPlace::At(position)) => (Phase::Starting, position.offset),
            (Start::Last(_), CursorPlace::At(position)) => {
                (Phase::CatchingUp { recovered: true }, position.offset)
            }
            _ => (Phase::CatchingUp { recovered: true }, 0),
        };
        let cursor = Cursor {
            name,
            request,
            place,
            phase,
            is_joined: false,
            is_checking: false,
            is_announced: true,
            need: None,
            goal: None,
            floor,
            early: Vec::new(),
        };

        // Most clients have one stream.
        if self.cursors.is_empty() {
            self.cursors.reserve_exact(1);
        }
        let at = self.find(&cursor.name).unwrap_or_else(|at| at);
        self.cursors.insert(at, cursor);
    }

    /// Begins a stream whose rule is newer than the subscription, unless it has a cursor.
    pub(crate) fn open_late(&mut self, name: &str) {
        if self.has(name) {
            return;
        }

        let place = CursorPlace::Unknown {
            reason: GapReason::NoPosition,
            last: 0,
        };
        self.open_all(vec![StreamOpening {
            name: name.into(),
            start: Start::AfterGap(None),
            place,
        }]);

        let at = self.find(name).expect("it was just opened");
        self.cursors[at].is_joined = true;
        self.want(at, Need::Fresh);
    }

    /// Keeps positions until their topics begin or the client leaves them.
    pub(crate) fn keep_spare(&mut self, positions: Vec<(StreamKey, Position)>) {
        self.spare = positions;
    }

    pub(crate) fn spare(&self, topic: &str) -> Option<Position> {
        let wanted = StreamKey::of(Some(topic));
        self.spare
            .iter()
            .find(|(key, _)| *key == wanted)
            .map(|(_, position)| *position)
    }

    fn drop_spare(&mut self, topic: &str) {
        if !self.spare.is_empty() {
            let used = StreamKey::of(Some(topic));
            self.spare.retain(|(key, _)| *key != used);
            self.spare.shrink_to_fit();
        }
    }

    /// Ends a stream that the client has left.
    pub(crate) fn close(&mut self, name: &str) {
        self.drop_spare(name);
        self.remove(name);
    }

    fn remove(&mut self, name: &str) {
        if let Ok(at) = self.find(name) {
            self.early_bytes -= self.cursors.remove(at).drop_early(u64::MAX);
        }
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.find(name).is_ok()
    }

    fn find(&self, name: &str) -> Result<usize, usize> {
        self.cursors
            .binary_search_by(|cursor| (*cursor.name).cmp(name))
    }

    /// Records that the answer to a request is queued for the client.
    pub(crate) fn confirm(&mut self, request: Request) {
        self.confirmed.push(request);
    }

    /// Lets the streams of the confirmed requests go on: their answers are being written.
    pub(crate) fn join_confirmed(&mut self) {
        for request in std::mem::take(&mut self.confirmed) {
            for cursor in self
                .cursors
                .iter_mut()
                .filter(|cursor| cursor.request == request)
            {
                cursor.is_joined = true;
                cursor.need = Some(Need::Fresh);
                self.is_due = true;
            }
        }
    }

    /// Asks for the heads of all streams. Nothing else reveals a lost last message.
    pub(crate) fn check_all(&mut self, need: Need) {
        for at in 0..self.cursors.len() {
            self.want(at, need);
        }
    }

    fn want(&mut self, at: usize, need: Need) {
        self.cursors[at].need = self.cursors[at].need.max(Some(need));
        self.is_due = true;
    }

    /// Decides about the next message of the outbox. With `follows_all`, a message of an unknown
    /// stream begins that stream: its rule is newer than the subscription.
    pub(crate) fn pass(&mut self, push: Push, follows_all: bool) -> CursorStep {
        if push.origin != Origin::Live {
            self.fed -= 1;
        }

        let Some((topic, link)) = push.tail.stored() else {
            if let Some(link) = push.tail.link()
                && self.rejected.len() < REJECTED_MAX
            {
                self.rejected.push(link.position);
            }
            return CursorStep {
                due: Some(push),
                successor: None,
            };
        };

        let name = topic.unwrap_or(INBOX);
        if follows_all && push.origin == Origin::Live {
            self.open_late(name);
        }
        let Ok(at) = self.find(name) else {
            return CursorStep {
                due: (push.origin == Origin::Live).then_some(push),
                successor: None,
            };
        };

        if !self.cursors[at].is_joined || self.cursors[at].place != CursorPlace::At(link.previous())
        {
            self.hold(at, link, push);
            return CursorStep::default();
        }

        let is_meant = push.origin != Origin::ForOthers && !self.rejected.contains(&link.position);
        let cursor = &mut self.cursors[at];
        cursor.place = CursorPlace::At(link.position);
        cursor.is_announced = is_meant;
        CursorStep {
            due: is_meant.then_some(push),
            successor: self.successor(at),
        }
    }

    /// Keeps or drops a message that does not follow the cursor.
    fn hold(&mut self, at: usize, link: Link, push: Push) {
        let cursor = &mut self.cursors[at];
        if push.origin != Origin::Live {
            return;
        }

        if matches!(cursor.place, CursorPlace::At(position) if link.position.offset <= position.offset)
        {
            let is_unwanted = link.position.offset <= cursor.floor;
            let status = if is_unwanted {
                TargetStatus::Gone
            } else {
                TargetStatus::Written
            };
            settle(push.ticket, status);
            // The message may also be from a history that has replaced the client's.
            return self.want(at, Need::Routine);
        }

        if cursor.early.len() >= EARLY_MAX.get()
            || self.early_bytes + push.tail.bytes() > EARLY_BYTES_MAX
        {
            settle(push.ticket, TargetStatus::Queued);
            return self.want(at, Need::Fresh);
        }

        self.early_bytes += push.tail.bytes();
        cursor.early.push((link, push));
        self.want(at, Need::AfterGrace);
    }

    /// Takes the early message that follows the cursor, and drops those that it has passed.
    fn successor(&mut self, at: usize) -> Option<Push> {
        let cursor = &mut self.cursors[at];
        let CursorPlace::At(position) = cursor.place else {
            return None;
        };
        if cursor.early.is_empty() {
            return None;
        }

        let next = cursor
            .early
            .iter()
            .position(|(link, _)| link.previous() == position);
        let next = next.map(|next| cursor.early.swap_remove(next).1);
        self.early_bytes -=
            cursor.drop_early(position.offset) + next.as_ref().map_or(0, |push| push.tail.bytes());

        if cursor.early.is_empty() && cursor.need == Some(Need::AfterGrace) {
            cursor.need = None;
        }
        next
    }

    /// Whether messages of the store wait in the outbox. Checks pause meanwhile, so a client
    /// catches up as fast as its socket drains.
    pub(crate) fn is_feeding(&self) -> bool {
        self.fed > 0
    }

    /// Whether a stream has begun without a position of the client, and has had no `synced` yet.
    pub(crate) fn awaits_position(&self) -> bool {
        self.cursors
            .iter()
            .any(|cursor| cursor.phase != Phase::Live && cursor.floor > 0)
    }

    /// Takes the next question that is due.
    pub(crate) fn next_check(&mut self) -> Option<Check> {
        if !self.is_due || self.is_feeding() {
            return None;
        }

        let check = self.cursors.iter_mut().find_map(Cursor::check);
        self.is_due = check.is_some();
        check
    }

    /// Applies an answer. Returns the notices for the client, and the messages that follow them.
    pub(crate) fn apply(
        &mut self,
        check: &Check,
        finding: CheckResult,
    ) -> (Vec<StreamNotice>, Vec<Push>) {
        let mut notices = Vec::new();
        let mut pushes = Vec::new();
        let Some(at) = self
            .find(&check.name)
            .ok()
            .filter(|at| self.cursors[*at].request == check.request)
        else {
            return (notices, pushes);
        };

        // The next attempt of a refused subscription needs the position again.
        if !matches!(finding, CheckResult::Left) {
            self.drop_spare(&check.name);
        }

        let cursor = &mut self.cursors[at];
        cursor.is_checking = false;
        self.is_due = true;

        match finding {
            CheckResult::Skipped if check.need == Need::Local => cursor.advance(&mut notices),
            CheckResult::Skipped if cursor.early.is_empty() => {}
            CheckResult::Skipped => cursor.need = Some(Need::Fresh),
            CheckResult::Current => cursor.finish(&mut notices),
            CheckResult::Messages(messages, head) => {
                // A segment in memory knows only the head of its time.
                cursor.goal = cursor.goal.max(Some(head));
                self.fed += messages.len();
                pushes.extend(
                    messages
                        .into_iter()
                        .map(|(tail, is_meant)| Push::stored(tail, is_meant)),
                );
            }
            CheckResult::Gap(position) => {
                if cursor.place == check.place {
                    cursor.skip_to(position, &mut notices);
                }
                cursor.goal = None;
                cursor.need = Some(Need::Fresh);
            }
            CheckResult::Confirmed(position) => {
                cursor.place = CursorPlace::At(position);
                cursor.need = Some(Need::Fresh);
            }
            CheckResult::Failed => {
                self.early_bytes -= cursor.drop_early(u64::MAX);
                cursor.need = cursor.need.max(Some(check.need.min(Need::Fresh)));
            }
            CheckResult::NotStored | CheckResult::Left => {
                if matches!(finding, CheckResult::NotStored) {
                    cursor.end(&mut notices);
                }
                self.remove(&check.name);
                return (notices, pushes);
            }
        }

        if let Some(next) = self.successor(at) {
            pushes.insert(0, next);
        }
        (notices, pushes)
    }

    /// Drops all messages, because the connection ends. The client gets them from the store.
    pub(crate) fn drop_messages(&mut self) {
        for cursor in &mut self.cursors {
            self.early_bytes -= cursor.drop_early(u64::MAX);
        }
        self.fed = 0;
    }
}

impl Cursor {
    fn check(&mut self) -> Option<Check> {
        if self.is_checking || !self.is_joined {
            return None;
        }

        let need = match (self.place, self.goal) {
            (CursorPlace::At(_), _) if self.phase == Phase::Starting => Need::Local,
            (CursorPlace::Unknown { last: 0, .. }, _) if !self.early.is_empty() => Need::Local,
            (CursorPlace::At(position), Some(goal)) if position.offset >= goal => Need::Local,
            (_, Some(_)) => Need::NextPage,
            (_, None) => self.need.take()?,
        };

        self.is_checking = true;
        Some(Check {
            name: Arc::clone(&self.name),
            place: self.place,
            need,
            request: self.request,
        })
    }

    /// Takes the step that needs no store.
    fn advance(&mut self, notices: &mut Vec<StreamNotice>) {
        let first = self
            .early
            .iter()
            .map(|(link, _)| link.previous())
            .min_by_key(|position| position.offset);
        match (self.place, first) {
            (CursorPlace::Unknown { .. }, Some(first)) => self.skip_to(first, notices),
            (CursorPlace::Unknown { .. } | CursorPlace::Confirmed, _) => {}
            (CursorPlace::At(_), _) => self.finish(notices),
        }
    }

    /// Tells the client that it has reached the head.
    fn finish(&mut self, notices: &mut Vec<StreamNotice>) {
        match std::mem::replace(&mut self.phase, Phase::Live) {
            Phase::Starting => self.notify(NoticeKind::Synced { recovered: false }, notices),
            Phase::CatchingUp { recovered } => {
                self.notify(NoticeKind::Synced { recovered }, notices)
            }
            Phase::Live if self.is_announced => {}
            Phase::Live => self.notify(NoticeKind::Moved, notices),
        }

        self.goal = None;
        if !self.early.is_empty() {
            self.need = self.need.max(Some(Need::AfterGrace));
        }
    }

    fn skip_to(&mut self, position: Position, notices: &mut Vec<StreamNotice>) {
        let reason = match std::mem::replace(&mut self.place, CursorPlace::At(position)) {
            CursorPlace::At(_) | CursorPlace::Confirmed => GapReason::Lost,
            CursorPlace::Unknown { reason, .. } => reason,
        };

        if self.phase != Phase::Live {
            self.phase = Phase::CatchingUp { recovered: false };
        }
        self.need = Some(Need::Fresh);
        self.notify(NoticeKind::Gap(reason), notices);
    }

    /// Tells the client that its stream is not stored.
    fn end(&mut self, notices: &mut Vec<StreamNotice>) {
        self.place = CursorPlace::Unknown {
            reason: GapReason::NotStored,
            last: 0,
        };

        self.notify(NoticeKind::Gap(GapReason::NotStored), notices);
        if self.phase != Phase::Live {
            self.notify(NoticeKind::Synced { recovered: false }, notices);
        }
    }

    fn notify(&mut self, kind: NoticeKind, notices: &mut Vec<StreamNotice>) {
        let position = if let CursorPlace::At(position) = self.place {
            Some(position)
        } else {
            None
        };
        let topic = Some(Arc::clone(&self.name)).filter(|name| **name != *INBOX);

        self.is_announced = true;
        notices.push(StreamNotice {
            topic,
            position,
            kind,
        });
    }

    /// Drops the early messages up to an offset, and returns their size.
    fn drop_early(&mut self, offset: u64) -> usize {
        let mut bytes = 0;
        for (_, push) in self
            .early
            .extract_if(.., |(link, _)| link.position.offset <= offset)
        {
            bytes += push.tail.bytes();
            settle(push.ticket, TargetStatus::Queued);
        }

        if self.early.is_empty() {
            self.early = Vec::new();
        }
        bytes
    }
}

#[cfg(test)]
mod tests;
