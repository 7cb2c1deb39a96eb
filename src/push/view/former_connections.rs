//! Connections that ended recently and whose clients may resume. A push to an offline user can wait
//! in the replay buffers of their gateways.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use switchboard_directory::{ConnectionId, Event, Reason, Revision};
use switchboard_runtime::chance::Hashing;
use switchboard_runtime::expiring_map::ExpiringMap;
use switchboard_runtime::lock::Lock;
use switchboard_wire::watch::EndedConnection;
use tokio::time::Instant;

use super::FormerConnection;

/// Maximum resume window: no gateway keeps messages for a detached client longer than this.
pub const RESUME_WINDOW_MAX: Duration = Duration::from_secs(60);

/// Maximum number of remembered connections. Beyond it the oldest are forgotten, and no push waits
/// for their clients.
const DEPARTED_MAX: usize = 100_000;

/// Memory of the connections that ended within [`RESUME_WINDOW_MAX`].
#[derive(Debug, Default)]
pub struct FormerConnections(Lock<State>);

#[derive(Debug, Default)]
struct State {
    by_id: ExpiringMap<ConnectionId, FormerEntry, Instant>,
    by_user: HashMap<Arc<str>, Vec<ConnectionId>, Hashing>,
}

#[derive(Debug)]
struct FormerEntry {
    user: Arc<str>,
    gateway: Arc<str>,
    notified_from: Revision,
}

impl FormerConnections {
    /// Adds the connections that these events end. Call this before reads show the events.
    pub fn note(&self, events: &[Event]) {
        for event in events {
            if let Event::Closed { id, user, gateway, reason, .. } = event
                && matches!(reason, Reason::Closed | Reason::NoPong | Reason::SlowConsumer | Reason::Drained)
            {
                self.0.lock().add(
                    *id,
                    FormerEntry { user: Arc::clone(user), gateway: Arc::clone(gateway), notified_from: Revision::MAX },
                    Instant::now(),
                );
            }
        }
    }

    /// Adds former connections that a directory node has named.
    pub fn learn(&self, former: Vec<EndedConnection>) {
        for EndedConnection { id, user, gateway } in former {
            self.0.lock().add(id, FormerEntry { user, gateway, notified_from: Revision::MAX }, Instant::now());
        }
    }

    /// Former connections of a user, in the order in which they ended.
    pub fn of_user(&self, user: &str) -> Vec<FormerConnection> {
        let state = self.0.lock();
        let of_user = state.by_user.get(user).into_iter().flatten();
        of_user.filter_map(|id| state.absent(*id)).collect()
    }

    /// Sets [`FormerConnection::notified_from`].
    pub(crate) fn set_notified(&self, id: ConnectionId, from: Revision) {
        self.0.lock().by_id.get_mut(&id).into_iter().for_each(|gone| gone.notified_from = from);
    }

    /// User of a former connection, if it is remembered.
    pub fn user_of(&self, id: ConnectionId) -> Option<Arc<str>> {
        self.0.lock().by_id.get(&id).map(|gone| Arc::clone(&gone.user))
    }

    /// Former connection by id, if it is remembered.
    pub fn connection(&self, id: ConnectionId) -> Option<FormerConnection> {
        self.0.lock().absent(id)
    }
}

impl State {
    fn add(&mut self, id: ConnectionId, gone: FormerEntry, now: Instant) {
        if self.by_id.get(&id).is_some() {
            return;
        }
        while let Some((oldest, FormerEntry { user, .. })) =
            self.by_id.pop_expired(now).or_else(|| self.by_id.pop_if_full(DEPARTED_MAX))
        {
            if let Some(of_user) = self.by_user.get_mut(&user) {
                of_user.retain(|other| *other != oldest);
                if of_user.is_empty() {
                    self.by_user.remove(&user);
                }
            }
        }
        self.by_user.entry(Arc::clone(&gone.user)).or_default().push(id);
        self.by_id.insert(id, gone, now + RESUME_WINDOW_MAX);
    }

    fn absent(&self, id: ConnectionId) -> Option<FormerConnection> {
        self.by_id.get(&id).map(|gone| FormerConnection {
            id,
            gateway: Arc::clone(&gone.gateway),
            notified_from: gone.notified_from,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn closed(serial: u64, user: &str, reason: Reason) -> Event {
        let id = ConnectionId { epoch: 1, serial };
        Event::Closed { id, user: user.into(), gateway: "gw-1".into(), granted: 1, reason, last: true }
    }

    #[tokio::test(start_paused = true)]
    async fn whoever_may_come_back_is_remembered_for_a_while() {
        let departed = FormerConnections::default();
        departed.note(&[closed(1, "a", Reason::Closed), closed(2, "a", Reason::Kicked)]);
        tokio::time::advance(RESUME_WINDOW_MAX / 2).await;
        departed.note(&[closed(3, "a", Reason::Drained)]);
        let serials = || departed.of_user("a").iter().map(|absent| absent.id.serial).collect::<Vec<_>>();
        assert_eq!(serials(), [1, 3]);
        assert_eq!(departed.connection(ConnectionId { epoch: 1, serial: 2 }), None);
        tokio::time::advance(RESUME_WINDOW_MAX / 2).await;
        departed.note(&[closed(4, "b", Reason::Closed)]);
        assert_eq!(serials(), [3]);
        assert_eq!(departed.0.lock().by_id.len(), 2);
    }
}
