//! Online state of users, for the clients that follow them.
//!
//! The watch marks followed users that may have changed. After a short delay, which turns a burst
//! of changes into one frame, one task looks them up and sends each client the differences. While
//! the state of a user is unknown, clients receive nothing about that user.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use switchboard_directory::limits::SHARES;
use switchboard_directory::{Event, Revision, Serial, scope};
use switchboard_push::view::View;
use switchboard_runtime::random::Hashing;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::connection::reply::{Notice, UserChanges};
use crate::replica::Replica;
use crate::table::ConnectionTable;

/// Maximum number of users that one client follows.
pub(crate) const USERS_OF_CLIENT_MAX: usize = 100;

/// Maximum number of pairs of a client and a followed user of one app per gateway.
const PAIRS_MAX: usize = 1_000_000;

/// Changes within this time become one frame.
const WINDOW: Duration = Duration::from_millis(100);

/// Pause before a failed lookup is repeated.
const RETRY_AFTER: Duration = Duration::from_millis(500);

/// Number of users in one lookup.
const LOOKUP_BATCH: usize = 256;

/// Interval at which closed connections are removed.
const SWEEP_EVERY: Duration = Duration::from_secs(30);

/// Followed users and the clients that follow them.
#[derive(Debug, Default)]
pub(crate) struct UserFollowers {
    state: Mutex<State>,
    /// Number of pairs of a client and a user. While this is 0, the watch skips all further work.
    pairs: AtomicUsize,
    /// Revision of the latest change.
    changed_at: AtomicU64,
    news: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// Followers of each user, with the online state that each follower last received.
    users: HashMap<Arc<str>, BTreeMap<Serial, Option<bool>>, Hashing>,
    by_client: HashMap<Serial, BTreeSet<Arc<str>>, Hashing>,
    /// Number of pairs of each app that has any. The default app has the empty id.
    by_app: BTreeMap<String, usize>,
    /// Users whose state may have changed.
    dirty: BTreeSet<Arc<str>>,
}

/// Limit that a request to follow users would exceed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum FollowError {
    #[error("a connection follows at most {USERS_OF_CLIENT_MAX} users")]
    Client,
    #[error("this gateway has reached its limit of followed users; try again later")]
    Gateway,
}

impl UserFollowers {
    /// Adds users to those that a client follows. The client receives their current state.
    pub(crate) fn follow(&self, client: Serial, users: &[Arc<str>]) -> Result<(), FollowError> {
        let mut state = self.state();
        let State {
            users: followed,
            by_client,
            by_app,
            dirty,
        } = &mut *state;
        let app = users
            .first()
            .and_then(|user| scope::app_of(user))
            .unwrap_or_default();

        let mine = by_client.entry(client).or_default();
        let mut all = mine.clone();
        all.extend(users.iter().cloned());
        let added = all.len() - mine.len();
        let of_app = by_app.get(app).unwrap_or(&0) + added;

        let refused = if all.len() > USERS_OF_CLIENT_MAX {
            Some(FollowError::Client)
        } else if of_app > PAIRS_MAX
            || self.pairs.load(Ordering::Relaxed) + added > SHARES * PAIRS_MAX
        {
            Some(FollowError::Gateway)
        } else {
            None
        };
        if let Some(refused) = refused {
            if mine.is_empty() {
                by_client.remove(&client);
            }
            return Err(refused);
        }

        *mine = all;
        self.pairs.fetch_add(added, Ordering::Relaxed);
        if added > 0 {
            by_app.insert(app.to_owned(), of_app);
        }
        for user in users {
            // A repeated request gets the state again.
            followed
                .entry(Arc::clone(user))
                .or_default()
                .insert(client, None);
            dirty.insert(Arc::clone(user));
        }

        drop(state);
        self.news.notify_one();
        Ok(())
    }

    /// Removes users from those that a client follows.
    pub(crate) fn unfollow(&self, client: Serial, users: &[Arc<str>]) {
        let mut state = self.state();
        for user in users {
            self.remove(&mut state, client, user);
        }
    }

    /// Users whom a client follows.
    pub(crate) fn followed_by(&self, client: Serial) -> Vec<Arc<str>> {
        let state = self.state();
        state
            .by_client
            .get(&client)
            .into_iter()
            .flatten()
            .cloned()
            .collect()
    }

    fn remove(&self, state: &mut State, client: Serial, user: &Arc<str>) {
        if let Some(mine) = state.by_client.get_mut(&client)
            && mine.remove(user)
        {
            self.pairs.fetch_sub(1, Ordering::Relaxed);
            if mine.is_empty() {
                state.by_client.remove(&client);
            }

            let app = scope::app_of(user).unwrap_or_default();
            match state.by_app.get_mut(app) {
                Some(pairs) if *pairs > 1 => *pairs -= 1,
                _ => drop(state.by_app.remove(app)),
            }
        }

        if let Some(followers) = state.users.get_mut(user) {
            followers.remove(&client);
            if followers.is_empty() {
                state.users.remove(user);
            }
        }
    }

    /// Marks the followed users in new changes of the directory.
    pub(crate) fn handle_events(&self, revision: Revision, events: &[Event]) {
        if self.pairs.load(Ordering::Relaxed) == 0 {
            return;
        }

        self.changed_at.store(revision, Ordering::Relaxed);
        if events
            .iter()
            .any(|event| matches!(event, Event::SessionEnded { .. }))
        {
            // The event does not list the users of the session, so all are looked up.
            return self.note_watch_gap();
        }

        let mut state = self.state();
        let State { users, dirty, .. } = &mut *state;
        let before = dirty.len();
        let changed = events
            .iter()
            .filter_map(Event::user)
            .filter_map(|user| users.get_key_value(user));
        dirty.extend(changed.map(|(user, _)| Arc::clone(user)));

        if dirty.len() > before {
            drop(state);
            self.news.notify_one();
        }
    }

    /// Marks all followed users, because changes may have been missed.
    pub(crate) fn note_watch_gap(&self) {
        let mut state = self.state();
        let all: Vec<_> = state.users.keys().cloned().collect();
        state.dirty.extend(all);
        drop(state);
        self.news.notify_one();
    }

    /// Removes clients whose connections are closed.
    fn sweep(&self, is_there: impl Fn(Serial) -> bool) {
        let mut state = self.state();
        let gone: Vec<_> = state
            .by_client
            .iter()
            .filter(|(client, _)| !is_there(**client))
            .collect();
        let gone: Vec<_> = gone
            .into_iter()
            .map(|(client, users)| (*client, users.clone()))
            .collect();

        for (client, users) in gone {
            for user in &users {
                self.remove(&mut state, client, user);
            }
        }
    }

    /// Selects the changes for each client from the current state of users.
    fn changes(&self, known: &[(Arc<str>, bool)]) -> BTreeMap<Serial, Vec<(Arc<str>, bool)>> {
        let mut news: BTreeMap<Serial, Vec<_>> = BTreeMap::new();
        let mut state = self.state();
        for (user, is_online) in known {
            for (client, last_sent) in state.users.get_mut(user).into_iter().flatten() {
                if last_sent.replace(*is_online) != Some(*is_online) {
                    news.entry(*client)
                        .or_default()
                        .push((Arc::clone(user), *is_online));
                }
            }
        }
        news
    }

    fn take_dirty(&self) -> Vec<Arc<str>> {
        std::mem::take(&mut self.state().dirty)
            .into_iter()
            .collect()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state
            .lock()
            .expect("no code panics while holding this lock")
    }
}

/// Sends clients the changes of the users that they follow, until `end`.
pub(crate) async fn notify_followers(
    following: Arc<UserFollowers>,
    table: Arc<ConnectionTable>,
    replica: Arc<Replica>,
    end: CancellationToken,
) {
    let endless = async {
        let mut swept = Instant::now();
        loop {
            following.news.notified().await;
            sleep(WINDOW).await;

            if swept.elapsed() >= SWEEP_EVERY {
                following.sweep(|client| table.get(client).is_some());
                let state = following.state();
                replica.retain_pins(|user| state.users.contains_key(user));
                swept = Instant::now();
            }

            for users in following.take_dirty().chunks(LOOKUP_BATCH) {
                send_states(&following, &table, &replica, users).await;
            }
        }
    };

    end.run_until_cancelled(endless).await;
}

async fn send_states(
    following: &UserFollowers,
    table: &ConnectionTable,
    replica: &Replica,
    users: &[Arc<str>],
) {
    let names: Vec<&str> = users.iter().map(|user| &**user).collect();
    let changed_at = following.changed_at.load(Ordering::Relaxed);
    let found = async {
        replica.pin(users).await?;
        replica.reach(changed_at, RETRY_AFTER).await?;
        replica.users(&names).await
    };
    let Ok(found) = found.await else {
        following.state().dirty.extend(users.iter().cloned());
        sleep(RETRY_AFTER).await;
        return following.news.notify_one();
    };

    let revision = found.iter().map(|at| at.revision).min().unwrap_or_default();
    let known: Vec<_> = users
        .iter()
        .cloned()
        .zip(found.iter().map(|at| !at.value.is_empty()))
        .collect();
    for (client, news) in following.changes(&known) {
        if let Some(handle) = table.get(client) {
            handle.notice(notice(&news, revision));
        }
    }
}

fn notice(news: &[(Arc<str>, bool)], revision: Revision) -> Notice {
    let users_with = |wanted: bool| {
        news.iter()
            .filter(|(_, is_online)| *is_online == wanted)
            .map(|(user, _)| scope::bare(user).to_owned())
            .collect()
    };
    Notice::Users(Arc::new(UserChanges {
        online: users_with(true),
        offline: users_with(false),
        revision,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn users(names: &[&str]) -> Vec<Arc<str>> {
        names.iter().map(|name| (*name).into()).collect()
    }

    #[test]
    fn each_client_receives_only_new_changes() {
        let following = UserFollowers::default();
        following.follow(1, &users(&["ann", "bob"])).unwrap();
        following.follow(2, &users(&["ann"])).unwrap();
        assert_eq!(following.take_dirty(), users(&["ann", "bob"]));
        let last_sent = |known: &[(&str, bool)]| {
            let known: Vec<_> = known
                .iter()
                .map(|(user, is)| ((*user).into(), *is))
                .collect();
            following
                .changes(&known)
                .into_iter()
                .map(|(client, news)| (client, news.len()))
                .collect::<Vec<_>>()
        };
        assert_eq!(
            last_sent(&[("ann", true), ("bob", false)]),
            [(1, 2), (2, 1)]
        );
        assert_eq!(last_sent(&[("ann", true), ("bob", true)]), [(1, 1)]);
        following.unfollow(1, &users(&["ann"]));
        assert_eq!(last_sent(&[("ann", false), ("bob", true)]), [(2, 1)]);
        following.sweep(|client| client == 1);
        assert_eq!(following.pairs.load(Ordering::Relaxed), 1);
        assert_eq!(last_sent(&[("ann", true)]), []);
    }

    #[test]
    fn an_app_that_has_its_share_of_followed_users_leaves_room_for_others() {
        let following = UserFollowers::default();
        let follow = |client, app| following.follow(client, &[scope::scoped(app, "ann")]);
        following
            .state()
            .by_app
            .insert("shop".into(), PAIRS_MAX - 1);
        following.pairs.store(PAIRS_MAX - 1, Ordering::Relaxed);

        assert_eq!(
            [follow(1, "shop"), follow(2, "shop"), follow(3, "blog")],
            [Ok(()), Err(FollowError::Gateway), Ok(())]
        );
        following.sweep(|_| false);
        assert_eq!(
            following.state().by_app.keys().collect::<Vec<_>>(),
            ["shop"]
        );
        assert_eq!(follow(2, "shop"), Ok(()));
    }

    #[test]
    fn a_client_follows_a_hundred_users_at_most() {
        let following = UserFollowers::default();
        let many: Vec<Arc<str>> = (0..=USERS_OF_CLIENT_MAX)
            .map(|n| n.to_string().into())
            .collect();
        assert_eq!(following.follow(1, &many), Err(FollowError::Client));
        assert_eq!(following.follow(1, &many[1..]), Ok(()));
        assert_eq!(
            following.follow(1, &many[1..]),
            Ok(()),
            "a repeated request adds no user"
        );
        assert_eq!(following.follow(1, &many[..1]), Err(FollowError::Client));
        assert_eq!(following.pairs.load(Ordering::Relaxed), USERS_OF_CLIENT_MAX);
    }
}
