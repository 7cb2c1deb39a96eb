//! Reads of many users from the packed pages, without a copy of their connections.

use std::sync::Arc;

use super::ids::{ConnectionId, Epoch, Revision};
use super::outcome::{Connection, Session};
use super::packed::ConnectionNames;
use super::pages::Pages;
use super::remote::AddressText;
use super::users::{UserIndex, hash_of};

/// Live connection with the borrowed facts that a lookup shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BorrowedConnection<'a> {
    /// Id of the connection.
    pub id: ConnectionId,
    /// Name of its gateway.
    pub gateway: &'a str,
    /// Device of its client; may be empty.
    pub device: &'a str,
    /// Revision of its grant.
    pub granted: Revision,
    /// Time of its start, in ms since 1970.
    pub connected_at_ms: u64,
    /// Address of its client.
    pub remote: Option<&'a str>,
    /// Metadata, as JSON text.
    pub meta: Option<&'a str>,
    /// Version of the metadata.
    pub meta_version: u32,
}

/// Receiver of connections, each with the position of its user in a list. They come ordered by that
/// position, then by grant and id.
pub type ConnectionVisitor<'v> = dyn FnMut(usize, BorrowedConnection<'_>) + 'v;

impl<'a> BorrowedConnection<'a> {
    /// Borrows from a connection that is not packed.
    pub fn of(id: ConnectionId, connection: &'a Connection, session: &'a Session) -> Self {
        Self {
            id,
            gateway: &session.gateway,
            device: &connection.device,
            granted: connection.granted,
            connected_at_ms: connection.connected_at_ms,
            remote: connection.remote.as_deref(),
            meta: connection.meta.as_deref(),
            meta_version: connection.meta_version,
        }
    }
}

/// Visits those connections of these users that have a live session.
pub(super) fn visit_users<'s>(
    index: &UserIndex,
    pages: &Pages,
    users: &[&str],
    live_session: impl Fn(Epoch) -> Option<&'s Session>,
    visit: &mut ConnectionVisitor<'_>,
) {
    let mut live = Vec::new();
    for (position, of_user) in index.get_all(users, pages).enumerate() {
        let Some(of_user) = of_user else { continue };
        for (id, location) in of_user.locations(pages) {
            if let Some(session) = live_session(id.epoch) {
                live.push((id, pages.at(location), session));
            }
        }
        live.sort_unstable_by_key(|(id, packed, _)| (packed.granted, *id));

        for (id, packed, session) in live.drain(..) {
            let mut address = AddressText::default();
            let connection = BorrowedConnection {
                id,
                gateway: &session.gateway,
                device: packed.device(),
                granted: packed.granted,
                connected_at_ms: packed.connected_at_ms,
                remote: packed.remote.print(&mut address),
                meta: packed.meta,
                meta_version: packed.meta_version,
            };
            visit(position, connection);
        }
    }
}

/// Visits the id, grant and device of each connection of a user.
pub(super) fn visit_grants(
    index: &UserIndex,
    pages: &Pages,
    user: &str,
    mut visit: impl FnMut(ConnectionId, Revision, Arc<str>),
) {
    let Some(of_user) = index.get(hash_of(user), user, pages) else {
        return;
    };

    for (id, location) in of_user.locations(pages) {
        let connection = pages.at(location);
        visit(id, connection.granted, connection.shared_device());
    }
}

/// Test of a connection.
pub type Wanted<'a> = dyn Fn(ConnectionNames<'_>) -> bool + 'a;

/// Unwanted connections that a search has passed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Skipped {
    /// Their number.
    pub count: usize,
    /// Id of the last one.
    pub last: Option<ConnectionId>,
}

/// Passes the connections of ascending sessions after `after` up to the first wanted one, `budget`
/// at most.
pub(super) fn seek(
    pages: &Pages,
    epochs: impl Iterator<Item = Epoch>,
    after: Option<ConnectionId>,
    budget: usize,
    is_wanted: &Wanted<'_>,
) -> Skipped {
    let all = epochs.flat_map(|epoch| {
        let after = after.filter(|id| id.epoch == epoch);
        pages.scan_names(epoch, after.map(|id| id.serial))
    });

    // `fold` runs the nested iterators as plain loops, which `for` does not.
    let unwanted = all.take(budget).take_while(|(_, names)| !is_wanted(*names));
    unwanted.fold(Skipped::default(), |skipped, (id, _)| Skipped {
        count: skipped.count + 1,
        last: Some(id),
    })
}
