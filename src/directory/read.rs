//! Read views of the directory. They show only live sessions and connections, whether or not the
//! memory of ended ones is reclaimed.

use std::ops::Bound;
use std::sync::Arc;

use super::command::{Ban, Reason, Release};
use super::ids::{ConnectionId, Epoch, Revision, Serial};
use super::in_place::{self, ConnectionVisitor, Skipped, Wanted};
use super::outcome::{Connection, DrainMark, Event, OpOutcome, Session};
use super::ownership::ids_of;
use super::packed::PackedConnection;
use super::sessions::SessionState;
use super::state::Directory;
use super::topic_map::Topic;
use super::users::hash_of;
use super::webhooks::DeadLetter;

/// Connection of a live session.
#[derive(Debug, Clone)]
pub struct LiveConnection<'a> {
    /// Id of the connection.
    pub id: ConnectionId,
    /// Stored data of the connection.
    pub connection: Arc<Connection>,
    /// Session of the connection, which names the gateway.
    pub session: &'a Arc<Session>,
}

/// Live session.
#[derive(Debug, Clone, Copy)]
pub struct LiveSession<'a> {
    /// Epoch of the session.
    pub epoch: Epoch,
    /// Stored data of the session.
    pub session: &'a Arc<Session>,
    /// Number of its connections.
    pub connections: u64,
    /// Number of its latest numbered batch; 0 before the first.
    pub last_batch: u64,
}

/// Session that has ended and has connections to reclaim.
#[derive(Debug, Clone, Copy)]
pub struct EndedSession<'a> {
    /// Epoch of the session.
    pub epoch: Epoch,
    /// Stored data of the session.
    pub session: &'a Arc<Session>,
    /// Reason for the end.
    pub reason: Reason,
    /// Connections that are still in memory.
    pub held: u64,
    /// Whether its exclusive connections keep their claims. Nothing of the session is reclaimed
    /// before these are released.
    pub claims: bool,
}

/// Connection that its gateway is asked to release.
#[derive(Debug, Clone, Copy)]
pub struct Asked<'a> {
    /// Id of the connection.
    pub id: ConnectionId,
    /// Revision of the request.
    pub since: Revision,
    /// Close code and reason for the client.
    pub release: &'a Release,
}

/// Banned user.
#[derive(Debug, Clone, Copy)]
pub struct BannedUser<'a> {
    /// User id.
    pub user: &'a Arc<str>,
    /// Revision at which the ban was made.
    pub made: Revision,
    /// End and reason of the ban.
    pub ban: &'a Ban,
}

/// Process that opened the latest session with the name of a gateway, whether or not that session
/// is live.
#[derive(Debug, Clone, Copy)]
pub struct Gateway<'a> {
    /// Random identity of the process.
    pub nonce: &'a Arc<str>,
    /// Number of the session among those that the process has requested.
    pub attempt: u64,
    /// Epoch of the session.
    pub epoch: Epoch,
}

/// Totals of the directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stats {
    /// Number of live connections, exact.
    pub connections: u64,
    /// Number of online users. While [`Directory::ended_sessions`] is not empty, this includes
    /// users whose only connections are waiting to be reclaimed; otherwise it is exact.
    pub users: u64,
    /// Number of live sessions, exact.
    pub sessions: u64,
}

impl Directory {
    /// Revision of this state.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Live connections of a user, ordered by grant, then by id.
    pub fn connections_of(&self, user: &str) -> Vec<LiveConnection<'_>> {
        let Some(held) = self.users.get(hash_of(user), user, &self.pages) else {
            return Vec::new();
        };

        let mut found: Vec<_> = held
            .locations(&self.pages)
            .filter_map(|(id, location)| {
                Some((id, location, &self.sessions.get(&id.epoch)?.session))
            })
            .map(|(id, location, session)| live_connection(id, self.pages.at(location), session))
            .collect();
        found.sort_unstable_by_key(|live| (live.connection.granted, live.id));
        found
    }

    /// Visits the live connections of these users, without a copy of them.
    pub fn visit_users(&self, users: &[&str], visit: &mut ConnectionVisitor<'_>) {
        let live_session = |epoch| Some(&*self.sessions.get(&epoch)?.session);
        in_place::visit_users(&self.users, &self.pages, users, live_session, visit);
    }

    /// Whether a user has a live connection; cheaper than [`Self::connections_of`].
    pub fn is_online(&self, user: &str) -> bool {
        self.count_of(user) > 0
    }

    /// Number of a user's live connections. This visits none of those of a user who has many.
    pub fn count_of(&self, user: &str) -> usize {
        self.users
            .get(hash_of(user), user, &self.pages)
            .map_or(0, |held| self.count_live(&held))
    }

    /// Visits the id, grant and device of each connection of a user, also in ended sessions.
    pub fn grants_of(&self, user: &str, visit: impl FnMut(ConnectionId, Revision, Arc<str>)) {
        in_place::visit_grants(&self.users, &self.pages, user, visit);
    }

    /// A live connection.
    pub fn connection(&self, id: ConnectionId) -> Option<LiveConnection<'_>> {
        let session = &self.sessions.get(&id.epoch)?.session;
        Some(live_connection(id, self.pages.get(id)?, session))
    }

    /// A live session.
    pub fn session(&self, epoch: Epoch) -> Option<LiveSession<'_>> {
        self.sessions
            .get(&epoch)
            .map(|alive| live_session(epoch, alive))
    }

    /// Live session of a gateway.
    pub fn session_of(&self, gateway: &str) -> Option<LiveSession<'_>> {
        self.session(self.gateways.get(gateway)?.epoch)
    }

    /// Process that last opened a session with the name of a gateway.
    pub fn gateway(&self, name: &str) -> Option<Gateway<'_>> {
        let incumbent = self.gateways.get(name)?;
        Some(Gateway {
            nonce: &incumbent.nonce,
            attempt: incumbent.attempt,
            epoch: incumbent.epoch,
        })
    }

    /// Number of known gateway names.
    pub fn gateways(&self) -> u64 {
        self.gateways.len() as u64
    }

    /// Live sessions, ordered by epoch.
    pub fn sessions(&self) -> impl Iterator<Item = LiveSession<'_>> {
        self.sessions
            .iter()
            .map(|(epoch, alive)| live_session(*epoch, alive))
    }

    /// Ended sessions that still use memory, ordered by epoch. These remain to be reclaimed.
    pub fn ended_sessions(&self) -> impl Iterator<Item = EndedSession<'_>> {
        self.ended.iter().map(|(epoch, ended)| EndedSession {
            epoch: *epoch,
            session: &ended.session,
            reason: ended.reason,
            held: ended.held,
            claims: ended.claims,
        })
    }

    /// Connections that the gateway of a live session is asked to release, ordered by id: owners
    /// that a newcomer supersedes, waiting connections that a newer one supersedes, and connections
    /// that a request closes. Each stays in this list until it is unregistered.
    pub fn asked(&self, epoch: Epoch) -> impl Iterator<Item = Asked<'_>> {
        let alive = self.sessions.contains_key(&epoch);
        let involved = alive
            .then(|| self.involved.range(ids_of(epoch)))
            .into_iter()
            .flatten();

        involved.filter_map(|(id, involved)| {
            involved.asked.as_ref().map(|(since, release)| Asked {
                id: *id,
                since: *since,
                release,
            })
        })
    }

    /// Request to release a connection, until the connection is unregistered.
    pub fn release_of(&self, id: ConnectionId) -> Option<&Release> {
        let (_, release) = self.involved.get(&id)?.asked.as_ref()?;
        Some(release)
    }

    /// Whether a connection of a live session waits for a takeover.
    pub fn is_pending(&self, id: ConnectionId) -> bool {
        let contest = self
            .involved
            .get(&id)
            .and_then(|involved| self.contests.get(&involved.user));

        let waits =
            contest.is_some_and(|contest| contest.pending.iter().any(|pending| pending.id == id));
        waits && self.sessions.contains_key(&id.epoch)
    }

    /// Ban of a user.
    pub fn banned(&self, user: &str) -> Option<BannedUser<'_>> {
        let (user, banned) = self.bans.get_key_value(user)?;
        Some(BannedUser {
            user,
            made: banned.made,
            ban: &banned.ban,
        })
    }

    /// All bans, ordered by user.
    pub fn bans(&self) -> impl Iterator<Item = BannedUser<'_>> {
        self.bans_after(None)
    }

    /// Bans ordered by user, starting after the user `after`.
    pub fn bans_after(&self, after: Option<&str>) -> impl Iterator<Item = BannedUser<'_>> {
        self.bans.after(after).map(|(user, banned)| BannedUser {
            user,
            made: banned.made,
            ban: &banned.ban,
        })
    }

    /// Bans with an end, the earliest end first.
    pub fn bans_by_end(&self) -> impl Iterator<Item = BannedUser<'_>> {
        self.bans.by_end().filter_map(|(_, user)| self.banned(user))
    }

    /// Drained gateways, ordered by name.
    pub fn drains(&self) -> impl Iterator<Item = (&Arc<str>, &DrainMark)> {
        self.drains.iter()
    }

    /// Topics that begin with `prefix` and have subscribers in a live session, ordered by name.
    pub fn topics(&self, prefix: &str) -> impl Iterator<Item = Topic> {
        let topics = self
            .topics
            .grouped(prefix, |epoch| self.sessions.contains_key(&epoch));
        topics.take_while(move |of| of.topic.starts_with(prefix))
    }

    /// At most `limit` topics in the app of `prefix` that begin with it: those with subscribers in
    /// the most live sessions first, and then by name.
    pub fn widest_topics(&self, prefix: &str, limit: usize) -> Vec<Arc<str>> {
        let are_all_live = self.ended.is_empty();
        let is_live = |epoch| are_all_live || self.sessions.contains_key(&epoch);
        let most = self.topics.epochs().count();
        self.topics.widest(prefix, limit, most, is_live)
    }

    /// Number of topics. While [`Self::ended_sessions`] is not empty, this includes topics whose
    /// only sessions are waiting to be reclaimed; otherwise it is exact.
    pub fn topic_count(&self) -> u64 {
        self.topics.count()
    }

    /// Epochs of the live sessions that have subscribers of a topic, in order.
    pub fn sessions_of(&self, topic: &str) -> Vec<Epoch> {
        self.topics
            .sessions(topic)
            .filter(|epoch| self.sessions.contains_key(epoch))
            .collect()
    }

    /// Topics of a live session ordered by name, starting after the topic `after`.
    pub fn topics_of(
        &self,
        epoch: Epoch,
        after: Option<&Arc<str>>,
    ) -> impl Iterator<Item = &str> + use<'_> {
        let alive = self.sessions.contains_key(&epoch);
        let topics = alive.then(|| self.topics.of_session(epoch, after));
        topics.into_iter().flatten()
    }

    /// Topics that an ended session had, each as an [`Event::TopicLeft`]. The counterpart of
    /// [`Self::closed_by`].
    pub fn left_by(&self, epoch: Epoch, after: Option<&Arc<str>>) -> impl Iterator<Item = Event> {
        self.ended.get(&epoch).into_iter().flat_map(move |ended| {
            let gateway = &ended.session.gateway;
            self.topics
                .of_session(epoch, after)
                .map(move |topic| Event::TopicLeft {
                    topic: topic.into(),
                    epoch,
                    gateway: Arc::clone(gateway),
                })
        })
    }

    /// Live connections ordered by id, starting after `after`. A page of a list is a `take` of this
    /// iterator. The last id of a page leads to the next one, also in a later state.
    pub fn scan(&self, after: Option<ConnectionId>) -> impl Iterator<Item = LiveConnection<'_>> {
        let start = after.map_or(Bound::Unbounded, |id| Bound::Included(id.epoch));
        self.sessions
            .range((start, Bound::Unbounded))
            .flat_map(move |(epoch, _)| {
                let after = after.filter(|id| id.epoch == *epoch);
                self.scan_session(*epoch, after)
            })
    }

    /// Passes the live connections after `after` up to the first wanted one, `budget` at most.
    pub fn seek(
        &self,
        after: Option<ConnectionId>,
        budget: usize,
        is_wanted: &Wanted<'_>,
    ) -> Skipped {
        let start = after.map_or(Bound::Unbounded, |id| Bound::Included(id.epoch));
        let live = self.sessions.range((start, Bound::Unbounded));
        in_place::seek(
            &self.pages,
            live.map(|(epoch, _)| *epoch),
            after,
            budget,
            is_wanted,
        )
    }

    /// Connections of one live session ordered by id, starting after `after`.
    pub fn scan_session(
        &self,
        epoch: Epoch,
        after: Option<ConnectionId>,
    ) -> impl Iterator<Item = LiveConnection<'_>> {
        let after = after.map(|id| id.serial);
        self.sessions
            .get(&epoch)
            .into_iter()
            .flat_map(move |alive| {
                let session = &alive.session;
                self.pages
                    .scan(epoch, after)
                    .map(move |(id, connection)| live_connection(id, connection, session))
            })
    }

    /// Connections that the end of a session closed, ordered by id, each as an [`Event::Closed`].
    /// Feeds use this to show single connections, because the replicated event is
    /// [`Event::SessionEnded`] alone.
    ///
    /// Call this on the copy that was frozen at that event ([`super::SessionEnd::frozen`]). An
    /// older copy does not know of the end. A newer one may have reclaimed some of the connections,
    /// and has later connections of the same users. In the frozen copy, `last` is true exactly once
    /// for each user without a live connection elsewhere, on the last of the user's connections.
    ///
    /// The list starts after `after`, so that a long one can be made in slices.
    pub fn closed_by(&self, epoch: Epoch, after: Option<Serial>) -> impl Iterator<Item = Event> {
        self.ended.get(&epoch).into_iter().flat_map(move |ended| {
            self.pages
                .scan(epoch, after)
                .map(move |(id, connection)| Event::Closed {
                    id,
                    user: connection.user.into(),
                    gateway: Arc::clone(&ended.session.gateway),
                    granted: connection.granted,
                    reason: ended.reason,
                    last: self.is_last_of_ended(id, connection.user),
                })
        })
    }

    /// Whether a user had a connection in an ended session. Call this on the frozen copy, as
    /// [`Self::closed_by`].
    pub fn has_ended(&self, epoch: Epoch, user: &str) -> bool {
        let held = self.users.get(hash_of(user), user, &self.pages);
        self.ended.contains_key(&epoch)
            && held.is_some_and(|held| held.serials(epoch).next().is_some())
    }

    /// Whether a connection is the user's last one in an ended session, and the user has no live
    /// one.
    fn is_last_of_ended(&self, id: ConnectionId, user: &str) -> bool {
        let held = self.users.get(hash_of(user), user, &self.pages);
        held.is_some_and(|held| {
            held.serials(id.epoch).next_back() == Some(id.serial) && self.count_live(&held) == 0
        })
    }

    /// Totals of the directory.
    pub fn stats(&self) -> Stats {
        Stats {
            connections: self.live,
            users: self.users.len() as u64,
            sessions: self.sessions.len() as u64,
        }
    }

    /// Estimated memory use of this state, in bytes, without memory that only frozen copies use.
    pub fn state_bytes(&self) -> u64 {
        // A session and the record of its gateway.
        const SESSION_BYTES: u64 = 512;
        // From the sizes of the structures: a contest with its two connections, a ban, or a webhook
        // without its dead letters.
        const ENTRY_BYTES: u64 = 256;
        // A key, an audit record or an app, without its texts.
        const RECORD_BYTES: u64 = 384;

        let letters = self
            .webhooks
            .values()
            .flat_map(|known| &known.letters)
            .map(DeadLetter::bytes);
        let texts = self
            .keys
            .iter()
            .map(|key| key.bytes())
            .chain(self.audit.iter().map(|(_, record)| record.bytes()));
        let outcomes = self
            .sessions
            .values()
            .flat_map(|alive| alive.window.done())
            .map(|done| done.ops.len());

        let variable_bytes = letters.sum::<usize>()
            + texts.sum::<usize>()
            + outcomes.sum::<usize>() * size_of::<OpOutcome>();

        let sessions = self.sessions.len() + self.gateways.len();
        let entries =
            self.involved.len() + self.bans.len() + self.revocations.len() + self.webhooks.len();
        let records = self.keys.len() + self.audit.len() + self.apps.len();

        self.pages.state_bytes()
            + self.users.state_bytes()
            + self.topics.state_bytes()
            + self.members.state_bytes()
            + self.rule_members.state_bytes()
            + sessions as u64 * SESSION_BYTES
            + entries as u64 * ENTRY_BYTES
            + records as u64 * RECORD_BYTES
            + variable_bytes as u64
    }
}

fn live_connection<'a>(
    id: ConnectionId,
    connection: PackedConnection<'a>,
    session: &'a Arc<Session>,
) -> LiveConnection<'a> {
    LiveConnection {
        id,
        connection: Arc::new(connection.to_connection()),
        session,
    }
}

fn live_session(epoch: Epoch, alive: &SessionState) -> LiveSession<'_> {
    LiveSession {
        epoch,
        session: &alive.session,
        connections: alive.connections,
        last_batch: alive.window.last(),
    }
}
