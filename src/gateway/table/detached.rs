//! Detached clients: their sockets are closed, and they may resume at this gateway or another one.
//!
//! The directory has unregistered them, so they are offline. All of them have the same time to
//! resume, so the first to enter is the first to expire. After a resume the entry names the new
//! connection for as long, so that messages on their way here can follow the client.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;

use switchboard_directory::{ConnectionId, Serial, scope};
use switchboard_runtime::chance::Hashing;
use switchboard_runtime::lock::Lock;

use crate::connection::handle::Handle;

/// Detached clients, and those that have resumed since, by the serial of their old connection.
#[derive(Debug, Default)]
pub(crate) struct DetachedClients {
    state: Lock<State>,
}

#[derive(Debug, Default)]
struct State {
    clients: HashMap<Serial, ClientLocation, Hashing>,
    /// Expiry and serial of the entries of each app, the oldest first. The default app has the
    /// empty id. Times are in milliseconds since the gateway started.
    by_app: BTreeMap<String, VecDeque<(u64, Serial)>>,
    /// End of the subscriptions of clients that closed their sockets themselves.
    topics_due: VecDeque<(u64, Serial)>,
}

/// Location of a client whose connection here has ended.
#[derive(Debug, Clone)]
pub(crate) enum ClientLocation {
    /// The client is detached, and may resume.
    Away(Arc<Handle>),
    /// The client has resumed with this connection.
    Moved(ConnectionId),
}

impl DetachedClients {
    /// Adds a client that may resume until `until_ms`, unless it has resumed already. Beyond `most`
    /// entries, the app with the most loses its oldest; returns the serials of those that were
    /// still detached.
    pub(crate) fn enter(&self, handle: &Arc<Handle>, until_ms: u64, most: usize) -> Vec<Serial> {
        let (state, serial) = (&mut *self.state.lock(), handle.serial());
        if state.clients.contains_key(&serial) {
            return Vec::new();
        }
        let mut forgotten = Vec::new();
        while state.clients.len() >= most
            && let Some((_, oldest)) = state.by_app.values_mut().max_by_key(|of| of.len()).and_then(VecDeque::pop_front)
        {
            forgotten.extend(finish(&mut state.clients, oldest));
        }
        state.insert(&handle.client.user, serial, ClientLocation::Away(Arc::clone(handle)), until_ms);
        forgotten
    }

    /// Records the connection with which a client of this user has resumed.
    pub(crate) fn moved(&self, user: &str, serial: Serial, to: ConnectionId, until_ms: u64) {
        self.state.lock().insert(user, serial, ClientLocation::Moved(to), until_ms);
    }

    /// Ends the subscriptions of a client at this time, before its entry expires.
    pub(crate) fn leaves_topics(&self, serial: Serial, at_ms: u64) {
        self.state.lock().topics_due.push_back((at_ms, serial));
    }

    /// Location of the client that had this connection.
    pub(crate) fn find(&self, serial: Serial) -> Option<ClientLocation> {
        self.state.lock().clients.get(&serial).cloned()
    }

    /// Detached client that had this connection.
    pub(crate) fn get(&self, serial: Serial) -> Option<Arc<Handle>> {
        match self.find(serial)? {
            ClientLocation::Away(handle) => Some(handle),
            ClientLocation::Moved(_) => None,
        }
    }

    /// Serials of all detached clients of an app, ascending.
    pub(crate) fn serials(&self, app: Option<&str>) -> Vec<Serial> {
        let state = self.state.lock();
        let of_app = state.by_app.get(app.unwrap_or_default()).into_iter().flatten().map(|(_, serial)| *serial);
        let is_away = |serial: &Serial| matches!(state.clients.get(serial), Some(ClientLocation::Away(_)));
        let mut serials: Vec<Serial> = of_app.filter(is_away).collect();
        serials.sort_unstable();
        serials
    }

    /// Number of entries.
    pub(crate) fn len(&self) -> usize {
        self.state.lock().clients.len()
    }

    /// Removes the clients of the apps that are over. Returns those whose subscriptions must end.
    pub(crate) fn end_apps(&self, is_over: impl Fn(&str) -> bool) -> Vec<Serial> {
        let State { clients, by_app, .. } = &mut *self.state.lock();
        let ended = by_app.extract_if(.., |app, _| !app.is_empty() && is_over(app));
        ended.flat_map(|(_, entries)| entries).filter_map(|(_, serial)| finish(clients, serial)).collect()
    }

    /// Removes expired entries. Returns the serials of the clients whose subscriptions end now.
    pub(crate) fn expire(&self, now_ms: u64) -> Vec<Serial> {
        let State { clients, by_app, topics_due } = &mut *self.state.lock();
        let mut leaving = Vec::new();
        while let Some((_, serial)) = topics_due.pop_front_if(|(due_ms, _)| *due_ms <= now_ms) {
            // The subscriptions of a client that was removed have ended already.
            let is_awaited =
                |at: &&ClientLocation| matches!(at, ClientLocation::Away(handle) if handle.awaits_hand_over());
            leaving.extend(clients.get(&serial).filter(|at| !is_awaited(at)).map(|_| serial));
        }
        by_app.retain(|_, entries| {
            while let Some((_, serial)) = entries.pop_front_if(|(until_ms, _)| *until_ms <= now_ms) {
                leaving.extend(finish(clients, serial));
            }
            !entries.is_empty()
        });
        leaving
    }
}

impl State {
    /// Sets the location of a client. An entry that exists keeps its expiry.
    fn insert(&mut self, user: &str, serial: Serial, location: ClientLocation, until_ms: u64) {
        if self.clients.insert(serial, location).is_none() {
            let app = scope::app_of(user).unwrap_or_default();
            self.by_app.entry(app.to_owned()).or_default().push_back((until_ms, serial));
        }
    }
}

/// Removes an entry, and ends its time to resume. Returns the serial if the client was still
/// detached.
fn finish(clients: &mut HashMap<Serial, ClientLocation, Hashing>, serial: Serial) -> Option<Serial> {
    let ClientLocation::Away(handle) = clients.remove(&serial)? else { return None };
    handle.stop(None);
    Some(serial)
}
