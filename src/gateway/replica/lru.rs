//! Users that a partial replica holds, and the order of their eviction.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use papaya::HashMap;
use switchboard_runtime::random::Hashing;

/// Users in memory, for readers. Each lookup records its time.
#[derive(Debug, Default)]
pub(super) struct CachedUsers {
    used: HashMap<Arc<str>, AtomicU64, Hashing>,
    uses: AtomicU64,
}

impl CachedUsers {
    /// Whether a user is in memory. This counts as a use.
    pub(super) fn uses(&self, user: &str) -> bool {
        match self.used.pin().get(user) {
            Some(used) => {
                used.store(self.uses.fetch_add(1, Ordering::Relaxed), Ordering::Relaxed);
                true
            }
            None => false,
        }
    }

    /// Whether a user is in memory. This does not count as a use.
    pub(super) fn contains(&self, user: &str) -> bool {
        self.used.pin().contains_key(user)
    }

    pub(super) fn len(&self) -> usize {
        self.used.len()
    }
}

/// Eviction order, for the writer.
#[derive(Debug)]
pub(super) struct EvictionOrder {
    users_max: usize,
    /// Users by their last use, as far as the writer has checked. Before the first one is evicted,
    /// its last use is checked, and the user moves back if it is newer.
    order: BTreeSet<(u64, Arc<str>)>,
}

impl EvictionOrder {
    pub(super) fn new(users_max: usize) -> Self {
        Self { users_max, order: BTreeSet::new() }
    }

    pub(super) fn users(&self) -> impl Iterator<Item = &Arc<str>> {
        self.order.iter().map(|(_, user)| user)
    }

    /// Adds a user. Returns the evicted users, whose last use is the longest ago.
    pub(super) fn add(&mut self, held: &CachedUsers, user: &Arc<str>) -> Vec<Arc<str>> {
        let used = held.uses.fetch_add(1, Ordering::Relaxed);
        held.used.pin().insert(Arc::clone(user), AtomicU64::new(used));
        self.order.insert((used, Arc::clone(user)));
        let mut gone = Vec::new();
        while self.order.len() > self.users_max {
            let Some((seen, user)) = self.order.pop_first() else { break };
            let used = held.used.pin().get(&user).map_or(seen, |used| used.load(Ordering::Relaxed));
            if used > seen {
                self.order.insert((used, user));
            } else {
                held.used.pin().remove(&user);
                gone.push(user);
            }
        }
        gone
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_was_not_asked_for_the_longest_goes() {
        let (held, mut ages) = (CachedUsers::default(), EvictionOrder::new(3));
        let mut add =
            |user: &str| ages.add(&held, &user.into()).iter().map(|gone| gone.to_string()).collect::<String>();
        assert_eq!([add("a"), add("b"), add("c")].concat(), "");
        assert!(held.uses("b") && held.uses("a") && held.uses("c") && held.uses("a") && !held.uses("d"));
        assert_eq!(add("d"), "b");
        assert!(held.contains("c"), "a look of the writer's is no use");
        assert_eq!(add("e"), "c");
        assert!(held.uses("d"));
        assert_eq!(add("f"), "a");
        assert_eq!(add("g"), "e");
        assert_eq!(held.len(), 3);
    }
}
