//! Number of users with a live connection. The end of a session costs nothing for each connection.

use std::collections::HashMap;

use switchboard_directory::Epoch;
use switchboard_runtime::random::Hashing;

/// Counts users by the set of live sessions that hold their connections. There are few such sets:
/// one for each session, and one for each pair or triple that the devices of some user share.
#[derive(Debug, Default)]
pub(super) struct UserCount {
    by_sessions: HashMap<Box<[Epoch]>, u64, Hashing>,
    users: u64,
}

impl UserCount {
    /// Number of users with at least one live connection.
    pub(super) fn users(&self) -> u64 {
        self.users
    }

    /// Moves the connections of a user from the sessions `before` to the sessions `after`. Both are
    /// sorted and have no duplicates.
    pub(super) fn moved(&mut self, before: &[Epoch], after: &[Epoch]) {
        if before == after {
            return;
        }

        if !before.is_empty() {
            if let Some(count) = self.by_sessions.get_mut(before) {
                *count -= 1;
                if *count == 0 {
                    self.by_sessions.remove(before);
                }
            }
            self.users -= 1;
        }

        if !after.is_empty() {
            self.add(after, 1);
            self.users += 1;
        }
    }

    /// Adds a connection in the session `epoch` to a user with connections in `before`.
    pub(super) fn connected(&mut self, before: &[Epoch], epoch: Epoch) {
        if before.is_empty() {
            // The usual case needs no allocation.
            self.moved(before, &[epoch]);
        } else if let Err(place) = before.binary_search(&epoch) {
            let after = [&before[..place], &[epoch], &before[place..]].concat();
            self.moved(before, &after);
        }
    }

    /// Removes a session with all of its connections.
    pub(super) fn ended(&mut self, epoch: Epoch) {
        let touched: Vec<_> = self
            .by_sessions
            .extract_if(|sessions, _| sessions.contains(&epoch))
            .collect();

        for (sessions, users) in touched {
            let rest: Box<[Epoch]> = sessions
                .iter()
                .copied()
                .filter(|held| *held != epoch)
                .collect();
            if rest.is_empty() {
                self.users -= users;
            } else {
                self.add(&rest, users);
            }
        }
    }

    fn add(&mut self, sessions: &[Epoch], users: u64) {
        if let Some(count) = self.by_sessions.get_mut(sessions) {
            *count += users;
        } else {
            self.by_sessions.insert(sessions.into(), users);
        }
    }
}
