//! Directory events about the connections of this gateway: grants and release requests.
//!
//! A grant arrives by the watch. After a gap in the watch the registrar repeats the registration,
//! and the answer shows the present state.
//!
//! A release request arrives by the watch, which is fast, and with the answers to renewals, which
//! is reliable. Each answer lists all open release requests, and the next renewal reports the
//! revision up to which they are handled. *Handled* means that the socket has stopped: nothing is
//! written to it except the `goodbye`, nothing is read from it, and the registrar has its
//! unregistration.

use std::sync::{Arc, Mutex};

use switchboard_directory::{Connection, ConnectionId, Epoch, Event, Reason, Release, Revision};
use tokio::sync::mpsc;

use super::registrar::RegistrarCommand;
use crate::connection::handle::Handle;
use crate::connection::outbox::ConnectionGrant;
use crate::lease::Lease;
use crate::table::ConnectionTable;

/// Handler of directory events about the connections of this gateway.
#[derive(Debug)]
pub(crate) struct DirectoryEventHandler {
    table: Arc<ConnectionTable>,
    lease: Arc<Lease>,
    commands: mpsc::Sender<RegistrarCommand>,
    asked: Mutex<ReleaseRequests>,
}

/// Release requests in the newest answer to a renewal.
#[derive(Debug, Default)]
struct ReleaseRequests {
    /// Revision up to which all release requests are handled.
    handled: Revision,
    /// Revision of that answer. `open` has the connections that it named.
    revision: Revision,
    open: Vec<Arc<Handle>>,
}

impl DirectoryEventHandler {
    pub(crate) fn new(
        table: Arc<ConnectionTable>,
        lease: Arc<Lease>,
        commands: mpsc::Sender<RegistrarCommand>,
    ) -> Self {
        Self {
            table,
            lease,
            commands,
            asked: Mutex::default(),
        }
    }

    /// Handles changes that the watch shows. Repeated changes have no effect.
    pub(crate) fn handle_events(&self, events: &[Event]) {
        let Some(epoch) = self.lease.epoch() else {
            return;
        };

        for event in events {
            match event {
                Event::Opened { id, connection, .. } if id.epoch == epoch => {
                    self.granted(*id, connection)
                }
                Event::MetaChanged { id, meta, .. } if id.epoch == epoch => {
                    self.table
                        .change_profile(id.serial, |profile| profile.meta = Some(Arc::clone(meta)));
                }
                Event::ReleaseAsked { id, release, .. } if id.epoch == epoch => {
                    self.release(*id, release);
                }
                Event::Closed {
                    id,
                    reason: Reason::Superseded,
                    ..
                } if id.epoch == epoch => {
                    // The directory has given the ownership away without waiting. It also sends a
                    // release request, unless it had sent one before.
                    self.release(*id, &Release::superseded());
                }
                _ => {}
            }
        }
    }

    /// Handles a gap in the watch: the registrar has to repeat the registrations that wait for
    /// ownership.
    pub(crate) fn note_watch_gap(&self) {
        // If the queue is full, these clients wait until their time-out.
        let _ = self.commands.try_send(RegistrarCommand::RepeatPending);
    }

    /// Handles the release requests in the answer to a renewal of this session.
    pub(crate) fn asked(
        &self,
        epoch: Epoch,
        revision: Revision,
        release: &[(ConnectionId, Release)],
    ) {
        let mut open = Vec::new();
        for (id, release) in release.iter().filter(|(id, _)| id.epoch == epoch) {
            match self.release(*id, release) {
                Some(handle) => open.push(handle),
                // Usually the unregistration is under way. If the queue is full, the next answer
                // names the connection again.
                None => drop(self.commands.try_send(RegistrarCommand::Forget(*id))),
            }
        }

        let mut asked = self.state();
        if revision > asked.revision {
            asked.revision = revision;
            asked.open = open;
        }
    }

    /// Revision up to which all release requests are handled.
    pub(crate) fn handled(&self) -> Revision {
        let mut asked = self.state();
        if asked.open.iter().all(|handle| handle.is_stopped()) {
            asked.open = Vec::new();
            asked.handled = asked.revision;
        }
        asked.handled
    }

    fn granted(&self, id: ConnectionId, connection: &Connection) {
        if let Some(handle) = self.table.get(id.serial) {
            let granted = connection.granted;
            handle.set_granted(
                ConnectionGrant {
                    epoch: id.epoch,
                    granted,
                },
                granted,
            );
        }
    }

    /// Releases a connection. `None` if this gateway does not have it.
    fn release(&self, id: ConnectionId, release: &Release) -> Option<Arc<Handle>> {
        let handle = self.table.get(id.serial)?;
        let is_meant = handle.release(id.epoch, release);
        is_meant.then_some(handle)
    }

    fn state(&self) -> std::sync::MutexGuard<'_, ReleaseRequests> {
        self.asked
            .lock()
            .expect("no code panics while holding this lock")
    }
}
