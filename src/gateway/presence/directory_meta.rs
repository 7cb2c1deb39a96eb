//! Metadata that services have set for the clients of own servers.
//!
//! A process reports each subscriber with the metadata of its registration, and never learns of a
//! later change. So the gateway of the viewers follows these users in its replica.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::stream::{self, AbortHandle, Abortable, BoxStream, SelectAll, StreamExt};
use switchboard_directory::ConnectionId;
use switchboard_push::view::{LocatedConnection, View};
use switchboard_runtime::random;
use switchboard_wire::peer::{PRESENCE_META_BYTES_MAX, Subscriber};
use tokio::time::sleep;

use crate::replica::Replica;

/// Pause before a failed lookup is repeated.
const RETRY_AFTER: Duration = Duration::from_secs(2);

/// Connections of a user whose metadata was replaced, each with what presence shows of it.
type Replacements = Vec<(ConnectionId, Option<Arc<str>>)>;

/// User, and the result of a lookup; `None` if it has failed.
type Lookup = (Arc<str>, Option<Replacements>);

/// Users of one topic whose metadata the directory decides.
#[derive(Default)]
pub(super) struct DirectoryMeta {
    users: BTreeMap<Arc<str>, FollowedUser>,
    lookups: SelectAll<Abortable<BoxStream<'static, Lookup>>>,
}

struct FollowedUser {
    /// `None` until the first lookup has ended.
    replacements: Option<Replacements>,
    lookups: AbortHandle,
}

/// Event that the next lookup of a user waits for.
enum Trigger {
    Nothing,
    Change,
    Pause,
}

impl DirectoryMeta {
    /// Follows exactly these users, and takes the lookups that need no node.
    pub(super) fn follow(&mut self, replica: &Arc<Replica>, users: &BTreeSet<&Arc<str>>) {
        for (_, former) in self.users.extract_if(.., |user, _| !users.contains(user)) {
            former.lookups.abort();
        }

        for &user in users {
            if !self.users.contains_key(user) {
                let (lookups, handle) = stream::abortable(lookups_of(replica, user));
                self.lookups.push(lookups);
                self.users.insert(
                    Arc::clone(user),
                    FollowedUser {
                        replacements: None,
                        lookups: handle,
                    },
                );
            }
        }

        while self.next().now_or_never().flatten().is_some() {}
    }

    /// Waits for a lookup. `None` at once without users. Cancel-safe.
    pub(super) async fn next(&mut self) -> Option<()> {
        let (user, found) = self.lookups.next().await?;
        let known = &mut self.users.get_mut(&user)?.replacements;
        *known = Some(found.or(known.take()).unwrap_or_default());
        Some(())
    }

    /// Whether every user was looked up.
    pub(super) fn is_complete(&self) -> bool {
        self.users.values().all(|user| user.replacements.is_some())
    }

    /// Subscriber with the metadata that the directory has.
    pub(super) fn apply(&self, subscriber: &Subscriber) -> Subscriber {
        let mut shown = subscriber.clone();
        if let Some(user) = self.users.get(&shown.member.user)
            && let Some(replacements) = &user.replacements
            && let Some((_, meta)) = replacements.iter().find(|(id, _)| *id == shown.member.id)
        {
            shown.member.meta.clone_from(meta);
        }
        shown
    }
}

/// Looks a user up now, and after each change.
fn lookups_of(replica: &Arc<Replica>, user: &Arc<str>) -> BoxStream<'static, Lookup> {
    let start = (
        Arc::clone(replica),
        replica.waiters().follow(Arc::clone(user)),
        Trigger::Nothing,
    );
    let lookups = stream::unfold(start, |(replica, mut changes, trigger)| async move {
        match trigger {
            Trigger::Nothing => {}
            Trigger::Change => changes.next().await,
            Trigger::Pause => Box::pin(sleep(random::jittered(RETRY_AFTER, 0.3))).await,
        }

        let user = Arc::clone(&changes.name);
        let found = replica
            .user(&user)
            .await
            .ok()
            .map(|at| replacements(&at.value));
        let trigger = if found.is_some() {
            Trigger::Change
        } else {
            Trigger::Pause
        };
        Some(((user, found), (replica, changes, trigger)))
    });
    lookups.boxed()
}

fn replacements(connections: &[LocatedConnection]) -> Replacements {
    let replaced = connections
        .iter()
        .filter(|found| found.connection.meta_version > 1);
    let is_short = |meta: &Arc<str>| meta.len() <= PRESENCE_META_BYTES_MAX;
    replaced
        .map(|found| (found.id, found.connection.meta.clone().filter(is_short)))
        .collect()
}
