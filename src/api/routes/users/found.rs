//! Lookup of users, and its JSON. The answer borrows all texts, and has the form of
//! [`UserBody`](switchboard_wire::http::UserBody).

use std::fmt::Display;
use std::sync::Arc;

use serde::{Serialize, Serializer};
use serde_json::value::RawValue;
use switchboard_directory::{ConnectionId, Epoch, Revision, scope};
use switchboard_push::view::{AtRevision, LocatedConnection};
use switchboard_runtime::clock::Rfc3339;
use switchboard_wire::http::ErrorCode;

use crate::extract::read::{Freshness, ReadResult};
use crate::{Backend, Error, OfflineUsers};

/// State of a user.
#[derive(Serialize)]
pub(super) struct FoundUser<'a> {
    /// Stored form of the user id.
    #[serde(serialize_with = "bare")]
    user: &'a str,
    online: bool,
    #[serde(serialize_with = "connections")]
    connections: Vec<LocatedConnection>,
    last_seen: Option<Text<Rfc3339>>,
    revision: Revision,
    /// Whether the user is offline, and nobody has been asked for `last_seen` yet.
    #[serde(skip)]
    lacks_last_seen: bool,
}

/// Answer for several users.
#[derive(Serialize)]
pub(super) struct FoundUsers<'a> {
    #[serde(serialize_with = "by_name")]
    pub(super) users: &'a [FoundUser<'a>],
    pub(super) revision: Revision,
}

#[derive(Serialize)]
struct FoundConnection<'a> {
    id: Text<ConnectionId>,
    gateway: &'a str,
    epoch: Epoch,
    granted: Revision,
    device: Option<&'a str>,
    connected_at: Text<Rfc3339>,
    remote: Option<&'a str>,
    meta: &'a RawValue,
    meta_version: u32,
}

/// Value that is serialized as its text.
struct Text<T>(T);

/// Looks users up. Each has the revision of its own read. The revision of the whole answer is the
/// oldest of them, which all include.
pub(super) async fn find<'a>(
    backend: &dyn Backend,
    fresh: &Freshness,
    users: &'a [Arc<str>],
) -> Result<ReadResult<Vec<FoundUser<'a>>>, Error> {
    let view = backend.view();
    let offline = if fresh.is_cached() {
        None
    } else {
        let gateway = backend.role().gateway();
        gateway.and_then(|gateway| gateway.offline_at_next_read(users))
    };

    let look = async {
        let names = Vec::from_iter(users.iter().map(|user| &**user));
        let located = view.users(&names).await?;
        let mut found = Vec::from_iter(names.into_iter().zip(located).map(FoundUser::new));

        if let Some(offline) = offline.and_then(|mut answer| answer.try_recv().ok())
            && fresh.accepts(offline.revision)
        {
            take_last_seen(&mut found, offline);
        }

        let oldest = found.iter().map(|user| user.revision).min();
        Ok(AtRevision {
            value: found,
            revision: oldest.unwrap_or_else(|| view.revision()),
        })
    };

    let mut found = fresh.read_found(view, look).await?;
    ask_last_seen(backend, fresh, &mut found.value).await?;
    Ok(found)
}

/// Uses the times that came with the read. They hold at its revision, because a user may have come
/// and gone since.
fn take_last_seen(found: &mut [FoundUser<'_>], offline: OfflineUsers) {
    for known in offline.value {
        let user = &mut found[known.position];
        if user.lacks_last_seen {
            user.set_last_seen(known.last_seen);
            user.revision = offline.revision;
        }
    }
}

/// Asks for the remaining times. Only a cached answer does without them.
async fn ask_last_seen(
    backend: &dyn Backend,
    fresh: &Freshness,
    found: &mut [FoundUser<'_>],
) -> Result<(), Error> {
    let lacking = Vec::from_iter(found.iter_mut().filter(|user| user.lacks_last_seen));
    let Some(newest) = lacking.iter().map(|user| user.revision).max() else {
        return Ok(());
    };

    let names = Vec::from_iter(lacking.iter().map(|user| user.user));
    let wait = (!fresh.is_cached()).then(|| fresh.within());
    let Some(times) = backend.last_seen(&names, newest, wait).await else {
        let why = "last_seen is not known yet: the directory node loads its retained events, or \
                   does not answer";
        return Err(Error::new(ErrorCode::Unavailable, why));
    };

    for (user, time) in lacking.into_iter().zip(times) {
        user.set_last_seen(time);
    }
    Ok(())
}

impl<'a> FoundUser<'a> {
    fn new((user, found): (&'a str, AtRevision<Vec<LocatedConnection>>)) -> Self {
        Self {
            user,
            online: !found.value.is_empty(),
            lacks_last_seen: found.value.is_empty(),
            connections: found.value,
            last_seen: None,
            revision: found.revision,
        }
    }

    fn set_last_seen(&mut self, wall_ms: Option<u64>) {
        self.last_seen = wall_ms.map(|wall_ms| Text(Rfc3339(wall_ms)));
        self.lacks_last_seen = false;
    }
}

impl<'a> From<&'a LocatedConnection> for FoundConnection<'a> {
    fn from(found: &'a LocatedConnection) -> Self {
        let connection = &*found.connection;
        let object = |text: &'a str| serde_json::from_str(text).ok();
        let meta = connection.meta.as_deref().and_then(object);

        Self {
            id: Text(found.id),
            gateway: &found.session.gateway,
            epoch: found.id.epoch,
            granted: connection.granted,
            device: Some(&*connection.device).filter(|device| !device.is_empty()),
            connected_at: Text(Rfc3339(connection.connected_at_ms)),
            remote: connection.remote.as_deref(),
            meta: meta
                .or_else(|| object("{}"))
                .expect("an empty object is JSON"),
            meta_version: connection.meta_version,
        }
    }
}

impl<T: Display> Serialize for Text<T> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(&self.0)
    }
}

fn bare<S: Serializer>(user: &str, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_str(scope::bare(user))
}

fn connections<S: Serializer>(all: &[LocatedConnection], to: S) -> Result<S::Ok, S::Error> {
    to.collect_seq(all.iter().map(FoundConnection::from))
}

fn by_name<S: Serializer>(users: &[FoundUser<'_>], to: S) -> Result<S::Ok, S::Error> {
    to.collect_map(users.iter().map(|found| (scope::bare(found.user), found)))
}
