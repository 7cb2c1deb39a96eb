//! Detached clients: their sockets are closed, and they may resume at this gateway or another one.
//!
//! The directory has unregistered them, so they are offline. All of them have the same time to
//! resume, so the first to enter is the first to expire. After a resume the entry names the new
//! connection for as long, so that messages on their way here can follow the client.

use std::collections::VecDeque;
use std::iter::from_fn;
use std::sync::Arc;

use switchboard_directory::{ConnectionId, Serial, scope};
use switchboard_runtime::expiring_map::ExpiringMap;
use switchboard_runtime::lock::Lock;

use crate::connection::handle::Handle;

/// Detached clients, and those that have resumed since, by the serial of their old connection.
#[derive(Debug, Default)]
pub(crate) struct DetachedClients {
    state: Lock<State>,
}

#[derive(Debug, Default)]
struct State {
    /// Times are in milliseconds since the gateway started.
    clients: ExpiringMap<Serial, ClientLocation, u64>,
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
    /// entries the oldest are removed; returns the serials of those that were still detached.
    pub(crate) fn enter(&self, handle: &Arc<Handle>, until_ms: u64, most: usize) -> Vec<Serial> {
        let clients = &mut self.state.lock().clients;
        let serial = handle.serial();
        if clients.get(&serial).is_some() {
            return Vec::new();
        }
        let forgotten = from_fn(|| clients.pop_if_full(most)).filter_map(finish).collect();
        clients.insert(serial, ClientLocation::Away(Arc::clone(handle)), until_ms);
        forgotten
    }

    /// Records the connection with which a client has resumed.
    pub(crate) fn moved(&self, serial: Serial, to: ConnectionId, until_ms: u64) {
        let clients = &mut self.state.lock().clients;
        match clients.get_mut(&serial) {
            Some(location) => *location = ClientLocation::Moved(to),
            None => clients.insert(serial, ClientLocation::Moved(to), until_ms),
        }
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
        let detached = state.clients.iter().filter(|(_, former)| match former {
            ClientLocation::Away(handle) => scope::app_of(&handle.client.user) == app,
            ClientLocation::Moved(_) => false,
        });
        let mut serials: Vec<Serial> = detached.map(|(serial, _)| *serial).collect();
        serials.sort_unstable();
        serials
    }

    /// Number of entries.
    pub(crate) fn len(&self) -> usize {
        self.state.lock().clients.len()
    }

    /// Removes the clients of the apps that are over. Returns those whose subscriptions must end.
    pub(crate) fn end_apps(&self, is_over: impl Fn(&str) -> bool) -> Vec<Serial> {
        let clients = &mut self.state.lock().clients;
        let of_apps = clients.iter().filter(|(_, location)| match location {
            ClientLocation::Away(handle) => scope::app_of(&handle.client.user).is_some_and(&is_over),
            ClientLocation::Moved(_) => false,
        });
        let serials: Vec<Serial> = of_apps.map(|(serial, _)| *serial).collect();
        serials.into_iter().filter_map(|serial| finish((serial, clients.remove(&serial)?))).collect()
    }

    /// Removes expired entries. Returns the serials of the clients whose subscriptions end now.
    pub(crate) fn expire(&self, now_ms: u64) -> Vec<Serial> {
        let State { clients, topics_due } = &mut *self.state.lock();
        let mut leaving = Vec::new();
        while let Some((_, serial)) = topics_due.pop_front_if(|(due_ms, _)| *due_ms <= now_ms) {
            // The subscriptions of a client that was removed have ended already.
            leaving.extend(clients.get(&serial).map(|_| serial));
        }
        leaving.extend(from_fn(|| clients.pop_expired(now_ms)).filter_map(finish));
        leaving
    }
}

/// Ends the time to resume of a removed entry. Returns the serial if the client was still detached.
fn finish((serial, location): (Serial, ClientLocation)) -> Option<Serial> {
    let ClientLocation::Away(handle) = location else { return None };
    handle.stop(None);
    Some(serial)
}
