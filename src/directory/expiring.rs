//! Map of entries about users that expire by the wall clock, such as bans.
//!
//! The directory has no clock. The map finds the earliest expiry without a search, and the leader
//! compares that time with its own clock.

use std::ops::Bound;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use super::ids::Revision;
use super::scope;

/// Entry about a user that can expire.
pub(super) trait ExpiringEntry: Clone {
    /// Time of expiry by the wall clock, in ms since 1970, if any.
    fn until_ms(&self) -> Option<u64>;

    /// Revision at which the entry was made.
    fn made(&self) -> Revision;
}

/// Map with at most one entry for each user. Snapshots contain the entries; the index by expiry
/// and the counts are derived from them.
#[derive(Debug, Clone)]
pub(super) struct ExpiringEntries<T> {
    by_user: OrdMap<Arc<str>, T>,
    by_end: OrdSet<(u64, Arc<str>)>,
    /// Number of entries by app. The default app has the empty id.
    by_app: OrdMap<Arc<str>, usize>,
}

impl<T> Default for ExpiringEntries<T> {
    fn default() -> Self {
        Self {
            by_user: OrdMap::default(),
            by_end: OrdSet::default(),
            by_app: OrdMap::default(),
        }
    }
}

impl<T: ExpiringEntry> ExpiringEntries<T> {
    pub(super) fn get(&self, user: &str) -> Option<&T> {
        self.by_user.get(user)
    }

    pub(super) fn get_key_value(&self, user: &str) -> Option<(&Arc<str>, &T)> {
        self.by_user.get_key_value(user)
    }

    pub(super) fn by_user(&self) -> &OrdMap<Arc<str>, T> {
        &self.by_user
    }

    pub(super) fn len(&self) -> usize {
        self.by_user.len()
    }

    /// Number of entries in the app of a user.
    pub(super) fn count_in_app_of(&self, user: &str) -> usize {
        self.by_app.get(app_of(user)).copied().unwrap_or(0)
    }

    pub(super) fn insert(&mut self, user: Arc<str>, entry: T) {
        self.remove(&user);

        if let Some(until) = entry.until_ms() {
            self.by_end.insert((until, Arc::clone(&user)));
        }
        *self.by_app.entry(app_of(&user).into()).or_default() += 1;
        self.by_user.insert(user, entry);
    }

    fn remove(&mut self, user: &Arc<str>) -> bool {
        let Some(entry) = self.by_user.remove(user) else {
            return false;
        };

        if let Some(until) = entry.until_ms() {
            self.by_end.remove(&(until, Arc::clone(user)));
        }
        match self.by_app.get_mut(app_of(user)) {
            Some(count) if *count > 1 => *count -= 1,
            _ => {
                self.by_app.remove(app_of(user));
            }
        }
        true
    }

    /// Removes the entry of a user; with a revision, only the entry that was made at it.
    pub(super) fn end(&mut self, user: &Arc<str>, made: Option<Revision>) -> bool {
        let is_meant = self
            .get(user)
            .is_some_and(|entry| made.is_none_or(|made| made == entry.made()));
        if !is_meant {
            return false;
        }

        self.remove(user)
    }

    /// Entries ordered by user, starting after the user `after`.
    pub(super) fn after(&self, after: Option<&str>) -> impl Iterator<Item = (&Arc<str>, &T)> {
        let from = after.map_or(Bound::Unbounded, |after| Bound::Excluded(Arc::from(after)));
        self.by_user.range((from, Bound::<Arc<str>>::Unbounded))
    }

    /// Users whose entries expire, the earliest first.
    pub(super) fn by_end(&self) -> impl Iterator<Item = &(u64, Arc<str>)> {
        self.by_end.iter()
    }

    pub(super) fn last(&self) -> Option<&Arc<str>> {
        self.by_user.get_max().map(|(user, _)| user)
    }

    /// Checks that the two indexes agree.
    pub(super) fn check(&self) -> Result<(), String> {
        let ends = self
            .by_user
            .values()
            .filter(|entry| entry.until_ms().is_some())
            .count();
        let agree = |(until, user): &(u64, Arc<str>)| {
            self.by_user
                .get(user)
                .is_some_and(|entry| entry.until_ms() == Some(*until))
        };
        let is_counted = self.by_app.values().sum::<usize>() == self.len();

        if is_counted && ends == self.by_end.len() && self.by_end.iter().all(agree) {
            return Ok(());
        }
        Err(format!(
            "{ends} facts about users have an end, and {} are found by theirs",
            self.by_end.len()
        ))
    }
}

fn app_of(user: &str) -> &str {
    scope::app_of(user).unwrap_or_default()
}
