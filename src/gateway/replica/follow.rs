//! Follower of a watch, without I/O: applies frames and answers, and makes requests.
//!
//! A copy begins with the sessions. A full replica then loads connections and topics page by page.
//! Each page stands at its revision among the changes, so the copy keeps up with the directory
//! however long the load takes, and a new watch goes on where the last one ended.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use switchboard_directory::copy::{self, ConnectionList, InvalidPage};
use switchboard_directory::{Event, Members, Revision};
use switchboard_peer::WatchItem;
use switchboard_push::view::{AtRevision, Need, View};
use switchboard_runtime::limit::Limit;
use switchboard_wire::frames::WatcherFrame;
use switchboard_wire::pages::{LoadPosition, PackedPage, PageKind};
use switchboard_wire::peer::{FoundUser, FoundUsers, WatchFrame, WatchFrom};
use switchboard_wire::watch::{
    LAST_SEEN_UNDER_WAY, LastSeenAnswer, LastSeenRequest, TopicList, WatchAnswer, WatchRequest,
};

use super::last_seen::Questions;
use super::lookups::{FoundTopics, LOOKUP_NAMES_MAX, Lookup};
use super::page_window::PageWindow;
use super::requests::in_requests;
use super::store::Writer;
use super::{MemberChange, Replica};

/// Maximum stamps in flight that readers wait for. Further readers share the next one.
const STAMPS_UNDER_WAY: usize = 4;

/// Maximum lookups in flight.
const LOOKUPS_UNDER_WAY: Limit = Limit::new("lookups_under_way", 1024);

/// Reason why a watch ended.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum WatchEnd {
    #[error("what was asked for is no longer held; starting again with a snapshot")]
    Compacted,
    #[error(transparent)]
    InvalidPage(#[from] InvalidPage),
    #[error("{0}")]
    Node(String),
}

/// News of the directory for the rest of the gateway.
#[derive(Debug)]
pub(crate) enum WatchNews<'a> {
    /// Changes at this revision. They may be repeated.
    Changes(Revision, &'a [Event]),
    /// A snapshot replaced the state, so changes may have been missed.
    Gap,
    /// New members of presence channels, with the changes that led to them, unless a snapshot did.
    Members(&'a Members, Option<&'a [MemberChange]>),
}

/// Call that passes news on, before the replica shows the changes.
type OnNews = Box<dyn Fn(WatchNews<'_>) + Send + Sync>;

/// Applies the frames of a watch to the replica. A snapshot is built aside. Readers see it when it
/// is complete and not older than the shown state, so that reads never go back.
pub(super) struct WatchFollower {
    pub(super) replica: Arc<Replica>,
    shown: Writer,
    aside: Option<PendingSnapshot>,
    /// Whether the watch begins with a snapshot that is not complete yet.
    needs_snapshot: bool,
    /// Requests that wait to be sent.
    pub(super) outgoing: Outgoing,
    /// Load of a full replica.
    pages: Option<PageWindow>,
    /// Stamps, their questions and lookups without an answer, in order.
    stamps: VecDeque<u64>,
    questions: VecDeque<Questions>,
    lookups: VecDeque<Lookup>,
    /// Parts of the answer to the oldest lookup so far.
    found: TopicList,
    on_news: Option<OnNews>,
}

/// Queue of the frames for the node.
#[derive(Debug, Default)]
pub(super) struct Outgoing(pub(super) VecDeque<WatcherFrame>);

impl Outgoing {
    fn push_back(&mut self, request: WatchRequest) {
        self.0.push_back(request.into());
    }

    fn extend(&mut self, requests: impl IntoIterator<Item = WatchRequest>) {
        self.0.extend(requests.into_iter().map(WatcherFrame::from));
    }
}

#[derive(Debug)]
struct PendingSnapshot {
    writer: Writer,
    complete: bool,
}

impl WatchFollower {
    pub(super) fn new(replica: Arc<Replica>) -> Self {
        Self {
            shown: replica.empty(),
            replica,
            aside: None,
            needs_snapshot: true,
            outgoing: Outgoing::default(),
            pages: None,
            stamps: VecDeque::new(),
            questions: VecDeque::new(),
            lookups: VecDeque::new(),
            found: Vec::new(),
            on_news: None,
        }
    }

    /// Calls `on_news` with all news.
    pub(super) fn with_listener(
        self,
        on_news: impl Fn(WatchNews<'_>) + Send + Sync + 'static,
    ) -> Self {
        Self {
            on_news: Some(Box::new(on_news)),
            ..self
        }
    }

    /// Position at which the next watch begins.
    pub(super) fn begin(&mut self) -> WatchFrom {
        self.outgoing.0.clear();
        self.pages = None;
        self.stamps.clear();
        self.questions.clear();
        self.found.clear();
        // The next node gets the lookups that the last one has not answered.
        for lookup in self.lookups.drain(..) {
            self.replica.requests.look_up(lookup);
        }
        // A watch can go on after a complete snapshot, but not in the middle of one.
        if self.aside.as_ref().is_some_and(|aside| !aside.complete) {
            self.aside = None;
        }

        if self.needs_snapshot {
            WatchFrom::Sessions
        } else {
            WatchFrom::After(self.writer().store.revision())
        }
    }

    /// Makes the first requests of a watch.
    pub(super) fn open(&mut self) {
        self.replica.requests.begin_watch();

        if self.replica.users_max.is_none() {
            self.pages = self.load_position().map(PageWindow::new);
        } else if !self.needs_snapshot {
            // The new node does not know yet which users and topics this replica holds.
            let held: Vec<_> = self.writer().held().cloned().collect();
            self.outgoing.extend(in_requests(&held, WatchRequest::Keep));
        }

        self.collect();
    }

    /// Position at which the load of a full replica goes on; `None` if the load is complete.
    fn load_position(&mut self) -> Option<LoadPosition> {
        if self.needs_snapshot {
            return Some(LoadPosition::Connections(None));
        }

        let writer = self.writer();
        if !writer.store.is_whole() {
            Some(LoadPosition::Connections(writer.loaded_to))
        } else if !writer.store.has_all_topics() {
            Some(LoadPosition::Topics(writer.topics_loaded_to.clone()))
        } else {
            None
        }
    }

    /// Lets the node leave out the changes that a partial replica of this gateway does not need.
    pub(super) fn filter(&mut self, gateway: Arc<str>) {
        if self.replica.users_max.is_some() {
            self.outgoing.push_back(WatchRequest::Filter(Some(gateway)));
        }
    }

    /// Whether there is room for a stamp that a reader waits for.
    pub(super) fn may_stamp(&self) -> bool {
        self.stamps.len() < STAMPS_UNDER_WAY
    }

    /// Sends a stamp, which is urgent if a reader waits for it or for an earlier one.
    pub(super) fn stamp(&mut self, is_urgent: bool) {
        let stamp = self.replica.take_stamp();
        if !is_urgent && self.stamps.is_empty() {
            return self.outgoing.push_back(WatchRequest::IdleStamp(stamp));
        }

        // A reader queues its questions first, and then waits for a later stamp.
        let has_room = self.questions.len() < LAST_SEEN_UNDER_WAY;
        if let Some(questions) = self.replica.last_seen.take().filter(|_| has_room) {
            let users = questions.users.clone();
            self.outgoing
                .0
                .push_back(WatcherFrame::LastSeen(LastSeenRequest { stamp, users }));
            self.questions.push_back(questions);
        } else {
            self.outgoing.push_back(WatchRequest::Stamp(stamp));
        }

        self.stamps.push_back(stamp);
        // Without a quorum no stamp comes back, and only the newest ones matter.
        if self.stamps.len() > 2 * STAMPS_UNDER_WAY {
            self.stamps.pop_front();
        }
    }

    /// Takes over the requests of the rest of the gateway.
    pub(super) fn collect(&mut self) {
        self.outgoing.extend(self.replica.requests.take());

        if let Some(window) = &mut self.pages
            && let Some(request) = window.fill(Duration::from_nanos(self.replica.now()))
        {
            self.outgoing.0.push_back(WatcherFrame::Page(request));
        }

        if !self.needs_snapshot {
            let pins = self.replica.requests.take_new_topic_pins().into_iter();
            let store = &self.writer().store;
            let missing: Vec<_> = pins.filter(|topic| !store.holds_topic(topic)).collect();
            for some in missing.chunks(LOOKUP_NAMES_MAX) {
                self.send(Lookup::Topics {
                    topics: some.to_vec(),
                    need: Need::Recurring,
                    asker: None,
                });
            }
        }

        while self.lookups.len() < LOOKUPS_UNDER_WAY.get()
            && let Some(lookup) = self.replica.requests.next_lookup()
        {
            self.send(lookup);
        }
    }

    fn send(&mut self, lookup: Lookup) {
        let keep = self.replica.users_max.is_some();
        let request = match &lookup {
            Lookup::Users { whom, .. } => WatchRequest::Find {
                whom: whom.clone(),
                keep,
            },
            Lookup::Topics { topics, need, .. } => WatchRequest::FindTopics {
                topics: topics.clone(),
                keep: keep && *need == Need::Recurring,
            },
        };

        self.outgoing.push_back(request);
        self.lookups.push_back(lookup);
    }

    /// Takes the next frame of the watch.
    pub(super) fn take(&mut self, item: WatchItem) -> Result<(), WatchEnd> {
        match item {
            WatchItem::Frame(frame) => return self.take_frame(frame),
            WatchItem::Page(page) => return self.take_page(&page),
            WatchItem::LastSeen(answer) => self.take_last_seen(answer),
            WatchItem::Answer(WatchAnswer::Found { users, former }) => {
                self.replica
                    .former_connections()
                    .learn(users.revision, &former);
                self.hold(&users);
                self.answer(Some(users));
            }
            WatchItem::Answer(WatchAnswer::FoundTopics {
                revision,
                topics,
                just_left,
                more,
            }) => {
                for topic in &just_left {
                    self.replica.reachability.note_left(topic);
                }
                self.found.extend(topics);
                if !more {
                    self.hold_topics(revision);
                }
            }
            WatchItem::Answer(WatchAnswer::TooMany) => self.answer(None),
            WatchItem::Answer(WatchAnswer::FormerGap(revision)) => {
                self.replica.former_connections().note_gap(revision)
            }
        }
        Ok(())
    }

    fn take_last_seen(&mut self, answer: LastSeenAnswer) {
        self.writer().advance(answer.revision);
        self.show_if_newer();

        // While a snapshot is built aside, the answer is not about the shown state.
        if let Some(questions) = self.questions.pop_front()
            && self.aside.is_none()
        {
            questions.answer(answer, &self.shown.store);
        }
    }

    fn take_page(&mut self, page: &PackedPage) -> Result<(), WatchEnd> {
        if let Some(window) = &mut self.pages {
            window.received(Duration::from_nanos(self.replica.now()));
        }

        let writer = self.writer();
        writer.advance(page.revision);
        match page.kind {
            PageKind::Connections => {
                writer.load_connections(&ConnectionList::read(&page.records)?);
                if !page.more {
                    writer.end_load();
                }
            }
            PageKind::Topics => {
                let pairs = copy::read_topics(&page.records)?;
                writer.load_topics(&pairs);
                writer.topics_loaded_to = pairs.last().map(|(name, _)| Arc::from(*name));
                if !page.more {
                    writer.end_topics();
                    self.pages = None;
                }
            }
        }

        self.show_if_newer();
        Ok(())
    }

    fn take_frame(&mut self, frame: WatchFrame) -> Result<(), WatchEnd> {
        match frame {
            WatchFrame::SnapshotSessions {
                sessions, drains, ..
            } => self.aside().writer.load_sessions(sessions, drains),
            WatchFrame::SnapshotAttachments(attachments) => {
                self.aside().writer.load_attachments(attachments)
            }
            WatchFrame::SnapshotEnd { revision } => {
                self.needs_snapshot = false;

                // A partial replica learns the former connections of each user with its lookup.
                if self.replica.users_max.is_none() {
                    self.replica.former_connections().note_gap(revision);
                }

                let aside = self.aside();
                aside.writer.advance(revision);
                aside.complete = true;
                self.show_if_newer();
            }
            WatchFrame::Events {
                revision, events, ..
            } => {
                self.on_news(WatchNews::Changes(revision, &events));
                // Changes may be repeated, and apply only once.
                if revision > self.writer().store.revision() {
                    self.replica.former_connections().note(revision, &events);
                    self.replica.reachability.note(&events);
                    let writer = self
                        .aside
                        .as_mut()
                        .map_or(&mut self.shown, |aside| &mut aside.writer);
                    writer.apply(
                        revision,
                        events,
                        self.replica.waiters(),
                        &self.replica.topic_waiters,
                    );
                }
                self.show_if_newer();
            }
            WatchFrame::Progress { revision, stamp } => {
                self.writer().advance(revision);
                self.show_if_newer();

                // While a snapshot is built aside, a stamp proves nothing about the shown state.
                if let Some(stamp) = stamp
                    && self.aside.is_none()
                {
                    if let Some(oldest) = self.stamps.front().filter(|sent| **sent <= stamp) {
                        let took = Duration::from_nanos(self.replica.now().saturating_sub(*oldest));
                        self.replica.reachability.note_read(took);
                    }
                    self.stamps.retain(|sent| *sent > stamp);
                    self.replica.echo(stamp);
                }
            }
            WatchFrame::Compacted { .. } => {
                self.needs_snapshot = true;
                self.aside = None;
                return Err(WatchEnd::Compacted);
            }
            WatchFrame::Ended { why } => return Err(WatchEnd::Node(why)),
            WatchFrame::Members(nodes) => self.replica.directory.learn(nodes),
        }
        Ok(())
    }

    /// Stores the users of an answer, and lets the node forget those that make room for them.
    fn hold(&mut self, found: &FoundUsers) {
        let writer = self.writer();
        let mut forgotten = Vec::new();
        writer.advance(found.revision);
        for FoundUser { user, connections } in &found.users {
            if let Some(user) = user {
                forgotten.extend(writer.hold(user, connections));
            }
        }

        // A reader may have pinned an evicted user, and then found it in memory.
        self.outgoing.extend(self.replica.requests.take());
        self.outgoing
            .extend(in_requests(&forgotten, WatchRequest::Forget));
        self.show_if_newer();
    }

    fn answer(&mut self, found: Option<FoundUsers>) {
        if let Some(Lookup::Users { asker, .. }) = self.lookups.pop_front() {
            // The asker may have given up.
            let _ = asker.send(found);
        }
    }

    /// Answers the oldest lookup with the parts that have arrived, and stores its topics if they
    /// are needed again.
    fn hold_topics(&mut self, revision: Revision) {
        let list = std::mem::take(&mut self.found);
        let requests = Arc::clone(&self.replica.requests);
        let Some(Lookup::Topics {
            topics,
            need,
            asker,
        }) = self.lookups.pop_front()
        else {
            return;
        };

        self.writer().advance(revision);
        if need == Need::Recurring {
            let forgotten = self.writer().hold_topics(&topics, &list, &requests);
            if self.replica.users_max.is_some() {
                self.outgoing
                    .extend(in_requests(&forgotten, WatchRequest::Forget));
            }
        }

        let store = &self.writer().store;
        let epochs = list
            .iter()
            .map(|(topic, of)| (topic, of))
            .collect::<BTreeMap<_, _>>();
        let live = |topic| AtRevision {
            value: epochs.get(topic).map_or_else(Vec::new, |of| store.live(of)),
            revision,
        };
        let sessions = topics.iter().map(live).collect();

        self.show_if_newer();
        for topic in &topics {
            self.replica.topic_waiters.wake(topic);
        }
        if let Some(asker) = asker {
            // The asker may have given up.
            let _ = asker.send(FoundTopics { sessions, list });
        }
    }

    fn on_news(&self, news: WatchNews<'_>) {
        if let Some(on_news) = &self.on_news {
            on_news(news);
        }
    }

    fn aside(&mut self) -> &mut PendingSnapshot {
        let replica = &self.replica;
        self.aside.get_or_insert_with(|| PendingSnapshot {
            writer: replica.empty(),
            complete: false,
        })
    }

    /// Whether there is memory to reclaim.
    pub(super) fn holds_dead(&self) -> bool {
        self.shown.holds_dead()
    }

    /// Frees at most `limit` connections of ended sessions.
    pub(super) fn reclaim(&mut self, limit: usize) {
        self.shown.reclaim(limit);
    }

    fn writer(&mut self) -> &mut Writer {
        match &mut self.aside {
            Some(aside) => &mut aside.writer,
            None => &mut self.shown,
        }
    }

    fn show_if_newer(&mut self) {
        if self.show_snapshot() {
            // These changes do not begin at the state that was shown, so they are dropped.
            self.shown.take_member_changes();
            self.show_members(None);
            self.replica.waiters().note_gap();
            self.replica.topic_waiters.note_gap();
            self.on_news(WatchNews::Gap);
        } else if let Some(changes) = self.shown.take_member_changes() {
            self.show_members(Some(&changes));
        }

        self.replica.publish_drains(&self.shown.store.drains());
        self.replica.publish_revision(self.shown.store.revision());
    }

    /// Shows the snapshot that was built aside, if it is ready. Returns whether it was.
    fn show_snapshot(&mut self) -> bool {
        let Some(PendingSnapshot { writer, complete }) = &self.aside else {
            return false;
        };
        let replica = &self.replica;
        let shown = &self.shown.store;
        let next = &writer.store;

        // A full replica waits for its first pages, which hold all of a small directory.
        let is_partial = replica.users_max.is_some();
        let has_pages = if next.is_whole() {
            next.has_all_topics() || writer.topics_loaded_to.is_some()
        } else {
            writer.loaded_to.is_some()
        };
        let is_ready =
            *complete && (is_partial || has_pages) && next.revision() >= shown.revision();
        if !is_ready {
            return false;
        }

        let is_shown = replica.requests.with_topic_pins(|pins| {
            // A pinned topic never vanishes, so its members never seem to leave.
            let has_pins = pins
                .iter()
                .all(|topic| next.holds_topic(topic) || !shown.holds_topic(topic));
            if has_pins {
                replica.reachability.note_gap();
                replica.show(next);
            }
            has_pins
        });

        if is_shown && let Some(aside) = self.aside.take() {
            self.shown = aside.writer;
        }
        is_shown
    }

    fn show_members(&self, changes: Option<&[MemberChange]>) {
        self.on_news(WatchNews::Members(
            &self.shown.store.members(&[]).unwrap_or_default(),
            changes,
        ));
    }
}
