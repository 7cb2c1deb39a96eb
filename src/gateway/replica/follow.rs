//! Follower of a watch, without I/O: applies frames and answers, and makes requests.
//!
//! A copy begins with the sessions. A full replica then loads topics and connections page by page.
//! Each page stands at its revision among the changes, so the copy keeps up with the directory
//! however long the load takes, and a new watch goes on where the last one ended. A node of an
//! earlier release sends all topics with the sessions instead, also to a partial replica.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use switchboard_directory::{Event, Members, Revision};
use switchboard_peer::WatchItem;
use switchboard_push::view::{AtRevision, Need};
use switchboard_runtime::limit::Limit;
use switchboard_wire::peer::{FoundUser, FoundUsers, WatchFrame, WatchFrom};
use switchboard_wire::versions::{TOPIC_REQUESTS, WATCH_REQUESTS};
use switchboard_wire::watch::{TopicList, WatchAnswer, WatchRequest};

use super::lookups::{FoundTopics, Lookup, WHOM_MAX};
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
    #[error("a node of an earlier release sends no pages; starting again with a snapshot")]
    NoPages,
    #[error(
        "this node and the last one send topics in different ways; starting again with a snapshot"
    )]
    OtherTopics,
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
type Tell = Box<dyn Fn(WatchNews<'_>) + Send + Sync>;

/// Applies the frames of a watch to the replica. A snapshot is built aside. Readers see it when it
/// is complete and not older than the shown state, so that reads never go back.
pub(super) struct WatchFollower {
    pub(super) replica: Arc<Replica>,
    shown: Writer,
    aside: Option<PendingSnapshot>,
    /// Snapshot with which the watch begins, until it is complete.
    snapshot: Option<WatchFrom>,
    /// Version of the protocol in the current watch.
    version: u8,
    /// Requests that wait to be sent.
    pub(super) outgoing: VecDeque<WatchRequest>,
    /// Stamps and lookups without an answer, in order.
    stamps: VecDeque<u64>,
    lookups: VecDeque<Lookup>,
    /// Parts of the answer to the oldest lookup so far.
    found: TopicList,
    tell: Option<Tell>,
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
            snapshot: Some(WatchFrom::Sessions),
            version: 0,
            outgoing: VecDeque::new(),
            stamps: VecDeque::new(),
            lookups: VecDeque::new(),
            found: Vec::new(),
            tell: None,
        }
    }

    /// Calls `tell` with all news.
    pub(super) fn telling(self, tell: impl Fn(WatchNews<'_>) + Send + Sync + 'static) -> Self {
        Self {
            tell: Some(Box::new(tell)),
            ..self
        }
    }

    /// Position at which the next watch begins.
    pub(super) fn begin(&mut self) -> WatchFrom {
        self.outgoing.clear();
        self.stamps.clear();
        self.found.clear();
        self.lookups
            .drain(..)
            .for_each(|lookup| self.replica.requests.look_up(lookup));
        self.aside.take_if(|aside| !aside.complete);
        self.snapshot
            .unwrap_or_else(|| WatchFrom::After(self.writer().store.revision()))
    }

    /// Makes the first requests of a watch with this version of the protocol.
    pub(super) fn open(&mut self, version: u8) -> Result<(), WatchEnd> {
        self.version = version;
        self.replica.requests.begin_watch();
        self.open_topics()?;
        let (needs_pages, after) = match self.snapshot {
            Some(from) => (from == WatchFrom::Sessions, None),
            None => (!self.writer().store.is_whole(), self.writer().loaded_to),
        };
        if self.replica.users_max.is_some() {
            let held: Vec<_> = if self.snapshot.is_some() {
                Vec::new()
            } else {
                self.writer().held().cloned().collect()
            };
            self.outgoing.extend(in_requests(&held, WatchRequest::Keep));
        } else if needs_pages && version >= WATCH_REQUESTS {
            self.outgoing.push_back(WatchRequest::Load(after));
        } else if needs_pages {
            (self.snapshot, self.aside) = (Some(WatchFrom::Snapshot), None);
            return Err(WatchEnd::NoPages);
        }
        self.collect();
        Ok(())
    }

    /// Asks for the next page of topics, if a full replica lacks some.
    fn open_topics(&mut self) -> Result<(), WatchEnd> {
        let (asks, is_full) = (
            self.version >= TOPIC_REQUESTS,
            self.replica.users_max.is_none(),
        );
        let (has_all, after) = match self.snapshot {
            Some(_) => (!asks, None),
            None => (
                self.writer().store.has_all_topics(),
                self.writer().topics_loaded_to.clone(),
            ),
        };
        match (has_all, asks) {
            (false, true) if is_full => self.outgoing.push_back(WatchRequest::LoadTopics(after)),
            (true, true) if is_full => {}
            (true, false) | (false, true) => {}
            (true, true) | (false, false) => {
                (self.snapshot, self.aside) = (Some(WatchFrom::Sessions), None);
                return Err(WatchEnd::OtherTopics);
            }
        }
        Ok(())
    }

    /// Lets the node leave out the changes that a partial replica of this gateway does not need.
    /// `None` asks for all changes.
    pub(super) fn filter(&mut self, gateway: Option<Arc<str>>) {
        self.outgoing.extend(
            self.replica
                .users_max
                .map(|_| WatchRequest::Filter(gateway)),
        );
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
        self.outgoing.push_back(WatchRequest::Stamp(stamp));
        self.stamps.push_back(stamp);
        // Without a quorum no stamp comes back, and only the newest ones matter.
        if self.stamps.len() > 2 * STAMPS_UNDER_WAY {
            self.stamps.pop_front();
        }
    }

    /// Takes over the requests of the rest of the gateway.
    pub(super) fn collect(&mut self) {
        self.outgoing.extend(self.replica.requests.take());
        if self.snapshot.is_none() {
            let pins = self.replica.requests.take_new_topic_pins().into_iter();
            let store = &self.writer().store;
            let missing: Vec<_> = pins.filter(|topic| !store.holds_topic(topic)).collect();
            for some in missing.chunks(WHOM_MAX) {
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
        self.outgoing.push_back(match &lookup {
            Lookup::Users { whom, .. } if self.version >= WATCH_REQUESTS => WatchRequest::Find {
                whom: whom.clone(),
                keep,
            },
            Lookup::Topics { topics, need, .. } if self.version >= TOPIC_REQUESTS => {
                WatchRequest::FindTopics {
                    topics: topics.clone(),
                    keep: keep && *need == Need::Recurring,
                }
            }
            _ => return,
        });
        self.lookups.push_back(lookup);
    }

    /// Takes the next frame of the watch.
    pub(super) fn take(&mut self, item: WatchItem) -> Result<(), WatchEnd> {
        match item {
            WatchItem::Frame(frame) => return self.take_frame(frame),
            WatchItem::Answer(WatchAnswer::Page {
                revision,
                connections,
                more,
            }) => {
                let writer = self.writer();
                writer.advance(revision);
                writer.load_connections(&connections);
                let after = writer.loaded_to;
                match more {
                    true => self.outgoing.push_back(WatchRequest::Load(after)),
                    false => writer.end_load(),
                }
                self.show_if_newer();
            }
            WatchItem::Answer(WatchAnswer::Found { users, former }) => {
                self.replica.departed.learn(users.revision, &former);
                self.hold(&users);
                self.answer(Some(users));
            }
            WatchItem::Answer(WatchAnswer::TopicPage {
                revision,
                mut topics,
                more,
            }) => {
                let writer = self.writer();
                writer.advance(revision);
                writer.load_topics(&topics);
                writer.topics_loaded_to = topics.pop().map(|(name, _)| name);
                let after = writer.topics_loaded_to.clone();
                match more {
                    true => self.outgoing.push_back(WatchRequest::LoadTopics(after)),
                    false => writer.end_topics(),
                }
                self.show_if_newer();
            }
            WatchItem::Answer(WatchAnswer::FoundTopics {
                revision,
                topics,
                just_left,
                more,
            }) => {
                just_left
                    .iter()
                    .for_each(|topic| self.replica.reachability.note_left(topic));
                self.found.extend(topics);
                if !more {
                    self.hold_topics(revision);
                }
            }
            WatchItem::Answer(WatchAnswer::TooMany) => self.answer(None),
            WatchItem::Answer(WatchAnswer::FormerGap(revision)) => {
                self.replica.departed.note_gap(revision)
            }
        }
        Ok(())
    }

    fn take_frame(&mut self, frame: WatchFrame) -> Result<(), WatchEnd> {
        match frame {
            WatchFrame::SnapshotChunk {
                sessions,
                drains,
                connections,
            } => {
                self.aside().writer.load_sessions(sessions, drains);
                self.aside().writer.load_connections(&connections);
            }
            WatchFrame::SnapshotAttachments(attachments) => {
                self.aside().writer.load_attachments(attachments)
            }
            WatchFrame::SnapshotTopics(topics) => self.aside().writer.load_topics(&topics),
            WatchFrame::SnapshotEnd { revision } => {
                if self.snapshot.take() == Some(WatchFrom::Snapshot) {
                    self.aside().writer.end_load();
                }
                if self.version < TOPIC_REQUESTS {
                    self.aside().writer.end_topics();
                }
                // A partial replica learns the former connections of each user with its lookup.
                if self.replica.users_max.is_none() {
                    self.replica.departed.note_gap(revision);
                }
                let aside = self.aside();
                aside.writer.advance(revision);
                aside.complete = true;
                self.show_if_newer();
            }
            WatchFrame::Events {
                revision, events, ..
            } => {
                self.tell(WatchNews::Changes(revision, &events));
                if revision > self.writer().store.revision() {
                    self.replica.departed.note(revision, &events);
                    self.replica.reachability.note(&events);
                    let writer = self
                        .aside
                        .as_mut()
                        .map_or(&mut self.shown, |aside| &mut aside.writer);
                    writer.apply(
                        revision,
                        events,
                        (&self.replica.waiters, &self.replica.topic_waiters),
                    );
                }
                self.show_if_newer();
            }
            WatchFrame::Progress { revision, stamp } => {
                self.writer().advance(revision);
                self.show_if_newer();
                if let (Some(stamp), None) = (stamp, &self.aside) {
                    if let Some(oldest) = self.stamps.front().filter(|sent| **sent <= stamp) {
                        let took = Duration::from_nanos(self.replica.now().saturating_sub(*oldest));
                        self.replica.reachability.note_read(took);
                    }
                    self.stamps.retain(|sent| *sent > stamp);
                    self.replica.echo(stamp);
                }
            }
            WatchFrame::Compacted { .. } => {
                (self.snapshot, self.aside) = (Some(WatchFrom::Sessions), None);
                return Err(WatchEnd::Compacted);
            }
            WatchFrame::Ended { why } => return Err(WatchEnd::Node(why)),
            WatchFrame::Members(nodes) => self.replica.directory.learn(nodes),
        }
        Ok(())
    }

    /// Stores the users of an answer, and lets the node forget those that make room for them.
    fn hold(&mut self, found: &FoundUsers) {
        let (writer, mut forgotten) = (self.writer(), Vec::new());
        writer.advance(found.revision);
        for FoundUser { user, connections } in &found.users {
            forgotten.extend(user.iter().flat_map(|user| writer.hold(user, connections)));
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
        let (list, requests) = (
            std::mem::take(&mut self.found),
            Arc::clone(&self.replica.requests),
        );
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
        let (store, epochs) = (
            &self.writer().store,
            list.iter()
                .map(|(topic, of)| (topic, of))
                .collect::<BTreeMap<_, _>>(),
        );
        let live = |topic| AtRevision {
            value: epochs.get(topic).map_or_else(Vec::new, |of| store.live(of)),
            revision,
        };
        let sessions = topics.iter().map(live).collect();
        self.show_if_newer();
        topics
            .iter()
            .for_each(|topic| self.replica.topic_waiters.wake(topic));
        // The asker may have given up.
        let _ = asker.map(|asker| asker.send(FoundTopics { sessions, list }));
    }

    fn tell(&self, news: WatchNews<'_>) {
        if let Some(tell) = &self.tell {
            tell(news);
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
            self.shown.take_member_changes();
            self.show_members(None);
            self.replica.waiters.note_gap();
            self.replica.topic_waiters.note_gap();
            self.tell(WatchNews::Gap);
        } else if let Some(changes) = self.shown.take_member_changes() {
            self.show_members(Some(&changes));
        }
        self.replica.tell_drains(&self.shown.store.drains());
        self.replica.tell_revision(self.shown.store.revision());
    }

    /// Shows the snapshot that was built aside, if it is ready. Returns whether it was.
    fn show_snapshot(&mut self) -> bool {
        let (replica, shown) = (&self.replica, &self.shown.store);
        // A full replica waits for its first page, which is the only one of a small directory.
        let is_partial = replica.users_max.is_some();
        let show = |PendingSnapshot { writer, complete }: &mut PendingSnapshot| {
            let (next, has_page) = (&writer.store, writer.loaded_to.is_some());
            let show_with_pins = |pins: &BTreeSet<Arc<str>>| {
                // A pinned topic never vanishes, so its members never seem to leave.
                let has_pins = pins
                    .iter()
                    .all(|topic| next.holds_topic(topic) || !shown.holds_topic(topic));
                if has_pins {
                    replica.reachability.note_gap();
                    replica.show(next);
                }
                has_pins
            };
            *complete
                && (is_partial || next.is_whole() || has_page)
                && next.revision() >= shown.revision()
                && replica.requests.with_topic_pins(show_with_pins)
        };
        self.aside
            .take_if(show)
            .map(|aside| self.shown = aside.writer)
            .is_some()
    }

    fn show_members(&self, changes: Option<&[MemberChange]>) {
        self.tell(WatchNews::Members(
            &self.shown.store.members(&[]).unwrap_or_default(),
            changes,
        ));
    }
}
