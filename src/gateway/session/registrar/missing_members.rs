//! Memberships that the directory has refused although their subscriptions stay. Pure state.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use switchboard_directory::scope::Membership;
use switchboard_runtime::random::Hashing;

/// Attempts that follow each success. So they double with every round trip while there is room,
/// and one free place costs few operations however many memberships wait.
const ATTEMPTS_PER_SUCCESS: usize = 2;

/// Memberships that the directory lacks.
#[derive(Debug, Default)]
pub(super) struct MissingMembers {
    all: HashSet<Arc<str>, Hashing>,
    /// Those that wait for their next attempt, by app, because each app has its own limit.
    waiting: BTreeMap<String, BTreeSet<Arc<str>>>,
}

impl MissingMembers {
    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub(super) fn contains(&self, membership: &str) -> bool {
        self.all.contains(membership)
    }

    /// Adds a membership after a refusal, also after a repeated one.
    pub(super) fn insert(&mut self, membership: &Arc<str>) {
        self.all.insert(Arc::clone(membership));

        let app = app_of(membership).to_owned();
        let waiting = self.waiting.entry(app).or_default();
        waiting.insert(Arc::clone(membership));
    }

    /// Removes a membership that is joined or no longer needed. Returns the next ones to try.
    pub(super) fn remove(&mut self, membership: &str) -> Vec<Arc<str>> {
        if !self.all.remove(membership) {
            return Vec::new();
        }
        let Some(waiting) = self.waiting.get_mut(app_of(membership)) else {
            return Vec::new();
        };

        let was_attempt = !waiting.remove(membership);
        let attempts = if was_attempt { ATTEMPTS_PER_SUCCESS } else { 0 };
        std::iter::from_fn(|| waiting.pop_first())
            .take(attempts)
            .collect()
    }

    /// Takes one membership of each app for another attempt.
    pub(super) fn take_attempts(&mut self) -> Vec<Arc<str>> {
        self.waiting.retain(|_, of_app| !of_app.is_empty());
        self.waiting
            .values_mut()
            .filter_map(BTreeSet::pop_first)
            .collect()
    }
}

fn app_of(membership: &str) -> &str {
    Membership::of(membership).map_or("", |membership| membership.app)
}
