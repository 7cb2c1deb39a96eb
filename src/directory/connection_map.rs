//! Connections by id and by user, without the rules of the state machine.

use std::sync::Arc;

use super::ids::{ConnectionId, Epoch, Revision, Serial};
use super::outcome::Connection;
use super::pages::Pages;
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
        let is_new = self.remove(id).is_none();
        let location = self.pages.put(id, connection);
        self.users
            .insert(hash_of(&connection.user), location, &self.pages);
        is_new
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

    /// Visits the id, grant and device of each connection of a user. This allocates nothing for
    /// usual devices.
    pub fn grants_of(&self, user: &str, mut visit: impl FnMut(ConnectionId, Revision, Arc<str>)) {
        let Some(of_user) = self.users.get(hash_of(user), user, &self.pages) else {
            return;
        };

        for (id, location) in of_user.locations(&self.pages) {
            let connection = self.pages.at(location);
            visit(id, connection.granted, connection.shared_device());
        }
    }

    /// Sessions with connections of a user, in order.
    pub fn epochs_of(&self, user: &str) -> Vec<Epoch> {
        let of_user = self.users.get(hash_of(user), user, &self.pages);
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
}

impl std::fmt::Debug for ConnectionMap {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ConnectionMap")
            .field("users", &self.users.len())
            .finish_non_exhaustive()
    }
}
