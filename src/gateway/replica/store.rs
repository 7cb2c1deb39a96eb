//! State of a replica, in the packed form of the directory. All threads read it; one task writes
//! it, and holds its lock for one revision or one page at a time.
//!
//! Removing a session from `sessions` hides its connections from all reads at once. Their memory is
//! reclaimed later, in slices, which no reader notices.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use arc_swap::ArcSwap;
use switchboard_directory::copy::ConnectionList;
use switchboard_directory::{
    Attachment, Connection, ConnectionId, ConnectionMap, ConnectionVisitor, DrainMark, Epoch,
    Event, Members, Revision, Session, Skipped, Wanted,
};
use switchboard_push::view::{
    AtRevision, ConnectionCounts, Drains, ENDPOINTS_AT_ONCE, Endpoint, Endpoints,
    LocatedConnection, SessionLoad, Sessions, USERS_AT_ONCE, Waiters,
};
use switchboard_runtime::lock::ReadMostly;
use switchboard_wire::delivery::SmallList;
use switchboard_wire::peer::Who;

use super::lru::{CachedNames, EvictionOrder};
use super::requests::PendingRequests;
use super::topics::{HeldTopics, MemberChange, pairs_of};
use super::user_count::UserCount;

/// State for readers.
#[derive(Debug, Default)]
pub(super) struct Store {
    state: ReadMostly<State>,
    /// The other fields change under the lock of `state`, and can be read without it.
    revision: AtomicU64,
    drains: ArcSwap<BTreeMap<Arc<str>, DrainMark>>,
    /// Whether all connections are loaded.
    is_whole: AtomicBool,
    /// Users that a partial replica holds. `None` for a full replica.
    held: Option<CachedNames>,
    has_all_topics: AtomicBool,
    /// Topics that the replica holds while it does not have all.
    held_topics: CachedNames,
}

#[derive(Debug, Default)]
struct State {
    sessions: BTreeMap<Epoch, LiveSession>,
    connections: ConnectionMap,
    user_count: UserCount,
    topics: HeldTopics,
}

#[derive(Debug)]
struct LiveSession {
    session: Arc<Session>,
    /// Number of its connections.
    connections: u64,
}

impl LiveSession {
    fn new(session: Arc<Session>) -> Self {
        Self {
            session,
            connections: 0,
        }
    }
}

impl Store {
    pub(super) fn revision(&self) -> Revision {
        self.revision.load(Ordering::Acquire)
    }

    pub(super) fn is_whole(&self) -> bool {
        self.is_whole.load(Ordering::Acquire)
    }

    /// Connections of a user. `None` if the replica does not hold the user.
    pub(super) fn user(&self, user: &str) -> Option<AtRevision<Vec<LocatedConnection>>> {
        let state = self.state.read();
        if !self.uses(user) {
            return None;
        }

        let mut value = state
            .connections
            .of_user(user, |id, found| state.locate(id, found));
        value.sort_unstable_by_key(|found| (found.connection.granted, found.id));
        Some(self.at_revision(value))
    }

    /// Visits the connections of these users, and returns their revision. `None` without a visit if
    /// the replica lacks one of them.
    pub(super) fn visit_users(
        &self,
        users: &[&str],
        visit: &mut ConnectionVisitor<'_>,
    ) -> Option<Revision> {
        let state = self.state.read();
        if !users.iter().all(|user| self.uses(user)) {
            return None;
        }

        let live_session = |epoch| Some(&*state.sessions.get(&epoch)?.session);
        state.connections.visit_users(users, live_session, visit);
        Some(self.revision())
    }

    /// Whether the replica knows of each of these users that the user is offline.
    pub(super) fn are_offline(&self, users: &[Arc<str>]) -> Vec<bool> {
        let mut offline = Vec::with_capacity(users.len());
        for some in users.chunks(USERS_AT_ONCE) {
            let names = Vec::from_iter(some.iter().map(|user| &**user));
            let state = self.state.read();
            let is_live = |epoch| state.sessions.contains_key(&epoch);

            let online = state.connections.are_online(&names, is_live);
            let states = names.into_iter().zip(online);
            offline.extend(states.map(|(user, is_online)| !is_online && self.uses(user)));
        }
        offline
    }

    /// Number of a user's connections. `None` if the replica does not hold the user.
    pub(super) fn count_of(&self, user: &str) -> Option<usize> {
        let state = self.state.read();
        let is_live = |epoch| state.sessions.contains_key(&epoch);
        self.uses(user)
            .then(|| state.connections.count_of(user, is_live))
    }

    /// Connection with this id. The outer `None` means that the replica does not know whether it
    /// exists.
    pub(super) fn connection(
        &self,
        id: ConnectionId,
    ) -> Option<AtRevision<Option<LocatedConnection>>> {
        self.connection_in(&self.state.read(), id)
    }

    fn connection_in(
        &self,
        state: &State,
        id: ConnectionId,
    ) -> Option<AtRevision<Option<LocatedConnection>>> {
        let Some(connection) = state.connections.get(id) else {
            return self.is_whole().then(|| self.at_revision(None));
        };

        self.uses(&connection.user);
        Some(self.at_revision(state.locate(id, connection)))
    }

    /// Connections of all these receivers, under one lock. `None` if the replica lacks one of them.
    pub(super) fn endpoints(
        &self,
        whom: &mut dyn Iterator<Item = Who>,
    ) -> Option<SmallList<Endpoints>> {
        let state = self.state.read();
        let endpoint = |id: ConnectionId, granted, device| {
            Some(Endpoint {
                id,
                granted,
                device,
                session: Arc::clone(&state.sessions.get(&id.epoch)?.session),
            })
        };

        let mut all = SmallList::with_capacity(whom.size_hint().1.unwrap_or_default());
        let mut left = ENDPOINTS_AT_ONCE;
        for who in whom {
            left = left.checked_sub(all.last().map_or(0, |found: &Endpoints| found.value.len()))?;
            all.push(match who {
                Who::Holder(id) => self.connection_in(&state, id)?.endpoints(),
                Who::User(user) if self.uses(&user) => {
                    let mut value = SmallList::new();
                    state.connections.grants_of(&user, |id, granted, device| {
                        if let Some(endpoint) = endpoint(id, granted, device) {
                            value.push(endpoint);
                        }
                    });
                    value.sort_unstable_by_key(|found| (found.granted, found.id));
                    self.at_revision(value)
                }
                Who::User(_) => return None,
            });
        }
        Some(all)
    }

    /// Whether the replica holds a user. This counts as a use.
    fn uses(&self, user: &str) -> bool {
        self.held
            .as_ref()
            .map_or_else(|| self.is_whole(), |held| held.uses(user))
    }

    /// Number of users in memory. A partial replica also holds users who are offline.
    pub(super) fn users_held(&self) -> u64 {
        self.held.as_ref().map_or_else(
            || self.state.read().user_count.users(),
            |held| held.len() as u64,
        )
    }

    pub(super) fn scan(
        &self,
        after: Option<ConnectionId>,
        limit: usize,
    ) -> AtRevision<Vec<LocatedConnection>> {
        let state = self.state.read();
        let live = state
            .sessions
            .range(after.map_or(0, |id| id.epoch)..)
            .flat_map(|(epoch, _)| {
                state.connections.scan(
                    *epoch,
                    after.filter(|id| id.epoch == *epoch).map(|id| id.serial),
                )
            });

        self.at_revision(
            live.filter_map(|(id, connection)| state.locate(id, connection))
                .take(limit)
                .collect(),
        )
    }

    pub(super) fn seek(
        &self,
        after: Option<ConnectionId>,
        budget: usize,
        is_wanted: &Wanted<'_>,
    ) -> Skipped {
        let state = self.state.read();
        let live = state.sessions.range(after.map_or(0, |id| id.epoch)..);
        let epochs = live.map(|(epoch, _)| *epoch);
        state.connections.seek(epochs, after, budget, is_wanted)
    }

    pub(super) fn sessions(&self) -> AtRevision<Vec<SessionLoad>> {
        let state = self.state.read();
        self.at_revision(
            state
                .sessions
                .iter()
                .map(|(epoch, live)| SessionLoad {
                    epoch: *epoch,
                    session: Arc::clone(&live.session),
                    connections: live.connections,
                })
                .collect(),
        )
    }

    pub(super) fn session(&self, epoch: Epoch) -> AtRevision<Option<Arc<Session>>> {
        let state = self.state.read();
        self.at_revision(
            state
                .sessions
                .get(&epoch)
                .map(|live| Arc::clone(&live.session)),
        )
    }

    /// Gateways that are drained.
    pub(super) fn drains(&self) -> Drains {
        self.drains.load_full()
    }

    pub(super) fn has_all_topics(&self) -> bool {
        self.has_all_topics.load(Ordering::Acquire)
    }

    /// Whether the replica holds a topic. This does not count as a use.
    pub(super) fn holds_topic(&self, topic: &str) -> bool {
        self.has_all_topics() || self.held_topics.contains(topic)
    }

    fn uses_topic(&self, topic: &str) -> bool {
        self.has_all_topics() || self.held_topics.uses(topic)
    }

    /// Live sessions with subscribers of a topic. `None` if the replica does not hold the topic.
    pub(super) fn subscribed(&self, topic: &Arc<str>) -> Option<AtRevision<Sessions>> {
        let state = self.state.read();
        self.uses_topic(topic)
            .then(|| self.at_revision(state.live(state.topics.sessions.sessions(topic))))
    }

    /// The live ones among these sessions.
    pub(super) fn live(&self, epochs: &[Epoch]) -> Sessions {
        self.state.read().live(epochs.iter().copied())
    }

    /// Members of all held topics. `None` unless these topics are among them.
    pub(super) fn members(&self, topics: &[Arc<str>]) -> Option<Members> {
        let state = self.state.read();
        topics
            .iter()
            .all(|topic| self.uses_topic(topic))
            .then(|| state.topics.members.clone())
    }

    /// Topics with this prefix and with subscribers. `None` unless the replica holds all topics.
    pub(super) fn occupied(&self, prefix: &str) -> Option<Vec<Arc<str>>> {
        let state = self.state.read();
        if !self.has_all_topics() {
            return None;
        }
        let topics = state.topics.sessions.clone();
        let live: Vec<Epoch> = state.sessions.keys().copied().collect();
        drop(state);

        let names = topics
            .grouped(prefix, |epoch| live.binary_search(&epoch).is_ok())
            .map(|of| of.topic);
        Some(names.take_while(|name| name.starts_with(prefix)).collect())
    }

    pub(super) fn counts(&self) -> AtRevision<ConnectionCounts> {
        let state = self.state.read();
        let connections = state.sessions.values().map(|live| live.connections).sum();
        self.at_revision(ConnectionCounts {
            connections,
            users: state.user_count.users(),
        })
    }

    /// Adds the revision to a value. The caller still holds the lock under which it read the value.
    fn at_revision<T>(&self, value: T) -> AtRevision<T> {
        AtRevision {
            value,
            revision: self.revision(),
        }
    }
}

impl State {
    fn live(&self, epochs: impl Iterator<Item = Epoch>) -> Sessions {
        epochs
            .filter_map(|epoch| Some((epoch, Arc::clone(&self.sessions.get(&epoch)?.session))))
            .collect()
    }

    fn locate(&self, id: ConnectionId, connection: Connection) -> Option<LocatedConnection> {
        let session = Arc::clone(&self.sessions.get(&id.epoch)?.session);
        Some(LocatedConnection {
            id,
            connection: Arc::new(connection),
            session,
        })
    }

    fn attach(&mut self, epoch: Epoch, attachment: Arc<Attachment>) {
        if let Some(live) = self.sessions.get_mut(&epoch) {
            live.session = live.session.attached(attachment);
        }
    }

    /// Adds a connection of a live session, or replaces its data.
    fn put(&mut self, id: ConnectionId, connection: &Connection) {
        let before = self.sessions_of(&connection.user);
        let Some(live) = self.sessions.get_mut(&id.epoch) else {
            return;
        };
        if self.connections.put(id, connection) {
            live.connections += 1;
        }

        self.user_count.connected(&before, id.epoch);
    }

    /// Like [`Self::put`], for many connections.
    fn extend(&mut self, connections: &ConnectionList<'_>) {
        let is_live = |epoch| self.sessions.contains_key(&epoch);
        let mut added = Vec::new();
        self.connections
            .load(connections, is_live, |epoch, mut before| {
                before.retain(|other| is_live(*other));
                self.user_count.connected(&before, epoch);
                added.push(epoch);
            });

        for of_session in added.chunk_by(Epoch::eq) {
            let live = self
                .sessions
                .get_mut(&of_session[0])
                .expect("the session is live");
            live.connections += of_session.len() as u64;
        }
    }

    fn remove(&mut self, id: ConnectionId) {
        let Some(connection) = self.connections.remove(id) else {
            return;
        };
        let Some(live) = self.sessions.get_mut(&id.epoch) else {
            return;
        };
        live.connections -= 1;

        let after = self.sessions_of(&connection.user);
        if let Err(place) = after.binary_search(&id.epoch) {
            let before = [&after[..place], &[id.epoch], &after[place..]].concat();
            self.user_count.moved(&before, &after);
        }
    }

    /// Live sessions that hold connections of a user, in order.
    fn sessions_of(&self, user: &str) -> Vec<Epoch> {
        let mut epochs = self.connections.epochs_of(user);
        epochs.retain(|epoch| self.sessions.contains_key(epoch));
        epochs
    }
}

/// State for the writer.
#[derive(Debug)]
pub(super) struct Writer {
    pub(super) store: Arc<Store>,
    /// Eviction orders of a partial replica, for users and for topics.
    eviction: Option<EvictionOrder>,
    topic_eviction: Option<EvictionOrder>,
    /// Connection up to which a full replica has loaded its pages.
    pub(super) loaded_to: Option<ConnectionId>,
    /// Name up to which a full replica has loaded its topics.
    pub(super) topics_loaded_to: Option<Arc<str>>,
    member_changes: Option<Vec<MemberChange>>,
    /// Ended sessions with connections or topics that are still in memory.
    dead: VecDeque<Epoch>,
}

impl Writer {
    /// Creates an empty state for all users and topics, or for at most `users_max` of each.
    pub(super) fn new(users_max: Option<usize>) -> Self {
        Self {
            store: Arc::new(Store {
                held: users_max.map(|_| CachedNames::default()),
                ..Store::default()
            }),
            eviction: users_max.map(EvictionOrder::new),
            topic_eviction: users_max.map(EvictionOrder::new),
            loaded_to: None,
            topics_loaded_to: None,
            member_changes: None,
            dead: VecDeque::new(),
        }
    }

    /// Holds a user who has these connections at the present revision. Returns the evicted users,
    /// or this one if it was held already.
    pub(super) fn hold(
        &mut self,
        user: &Arc<str>,
        connections: &[(ConnectionId, Arc<Connection>)],
    ) -> Vec<Arc<str>> {
        self.change(|writer, state| {
            let Some(held) = &writer.store.held else {
                return Vec::new();
            };
            let Some(eviction) = &mut writer.eviction else {
                return Vec::new();
            };
            if held.contains(user) {
                return vec![Arc::clone(user)];
            }

            for (id, connection) in connections {
                state.put(*id, connection);
            }

            let evicted = eviction.add(held, user, &BTreeSet::new());
            for user in &evicted {
                for id in state.connections.of_user(user, |id, _| Some(id)) {
                    state.remove(id);
                }
            }
            evicted
        })
    }

    /// Users and topics that a partial replica holds.
    pub(super) fn held(&self) -> impl Iterator<Item = &Arc<str>> {
        self.eviction
            .iter()
            .chain(&self.topic_eviction)
            .flat_map(EvictionOrder::names)
    }

    /// Adds the sessions and drains of a snapshot, before readers see the state.
    pub(super) fn load_sessions(
        &mut self,
        sessions: Vec<(Epoch, Arc<Session>)>,
        drains: Vec<(Arc<str>, DrainMark)>,
    ) {
        self.change(|_, state| {
            for (epoch, session) in sessions {
                state.sessions.insert(epoch, LiveSession::new(session));
            }
        });

        for (gateway, mark) in drains {
            self.set_drain(gateway, Some(mark));
        }
    }

    /// Adds the attachments of a snapshot, after its sessions.
    pub(super) fn load_attachments(&mut self, attachments: Vec<(Epoch, Arc<Attachment>)>) {
        self.change(|_, state| {
            for (epoch, attachment) in attachments {
                state.attach(epoch, attachment);
            }
        });
    }

    /// Adds the next connections, as they are at the present revision. Changes may have brought
    /// some of them before.
    pub(super) fn load_connections(&mut self, connections: &ConnectionList<'_>) {
        self.change(|_, state| state.extend(connections));
        self.loaded_to = self.loaded_to.max(connections.last_id());
    }

    /// Records that all connections are loaded.
    pub(super) fn end_load(&self) {
        self.store.is_whole.store(true, Ordering::Release);
    }

    /// Adds the next topics, as they are at the present revision.
    pub(super) fn load_topics(&mut self, pairs: &[(&str, Epoch)]) {
        self.change(|_, state| state.topics.load(pairs));
    }

    /// Records that all topics are loaded.
    pub(super) fn end_topics(&mut self) {
        self.change(|writer, _| {
            writer.store.has_all_topics.store(true, Ordering::Release);
            writer.store.held_topics.clear();
        });
    }

    /// Holds topics, which have the sessions and members in `found` at the present revision.
    /// Returns the evicted topics, and those that were held already.
    pub(super) fn hold_topics(
        &mut self,
        topics: &[Arc<str>],
        found: &[(Arc<str>, Vec<Epoch>)],
        requests: &PendingRequests,
    ) -> Vec<Arc<str>> {
        self.change(|writer, state| {
            state.topics.load(&pairs_of(found));

            let store = &writer.store;
            let mut forgotten = Vec::new();
            for topic in topics {
                if store.holds_topic(topic) {
                    forgotten.push(Arc::clone(topic));
                } else if let Some(eviction) = &mut writer.topic_eviction {
                    // A reader pins a topic before it reads, so it finds the topic gone or keeps
                    // it.
                    let evicted = requests
                        .with_topic_pins(|pins| eviction.add(&store.held_topics, topic, pins));
                    forgotten.extend(evicted);
                } else {
                    store.held_topics.add(topic);
                }
            }

            for topic in &forgotten {
                if !store.holds_topic(topic) {
                    state.topics.evict(topic);
                }
            }
            forgotten
        })
    }

    /// Takes the changes of members since the last call; `None` if the memberships are the same.
    pub(super) fn take_member_changes(&mut self) -> Option<Vec<MemberChange>> {
        self.member_changes.take()
    }

    /// Applies all changes of one revision, and wakes the waiters for users and for topics.
    pub(super) fn apply(
        &mut self,
        revision: Revision,
        events: Vec<Event>,
        user_waiters: &Waiters,
        topic_waiters: &Waiters,
    ) {
        self.change(|writer, state| {
            user_waiters.note(&events);
            topic_waiters.note_topics(&events);

            state
                .connections
                .prefetch(events.iter().filter_map(Event::user).map(|user| &**user));
            for event in events {
                writer.apply_one(state, event);
            }
            writer.store.revision.store(revision, Ordering::Release);
        });
    }

    /// Advances the revision to `revision`, up to which everything was applied.
    pub(super) fn advance(&self, revision: Revision) {
        // The same state is also exact at the larger revision, so readers need not be kept out.
        self.store.revision.fetch_max(revision, Ordering::AcqRel);
    }

    /// Whether there is memory to reclaim.
    pub(super) fn holds_dead(&self) -> bool {
        !self.dead.is_empty()
    }

    /// Frees at most `limit` connections and `limit` topics of an ended session.
    pub(super) fn reclaim(&mut self, limit: usize) {
        let Some(&epoch) = self.dead.front() else {
            return;
        };

        let freed = self.change(|_, state| {
            let slice: Vec<ConnectionId> = state
                .connections
                .scan(epoch, None)
                .take(limit)
                .map(|(id, _)| id)
                .collect();
            for id in &slice {
                state.connections.remove(*id);
            }
            slice.len().max(state.topics.reclaim(epoch, limit))
        });

        if freed < limit {
            self.dead.pop_front();
        }
    }

    fn change<T>(&mut self, change: impl FnOnce(&mut Self, &mut State) -> T) -> T {
        let store = Arc::clone(&self.store);
        let mut state = store.state.write();
        let result = change(self, &mut state);

        if let Some(changes) = state.topics.changes.take() {
            self.member_changes.get_or_insert_default().extend(changes);
        }
        result
    }

    fn apply_one(&mut self, state: &mut State, event: Event) {
        // A partial replica skips the users and topics that it does not hold.
        if let Some(held) = &self.store.held
            && event.user().is_some_and(|user| !held.contains(user))
        {
            return;
        }
        if self.topic_eviction.is_some()
            && event
                .topic()
                .is_some_and(|topic| !self.store.holds_topic(&topic))
        {
            return;
        }

        match event {
            Event::SessionOpened { epoch, session } => {
                state.sessions.insert(epoch, LiveSession::new(session));
            }
            Event::SessionEnded { epoch, gateway, .. } => self.end(state, epoch, gateway),
            Event::Opened { id, connection, .. } => state.put(id, &connection),
            Event::Closed { id, .. } => state.remove(id),
            Event::MetaChanged {
                id, meta, version, ..
            } => {
                if let Some(former) = state.connections.get(id) {
                    state.put(
                        id,
                        &Connection {
                            meta: Some(meta),
                            meta_version: version,
                            ..former
                        },
                    );
                }
            }
            Event::Drained { gateway, mark, .. } => self.set_drain(gateway, mark),
            Event::TopicJoined { topic, epoch, .. } => state.topics.apply(&topic, epoch, true),
            Event::TopicLeft { topic, epoch, .. } => state.topics.apply(&topic, epoch, false),
            Event::Attached { epoch, attachment } => state.attach(epoch, attachment),
            Event::ReleaseAsked { .. } => {}
        }
    }

    fn set_drain(&self, gateway: Arc<str>, mark: Option<DrainMark>) {
        let mut drains = BTreeMap::clone(&self.store.drains());
        match mark {
            Some(mark) => drains.insert(gateway, mark),
            None => drains.remove(&gateway),
        };
        self.store.drains.store(Arc::new(drains));
    }

    fn end(&mut self, state: &mut State, epoch: Epoch, gateway: Arc<str>) {
        if self
            .store
            .drains
            .load()
            .get(&gateway)
            .is_some_and(|mark| mark.session == Some(epoch))
        {
            self.set_drain(gateway, None);
        }

        if state.sessions.remove(&epoch).is_some() {
            state.user_count.ended(epoch);
            self.dead.push_back(epoch);
        }
    }
}
