//! Connections by id and by user, without the rules of the state machine.

use std::sync::Arc;

use super::copy::ConnectionList;
use super::ids::{ConnectionId, Epoch, Revision, Serial};
use super::in_place::{self, ConnectionVisitor, Skipped, Wanted};
use super::outcome::{Connection, Session};
use super::packed::ConnectionRef;
use super::page::runs;
use super::pages::Pages;
use super::user_connections::ConnectionsOfUser;
use super::users::{UserIndex, hash_of};

/// Connections in the packed form of the directory, for copies of it. The map knows no sessions:
/// its owner hides and removes the connections of ended ones.
#[derive(Default)]
pub struct ConnectionMap {
    pages: Pages,
    users: UserIndex,
}

impl ConnectionMap {
    /// Adds a connection, or replaces its data. Returns whether the connection is new.
    pub fn put(&mut self, id: ConnectionId, connection: &Connection) -> bool {
        self.put_borrowed(id, connection.into())
    }

    fn put_borrowed(&mut self, id: ConnectionId, connection: ConnectionRef<'_>) -> bool {
        let is_new = self.remove(id).is_none();
        let location = self.pages.put_run(&[(id, connection)]).of(id);
        self.users
            .insert(hash_of(connection.user), location, &self.pages);
        is_new
    }

    /// Like [`Self::put`] for the connections of the sessions that `is_wanted` selects, and faster
    /// if they are in order. For each new one, `on_new` gets its session, and what
    /// [`Self::epochs_of`] its user was before.
    pub fn load(
        &mut self,
        connections: &ConnectionList<'_>,
        is_wanted: impl Fn(Epoch) -> bool,
        mut on_new: impl FnMut(Epoch, Vec<Epoch>),
    ) {
        for run in runs(&connections.0).filter(|run| is_wanted(run[0].0.epoch)) {
            if !self.pages.has_page(run[0].0) {
                self.add_page(run, &mut on_new);
                continue;
            }

            for (id, connection) in run {
                let epochs = self.epochs_of(connection.user);
                if self.put_borrowed(*id, *connection) {
                    on_new(id.epoch, epochs);
                }
            }
        }
    }

    fn add_page(
        &mut self,
        run: &[(ConnectionId, ConnectionRef<'_>)],
        on_new: &mut impl FnMut(Epoch, Vec<Epoch>),
    ) {
        let locations = self.pages.put_run(run);

        let hashes = self
            .users
            .prefetch(run.iter().map(|(_, connection)| connection.user));
        for ((id, connection), hash) in run.iter().zip(hashes) {
            on_new(id.epoch, self.epochs_by_hash(hash, connection.user));
            self.users.insert(hash, locations.of(*id), &self.pages);
        }
    }

    /// Prepares for changes of these users, which then wait less for memory.
    pub fn prefetch<'a>(&self, users: impl Iterator<Item = &'a str>) {
        self.users.prefetch(users);
    }

    /// Removes a connection, and returns it.
    pub fn remove(&mut self, id: ConnectionId) -> Option<Connection> {
        let location = self.pages.location(id)?;
        let connection = self.pages.at(location).to_connection();

        self.users
            .remove(hash_of(&connection.user), location, &self.pages);
        self.pages.remove(location);
        Some(connection)
    }

    /// Whether the map has a connection.
    pub fn contains(&self, id: ConnectionId) -> bool {
        self.pages.location(id).is_some()
    }

    /// Connection with this id.
    pub fn get(&self, id: ConnectionId) -> Option<Connection> {
        self.pages.get(id).map(|packed| packed.to_connection())
    }

    /// Converts the connections of a user with `select`, ordered by id.
    pub fn of_user<T>(
        &self,
        user: &str,
        mut select: impl FnMut(ConnectionId, Connection) -> Option<T>,
    ) -> Vec<T> {
        let Some(of_user) = self.users.get(hash_of(user), user, &self.pages) else {
            return Vec::new();
        };

        of_user
            .locations(&self.pages)
            .filter_map(|(id, location)| select(id, self.pages.at(location).to_connection()))
            .collect()
    }

    /// Visits the connections of these users whose sessions `live_session` finds.
    pub fn visit_users<'s>(
        &self,
        users: &[&str],
        live_session: impl Fn(Epoch) -> Option<&'s Session>,
        visit: &mut ConnectionVisitor<'_>,
    ) {
        in_place::visit_users(&self.users, &self.pages, users, live_session, visit);
    }

    /// Whether each of these users has a connection in a session that `is_live` selects.
    pub fn are_online(&self, users: &[&str], is_live: impl Fn(Epoch) -> bool) -> Vec<bool> {
        let has_live = |of_user: ConnectionsOfUser<'_>| {
            of_user.counts_by_session().any(|(epoch, _)| is_live(epoch))
        };
        let all = self.users.get_all(users, &self.pages);
        all.map(|of_user| of_user.is_some_and(has_live)).collect()
    }

    /// Visits the id, grant and device of each connection of a user. This allocates nothing for
    /// usual devices.
    pub fn grants_of(&self, user: &str, visit: impl FnMut(ConnectionId, Revision, Arc<str>)) {
        in_place::visit_grants(&self.users, &self.pages, user, visit);
    }

    /// Number of a user's connections in the sessions that `counts` selects. This visits none of
    /// the connections of a user who has many.
    pub fn count_of(&self, user: &str, counts: impl Fn(Epoch) -> bool) -> usize {
        let Some(of_user) = self.users.get(hash_of(user), user, &self.pages) else {
            return 0;
        };

        of_user
            .counts_by_session()
            .filter(|(epoch, _)| counts(*epoch))
            .map(|(_, count)| count)
            .sum()
    }

    /// Sessions with connections of a user, in order.
    pub fn epochs_of(&self, user: &str) -> Vec<Epoch> {
        self.epochs_by_hash(hash_of(user), user)
    }

    fn epochs_by_hash(&self, hash: u64, user: &str) -> Vec<Epoch> {
        let of_user = self.users.get(hash, user, &self.pages);
        of_user.map_or_else(Vec::new, |of_user| {
            of_user
                .counts_by_session()
                .map(|(epoch, _)| epoch)
                .collect()
        })
    }

    /// Connections of a session ordered by id, starting after the serial `after`.
    pub fn scan(
        &self,
        epoch: Epoch,
        after: Option<Serial>,
    ) -> impl Iterator<Item = (ConnectionId, Connection)> {
        self.pages
            .scan(epoch, after)
            .map(|(id, packed)| (id, packed.to_connection()))
    }

    /// Passes the connections of these sessions after `after` up to the first wanted one, `budget`
    /// at most.
    pub fn seek(
        &self,
        epochs: impl Iterator<Item = Epoch>,
        after: Option<ConnectionId>,
        budget: usize,
        is_wanted: &Wanted<'_>,
    ) -> Skipped {
        in_place::seek(&self.pages, epochs, after, budget, is_wanted)
    }

    /// Checks that the pages and the index agree.
    #[cfg(any(test, feature = "testing"))]
    pub(super) fn check(&self) -> Result<(), String> {
        self.pages.check()?;
        self.users.check(&self.pages)
    }
}

impl std::fmt::Debug for ConnectionMap {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ConnectionMap")
            .field("users", &self.users.len())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::BorrowedConnection;

    fn random_connection(rng: &mut fastrand::Rng) -> Arc<Connection> {
        // Some users get many connections, and most get one or two.
        let users = if rng.bool() { 20 } else { 2000 };
        Arc::new(Connection {
            user: format!("user-{}", rng.u32(0..users)).into(),
            device: "d".repeat(rng.usize(0..20)).into(),
            granted: rng.u64(..),
            connected_at_ms: rng.u64(..),
            remote: rng.bool().then(|| "10.0.0.1:80".into()),
            meta: rng.bool().then(|| "{}".into()),
            meta_version: rng.u32(1..3),
            claim: None,
        })
    }

    #[test]
    fn users_read_in_place_equal_their_copies() {
        let mut rng = fastrand::Rng::with_seed(2);
        let mut map = ConnectionMap::default();
        for serial in 0..3000 {
            let epoch = rng.u64(1..4);
            map.put(ConnectionId { epoch, serial }, &random_connection(&mut rng));
        }
        let session = Session {
            gateway: "gw-1".into(),
            nonce: "n".into(),
            attempt: 1,
            lease_ms: 1000,
            addresses: Default::default(),
            attachment: None,
        };
        let is_live = |epoch| epoch != 2;
        let names = Vec::from_iter((0..2100).rev().map(|number| format!("user-{number}")));
        let names = Vec::from_iter(names.iter().map(String::as_str));

        let mut visited = Vec::new();
        map.visit_users(
            &names,
            |epoch| is_live(epoch).then_some(&session),
            &mut |position, connection| visited.push(format!("{position} {connection:?}")),
        );

        let mut expected = Vec::new();
        let mut online = Vec::new();
        for (position, user) in names.iter().enumerate() {
            let mut copies = map.of_user(user, |id, copy| is_live(id.epoch).then_some((id, copy)));
            copies.sort_by_key(|(id, copy)| (copy.granted, *id));
            online.push(!copies.is_empty());
            for (id, copy) in copies {
                let connection = BorrowedConnection::of(id, &copy, &session);
                expected.push(format!("{position} {connection:?}"));
            }
        }
        assert!(expected.len() > 1500);
        assert_eq!(visited, expected);
        assert_eq!(map.are_online(&names, is_live), online);
    }

    #[test]
    fn connections_in_bulk_equal_single_ones() {
        let mut rng = fastrand::Rng::with_seed(1);
        let mut bulk = ConnectionMap::default();
        let mut single = ConnectionMap::default();

        for round in 0..30 {
            let epoch = rng.u64(1..4);
            let first = rng.u64(0..1500);
            let mut added = Vec::new();
            for serial in (first..first + 200).step_by(rng.usize(1..4)) {
                added.push((ConnectionId { epoch, serial }, random_connection(&mut rng)));
            }
            if round % 5 == 0 {
                added.extend_from_within(..20);
                rng.shuffle(&mut added);
            }

            let mut reported = Vec::new();
            let list = added.iter().map(|(id, of)| (*id, of.as_ref().into()));
            bulk.load(
                &ConnectionList(list.collect()),
                |_| true,
                |_, epochs| reported.push(epochs),
            );
            let mut expected = Vec::new();
            for (id, connection) in &added {
                let epochs = single.epochs_of(&connection.user);
                if single.put(*id, connection) {
                    expected.push(epochs);
                }
            }
            assert_eq!(reported, expected);

            for (id, _) in added.iter().step_by(3) {
                assert_eq!(bulk.remove(*id), single.remove(*id));
            }
            assert!(bulk.scan(epoch, None).eq(single.scan(epoch, None)));
            for user in ["user-1", "user-1000", "nobody"] {
                let listed = bulk.of_user(user, |id, _| (id.epoch != 2).then_some(id));
                assert_eq!(bulk.count_of(user, |epoch| epoch != 2), listed.len());
            }
            bulk.check().unwrap();
        }
    }
}
