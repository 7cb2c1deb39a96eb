//! Names in a session. A lost name is *finishing*: it gets no more messages, but stays in the
//! directory until the application drops it or its time is over.

use switchboard_wire::session_stream::Failure;

use super::{Session, Socket};
use crate::registry::Closed;
use crate::registry::state::Serial;

impl Socket {
    pub(super) fn is_owned_name(&self) -> bool {
        self.usage.is_name && self.is_granted
    }
}

impl Session {
    pub(crate) fn names(&self) -> Vec<String> {
        let names = self.sockets.values().filter(|socket| socket.usage.is_name);
        names.map(|socket| socket.user.to_string()).collect()
    }

    pub(crate) fn is_name(&self, serial: Serial) -> bool {
        self.socket(serial).is_some_and(|s| s.usage.is_name)
    }

    pub(crate) fn is_pending(&self, serial: Serial) -> bool {
        self.pending.contains(&serial)
    }

    pub(crate) fn is_finishing(&self, serial: Serial) -> bool {
        self.finishing.contains_key(&serial)
    }

    pub(crate) fn has_finishing_names(&self) -> bool {
        !self.finishing.is_empty()
    }

    /// Unregisters a finishing name.
    pub(crate) fn give_up(&mut self, serial: Serial) {
        if let Some(unregister) = self.finishing.remove(&serial) {
            self.unsent.insert(serial, unregister);
        }
    }

    /// Ends the claims that have no grant.
    pub(crate) fn refuse_claims(&mut self, failure: &Failure) {
        for serial in self.serials_with(|socket| socket.usage.is_name && !socket.is_granted) {
            self.refuse(serial, failure.clone());
        }
    }

    /// Ends the names of a session that is over. Unlike a socket, a name is not registered again,
    /// because another owner may have changed its state in between.
    pub(super) fn lose_names(&mut self) {
        for serial in self.serials_with(Socket::is_owned_name) {
            self.evict(serial, Closed::session_ended(), None);
        }
    }

    fn serials_with(&self, property: impl Fn(&Socket) -> bool) -> Vec<Serial> {
        let sockets = self.sockets.iter().filter(|(_, socket)| property(socket));
        sockets.map(|(serial, _)| *serial).collect()
    }
}
