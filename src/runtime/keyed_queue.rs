//! Queues of items, one for each key. Keys take turns, and a key has one turn at a time.

use std::collections::{HashMap, VecDeque, vec_deque};
use std::hash::Hash;

use crate::random::Hashing;

/// Queues of items, one for each key. A key without items and without a turn takes up no memory.
///
/// A turn is the time in which an item, or a batch of them, is in flight. It lasts until
/// [`Self::end_turn`], also over pauses and retries, so the items of a key stay in order.
#[derive(Debug)]
pub struct KeyedQueue<K, T> {
    /// Queues of the keys that have items or a turn.
    queues: HashMap<K, VecDeque<T>, Hashing>,
    /// Keys that have items and no turn, each once. The first one is next.
    ready: VecDeque<K>,
    item_count: usize,
}

impl<K, T> Default for KeyedQueue<K, T> {
    fn default() -> Self {
        Self {
            queues: HashMap::default(),
            ready: VecDeque::new(),
            item_count: 0,
        }
    }
}

impl<K: Clone + Eq + Hash, T> KeyedQueue<K, T> {
    /// Number of items in all queues.
    pub fn item_count(&self) -> usize {
        self.item_count
    }

    /// Number of keys that have items or a turn.
    pub fn key_count(&self) -> usize {
        self.queues.len()
    }

    /// Number of keys whose turn can begin.
    pub fn ready_count(&self) -> usize {
        self.ready.len()
    }

    /// Items in the queue of a key, in order.
    pub fn items(&self, key: &K) -> vec_deque::Iter<'_, T> {
        self.queues.get(key).map(VecDeque::iter).unwrap_or_default()
    }

    /// Adds an item to the end of the queue of its key.
    pub fn push(&mut self, key: K, item: T) {
        let queue = self.queues.entry(key.clone()).or_insert_with(|| {
            self.ready.push_back(key);
            VecDeque::new()
        });
        queue.push_back(item);
        self.item_count += 1;
    }

    /// Begins the turn of the next key, and takes its first item.
    pub fn pop(&mut self) -> Option<(K, T)> {
        let key = self.begin_turn_if(|_| true)?;
        let item = self
            .queue_in_turn(&key)
            .pop_front()
            .expect("a ready key has items");
        self.item_count -= 1;
        Some((key, item))
    }

    /// Begins the turn of the next key if its first item is accepted. The items stay in the queue
    /// until [`Self::take_first`].
    pub fn begin_turn_if(&mut self, accepts: impl FnOnce(&T) -> bool) -> Option<K> {
        self.ready.pop_front_if(|key| {
            self.queues
                .get(key)
                .and_then(VecDeque::front)
                .is_some_and(accepts)
        })
    }

    /// Takes the first `count` items of a key that has its turn.
    pub fn take_first(&mut self, key: &K, count: usize) -> Vec<T> {
        let taken: Vec<T> = self.queue_in_turn(key).drain(..count).collect();
        self.item_count -= taken.len();
        taken
    }

    /// Returns an item to the front of the queue of a key that has its turn.
    pub fn push_front(&mut self, key: &K, item: T) {
        self.queue_in_turn(key).push_front(item);
        self.item_count += 1;
    }

    /// Ends the turn of a key. Its next turn comes after those of all ready keys.
    pub fn end_turn(&mut self, key: K) {
        if self.items(&key).len() > 0 {
            self.ready.push_back(key);
        } else {
            self.queues.remove(&key);
        }
    }

    fn queue_in_turn(&mut self, key: &K) -> &mut VecDeque<T> {
        self.queues
            .get_mut(key)
            .expect("a key has a queue until its turn ends")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queue(items: &[(char, u32)]) -> KeyedQueue<char, u32> {
        let mut queue = KeyedQueue::default();
        for (key, item) in items {
            queue.push(*key, *item);
        }
        queue
    }

    fn counts(queue: &KeyedQueue<char, u32>) -> (usize, usize, usize) {
        (queue.item_count(), queue.key_count(), queue.ready_count())
    }

    #[test]
    fn keys_take_turns_and_have_one_item_in_flight() {
        let mut queue = queue(&[('a', 1), ('a', 2), ('b', 3), ('a', 4)]);
        assert_eq!(counts(&queue), (4, 2, 2));
        assert_eq!(
            [queue.pop(), queue.pop(), queue.pop()],
            [Some(('a', 1)), Some(('b', 3)), None]
        );
        queue.push('b', 5);
        assert_eq!(
            (queue.pop(), counts(&queue)),
            (None, (3, 2, 0)),
            "a new item does not begin a second turn"
        );
        queue.end_turn('b');
        queue.end_turn('a');
        assert_eq!(
            [queue.pop(), queue.pop()],
            [Some(('b', 5)), Some(('a', 2))],
            "in the order of the ends"
        );
    }

    #[test]
    fn a_key_without_items_is_removed_when_its_turn_ends() {
        let mut queue = queue(&[('a', 1)]);
        assert_eq!((queue.pop(), counts(&queue)), (Some(('a', 1)), (0, 1, 0)));
        queue.end_turn('a');
        assert_eq!((queue.pop(), counts(&queue)), (None, (0, 0, 0)));
        queue.push('a', 2);
        assert_eq!(queue.pop(), Some(('a', 2)));
    }

    #[test]
    fn a_returned_item_is_the_first_of_the_next_turn() {
        let mut queue = queue(&[('a', 1), ('a', 2)]);
        assert_eq!(queue.pop(), Some(('a', 1)));
        queue.push_front(&'a', 1);
        assert_eq!(
            (queue.pop(), counts(&queue)),
            (None, (2, 1, 0)),
            "the turn goes on"
        );
        queue.end_turn('a');
        assert_eq!(queue.pop(), Some(('a', 1)));
    }

    #[test]
    fn a_batch_stays_in_the_queue_until_it_is_taken() {
        let mut queue = queue(&[('a', 1), ('a', 2), ('b', 3), ('a', 4)]);
        assert_eq!(
            queue.begin_turn_if(|first| *first > 1),
            None,
            "a key that is not accepted keeps its place"
        );
        assert_eq!(queue.begin_turn_if(|first| *first == 1), Some('a'));
        assert_eq!(queue.items(&'a').copied().collect::<Vec<_>>(), [1, 2, 4]);
        assert_eq!(
            (queue.take_first(&'a', 2), counts(&queue)),
            (vec![1, 2], (2, 2, 1))
        );
        queue.end_turn('a');
        assert_eq!([queue.pop(), queue.pop()], [Some(('b', 3)), Some(('a', 4))]);
        assert_eq!(queue.items(&'c').len(), 0);
    }
}
