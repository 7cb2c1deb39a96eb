//! Users or topics that a partial replica holds, and the order of their eviction.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use papaya::HashMap;
use switchboard_runtime::random::Hashing;

/// Names in memory, for readers. Each lookup records its time.
#[derive(Debug, Default)]
pub(super) struct CachedNames {
    used: HashMap<Arc<str>, AtomicU64, Hashing>,
    uses: AtomicU64,
}

impl CachedNames {
    /// Whether a name is in memory. This counts as a use.
    pub(super) fn uses(&self, name: &str) -> bool {
        match self.used.pin().get(name) {
            Some(used) => {
                used.store(self.uses.fetch_add(1, Ordering::Relaxed), Ordering::Relaxed);
                true
            }
            None => false,
        }
    }

    /// Whether a name is in memory. This does not count as a use.
    pub(super) fn contains(&self, name: &str) -> bool {
        self.used.pin().contains_key(name)
    }

    /// Adds a name, or uses it. Returns the time of that use.
    pub(super) fn add(&self, name: &Arc<str>) -> u64 {
        let used = self.uses.fetch_add(1, Ordering::Relaxed);
        self.used
            .pin()
            .insert(Arc::clone(name), AtomicU64::new(used));
        used
    }

    pub(super) fn clear(&self) {
        self.used.pin().clear();
    }

    pub(super) fn len(&self) -> usize {
        self.used.len()
    }
}

/// Eviction order, for the writer.
#[derive(Debug)]
pub(super) struct EvictionOrder {
    names_max: usize,
    /// Names by their last use, as far as the writer has checked. Before the first one is evicted,
    /// its last use is checked, and the name moves back if it is newer.
    order: BTreeSet<(u64, Arc<str>)>,
}

impl EvictionOrder {
    pub(super) fn new(names_max: usize) -> Self {
        Self {
            names_max,
            order: BTreeSet::new(),
        }
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &Arc<str>> {
        self.order.iter().map(|(_, name)| name)
    }

    /// Adds a name. Returns the evicted names, whose last use is the longest ago. Pinned names
    /// stay, and take no place from the others.
    pub(super) fn add(
        &mut self,
        held: &CachedNames,
        name: &Arc<str>,
        pinned: &BTreeSet<Arc<str>>,
    ) -> Vec<Arc<str>> {
        self.order.insert((held.add(name), Arc::clone(name)));

        let mut gone = Vec::new();
        while self.order.len() > self.names_max.saturating_add(pinned.len()) {
            let Some((seen, name)) = self.order.pop_first() else {
                break;
            };
            let used = if pinned.contains(&name) {
                held.add(&name)
            } else {
                held.used
                    .pin()
                    .get(&name)
                    .map_or(seen, |used| used.load(Ordering::Relaxed))
            };

            if used > seen {
                self.order.insert((used, name));
            } else {
                held.used.pin().remove(&name);
                gone.push(name);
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
        let held = CachedNames::default();
        let mut ages = EvictionOrder::new(3);
        let mut add = |user: &str| {
            ages.add(&held, &user.into(), &BTreeSet::new())
                .iter()
                .map(|gone| gone.to_string())
                .collect::<String>()
        };
        assert_eq!([add("a"), add("b"), add("c")].concat(), "");
        assert!(
            held.uses("b") && held.uses("a") && held.uses("c") && held.uses("a") && !held.uses("d")
        );
        assert_eq!(add("d"), "b");
        assert!(held.contains("c"), "a look of the writer's is no use");
        assert_eq!(add("e"), "c");
        assert!(held.uses("d"));
        assert_eq!(add("f"), "a");
        assert_eq!(add("g"), "e");
        assert_eq!(held.len(), 3);
    }

    #[test]
    fn pinned_names_stay_beside_the_others() {
        let held = CachedNames::default();
        let mut ages = EvictionOrder::new(1);
        let pinned = BTreeSet::from(["a".into()]);
        let mut add = |name: &str, pinned| ages.add(&held, &name.into(), pinned).concat();
        assert_eq!(
            ["a", "b", "c", "d"].map(|name| add(name, &pinned)),
            ["", "", "b", "c"]
        );
        let none = BTreeSet::new();
        assert_eq!(add("e", &none), "ad");
    }
}
