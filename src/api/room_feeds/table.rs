//! Watches of one app at a carrier, and the position of their feed. Pure state.
//!
//! Each watch has a place, and gets only the events of its room that follow it. So the feed may go
//! back for a watch that has come from another carrier, and no other watch notices.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;

use switchboard_directory::{FeedPlace, Revision};
use switchboard_wire::http::{ErrorCode, ErrorDetail};
use switchboard_wire::session_stream::{MemberChange, MemberNotice};

use crate::marks;

/// Most watches of an app. Each takes about 250 bytes.
pub(crate) const WATCHES_MAX: usize = 1_000_000;

/// Number of a stream in the table.
pub(super) type StreamKey = u64;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct WatchId {
    pub(super) stream: StreamKey,
    pub(super) number: u64,
}

/// Reason why a watch is not added.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Refusal {
    OldNumber,
    Full,
}

#[derive(Debug)]
struct Watch {
    id: WatchId,
    user: Box<str>,
    phase: Phase,
}

#[derive(Debug)]
enum Phase {
    /// The watch lacks its list. These events have passed since the read began.
    Listing(BTreeMap<FeedPlace, (MemberChange, String)>),
    /// The watch has had all events before this place, and before the position of the feed.
    Following(FeedPlace),
}

#[derive(Debug, Default)]
struct StreamWatches {
    topics: HashMap<u64, Arc<str>>,
    latest_number: u64,
    /// Highest place from which a watch has begun, or that the stream was told. No progress is
    /// reported below it, so no mark of the process goes back.
    highest: FeedPlace,
    /// Place of the latest report of progress.
    reported: FeedPlace,
}

/// Events that the feed has passed without a gap.
#[derive(Debug, Clone, Copy)]
struct Span {
    start: FeedPlace,
    position: FeedPlace,
}

#[derive(Debug, Default)]
pub(crate) struct WatchTable {
    /// Watches by their bare topic, in the order of their ids.
    rooms: HashMap<Arc<str>, Vec<Watch>>,
    streams: HashMap<StreamKey, StreamWatches>,
    count: usize,
    /// `None` while no feed is needed.
    span: Option<Span>,
    /// Whether the open feed is at another position than the span.
    is_rewound: bool,
    notices: VecDeque<(StreamKey, MemberNotice)>,
}

impl WatchTable {
    /// Takes the next frame for a stream.
    pub(super) fn next_notice(&mut self) -> Option<(StreamKey, MemberNotice)> {
        self.notices.pop_front()
    }

    /// Adds a watch that continues at a place, or else waits for its list.
    pub(crate) fn add(
        &mut self,
        id: WatchId,
        topic: &str,
        user: &str,
        place: Option<FeedPlace>,
    ) -> Result<(), Refusal> {
        let stream = self.streams.entry(id.stream).or_default();
        if id.number <= stream.latest_number {
            return Err(Refusal::OldNumber);
        }
        if self.count >= WATCHES_MAX {
            return Err(Refusal::Full);
        }

        let topic: Arc<str> = topic.into();
        stream.latest_number = id.number;
        stream.topics.insert(id.number, Arc::clone(&topic));
        if let Some(place) = place {
            stream.highest = stream.highest.max(place);
            self.rewind(place);
        }

        let watch = Watch {
            id,
            user: user.into(),
            phase: place.map_or(Phase::Listing(BTreeMap::new()), Phase::Following),
        };
        let room = self.rooms.entry(topic);
        let room = room.or_insert_with(|| Vec::with_capacity(1));
        room.insert(room.partition_point(|other| other.id < id), watch);
        self.count += 1;
        Ok(())
    }

    /// Removes a watch. Returns whether it existed.
    pub(crate) fn remove(&mut self, id: WatchId) -> bool {
        let stream = self.streams.get_mut(&id.stream);
        let Some(topic) = stream.and_then(|stream| stream.topics.remove(&id.number)) else {
            return false;
        };

        let room = self.rooms.get_mut(&topic).expect("a watch has its room");
        room.remove(room.partition_point(|other| other.id < id));
        if room.is_empty() {
            self.rooms.remove(&topic);
        }
        self.count -= 1;
        true
    }

    /// Removes a watch, and tells its process why.
    pub(crate) fn end(&mut self, id: WatchId, error: ErrorDetail) {
        if self.remove(id) {
            self.tell_end(id.stream, vec![id.number], error);
        }
    }

    /// Removes the watches of a stream that has closed.
    pub(super) fn remove_stream(&mut self, stream: StreamKey) {
        self.remove_all_of(stream);
        self.streams.remove(&stream);
    }

    /// Ends the watches of a stream that can't take a frame. Returns their number.
    pub(super) fn end_stream(&mut self, stream: StreamKey) -> usize {
        let numbers = self.remove_all_of(stream);
        let count = numbers.len();

        self.notices
            .retain(|(key, notice)| *key != stream || notice.error.is_some());
        let why = "this process has left too many frames unread";
        self.tell_end(
            stream,
            numbers,
            ErrorDetail::new(ErrorCode::Unavailable, why),
        );
        count
    }

    fn remove_all_of(&mut self, stream: StreamKey) -> Vec<u64> {
        let topics = self.streams.get(&stream).map(|it| &it.topics);
        let numbers = Vec::from_iter(topics.into_iter().flat_map(HashMap::keys).copied());
        for &number in &numbers {
            self.remove(WatchId { stream, number });
        }
        numbers
    }

    /// Notes that the read of a list begins, which will show all earlier events. Returns whether
    /// the watch exists.
    pub(crate) fn begin_list(&mut self, id: WatchId) -> bool {
        let watch = self.find(id);
        watch
            .map(|watch| watch.phase = Phase::Listing(BTreeMap::new()))
            .is_some()
    }

    /// Gives a watch the members at a revision, the oldest first, and the later events that have
    /// passed. Returns `false` if its user is not among these members.
    pub(crate) fn list(&mut self, id: WatchId, revision: Revision, users: &[String]) -> bool {
        let Some(watch) = self.find(id) else {
            return true;
        };
        let Some(own) = users.iter().position(|user| **user == *watch.user) else {
            return false;
        };

        let place = FeedPlace::after((revision, None));
        if self.span.is_none_or(|span| span.start > place) {
            self.rewind(place);
        }
        let position = self.span.map_or(place, |span| span.position);

        let watch = self.find(id).expect("it was there before the rewind");
        let Phase::Listing(passed) = std::mem::replace(&mut watch.phase, Phase::Following(place))
        else {
            unreachable!("a watch gets one list");
        };
        let list = MemberNotice {
            watches: vec![id.number],
            users: Some(users[..own].to_vec()),
            later: users[own + 1..].to_vec(),
            ..MemberNotice::default()
        };
        self.tell(id.stream, place, list);

        // Those beyond the position come again.
        let is_due = |(at, _): &(FeedPlace, _)| place < *at && *at <= position;
        for (at, (change, user)) in passed.into_iter().filter(is_due) {
            if let Some(watch) = self.find(id) {
                let outcome = watch.take(at, change, &user);
                self.pass_on(vec![(id, outcome)], at, change, &user);
            }
        }
        true
    }

    fn find(&mut self, id: WatchId) -> Option<&mut Watch> {
        let topic = self.streams.get(&id.stream)?.topics.get(&id.number)?;
        let room = self.rooms.get_mut(topic)?;
        let at = room.partition_point(|other| other.id < id);
        room.get_mut(at)
    }

    /// Takes an event of the feed, with the place that follows it.
    pub(super) fn event(&mut self, at: FeedPlace, topic: &str, change: MemberChange, user: &str) {
        self.advance(at);

        let watches = self.rooms.get_mut(topic).into_iter().flatten();
        let outcomes = watches.map(|watch| (watch.id, watch.take(at, change, user)));
        let outcomes = outcomes.collect();
        self.pass_on(outcomes, at, change, user);
    }

    /// Sends an event in one frame for each stream.
    fn pass_on(
        &mut self,
        mut outcomes: Vec<(WatchId, Outcome)>,
        at: FeedPlace,
        change: MemberChange,
        user: &str,
    ) {
        for (id, outcome) in &outcomes {
            if *outcome == Outcome::OwnDeparture {
                self.end(
                    *id,
                    ErrorDetail::new(ErrorCode::Gone, "the user is no longer a member"),
                );
            }
        }

        outcomes.retain(|(_, outcome)| *outcome == Outcome::News);
        for of_stream in outcomes.chunk_by(|one, next| one.0.stream == next.0.stream) {
            let event = MemberNotice {
                watches: of_stream.iter().map(|(id, _)| id.number).collect(),
                change: Some(change),
                user: user.to_owned(),
                ..MemberNotice::default()
            };
            self.tell(of_stream[0].0.stream, at, event);
        }
    }

    /// Notes that the feed has passed all events before a place.
    pub(super) fn advance(&mut self, place: FeedPlace) {
        if let Some(span) = &mut self.span {
            span.position = span.position.max(place);
        }
    }

    /// Tells each stream the position, so that the marks of quiet rooms stay recent.
    pub(super) fn report_progress(&mut self) {
        let Some(Span { position, .. }) = self.span else {
            return;
        };

        for (key, stream) in &mut self.streams {
            if !stream.topics.is_empty() && stream.highest <= position && stream.reported < position
            {
                stream.highest = position;
                stream.reported = position;
                let progress = MemberNotice {
                    up_to: Some(stream.latest_number),
                    mark: Some(marks::text(position.mark())),
                    ..MemberNotice::default()
                };
                self.notices.push_back((*key, progress));
            }
        }
    }

    /// Whether the feed has to be opened again.
    pub(super) fn is_rewound(&self) -> bool {
        self.is_rewound
    }

    /// Place at which the next feed begins; `None` if no feed is needed.
    pub(super) fn begin_feed(&mut self) -> Option<FeedPlace> {
        self.is_rewound = false;
        self.rest_if_empty();
        self.span.map(|span| span.position)
    }

    /// Gives the feed up if there is no watch. Returns whether that is so.
    pub(super) fn rest_if_empty(&mut self) -> bool {
        if self.count == 0 {
            self.span = None;
        }
        self.count == 0
    }

    /// Ends the watches at places from which no feed can begin. Returns their number.
    pub(super) fn end_if(&mut self, is_lost: impl Fn(FeedPlace) -> bool) -> usize {
        self.settle_places();

        let mut lost = Vec::new();
        let mut kept = Vec::new();
        for watch in self.rooms.values().flatten() {
            match watch.phase {
                Phase::Following(place) if is_lost(place) => lost.push(watch.id),
                Phase::Following(place) => kept.push(place),
                Phase::Listing(_) => {}
            }
        }

        self.span = kept.into_iter().min().map(Span::at);
        for id in &lost {
            let why = "the events since its mark are no longer retained";
            self.end(*id, ErrorDetail::new(ErrorCode::Compacted, why));
        }
        lost.len()
    }

    /// Takes the feed back to a place, unless it has not come so far.
    fn rewind(&mut self, place: FeedPlace) {
        if self.span.is_none_or(|span| place < span.position) {
            self.settle_places();
            self.span = Some(Span::at(place));
            self.is_rewound = true;
        }
    }

    /// Moves the watches up to the position, before that changes.
    fn settle_places(&mut self) {
        let Some(span) = self.span.filter(|span| span.start < span.position) else {
            return;
        };

        for watch in self.rooms.values_mut().flatten() {
            if let Phase::Following(place) = &mut watch.phase {
                *place = span.position.max(*place);
            }
        }
    }

    fn tell(&mut self, key: StreamKey, place: FeedPlace, mut notice: MemberNotice) {
        let stream = self.streams.entry(key).or_default();
        stream.highest = stream.highest.max(place);

        notice.mark = Some(marks::text(place.mark()));
        self.notices.push_back((key, notice));
    }

    fn tell_end(&mut self, key: StreamKey, watches: Vec<u64>, error: ErrorDetail) {
        let end = MemberNotice {
            watches,
            error: Some(error),
            ..MemberNotice::default()
        };
        self.notices.push_back((key, end));
    }
}

/// Meaning of an event for one watch.
#[derive(Debug, PartialEq, Eq)]
enum Outcome {
    Nothing,
    News,
    /// The user of the watch has left, and with that has lost its place in the order.
    OwnDeparture,
}

impl Watch {
    fn take(&mut self, at: FeedPlace, change: MemberChange, user: &str) -> Outcome {
        match &mut self.phase {
            Phase::Listing(passed) => {
                passed.insert(at, (change, user.to_owned()));
                Outcome::Nothing
            }
            Phase::Following(place) if at <= *place => Outcome::Nothing,
            Phase::Following(_) if *user == *self.user => Outcome::OwnDeparture,
            Phase::Following(place) => {
                *place = at;
                Outcome::News
            }
        }
    }
}

impl Span {
    fn at(place: FeedPlace) -> Self {
        Self {
            start: place,
            position: place,
        }
    }
}
