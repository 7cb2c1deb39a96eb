//! Connections that the end of a session closed, one by one, and the topics that it left.
//!
//! The end of a session is one event, with a copy of the state that was frozen at that moment. A
//! separate thread turns the copy into a list once. Then the copy is dropped, because it keeps old
//! versions of everything in memory that has changed since. Feeds, histories and the estimate of
//! retained memory use the list.

use std::sync::{Arc, Mutex};

use serde::{Deserialize, Serialize};
use switchboard_directory::{
    ConnectionId, Directory, Epoch, Event, Reason, Revision, Serial, SessionEnd,
};
use switchboard_runtime::threads;
use switchboard_wire::http::ServerEndCause;
use switchboard_wire::server_ends::ServerEnd;
use tokio::sync::OnceCell;
use tokio::task::JoinError;

use super::event_json;

/// Estimated memory of a connection in the list, without the user's name: the row, and the
/// allocator's overhead for the name.
const ROW_BYTES: usize = size_of::<ClosedConnection>() + 32;

/// Assumed length of a name before the list exists.
const NAME_BYTES: usize = 16;

/// Retained end of a session.
#[derive(Debug)]
pub(crate) struct RetainedSessionEnd {
    /// Position among the events of its revision.
    pub(crate) event: usize,
    /// Cause, if the session was that of a server.
    pub(crate) server_cause: Option<ServerEndCause>,
    epoch: Epoch,
    expected: u64,
    /// Present until the list exists.
    frozen: Mutex<Option<Arc<Directory>>>,
    listed: OnceCell<Arc<ClosedConnections>>,
}

/// Stored form of the end of a session.
#[derive(Serialize, Deserialize)]
pub(super) struct EndRecord {
    event: usize,
    server_cause: Option<ServerEndCause>,
    closed: Arc<ClosedConnections>,
}

/// List of everything that the end of a session closed, in order. Its fields are a stored format.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ClosedConnections {
    epoch: Epoch,
    gateway: Arc<str>,
    reason: Reason,
    rows: Box<[ClosedConnection]>,
    /// Topics that the session left. They come after the connections.
    topics: Box<[Arc<str>]>,
    #[serde(skip)]
    lines: u32,
    #[serde(skip)]
    bytes: usize,
}

/// Closed connection.
#[derive(Debug, Serialize, Deserialize)]
struct ClosedConnection {
    user: Arc<str>,
    serial: Serial,
    granted: Revision,
    /// Number of feed lines of the rows before this one.
    #[serde(skip)]
    lines_before: u32,
    /// Whether this was the last connection of the user.
    last: bool,
}

impl RetainedSessionEnd {
    /// Retained forms of the ends of an entry. `servers` describes those of servers.
    pub(crate) fn all(ends: Vec<SessionEnd>, servers: &[ServerEnd]) -> Vec<Self> {
        ends.into_iter()
            .map(|end| Self::new(end, servers))
            .collect()
    }

    fn new(end: SessionEnd, servers: &[ServerEnd]) -> Self {
        let SessionEnd { n, epoch, frozen } = end;
        let server = servers.iter().find(|server| server.epoch == epoch);

        // Most sessions that end in an orderly way have nothing left: nothing to list, and no copy
        // to keep.
        let expected = frozen
            .ended_sessions()
            .find(|ended| ended.epoch == epoch)
            .map_or(0, |ended| ended.held.max(1));
        let listed = OnceCell::new_with((expected == 0).then(|| Arc::new(list(&frozen, epoch))));
        let frozen = (expected > 0).then(|| Arc::new(frozen));

        Self {
            event: n,
            server_cause: server.map(|server| server.cause),
            epoch,
            expected,
            frozen: Mutex::new(frozen),
            listed,
        }
    }

    /// End at the position `event`, with the events of its connections and then of its topics.
    pub(crate) fn of_events(
        event: usize,
        server_cause: Option<ServerEndCause>,
        epoch: Epoch,
        closed: impl IntoIterator<Item = Event>,
    ) -> Self {
        let listed = ClosedConnections::of_events(epoch, closed);
        Self {
            event,
            server_cause,
            epoch,
            expected: listed.connections() as u64,
            frozen: Mutex::new(None),
            listed: OnceCell::from(Arc::new(listed)),
        }
    }

    /// Stored form. Blocks if the list does not exist yet.
    pub(super) fn record(&self) -> EndRecord {
        // The copy is released after the list is made, so this order finds one of them.
        let frozen = self.frozen();
        let closed = self.listed().cloned().unwrap_or_else(|| {
            let frozen = frozen.expect("the copy stays until the list exists");
            Arc::new(list(&frozen, self.epoch))
        });

        EndRecord {
            event: self.event,
            server_cause: self.server_cause,
            closed,
        }
    }

    /// Copy whose events have passed through `change`. Blocks if the list does not exist yet.
    pub(super) fn with_events(&self, mut change: impl FnMut(&mut Event)) -> Self {
        let closed = self.record().closed;
        let events = (0..closed.len()).map(|row| {
            let mut event = closed.event(row);
            change(&mut event);
            event
        });
        Self::of_events(self.event, self.server_cause, closed.epoch, events)
    }

    pub(super) fn from_record(record: &EndRecord) -> Self {
        let closed = &record.closed;
        let events = (0..closed.len()).map(|row| closed.event(row));
        Self::of_events(record.event, record.server_cause, closed.epoch, events)
    }

    /// Returns the list, which the first call makes.
    ///
    /// # Errors
    /// If the process is about to end, or making the list panicked.
    pub(crate) async fn closed_connections(&self) -> Result<Arc<ClosedConnections>, JoinError> {
        let listed = self.listed.get_or_try_init(async || {
            let frozen = self.frozen();
            let epoch = self.epoch;
            threads::run_blocking(move || {
                Arc::new(
                    frozen.map_or_else(ClosedConnections::empty, |frozen| list(&frozen, epoch)),
                )
            })
            .await
        });
        listed.await.map(Arc::clone)
    }

    /// The list, if it exists already.
    pub(crate) fn listed(&self) -> Option<&Arc<ClosedConnections>> {
        self.listed.get()
    }

    /// Number of closed connections.
    pub(crate) fn expected(&self) -> usize {
        usize::try_from(self.expected).unwrap_or(usize::MAX)
    }

    /// Whether the end closed a connection of the user. Always `false` after [`Self::release`].
    pub(super) fn closed_one_of(&self, user: &str) -> bool {
        self.frozen()
            .is_some_and(|frozen| frozen.has_ended(self.epoch, user))
    }

    /// Takes the frozen copy out. Dropping the last reference to it takes milliseconds. The list
    /// must exist.
    pub(crate) fn release(&self) -> Option<Arc<Directory>> {
        debug_assert!(self.listed().is_some(), "the list can't be made any more");
        self.lock().take()
    }

    /// Memory in bytes, estimated until the list exists.
    pub(crate) fn bytes(&self) -> usize {
        self.listed().map_or(
            self.expected().saturating_mul(ROW_BYTES + NAME_BYTES),
            |listed| listed.bytes,
        )
    }

    fn frozen(&self) -> Option<Arc<Directory>> {
        self.lock().clone()
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Option<Arc<Directory>>> {
        self.frozen
            .lock()
            .expect("no code panics while holding this lock")
    }
}

impl ClosedConnections {
    fn empty() -> Self {
        Self {
            epoch: 0,
            gateway: "".into(),
            reason: Reason::Closed,
            rows: Box::default(),
            topics: Box::default(),
            lines: 0,
            bytes: 0,
        }
    }

    fn of_events(epoch: Epoch, events: impl IntoIterator<Item = Event>) -> Self {
        let mut closed = Self {
            epoch,
            ..Self::empty()
        };
        let mut rows = Vec::new();
        let mut topics = Vec::new();

        for event in events {
            let lines_before = closed.lines;
            closed.lines += event_json::count(&event);
            match event {
                Event::Closed {
                    id,
                    user,
                    gateway,
                    granted,
                    reason,
                    last,
                } => {
                    closed.bytes += ROW_BYTES + user.len();
                    closed.gateway = gateway;
                    closed.reason = reason;
                    rows.push(ClosedConnection {
                        user,
                        serial: id.serial,
                        granted,
                        lines_before,
                        last,
                    });
                }
                Event::TopicLeft { topic, gateway, .. } => {
                    closed.bytes += size_of::<Arc<str>>() + topic.len();
                    closed.gateway = gateway;
                    topics.push(topic);
                }
                _ => {}
            }
        }

        closed.rows = rows.into();
        closed.topics = topics.into();
        closed
    }

    /// Number of events.
    pub(crate) fn len(&self) -> usize {
        self.rows.len() + self.topics.len()
    }

    /// Number of events about connections, which come first.
    pub(crate) fn connections(&self) -> usize {
        self.rows.len()
    }

    /// Number of feed lines.
    pub(crate) fn lines(&self) -> u32 {
        self.lines
    }

    /// User of a closed connection.
    pub(crate) fn user(&self, row: usize) -> &str {
        &self.rows[row].user
    }

    /// Number of feed lines before a closed connection.
    pub(crate) fn lines_before(&self, row: usize) -> u32 {
        self.rows[row].lines_before
    }

    /// Event of one connection or topic, as the state machine would have reported it.
    pub(crate) fn event(&self, row: usize) -> Event {
        let Some(closed) = self.rows.get(row) else {
            return Event::TopicLeft {
                topic: Arc::clone(&self.topics[row - self.rows.len()]),
                epoch: self.epoch,
                gateway: Arc::clone(&self.gateway),
            };
        };

        Event::Closed {
            id: ConnectionId {
                epoch: self.epoch,
                serial: closed.serial,
            },
            user: Arc::clone(&closed.user),
            gateway: Arc::clone(&self.gateway),
            granted: closed.granted,
            reason: self.reason,
            last: closed.last,
        }
    }
}

fn list(frozen: &Directory, epoch: Epoch) -> ClosedConnections {
    let events = frozen
        .closed_by(epoch, None)
        .chain(frozen.left_by(epoch, None));
    ClosedConnections::of_events(epoch, events)
}
