//! State of a replica. All threads read it, mostly without locks; one task writes it.
//!
//! *Consistent reads.* The writer makes `version` odd during a change, and even again afterwards. A
//! reader that sees the same even version before and after its read has read exactly one revision.
//! A reader that meets the writer too often waits for the lock of `order`, at most for one
//! revision: the writer holds that lock while the version is odd.
//!
//! *Ended sessions.* Removing a session from `sessions` hides its connections from all reads at
//! once. Their memory is reclaimed later, in slices, which no reader notices.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering, fence};
use std::sync::{Arc, RwLock};

use arc_swap::ArcSwap;
use papaya::HashMap;
use switchboard_directory::{Connection, ConnectionId, DrainMark, Epoch, Event, Revision, Session};
use switchboard_push::view::{AtRevision, ConnectionCounts, Drains, LocatedConnection};
use switchboard_runtime::chance::Hashing;

use super::lru::{CachedUsers, EvictionOrder};
use super::members::MemberWriter;
use super::routes::{SessionTopics, TopicSessions};
use super::user_connections::UserConnections;
use super::user_count::UserCount;

/// Attempts of a reader to find the writer idle. After that the reader waits for the writer.
const TRIES: usize = 64;

/// State for readers.
#[derive(Debug, Default)]
pub(super) struct Store {
    sessions: HashMap<Epoch, Arc<SessionEntry>, Hashing>,
    connections: HashMap<ConnectionId, Arc<Connection>, Hashing>,
    users: HashMap<Arc<str>, UserConnections, Hashing>,
    order: RwLock<BTreeSet<ConnectionId>>,
    topics: TopicSessions,
    revision: AtomicU64,
    version: AtomicU64,
    live: AtomicU64,
    users_live: AtomicU64,
    drains: ArcSwap<BTreeMap<Arc<str>, DrainMark>>,
    /// Users that a partial replica holds. `None` for a full replica.
    held: Option<CachedUsers>,
}

/// Live session, with the number of its connections.
#[derive(Debug)]
struct SessionEntry {
    session: Arc<Session>,
    connections: AtomicU64,
}

impl Store {
    pub(super) fn revision(&self) -> Revision {
        self.revision.load(Ordering::Acquire)
    }

    /// Connections of a user. `None` if the replica does not hold the user.
    pub(super) fn user(&self, user: &str) -> Option<AtRevision<Vec<LocatedConnection>>> {
        let at = self.exact(|store| {
            if store.held.as_ref().is_some_and(|held| !held.uses(user)) {
                return None;
            }
            let users = store.users.pin();
            let mut found: Vec<LocatedConnection> = users.get(user).map_or_else(Vec::new, |held| {
                held.iter().filter_map(|(id, connection)| store.found(id, connection)).collect()
            });
            found.sort_unstable_by_key(|found| (found.connection.granted, found.id));
            Some(found)
        });
        at.value.map(|value| AtRevision { value, revision: at.revision })
    }

    /// Connection with this id. The outer `None` means that a partial replica does not know whether
    /// it exists.
    pub(super) fn connection(&self, id: ConnectionId) -> Option<AtRevision<Option<LocatedConnection>>> {
        let at = self.exact(|store| {
            let connections = store.connections.pin();
            let connection = connections.get(&id);
            if let (Some(held), Some(connection)) = (&store.held, connection) {
                held.uses(&connection.user);
            }
            (connection.is_some() || store.held.is_none())
                .then(|| connection.and_then(|connection| store.found(id, connection)))
        });
        at.value.map(|value| AtRevision { value, revision: at.revision })
    }

    /// Number of users in memory. A partial replica also holds users who are offline.
    pub(super) fn users_held(&self) -> u64 {
        self.held.as_ref().map_or_else(|| self.users_live.load(Ordering::Relaxed), |held| held.len() as u64)
    }

    pub(super) fn scan(&self, after: Option<ConnectionId>, limit: usize) -> AtRevision<Vec<LocatedConnection>> {
        let order = self.order.read().expect("no code panics while holding this lock");
        let connections = self.connections.pin();
        let from = after.map_or(std::ops::Bound::Unbounded, std::ops::Bound::Excluded);
        let live = order
            .range((from, std::ops::Bound::Unbounded))
            .filter_map(|id| connections.get(id).and_then(|connection| self.found(*id, connection)));
        AtRevision { value: live.take(limit).collect(), revision: self.revision() }
    }

    pub(super) fn sessions(&self) -> AtRevision<Vec<(Epoch, Arc<Session>, u64)>> {
        self.exact(|store| {
            let sessions = store.sessions.pin();
            let mut all: Vec<_> = sessions
                .iter()
                .map(|(epoch, held)| (*epoch, Arc::clone(&held.session), held.connections.load(Ordering::Relaxed)))
                .collect();
            all.sort_unstable_by_key(|(epoch, ..)| *epoch);
            all
        })
    }

    /// Gateways that are drained.
    pub(super) fn drains(&self) -> Drains {
        self.drains.load_full()
    }

    /// Live sessions with subscribers of a topic.
    pub(super) fn subscribed(&self, topic: &str) -> AtRevision<Vec<(Epoch, Arc<Session>)>> {
        self.exact(|store| {
            let sessions = store.sessions.pin();
            let of_topic = store.topics.sessions(topic);
            of_topic.iter().filter_map(|epoch| Some((*epoch, Arc::clone(&sessions.get(epoch)?.session)))).collect()
        })
    }

    /// Topics with this prefix and with subscribers. Changes during the call may or may not show.
    pub(super) fn occupied(&self, prefix: &str) -> Vec<Arc<str>> {
        self.topics.names(prefix, |epoch| self.is_live(epoch))
    }

    pub(super) fn counts(&self) -> AtRevision<ConnectionCounts> {
        self.exact(|store| ConnectionCounts {
            connections: store.live.load(Ordering::Relaxed),
            users: store.users_live.load(Ordering::Relaxed),
        })
    }

    fn found(&self, id: ConnectionId, connection: &Arc<Connection>) -> Option<LocatedConnection> {
        let sessions = self.sessions.pin();
        let held = sessions.get(&id.epoch)?;
        Some(LocatedConnection { id, connection: Arc::clone(connection), session: Arc::clone(&held.session) })
    }

    fn exact<T>(&self, read: impl Fn(&Self) -> T) -> AtRevision<T> {
        for _ in 0..TRIES {
            let before = self.version.load(Ordering::Acquire);
            if before.is_multiple_of(2) {
                let at = AtRevision { value: read(self), revision: self.revision.load(Ordering::Relaxed) };
                fence(Ordering::Acquire);
                if self.version.load(Ordering::Relaxed) == before {
                    return at;
                }
            }
            std::hint::spin_loop();
        }
        let _no_writer = self.order.read().expect("no code panics while holding this lock");
        AtRevision { value: read(self), revision: self.revision() }
    }

    fn is_live(&self, epoch: Epoch) -> bool {
        self.sessions.pin().contains_key(&epoch)
    }
}

/// State for the writer.
#[derive(Debug)]
pub(super) struct Writer {
    pub(super) store: Arc<Store>,
    /// Eviction order of a partial replica.
    ages: Option<EvictionOrder>,
    census: UserCount,
    routes: SessionTopics,
    pub(super) presence: MemberWriter,
    /// Ended sessions with connections or topics that are still in memory.
    dead: VecDeque<Epoch>,
}

impl Writer {
    /// Creates an empty state for all users, or for at most `users_max`.
    pub(super) fn new(users_max: Option<usize>) -> Self {
        let store = Store { held: users_max.map(|_| CachedUsers::default()), ..Store::default() };
        let ages = users_max.map(EvictionOrder::new);
        Self {
            store: Arc::new(store),
            ages,
            census: UserCount::default(),
            routes: SessionTopics::default(),
            presence: MemberWriter::default(),
            dead: VecDeque::new(),
        }
    }

    /// Holds a user from now on. The user has these connections at the present revision.
    pub(super) fn hold(&mut self, user: &Arc<str>, connections: &[(ConnectionId, Arc<Connection>)]) {
        self.change(|writer, order| {
            let store = Arc::clone(&writer.store);
            let (Some(held), Some(ages)) = (&store.held, &mut writer.ages) else { return };
            if held.contains(user) {
                return;
            }
            let gone = ages.add(held, user);
            for (id, connection) in connections.iter().filter(|(id, _)| store.is_live(id.epoch)) {
                writer.put(order, *id, Arc::clone(connection));
            }
            for user in gone {
                writer.forget(order, &user);
            }
        });
    }

    /// Adds a part of a snapshot, before readers see the state.
    pub(super) fn load(
        &mut self,
        sessions: Vec<(Epoch, Arc<Session>)>,
        drains: Vec<(Arc<str>, DrainMark)>,
        connections: Vec<(ConnectionId, Arc<Connection>)>,
    ) {
        self.change(|writer, order| {
            for (epoch, session) in sessions {
                writer.open(epoch, session);
            }
            for (gateway, mark) in drains {
                writer.set_drain(gateway, Some(mark));
            }
            for (id, connection) in connections {
                if writer.wants(&connection.user) {
                    writer.put(order, id, connection);
                }
            }
        });
    }

    /// Adds topics of a snapshot, before readers see the state.
    pub(super) fn load_topics(&mut self, topics: Vec<(Arc<str>, Vec<Epoch>)>) {
        for (topic, epochs) in topics {
            for epoch in epochs {
                self.join(&topic, epoch);
            }
        }
    }

    fn join(&mut self, topic: &Arc<str>, epoch: Epoch) {
        if !self.presence.apply(topic, epoch, true) {
            self.routes.join(&self.store.topics, topic, epoch);
        }
    }

    fn leave(&mut self, topic: &Arc<str>, epoch: Epoch) {
        if !self.presence.apply(topic, epoch, false) {
            self.routes.leave(&self.store.topics, topic, epoch);
        }
    }

    fn wants(&self, user: &str) -> bool {
        self.store.held.as_ref().is_none_or(|held| held.contains(user))
    }

    /// Removes a user and all of the user's connections from memory.
    fn forget(&mut self, order: &mut BTreeSet<ConnectionId>, user: &Arc<str>) {
        let of_user = self.store.users.pin().get(user).cloned();
        for (id, _) in of_user.iter().flat_map(UserConnections::iter) {
            self.remove(order, id, user);
        }
    }

    /// Applies all changes of one revision.
    pub(super) fn apply(&mut self, revision: Revision, events: Vec<Event>) {
        self.change(|writer, order| {
            for event in events {
                writer.apply_one(order, event);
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
        let Some(&epoch) = self.dead.front() else { return };
        let range = ConnectionId { epoch, serial: 0 }..=ConnectionId { epoch, serial: u64::MAX };
        let slice: Vec<ConnectionId> = {
            let mut order = self.store.order.write().expect("no code panics while holding this lock");
            let slice: Vec<_> = order.range(range).take(limit).copied().collect();
            for id in &slice {
                order.remove(id);
            }
            slice
        };
        let connections = self.store.connections.pin();
        for id in &slice {
            if let Some(connection) = connections.remove(id) {
                self.set_user(&connection.user, |held| held.without(*id));
            }
        }
        let topics_left = self.routes.reclaim(&self.store.topics, epoch, limit);
        if slice.len() < limit && !topics_left {
            self.dead.pop_front();
        }
    }

    fn change(&mut self, change: impl FnOnce(&mut Self, &mut BTreeSet<ConnectionId>)) {
        let store = Arc::clone(&self.store);
        let mut order = store.order.write().expect("no code panics while holding this lock");
        let version = store.version.load(Ordering::Relaxed);
        store.version.store(version + 1, Ordering::Relaxed);
        fence(Ordering::Release);
        change(self, &mut order);
        store.users_live.store(self.census.users(), Ordering::Relaxed);
        store.version.store(version + 2, Ordering::Release);
    }

    fn apply_one(&mut self, order: &mut BTreeSet<ConnectionId>, event: Event) {
        if event.user().is_some_and(|user| !self.wants(user)) {
            return;
        }
        match event {
            Event::SessionOpened { epoch, session } => self.open(epoch, session),
            Event::SessionEnded { epoch, gateway, .. } => self.end(epoch, &gateway),
            Event::Opened { id, connection, .. } => self.put(order, id, connection),
            Event::Closed { id, user, .. } => self.remove(order, id, &user),
            Event::MetaChanged { id, meta, version, .. } => self.set_meta(id, &meta, version),
            Event::Drained { gateway, mark, .. } => self.set_drain(gateway, mark),
            Event::TopicJoined { topic, epoch, .. } => self.join(&topic, epoch),
            Event::TopicLeft { topic, epoch, .. } => self.leave(&topic, epoch),
            Event::ReleaseAsked { .. } => {}
        }
    }

    fn open(&mut self, epoch: Epoch, session: Arc<Session>) {
        self.store.sessions.pin().insert(epoch, Arc::new(SessionEntry { session, connections: AtomicU64::new(0) }));
    }

    fn set_drain(&self, gateway: Arc<str>, mark: Option<DrainMark>) {
        let mut drains = BTreeMap::clone(&self.store.drains());
        match mark {
            Some(mark) => drains.insert(gateway, mark),
            None => drains.remove(&gateway),
        };
        self.store.drains.store(Arc::new(drains));
    }

    fn end(&mut self, epoch: Epoch, gateway: &Arc<str>) {
        if self.store.drains.load().get(gateway).is_some_and(|mark| mark.session == Some(epoch)) {
            self.set_drain(Arc::clone(gateway), None);
        }
        if let Some(held) = self.store.sessions.pin().remove(&epoch) {
            self.store.live.fetch_sub(held.connections.load(Ordering::Relaxed), Ordering::Relaxed);
            self.census.ended(epoch);
            self.dead.push_back(epoch);
        }
    }

    fn put(&mut self, order: &mut BTreeSet<ConnectionId>, id: ConnectionId, connection: Arc<Connection>) {
        let before = self.sessions_of(&connection.user);
        let user = Arc::clone(&connection.user);
        self.set_user(&user, |held| held.with(id, Arc::clone(&connection)));
        self.store.connections.pin().insert(id, connection);
        if order.insert(id)
            && let Some(held) = self.store.sessions.pin().get(&id.epoch)
        {
            held.connections.fetch_add(1, Ordering::Relaxed);
            self.store.live.fetch_add(1, Ordering::Relaxed);
        }
        self.census.moved(&before, &self.sessions_of(&user));
    }

    fn remove(&mut self, order: &mut BTreeSet<ConnectionId>, id: ConnectionId, user: &Arc<str>) {
        let before = self.sessions_of(user);
        self.set_user(user, |held| held.without(id));
        self.store.connections.pin().remove(&id);
        if order.remove(&id)
            && let Some(held) = self.store.sessions.pin().get(&id.epoch)
        {
            held.connections.fetch_sub(1, Ordering::Relaxed);
            self.store.live.fetch_sub(1, Ordering::Relaxed);
        }
        self.census.moved(&before, &self.sessions_of(user));
    }

    fn set_meta(&mut self, id: ConnectionId, meta: &Arc<str>, version: u32) {
        let connections = self.store.connections.pin();
        let Some(old) = connections.get(&id) else { return };
        let new = Arc::new(Connection { meta: Some(Arc::clone(meta)), meta_version: version, ..(**old).clone() });
        self.set_user(&new.user, |held| held.with(id, Arc::clone(&new)));
        connections.insert(id, new);
    }

    fn set_user(&self, user: &Arc<str>, change: impl FnOnce(&UserConnections) -> UserConnections) {
        let users = self.store.users.pin();
        let held = change(users.get(user).unwrap_or(&UserConnections::default()));
        if held.is_empty() {
            users.remove(user);
        } else {
            users.insert(Arc::clone(user), held);
        }
    }

    /// Live sessions that hold connections of a user, sorted, without duplicates.
    fn sessions_of(&self, user: &str) -> Vec<Epoch> {
        let users = self.store.users.pin();
        let Some(held) = users.get(user) else { return Vec::new() };
        held.epochs().filter(|epoch| self.store.is_live(*epoch)).collect()
    }
}
