//! Numbers of connections and users of each app. They are derived from the connections, so
//! snapshots do not contain them.

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::OrdMap;

use crate::ids::Epoch;
use crate::read::Stats;
use crate::scope;
use crate::state::Directory;

/// Numbers of all apps but the default one, with the connections that wait to be reclaimed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct AppCounts(OrdMap<Arc<str>, Counts>);

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Counts {
    users: u64,
    connections: OrdMap<Epoch, u64>,
}

impl AppCounts {
    pub(crate) fn add(&mut self, user: &str, epoch: Epoch, is_first: bool) {
        let Some(app) = scope::app_of(user) else {
            return;
        };

        let counts = self.0.entry(app.into()).or_default();
        counts.users += u64::from(is_first);
        *counts.connections.entry(epoch).or_default() += 1;
    }

    /// Corrects the count for a connection that was added as the first of its user, and is not.
    pub(crate) fn uncount_user(&mut self, user: &str) {
        if let Some(app) = scope::app_of(user) {
            self.0[app].users -= 1;
        }
    }

    pub(crate) fn remove(&mut self, user: &str, epoch: Epoch, was_last: bool) {
        let Some(app) = scope::app_of(user) else {
            return;
        };

        let counts = self.0.get_mut(app).expect("the connection was counted");
        counts.users -= u64::from(was_last);
        counts.connections[&epoch] -= 1;

        if counts.connections[&epoch] == 0 {
            counts.connections.remove(&epoch);
        }
        if counts.connections.is_empty() {
            self.0.remove(app);
        }
    }

    /// Connections of an app in the sessions that `is_counted` accepts.
    pub(super) fn connections(&self, app: &str, is_counted: impl Fn(Epoch) -> bool) -> u64 {
        let sessions = self
            .0
            .get(app)
            .into_iter()
            .flat_map(|counts| &counts.connections);
        sessions
            .filter(|(epoch, _)| is_counted(**epoch))
            .map(|(_, count)| count)
            .sum()
    }
}

impl Directory {
    /// Totals of an app, or with `None` of the default app. All apps share the sessions.
    pub fn stats_of(&self, app: Option<&str>) -> Stats {
        let mut stats = self.stats();
        if let Some(app) = app {
            let connections = self
                .app_counts
                .connections(app, |epoch| self.sessions.contains_key(&epoch));
            return Stats {
                connections,
                users: self.app_counts.0.get(app).map_or(0, |counts| counts.users),
                ..stats
            };
        }

        // The default app has no counts of its own.
        for other in self.app_counts.0.keys().map(|app| self.stats_of(Some(app))) {
            stats.connections -= other.connections;
            stats.users -= other.users;
        }
        stats
    }

    /// Connections of an app, or with `None` of the default app, in a live session.
    pub fn connections_in(&self, app: Option<&str>, epoch: Epoch) -> u64 {
        let Some(session) = self.sessions.get(&epoch) else {
            return 0;
        };

        let in_session = |counts: &Counts| counts.connections.get(&epoch).copied().unwrap_or(0);
        match app {
            Some(app) => self.app_counts.0.get(app).map_or(0, in_session),
            None => session.connections - self.app_counts.0.values().map(in_session).sum::<u64>(),
        }
    }

    /// Counts the connections of all apps from scratch.
    pub(crate) fn count_apps(&self) -> AppCounts {
        let mut counts = AppCounts::default();
        let mut users = BTreeSet::new();

        for (id, connection) in self.pages.iter() {
            if scope::app_of(connection.user).is_some() {
                let is_first = users.insert(connection.user);
                counts.add(connection.user, id.epoch, is_first);
            }
        }
        counts
    }
}
