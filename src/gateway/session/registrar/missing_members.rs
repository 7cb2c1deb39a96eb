//! Memberships that the directory has refused although their subscriptions stay. Pure state.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use switchboard_directory::scope::Membership;
use switchboard_runtime::random::Hashing;

/// Attempts that follow each success. So they double with every round trip while there is room,
/// and one free place costs few operations however many memberships wait.
const ATTEMPTS_PER_SUCCESS: usize = 2;

/// Memberships that the directory lacks, by app, because each app has its own limit.
#[derive(Debug, Default)]
pub(super) struct MissingMembers(BTreeMap<Arc<str>, MissingOfApp>);

#[derive(Debug, Default)]
struct MissingOfApp {
    all: HashSet<Arc<str>, Hashing>,
    /// Those that wait for their next attempt.
    waiting: BTreeSet<Arc<str>>,
}

impl MissingMembers {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Ids of the apps with a missing membership, in order.
    pub(super) fn apps(&self) -> impl Iterator<Item = &Arc<str>> {
        self.0.keys()
    }

    pub(super) fn contains(&self, membership: &str) -> bool {
        let of_app = self.0.get(app_of(membership));
        of_app.is_some_and(|of_app| of_app.all.contains(membership))
    }

    /// Adds a membership after a refusal, also after a repeated one.
    pub(super) fn insert(&mut self, membership: &Arc<str>) {
        let of_app = self.0.entry(app_of(membership).into()).or_default();
        of_app.all.insert(Arc::clone(membership));
        of_app.waiting.insert(Arc::clone(membership));
    }

    /// Removes a membership that is joined or no longer needed. Returns the next ones to try.
    pub(super) fn remove(&mut self, membership: &str) -> Vec<Arc<str>> {
        let app = app_of(membership);
        let Some(of_app) = self.0.get_mut(app) else {
            return Vec::new();
        };

        let was_missing = of_app.all.remove(membership);
        let was_waiting = of_app.waiting.remove(membership);
        let was_attempt = was_missing && !was_waiting;
        let attempts = if was_attempt { ATTEMPTS_PER_SUCCESS } else { 0 };
        let next = std::iter::from_fn(|| of_app.waiting.pop_first())
            .take(attempts)
            .collect();

        if of_app.all.is_empty() {
            self.0.remove(app);
        }
        next
    }

    /// Takes one membership of each app for another attempt.
    pub(super) fn take_attempts(&mut self) -> Vec<Arc<str>> {
        let apps = self.0.values_mut();
        apps.filter_map(|of_app| of_app.waiting.pop_first())
            .collect()
    }
}

fn app_of(membership: &str) -> &str {
    Membership::of(membership).map_or("", |membership| membership.app)
}
