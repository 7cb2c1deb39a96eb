//! Map whose entries expire in the order of their insertion.

use std::collections::{HashMap, VecDeque};
use std::hash::Hash;

use crate::random::Hashing;

/// Map whose entries expire in the order of their insertion, or make room for others at a limit.
///
/// The map has no clock. The caller passes times of type `T` and removes entries with
/// [`Self::pop_expired`] and [`Self::pop_if_full`]; until then they stay. `T` is `()` if only the
/// limit removes entries.
#[derive(Debug)]
pub struct ExpiringMap<K, V, T> {
    values: HashMap<K, V, Hashing>,
    /// Expiry and key of each insertion, the oldest first.
    insertions: VecDeque<(T, K)>,
    /// Number of obsolete insertions by key. An insertion is obsolete when its key has been removed
    /// or inserted again, so these are the oldest ones of the key.
    obsolete: HashMap<K, u32, Hashing>,
}

impl<K, V, T> Default for ExpiringMap<K, V, T> {
    fn default() -> Self {
        Self {
            values: HashMap::default(),
            insertions: VecDeque::new(),
            obsolete: HashMap::default(),
        }
    }
}

impl<K: Clone + Eq + Hash, V, T: Copy + Ord> ExpiringMap<K, V, T> {
    /// Number of entries.
    pub fn len(&self) -> usize {
        self.values.len()
    }

    /// Whether there are no entries.
    pub fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    /// All entries, in no order.
    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.values.iter()
    }

    /// Value of a key.
    pub fn get(&self, key: &K) -> Option<&V> {
        self.values.get(key)
    }

    /// Value to change in place. The expiry of the entry stays.
    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.values.get_mut(key)
    }

    /// Inserts an entry that expires at `expiry`, but not before an earlier insertion. Replaces the
    /// value and the expiry of an entry with the same key.
    pub fn insert(&mut self, key: K, value: V, expiry: T) {
        if self.values.insert(key.clone(), value).is_some() {
            *self.obsolete.entry(key.clone()).or_default() += 1;
        }
        self.insertions.push_back((expiry, key));
    }

    /// Removes an entry before it expires. Its insertion counts towards the limit until then.
    pub fn remove(&mut self, key: &K) -> Option<V> {
        let value = self.values.remove(key)?;
        *self.obsolete.entry(key.clone()).or_default() += 1;
        Some(value)
    }

    /// Removes the oldest entry if it has expired.
    pub fn pop_expired(&mut self, now: T) -> Option<(K, V)> {
        self.pop_oldest_if(|expiry, _| expiry <= now)
    }

    /// Removes the oldest entry if `max` insertions leave no room for another one.
    pub fn pop_if_full(&mut self, max: usize) -> Option<(K, V)> {
        self.pop_oldest_if(|_, insertions| insertions >= max)
    }

    /// Removes the oldest entry if its expiry and the number of insertions meet the condition.
    fn pop_oldest_if(&mut self, is_over: impl Fn(T, usize) -> bool) -> Option<(K, V)> {
        loop {
            let insertions = self.insertions.len();
            let (_, key) = self
                .insertions
                .pop_front_if(|(expiry, _)| is_over(*expiry, insertions))?;
            let Some(obsolete) = self.obsolete.get_mut(&key) else {
                let value = self
                    .values
                    .remove(&key)
                    .expect("an insertion that is not obsolete has a value");
                return Some((key, value));
            };

            *obsolete -= 1;
            if *obsolete == 0 {
                self.obsolete.remove(&key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(entries: &[(&'static str, u64)]) -> ExpiringMap<&'static str, u64, u64> {
        let mut map = ExpiringMap::default();
        for (key, expiry) in entries {
            map.insert(*key, *expiry, *expiry);
        }
        map
    }

    #[test]
    fn entries_expire_in_the_order_of_their_insertion() {
        let mut map = map(&[("a", 10), ("b", 30), ("c", 20), ("d", 40)]);
        assert_eq!(map.pop_expired(9), None);
        assert_eq!(map.pop_expired(10), Some(("a", 10)));
        assert_eq!(map.pop_expired(20), None, "c waits for b");
        assert_eq!(
            [map.pop_expired(30), map.pop_expired(30)],
            [Some(("b", 30)), Some(("c", 20))]
        );
        assert_eq!((map.pop_expired(30), map.len()), (None, 1));
    }

    #[test]
    fn a_second_insertion_renews_an_entry_and_a_change_in_place_does_not() {
        let mut map = map(&[("a", 10), ("b", 20), ("a", 30), ("a", 40)]);
        *map.get_mut(&"b").unwrap() = 21;
        assert_eq!(map.pop_expired(30), Some(("b", 21)));
        assert_eq!((map.pop_expired(30), map.get(&"a")), (None, Some(&40)));
        assert_eq!(map.pop_expired(40), Some(("a", 40)));
        assert!(map.values.is_empty() && map.insertions.is_empty() && map.obsolete.is_empty());
    }

    #[test]
    fn a_removed_key_can_come_back_with_its_own_expiry() {
        let mut map = map(&[("a", 10), ("b", 10)]);
        assert_eq!([map.remove(&"a"), map.remove(&"a")], [Some(10), None]);
        map.insert("a", 20, 20);
        assert_eq!(
            [map.pop_expired(10), map.pop_expired(10)],
            [Some(("b", 10)), None]
        );
        assert_eq!(map.remove(&"a"), Some(20));
        assert_eq!(map.pop_expired(20), None);
        assert!(map.insertions.is_empty() && map.obsolete.is_empty());
    }

    #[test]
    fn the_oldest_entry_makes_room_at_the_limit() {
        let mut map = map(&[("a", 10), ("b", 10), ("a", 10), ("c", 10)]);
        assert_eq!(map.pop_if_full(5), None);
        assert_eq!(
            map.pop_if_full(4),
            None,
            "the first insertion of a was obsolete"
        );
        assert_eq!(
            [map.pop_if_full(2), map.pop_if_full(2)],
            [Some(("b", 10)), Some(("a", 10))]
        );
        assert_eq!((map.pop_if_full(2), map.iter().count()), (None, 1));
    }

    #[test]
    fn a_map_without_times_has_only_a_limit() {
        let mut map = ExpiringMap::default();
        for key in 0..9 {
            map.pop_if_full(3);
            map.insert(key, (), ());
        }
        assert_eq!((map.len(), map.get(&5), map.get(&6)), (3, None, Some(&())));
    }
}
