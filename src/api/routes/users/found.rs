//! Lookup of users, and its JSON in the form of [`UserBody`](switchboard_wire::http::UserBody). The
//! connections are written straight from the pages of the view.

use std::io::Write;
use std::ops::Range;
use std::sync::Arc;

use serde_json::value::RawValue;
use switchboard_directory::{BorrowedConnection, Revision, scope};
use switchboard_push::view::{AtRevision, FreshnessError, USERS_AT_ONCE, View};
use switchboard_runtime::clock::Rfc3339;
use switchboard_wire::http::ErrorCode;

use crate::extract::read::{Freshness, ReadResult};
use crate::json_text::Json;
use crate::{Backend, Error, OfflineUsers};

/// Usual size of the JSON of a connection, and of a user without connections, in bytes.
const CONNECTION_BYTES_USUAL: usize = 224;
const USER_BYTES_USUAL: usize = 160;

/// States of users.
pub(crate) struct FoundUsers<'a> {
    /// Stored names, in the order of `users`.
    names: &'a [Arc<str>],
    users: Vec<FoundUser>,
    /// All connections. Those of one user are neighbours, with commas between them.
    connections: Json,
}

struct FoundUser {
    presence: Presence,
    revision: Revision,
}

enum Presence {
    /// The view does not hold the user.
    Unknown,
    /// Place of the user's connections in their text.
    Online(Range<usize>),
    /// Offline, and nobody has been asked for `last_seen` yet.
    Unasked,
    /// Offline since this time in ms since 1970, if it is still retained.
    Offline(Option<u64>),
}

/// Missing part of the state of a user, from the least to the most.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Gap {
    None,
    /// [`ask_last_seen`] fills this gap.
    LastSeen,
    /// The view does not hold the user.
    Everything,
}

/// Treatment of users that the view does not hold.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Misses {
    Ask,
    Skip,
}

/// Looks users up. Each has the revision of its own read. The revision of the whole answer is the
/// oldest of them, which all include.
pub(crate) async fn find<'a>(
    backend: &dyn Backend,
    fresh: &Freshness,
    users: &'a [Arc<str>],
) -> Result<ReadResult<FoundUsers<'a>>, Error> {
    let mut found = read(backend, fresh, users, Misses::Ask).await?;
    ask_last_seen(backend, fresh, &mut found.value).await?;
    Ok(found)
}

/// Like [`find`], without a wait for any single user. The result may have [gaps](FoundUsers::gap).
pub(crate) async fn find_in_memory<'a>(
    backend: &dyn Backend,
    fresh: &Freshness,
    users: &'a [Arc<str>],
) -> Result<FoundUsers<'a>, Error> {
    Ok(read(backend, fresh, users, Misses::Skip).await?.value)
}

async fn read<'a>(
    backend: &dyn Backend,
    fresh: &Freshness,
    users: &'a [Arc<str>],
    misses: Misses,
) -> Result<ReadResult<FoundUsers<'a>>, Error> {
    let view = backend.view();
    let offline = if fresh.needs_round() {
        let gateway = backend.role().gateway();
        gateway.and_then(|gateway| gateway.offline_at_next_read(users))
    } else {
        None
    };

    let look = async {
        let mut found = FoundUsers::new(users);
        let names = Vec::from_iter(users.iter().map(|user| &**user));
        for some in names.chunks(USERS_AT_ONCE) {
            if !found.add_in_place(view, some) {
                Box::pin(found.add_missing(view, some, misses)).await?;
            }
        }

        if let Some(offline) = offline.and_then(|mut answer| answer.try_recv().ok())
            && fresh.accepts(offline.revision)
        {
            found.take_last_seen(offline);
        }

        let oldest = found.oldest_revision(0..users.len());
        Ok(AtRevision {
            value: found,
            revision: oldest.unwrap_or_else(|| view.revision()),
        })
    };
    fresh.read_found(view, look).await
}

/// Asks for the remaining times. Only a cached answer does without them.
pub(crate) async fn ask_last_seen(
    backend: &dyn Backend,
    fresh: &Freshness,
    found: &mut FoundUsers<'_>,
) -> Result<(), Error> {
    let all = found.names.iter().zip(&mut found.users);
    let (names, lacking): (Vec<&str>, Vec<&mut FoundUser>) = all
        .filter(|(_, user)| matches!(user.presence, Presence::Unasked))
        .map(|(name, user)| (&**name, user))
        .unzip();
    let Some(newest) = lacking.iter().map(|user| user.revision).max() else {
        return Ok(());
    };

    let wait = (!fresh.is_cached()).then(|| fresh.within());
    let Some(times) = backend.last_seen(&names, newest, wait).await else {
        let why = "last_seen is not known yet: the directory node loads its retained events, or \
                   does not answer";
        return Err(Error::new(ErrorCode::Unavailable, why));
    };

    for (user, time) in lacking.into_iter().zip(times) {
        user.presence = Presence::Offline(time);
    }
    Ok(())
}

impl<'a> FoundUsers<'a> {
    fn new(names: &'a [Arc<str>]) -> Self {
        Self {
            names,
            users: Vec::with_capacity(names.len()),
            connections: Json(Vec::with_capacity(names.len() * CONNECTION_BYTES_USUAL)),
        }
    }

    /// Adds the next users, if the view holds them all.
    fn add_in_place(&mut self, view: &dyn View, names: &[&str]) -> bool {
        let first = self.users.len();
        let unasked = |_| FoundUser {
            presence: Presence::Unasked,
            revision: 0,
        };
        self.users.extend(names.iter().map(unasked));

        let mut add = |position, connection: BorrowedConnection<'_>| {
            self.add_connection(first + position, &connection);
        };
        let Some(revision) = view.visit_users(names, &mut add) else {
            self.users.truncate(first);
            return false;
        };

        for user in &mut self.users[first..] {
            user.revision = revision;
        }
        true
    }

    /// Adds the next users, of whom the view lacks some.
    async fn add_missing(
        &mut self,
        view: &dyn View,
        names: &[&str],
        misses: Misses,
    ) -> Result<(), FreshnessError> {
        if misses == Misses::Skip {
            let unknown = |_| FoundUser {
                presence: Presence::Unknown,
                revision: 0,
            };
            self.users.extend(names.iter().map(unknown));
            return Ok(());
        }

        for AtRevision { value, revision } in view.users(names).await? {
            let position = self.users.len();
            self.users.push(FoundUser {
                presence: Presence::Unasked,
                revision,
            });
            for found in value {
                let borrowed = BorrowedConnection::of(found.id, &found.connection, &found.session);
                self.add_connection(position, &borrowed);
            }
        }
        Ok(())
    }

    /// Adds a connection to the last user who has any, or to a later one.
    fn add_connection(&mut self, position: usize, connection: &BorrowedConnection<'_>) {
        let presence = &mut self.users[position].presence;
        let start = if let Presence::Online(earlier) = presence {
            self.connections.raw(",");
            earlier.start
        } else {
            self.connections.0.len()
        };

        write_connection(&mut self.connections, connection);
        *presence = Presence::Online(start..self.connections.0.len());
    }

    /// Uses the times that came with the read. They hold at its revision, because a user may have
    /// come and gone since.
    fn take_last_seen(&mut self, offline: OfflineUsers) {
        for known in offline.value {
            let user = &mut self.users[known.position];
            if matches!(user.presence, Presence::Unasked) {
                user.presence = Presence::Offline(known.last_seen);
                user.revision = offline.revision;
            }
        }
    }

    /// Revision that all users at these positions include; `None` without a position.
    pub(crate) fn oldest_revision(
        &self,
        positions: impl Iterator<Item = usize>,
    ) -> Option<Revision> {
        positions.map(|at| self.users[at].revision).min()
    }

    /// Missing part of the state of the user at this position.
    pub(crate) fn gap(&self, position: usize) -> Gap {
        match self.users[position].presence {
            Presence::Online(_) | Presence::Offline(_) => Gap::None,
            Presence::Unasked => Gap::LastSeen,
            Presence::Unknown => Gap::Everything,
        }
    }

    /// Answer for the user at this position.
    pub(crate) fn user_body(&self, position: usize) -> Vec<u8> {
        let bytes = CONNECTION_BYTES_USUAL + USER_BYTES_USUAL;
        let mut json = Json(Vec::with_capacity(bytes));
        self.write_user(&mut json, position);
        json.0
    }

    /// Answer for the users at these positions, which all include this revision.
    pub(crate) fn list_body(
        &self,
        positions: impl ExactSizeIterator<Item = usize>,
        revision: Revision,
    ) -> Vec<u8> {
        let bytes = positions.len() * (CONNECTION_BYTES_USUAL + USER_BYTES_USUAL);
        let mut json = Json(Vec::with_capacity(bytes));

        json.raw("{\"users\":{");
        for (index, position) in positions.enumerate() {
            let name = scope::bare(&self.names[position]);
            json.field(if index == 0 { "" } else { "," }, name).raw(":");
            self.write_user(&mut json, position);
        }
        json.field("},\"revision\":", &revision).raw("}");
        json.0
    }

    fn write_user(&self, json: &mut Json, position: usize) {
        let user = &self.users[position];
        json.field("{\"user\":", scope::bare(&self.names[position]));

        match &user.presence {
            Presence::Online(connections) => {
                json.raw(",\"online\":true,\"connections\":[");
                json.0
                    .extend_from_slice(&self.connections.0[connections.clone()]);
                json.raw("],\"last_seen\":null");
            }
            Presence::Offline(last_seen) => {
                json.raw(",\"online\":false,\"connections\":[],\"last_seen\":");
                write_time(json, *last_seen);
            }
            Presence::Unknown | Presence::Unasked => {
                unreachable!("only a complete state is written")
            }
        }
        json.field(",\"revision\":", &user.revision).raw("}");
    }
}

fn write_connection(json: &mut Json, connection: &BorrowedConnection<'_>) {
    let BorrowedConnection { id, device, .. } = *connection;
    json.field("{\"id\":\"c-", &id.epoch)
        .field("-", &id.serial)
        .field("\",\"gateway\":", connection.gateway)
        .field(",\"epoch\":", &id.epoch)
        .field(",\"granted\":", &connection.granted)
        .field(",\"device\":", &(!device.is_empty()).then_some(device))
        .raw(",\"connected_at\":");
    write_time(json, Some(connection.connected_at_ms));

    let meta = connection
        .meta
        .and_then(|text| serde_json::from_str(text).ok());
    json.field(",\"remote\":", &connection.remote)
        .raw(",\"meta\":")
        .raw(meta.map_or("{}", RawValue::get))
        .field(",\"meta_version\":", &connection.meta_version)
        .raw("}");
}

fn write_time(json: &mut Json, wall_ms: Option<u64>) {
    if let Some(wall_ms) = wall_ms {
        write!(json.0, "\"{}\"", Rfc3339(wall_ms)).expect("a vector takes all bytes");
    } else {
        json.raw("null");
    }
}
