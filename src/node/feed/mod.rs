//! Feed of changes for people and services, as JSON objects.
//!
//! Lines are numbered within their revision as in the unfiltered feed, so a mark means the same on
//! every node and under every filter. If a session ended, its connections follow one by one, as of
//! that moment and before anything later.

pub(super) mod history;
mod inboxes;
mod members;
mod offline_grace;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use metrics::Histogram;
use switchboard_api::marks::{self, Mark};
use switchboard_api::{Feed, FeedError, FeedItem, FeedRequest};
use switchboard_deadline::Deadline;
use switchboard_directory::{Event, FeedPlace, Revision, scope};
use switchboard_runtime::clock;
use switchboard_wire::http::{EventLine, ServerEndCause};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::changes::change::Change;
use crate::changes::closed_connections::ClosedConnections;
use crate::changes::event_json;
use crate::changes::feed_index::{FeedKey, IndexedFeed};
use crate::changes::hub::{BACKFILLING, Position, WatchHub};
use crate::changes::member_events::MemberCursor;
use crate::log::view::LastConfirmedRead;
use crate::metrics::WatchGauge;
use offline_grace::{Absence, Absences};

/// Longest silence of a feed, whatever its filter.
const PROGRESS_EVERY: Duration = Duration::from_secs(2);

/// Shortest time between two requests of a webhook for a tick.
const TICK_EVERY: Duration = Duration::from_millis(100);

/// Changes read from the hub at a time.
const CHANGES_PER_READ: usize = 64;

/// Connections of an ended session, or member events, that are shown at a time.
const SLICE: usize = 256;

/// State that all feeds of a node share.
#[derive(Debug)]
pub(super) struct Feeds {
    pub(super) hub: Arc<WatchHub>,
    pub(super) confirmed: Arc<LastConfirmedRead>,
    /// Longest time without a confirmed read. After that, the node does not know whether it still
    /// belongs to the group, and ends its feeds.
    pub(super) confirm_within: Duration,
    pub(super) process: Arc<str>,
}

/// Feed line, with the subject and the place of its change.
#[derive(Debug, Clone)]
pub(super) struct FeedEntry {
    pub(super) item: FeedItem,
    /// Stored name within which a webhook keeps the order: the topic of a line about members, or
    /// else the user. A topic and a user with equal names only share a queue.
    pub(super) subject: Option<Arc<str>>,
    /// Place of the change; `None` for a progress line.
    pub(super) place: Option<FeedPlace>,
    /// Place of the first `user.offline` line that still waits for the grace.
    pub(super) first_waiting: Option<FeedPlace>,
    /// Whether that grace is over by the clock, and the line waits for a log entry that says so.
    pub(super) needs_tick: bool,
}

/// Point at which a reader has taken over from another one, as a new leader does for a webhook.
#[derive(Debug, Clone, Copy)]
pub(super) struct Takeover {
    /// Place before which the former reader has reported each absence, or has seen its end.
    pub(super) settled: FeedPlace,
    /// Revision beyond which the former reader has seen nothing.
    pub(super) revision: Revision,
}

/// State of one feed.
struct FeedReader {
    feeds: Arc<Feeds>,
    request: FeedRequest,
    /// Revision up to which everything was read.
    cursor: Revision,
    /// Mark up to which lines are not shown again.
    skip: Mark,
    absences: Absences,
    /// Set for the reader of a webhook.
    takeover: Option<Takeover>,
    /// Time before which that reader asks for no tick.
    next_tick: Instant,
    /// Whether lines contain the mark to resume after, because revision and number are not enough.
    includes_marks: bool,
    position: watch::Receiver<Position>,
    /// Entry in the index of filters; `None` for a reader of all changes.
    indexed: Option<IndexedFeed>,
    restarts: u64,
    /// Start of the reader's app, when the reader began, or the floor if that was higher.
    app_start: Revision,
    changes: VecDeque<Arc<Change>>,
    expanding: Option<Expansion>,
    ready: VecDeque<FeedEntry>,
    /// Time of the latest line.
    last_line_at: Instant,
    /// Revision of the latest line's mark.
    last_line_revision: Revision,
    lag: Histogram,
    _watching: WatchGauge,
}

/// Revision that is shown in part.
struct Expansion {
    change: Arc<Change>,
    events: Arc<Vec<Event>>,
    /// Position of the next event.
    event: usize,
    /// Number of the next line.
    n: u32,
    /// Connections that the end of a session closed, and the position of the next one.
    closing: Option<(Arc<ClosedConnections>, usize)>,
    /// Unread member events, if the reader wants them.
    members: Option<MemberCursor>,
}

impl Feeds {
    /// Opens a feed. A linearizable read must have covered the requested mark.
    pub(super) fn open(self: &Arc<Self>, request: FeedRequest) -> Result<Feed, FeedError> {
        Ok(self.read(request, None)?.map(|entry| entry.item).boxed())
    }

    /// Opens a feed that gives the subject and the place of each line. Its lines contain no marks,
    /// so they are the same for every reader.
    pub(super) fn follow(
        self: &Arc<Self>,
        request: FeedRequest,
        takeover: Takeover,
    ) -> Result<BoxStream<'static, FeedEntry>, FeedError> {
        self.read(request, Some(takeover))
    }

    fn read(
        self: &Arc<Self>,
        request: FeedRequest,
        takeover: Option<Takeover>,
    ) -> Result<BoxStream<'static, FeedEntry>, FeedError> {
        let position = self.hub.follow();
        let Position { applied, restarts } = *position.borrow();
        let skip = request.from.unwrap_or((applied, None));
        let final_floor = self.hub.final_floor();
        let floor = final_floor.unwrap_or_else(|| self.hub.floor());

        if skip.0 > applied {
            return Err(FeedError::Ahead {
                asked: skip.0,
                now: applied,
                oldest: floor,
            });
        }

        // Reading may begin before the mark, to find the absences that still waited there.
        let cursor = before(self.first_absence(&request, skip)).min(before(skip));
        let may_reach_back = request.from.is_some() && !request.offline_after.is_zero();
        if final_floor.is_none() && (cursor < floor || may_reach_back) {
            return Err(FeedError::Unavailable(BACKFILLING.to_owned()));
        }
        if cursor < floor {
            return Err(FeedError::Compacted { oldest: floor });
        }

        // The time of any change can end a grace of a webhook.
        let key = key_of(&request).filter(|_| takeover.is_none());
        let reader = FeedReader {
            indexed: key.map(|key| self.hub.feeds.add(key)),
            feeds: Arc::clone(self),
            includes_marks: takeover.is_none() && !request.offline_after.is_zero(),
            absences: Absences::new(request.offline_after),
            app_start: self.hub.start_of(request.app()).max(floor),
            request,
            cursor,
            skip,
            takeover,
            next_tick: Instant::now(),
            position,
            restarts,
            changes: VecDeque::new(),
            expanding: None,
            ready: VecDeque::new(),
            last_line_at: Instant::now(),
            last_line_revision: skip.0,
            lag: metrics::histogram!(
                "switchboard_watch_lag_revisions",
                "process" => Arc::clone(&self.process)
            ),
            _watching: WatchGauge::begin(&self.process),
        };
        Ok(Box::pin(stream::unfold(reader, |mut reader| async move {
            reader.next().await.map(|item| (item, reader))
        })))
    }

    /// Mark after which users may have left whose `user.offline` this reader had not received at
    /// `mark`.
    fn first_absence(&self, request: &FeedRequest, mark: Mark) -> Mark {
        let grace_ms = clock::millis(request.offline_after);
        match (request.from, request.settled) {
            (None, _) => mark,
            _ if grace_ms == 0 => mark,
            (_, Some(settled)) => settled,
            // It is unknown which lines the reader received, but no line waits longer than the
            // grace.
            (_, None) => (self.hub.since(mark.0, grace_ms), None),
        }
    }
}

/// Revision after which to read for what follows a mark. What follows (R, n) begins within R.
fn before(mark: Mark) -> Revision {
    if mark.1.is_some() {
        mark.0.saturating_sub(1)
    } else {
        mark.0
    }
}

impl FeedReader {
    /// Returns the next line, or `None` if this node can't go on.
    async fn next(&mut self) -> Option<FeedEntry> {
        loop {
            if let Some(entry) = self.ready.pop_front() {
                self.last_line_at = Instant::now();
                self.last_line_revision = entry.item.mark.0;
                return Some(entry);
            }

            if let Some(mark) = self.due_mark() {
                self.push_progress(mark);
                continue;
            }

            if self.expanding.is_some() {
                self.expand().await?;
                // A filter may hide every line, and then nothing else in this loop would yield.
                tokio::task::yield_now().await;
                continue;
            }

            // A grace that ended before the next change is reported first: that change may be the
            // user's return.
            if let Some(at_ms) = self.changes.front().map(|change| change.at_ms)
                && let Some(over) = self.absence_over(at_ms)
            {
                self.queue_absence(over);
                continue;
            }
            if let Some(change) = self.changes.pop_front() {
                // Events from before the start of the app belong to a removed app with its id.
                let members = if self.request.wants_members() && change.revision > self.app_start {
                    change.members()
                } else {
                    None
                };
                self.expanding = Some(Expansion {
                    events: change.events(),
                    change,
                    event: 0,
                    n: 0,
                    closing: None,
                    members,
                });
                continue;
            }

            let Position { applied, restarts } = *self.position.borrow_and_update();
            let Feeds {
                hub,
                confirmed,
                confirm_within,
                ..
            } = &*self.feeds;
            if restarts != self.restarts || confirmed.age().is_none_or(|age| age > *confirm_within)
            {
                return None;
            }

            if let Some(indexed) = &self.indexed {
                self.cursor = indexed.skip(self.cursor, applied);
            }

            // A reader that fell behind the retained changes learns that when it resumes with its
            // mark.
            self.changes = hub.after(self.cursor, CHANGES_PER_READ).ok()?.into();
            if hub.start_of(self.request.app()) > self.app_start {
                // Another app has the id now.
                return None;
            }
            if !self.changes.is_empty() {
                self.lag.record(applied.saturating_sub(self.cursor) as f64);
                continue;
            }

            // The position was read before the changes, so none up to it was missed.
            self.cursor = self.cursor.max(applied);
            let due = self.absences.due().map(|due| due.max(self.next_tick));
            let due = due.map(|due| due.saturating_duration_since(Instant::now()));
            if due == Some(Duration::ZERO) {
                self.end_grace();
                continue;
            }

            let quiet = PROGRESS_EVERY.saturating_sub(self.last_line_at.elapsed());
            let wait = due.map_or(quiet, |due| quiet.min(due));
            if let Ok(Err(_)) = Deadline::after(wait).limit(self.next_change()).await {
                return None;
            }
        }
    }

    /// Waits until there may be a change to read. Fails if the node has ended.
    async fn next_change(&mut self) -> Result<(), watch::error::RecvError> {
        match &self.indexed {
            Some(indexed) if !indexed.has_unread(self.cursor) => {
                indexed.woken().await;
                Ok(())
            }
            // The index learns of a change before the position moves.
            _ => self.position.changed().await,
        }
    }

    /// Mark for a progress line, if no other line came for too long, even if the filter hides
    /// everything. It never leads back: a revision that was shown in part is completed first.
    fn due_mark(&self) -> Option<Revision> {
        let is_due = self.last_line_at.elapsed() >= PROGRESS_EVERY;
        (is_due && self.cursor >= self.last_line_revision).then_some(self.cursor)
    }

    /// Shows the next event of the revision, or the next slice of its connections or members.
    /// `None` if the reader is so slow that the revision is no longer retained.
    async fn expand(&mut self) -> Option<()> {
        let mut expansion = self.expanding.take().expect("the caller has just seen it");
        let change = Arc::clone(&expansion.change);
        let events = Arc::clone(&expansion.events);
        let at = clock::rfc3339(change.at_ms);

        if let Some((closed_connections, row)) = expansion.closing.take() {
            // The reader keeps the whole list in memory, which may have no other use any more.
            if change.revision <= self.feeds.hub.floor() {
                return None;
            }

            let slice = row..closed_connections.len().min(row + SLICE);
            for row in slice.clone() {
                self.queue_event(&mut expansion, &closed_connections.event(row), &at);
            }
            expansion.closing =
                (slice.end < closed_connections.len()).then_some((closed_connections, slice.end));
        } else if let Some(event) = events.get(expansion.event) {
            self.queue_event(&mut expansion, event, &at);
            if let Some(end) = change.end(expansion.event) {
                expansion.closing = Some((end.closed_connections().await.ok()?, 0));
            }
            expansion.event += 1;
        } else if let Some(mut members) = expansion.members.take() {
            if self.queue_members(&mut expansion, &mut members, &at) {
                expansion.members = Some(members);
            }
        } else {
            self.queue_inboxes(&change, &at);
            self.cursor = change.revision;
            return Some(());
        }

        self.expanding = Some(expansion);
        Some(())
    }

    /// First absence that has outlasted the grace before a change at `at_ms`.
    fn absence_over(&mut self, at_ms: u64) -> Option<(FeedPlace, Absence)> {
        // Everything before the reader's mark is read first, so that no mark leads back.
        if self.cursor < self.skip.0 {
            return None;
        }
        self.absences.over_before(at_ms)
    }

    /// Acts on the first grace, which is over by the clock. Everything must have been read.
    fn end_grace(&mut self) {
        if self.takeover.is_none() {
            if let Some(over) = self.absences.over() {
                self.queue_absence(over);
            }
            return;
        }

        self.next_tick = Instant::now() + TICK_EVERY;
        self.push_progress(self.cursor);
        if let Some(progress) = self.ready.back_mut() {
            progress.needs_tick = true;
        }
    }

    /// Shows that a user is offline, which happened before the latest line.
    fn queue_absence(&mut self, (place, absence): (FeedPlace, Absence)) {
        let at = clock::rfc3339(absence.at_ms);
        let line = EventLine {
            n: Some(place.n),
            ..event_json::offline(&absence.user, place.revision, &at)
        };
        if !wanted(&self.request, &line) {
            return;
        }

        let mark = (self.cursor, None);
        self.push(
            line,
            None,
            mark,
            Some(place),
            Some(Arc::clone(&absence.user)),
        );
        // A progress line follows, for readers that resume after the revision of the latest line.
        self.push_progress(self.cursor);
    }

    fn push_progress(&mut self, revision: Revision) {
        let line = event_json::progress(revision);
        self.push(line, None, (revision, None), None, None);
    }

    /// Queues a line, with the mark to resume after, the place of its change and the subject.
    fn push(
        &mut self,
        line: EventLine<'_>,
        server_cause: Option<ServerEndCause>,
        mark: Mark,
        place: Option<FeedPlace>,
        subject: Option<Arc<str>>,
    ) {
        let first_waiting = self.absences.first();
        let text =
            || marks::text_with_absences(mark, first_waiting.map(FeedPlace::mark)).into_boxed_str();
        let resume = self.includes_marks.then(text);
        let line = EventLine {
            mark: resume.as_deref(),
            cause: server_cause,
            ..line
        };
        let json = event_json::encode(&line);

        self.ready.push_back(FeedEntry {
            item: FeedItem { mark, resume, json },
            subject,
            place,
            first_waiting,
            needs_tick: false,
        });
    }

    /// Whether a line is held back: `user.offline` until the grace is over, and `user.online` if
    /// the user returned before.
    fn holds_back(
        &mut self,
        line: &EventLine<'_>,
        user: Option<&Arc<str>>,
        place: FeedPlace,
        at_ms: u64,
    ) -> bool {
        let Some(user) = user else {
            return false;
        };
        if !self.absences.is_active() {
            return false;
        }

        match line.kind {
            event_json::ONLINE => self.absences.end(user, place.revision),
            // Reading begins with a whole revision, whose first absences may have been reported.
            event_json::OFFLINE if self.is_settled(place) => true,
            event_json::OFFLINE => {
                let hidden_until = self.hidden_until(place);
                self.absences
                    .begin(place, Arc::clone(user), at_ms, hidden_until);
                true
            }
            _ => false,
        }
    }

    /// Whether the reader's mark says that the absence at this place is reported or over.
    fn is_settled(&self, place: FeedPlace) -> bool {
        let settled = self.request.settled.map(FeedPlace::after);
        settled.is_some_and(|settled| place < settled.min(self.begins()))
    }

    /// Last revision in which a return hides the absence at this place.
    fn hidden_until(&self, place: FeedPlace) -> Revision {
        match self.takeover {
            Some(takeover) if place < takeover.settled => takeover.revision,
            _ if place < self.begins() && self.request.settled.is_none() => 0,
            _ => Revision::MAX,
        }
    }

    /// Place at which the feed begins.
    fn begins(&self) -> FeedPlace {
        FeedPlace::after(self.skip)
    }

    /// Queues the lines of one event.
    fn queue_event(&mut self, expansion: &mut Expansion, event: &Event, at: &str) {
        let revision = expansion.change.revision;
        let first = expansion.n;
        // Hidden lines count too, so that a mark means the same under every filter.
        expansion.n += event_json::count(event);

        let owner = match event {
            Event::SessionOpened { .. } | Event::SessionEnded { .. } | Event::Drained { .. } => {
                expansion.change.owners.at(expansion.event)
            }
            _ => None,
        };
        let is_foreign = owner.is_some_and(|app| app != self.request.app().unwrap_or_default());
        if is_foreign && !self.request.has_all_servers {
            return;
        }

        // Events from before the start of the app belong to a removed app with its id.
        let is_of_app = owner.is_some()
            || event.user().is_some()
            || matches!(event, Event::TopicJoined { .. } | Event::TopicLeft { .. });
        if !concerns(&self.request, event) || (is_of_app && revision <= self.app_start) {
            return;
        }

        let server_cause = match event {
            Event::SessionEnded { .. } => expansion.change.server_cause(expansion.event),
            _ => None,
        };
        let of_event = event_json::lines(event, revision, at);
        debug_assert_eq!(
            of_event.len() as u32,
            expansion.n - first,
            "lines are counted as they are made"
        );

        for (n, line) in (first..).zip(of_event) {
            let place = FeedPlace { revision, n };
            // Lines that the reader does not get still begin and end absences.
            let is_held_back = self.holds_back(&line, event.user(), place, expansion.change.at_ms);
            if !is_held_back && place >= self.begins() && wanted(&self.request, &line) {
                self.push(
                    EventLine { n: Some(n), ..line },
                    server_cause,
                    (revision, Some(n)),
                    Some(place),
                    event.user().cloned(),
                );
            }
        }
    }
}

/// Names to which all lines of a feed belong, except those about gateways; `None` for any name.
fn key_of(request: &FeedRequest) -> Option<FeedKey> {
    if let Some(user) = &request.user {
        return Some(FeedKey::Name(user.as_str().into()));
    }

    if let Some(topic) = request
        .topic
        .as_ref()
        .filter(|_| request.bare_prefix().is_none())
    {
        let start = scope::stored(request.app(), topic.prefix());
        return Some(if topic.is_literal() {
            FeedKey::Name(start)
        } else {
            FeedKey::Prefix(start)
        });
    }
    let prefix = request.prefix.as_deref()?;
    Some(FeedKey::Prefix(prefix.into()))
}

/// Whether the filter may want a line of this event, as far as that is known without encoding it.
fn concerns(request: &FeedRequest, event: &Event) -> bool {
    match event.user() {
        Some(user) => request.topic.is_none() && matches_user(request, user),
        None if request.user.is_some() || request.bare_prefix().is_some() => false,
        None => match event {
            Event::TopicJoined { topic, .. } | Event::TopicLeft { topic, .. } => {
                matches_topic(request, topic)
            }
            _ => request.topic.is_none(),
        },
    }
}

fn matches_user(request: &FeedRequest, user: &str) -> bool {
    scope::app_of(user) == request.app()
        && request.user.as_deref().is_none_or(|wanted| wanted == user)
        && request
            .prefix
            .as_deref()
            .is_none_or(|prefix| user.starts_with(prefix))
}

fn matches_topic(request: &FeedRequest, topic: &str) -> bool {
    let (app, name) = scope::split(topic);
    app == request.app() && request.topic.as_ref().is_none_or(|only| only.fits(name))
}

fn wanted(request: &FeedRequest, line: &EventLine<'_>) -> bool {
    request.types.is_empty() || request.types.iter().any(|wanted| wanted == line.kind)
}
