//! Session of one process in the directory, without the way to the cluster.
//!
//! One request at a time sends all changes, renews the lease, and brings back which sockets to
//! close. A failed request is sent again, so no change is lost, and none takes effect twice.

mod batches;
mod meta_changes;
mod names;
mod subscriptions;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use switchboard_wire::close::CloseCode;
use switchboard_wire::session_stream::{EndReason, Policy, SocketFields};

use super::members::Members;
use super::topics::Topics;
use super::{Moment, Serial};
use crate::registry::Closed;
use crate::registry::options::Usage;
use batches::SyncBatch;
use meta_changes::MetaChanges;
pub(super) use meta_changes::MetaResponse;

/// Time without results after which users with the policy `multi` are served unregistered.
const OUTAGE_AFTER: Duration = Duration::from_secs(3);

/// Pause after an error, and while a user waits for another server.
pub(super) const RETRY_AFTER: Duration = Duration::from_millis(100);

/// Open socket of the application.
#[derive(Debug)]
pub(super) struct Socket {
    pub(super) user: Arc<str>,
    pub(super) fields: SocketFields,
    pub(super) usage: Usage,
    pub(super) topics: Vec<Arc<str>>,
    /// Revision of the latest grant, in any session.
    pub(super) since: Option<u64>,
    /// Whether the current session has granted the connection.
    is_granted: bool,
    /// Whether the application may have confirmed the connection to its client.
    is_served: bool,
    pub(super) arrived_at: Moment,
}

/// Change of a socket that no request has carried yet.
#[derive(Debug)]
enum Change {
    Register,
    Unregister(Option<EndReason>),
}

/// Effect of the session on the other parts of a registry.
#[derive(Debug, PartialEq)]
pub(super) enum Effect {
    /// The client may lack a push.
    Missed(Serial),
    /// The socket has to close.
    Closed(Serial, Closed),
    /// A subscription has ended against the will of the application.
    Unsubscribed(Serial, Arc<str>),
    /// A subscription with a watch on its room has ended.
    Unwatched(Serial, Arc<str>),
    /// The waits of one socket may be over.
    Resume(Serial),
    /// The waits of all sockets may be over.
    ResumeAll,
    /// The session has ended, and with it all calls.
    Ended(String),
    /// Line for the log, with its kind.
    Refusal(&'static str, String),
}

/// Whether requests get their results.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Results {
    #[default]
    Arrived,
    /// Without results, an outage begins at this time.
    Expected(Moment),
    Outage,
    /// The cluster has refused the key. That is no outage, so nobody new is served.
    Refused,
}

#[derive(Debug, Default)]
pub(super) struct Session {
    pub(super) id: Option<String>,
    /// Revision of the latest response.
    pub(super) revision: u64,
    pub(super) is_draining: bool,
    pub(super) topics: Topics,
    pub(super) members: Members,
    pub(super) meta_changes: MetaChanges,
    pub(super) effects: Vec<Effect>,
    sockets: BTreeMap<Serial, Box<Socket>>,
    /// Start of the ids of all connections of this session.
    prefix: String,
    serve_until: Option<Moment>,
    renew_every: Duration,
    answered_at: Option<Moment>,
    results: Results,
    /// Whether registrations wait for the joins of a new session, so that `missed` follows both.
    is_rejoining: bool,
    /// Sockets that wait for another server to release their user.
    pending: BTreeSet<Serial>,
    /// Sockets of an earlier session without a grant in this one.
    ungranted: BTreeSet<Serial>,
    unsent: BTreeMap<Serial, Change>,
    /// Lost names, each with the change that ends it.
    finishing: BTreeMap<Serial, Change>,
    batch: SyncBatch,
    /// Sockets that get `missed` after the next response.
    to_notify: BTreeSet<Serial>,
}

impl Session {
    pub(super) fn socket(&self, serial: Serial) -> Option<&Socket> {
        self.sockets.get(&serial).map(Box::as_ref)
    }

    pub(super) fn serials(&self) -> Vec<Serial> {
        self.sockets.keys().copied().collect()
    }

    pub(super) fn socket_count(&self) -> usize {
        self.sockets.len()
    }

    /// Finds an open socket by the id of its connection.
    pub(super) fn find(&self, connection: &str) -> Option<Serial> {
        let serial = connection.strip_prefix(&self.prefix)?.parse().ok()?;
        self.sockets.contains_key(&serial).then_some(serial)
    }

    /// Id of a socket in the directory, while the current session has granted it.
    pub(super) fn connection(&self, serial: Serial) -> Option<String> {
        let is_granted = self.socket(serial)?.is_granted;
        is_granted.then(|| format!("{}{serial}", self.prefix))
    }

    pub(super) fn serve_until(&self) -> Option<Moment> {
        self.serve_until
    }

    pub(super) fn has_lease(&self, now: Moment) -> bool {
        self.serve_until.is_some_and(|until| now < until)
    }

    /// Whether the lease may still run. It outlasts the time of serving by one renewal.
    pub(super) fn may_live(&self, now: Moment) -> bool {
        self.serve_until
            .is_some_and(|until| now < until + self.renew_every)
    }

    /// Stops serving exclusive connections until the next response, because the session is over.
    pub(super) fn lapse(&mut self) {
        self.serve_until = None;
        self.lose_names();
    }

    /// Whether the directory has this socket, and the lease holds.
    pub(super) fn holds(&self, serial: Serial, now: Moment) -> bool {
        self.socket(serial).is_some_and(|socket| socket.is_granted) && self.has_lease(now)
    }

    /// Whether this process may write to a socket now.
    pub(super) fn serves(&self, serial: Serial, now: Moment) -> bool {
        self.socket(serial).is_some_and(|socket| {
            let is_shared = socket.fields.policy == Policy::Multi && !socket.usage.is_name;
            is_shared || (socket.is_granted && self.has_lease(now))
        })
    }

    /// Whether the application may confirm the connection to its client, which it then does.
    pub(super) fn admit(&mut self, serial: Serial, now: Moment) -> bool {
        let serves = self.serves(serial, now);
        let is_outage = self.is_outage();
        let Some(socket) = self.sockets.get_mut(&serial) else {
            return false;
        };

        socket.is_served |= serves && is_outage;
        serves && socket.is_served
    }

    /// Notes that a push has passed a socket by for lack of a lease.
    pub(super) fn skip(&mut self, serial: Serial) {
        if self.socket(serial).is_some_and(|socket| socket.is_granted) {
            self.to_notify.insert(serial);
        }
    }

    pub(super) fn add(
        &mut self,
        serial: Serial,
        user: &str,
        fields: SocketFields,
        usage: Usage,
        now: Moment,
    ) {
        let socket = Socket {
            user: user.into(),
            fields,
            usage,
            topics: Vec::new(),
            since: None,
            is_granted: false,
            is_served: false,
            arrived_at: now,
        };
        self.sockets.insert(serial, Box::new(socket));
        self.unsent.insert(serial, Change::Register);
    }

    /// Unregisters a socket, and returns whether it was open.
    pub(super) fn remove(&mut self, serial: Serial, reason: Option<EndReason>) -> bool {
        let Some(socket) = self.sockets.remove(&serial) else {
            return false;
        };

        self.pending.remove(&serial);
        self.ungranted.remove(&serial);
        self.to_notify.remove(&serial);
        for topic in &socket.topics {
            self.end_subscription(serial, &socket.user, topic);
        }

        // A socket that comes and goes during an outage leaves nothing in the queue.
        if self.unsent.remove(&serial).is_none() {
            let reason = reason.or(self.is_draining.then_some(EndReason::Drained));
            self.unsent.insert(serial, Change::Unregister(reason));
        }
        true
    }

    /// Stops serving a socket, and tells the application to close it.
    pub(super) fn evict(&mut self, serial: Serial, closed: Closed, reason: Option<EndReason>) {
        let is_owned_name = self.socket(serial).is_some_and(Socket::is_owned_name);
        if !self.remove(serial, reason) {
            return;
        }

        if is_owned_name && let Some(unregister) = self.unsent.remove(&serial) {
            self.finishing.insert(serial, unregister);
        }
        self.effects.push(Effect::Closed(serial, closed));
    }

    pub(super) fn evict_all(&mut self, closed: &Closed) {
        for serial in self.serials() {
            self.evict(serial, closed.clone(), None);
        }
    }

    pub(super) fn release(&mut self, connection: &str, code: u16, reason: Option<&str>) {
        let Some(serial) = self.find(connection) else {
            return;
        };

        let end = if code == CloseCode::Superseded.code() {
            EndReason::Superseded
        } else {
            EndReason::Kicked
        };
        let closed = Closed::new(code, reason.unwrap_or_default());
        self.evict(serial, closed, Some(end));
    }

    /// Stops serving everybody. The end of the session removes all sockets at once.
    pub(super) fn close(&mut self, closed: &Closed) {
        self.evict_all(closed);
        self.unsent.clear();
    }

    pub(super) fn is_outage(&self) -> bool {
        self.results == Results::Outage
    }

    /// Starts the time after which a lack of results is an outage.
    pub(super) fn expect_results(&mut self, now: Moment) {
        if self.results == Results::Arrived {
            self.results = Results::Expected(now + OUTAGE_AFTER);
        }
    }

    /// Serves nobody new until [`Self::accept_key`].
    pub(super) fn refuse_key(&mut self) {
        self.results = Results::Refused;
    }

    pub(super) fn accept_key(&mut self, now: Moment) {
        if self.results != Results::Refused {
            return;
        }

        self.results = Results::Arrived;
        if !self.unsent.is_empty() {
            self.expect_results(now);
        }
    }

    pub(super) fn outage_at(&self) -> Option<Moment> {
        match self.results {
            Results::Expected(at) => Some(at),
            Results::Arrived | Results::Outage | Results::Refused => None,
        }
    }

    pub(super) fn tick(&mut self, now: Moment) {
        if self.outage_at().is_some_and(|at| at <= now) {
            self.results = Results::Outage;
            self.effects.push(Effect::ResumeAll);
        }
    }
}
