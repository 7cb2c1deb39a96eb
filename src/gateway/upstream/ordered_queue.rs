//! Bounded queue of posts to the upstream service. Posts of one connection leave in order and one
//! at a time. A connection without posts takes up no memory.

use switchboard_directory::Serial;
use switchboard_runtime::keyed_queue::KeyedQueue;

use crate::settings::UpstreamLimits;

/// Queues of posts, one for each connection, and the number of workers that send them.
#[derive(Debug)]
pub(super) struct OrderedQueue<T> {
    limits: UpstreamLimits,
    posts: KeyedQueue<Serial, QueueEntry<T>>,
    /// Number of waiting messages. All other posts are notices.
    messages: usize,
    /// Total size of waiting messages.
    bytes: usize,
    workers: usize,
}

#[derive(Debug)]
struct QueueEntry<T> {
    post: T,
    kind: PostKind,
}

/// Limits that apply to a post.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PostKind {
    /// Message of a client.
    Message {
        /// Size of the message, with its overhead.
        bytes: usize,
    },
    /// Notice about a client.
    Notice,
}

/// Queue that is full: that of the connection or that of the gateway.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum QueueFull {
    Connection,
    Gateway,
}

impl<T> OrderedQueue<T> {
    pub(super) fn new(limits: UpstreamLimits) -> Self {
        Self {
            limits,
            posts: KeyedQueue::default(),
            messages: 0,
            bytes: 0,
            workers: 0,
        }
    }

    /// Number of waiting posts.
    pub(super) fn waiting(&self) -> usize {
        self.posts.item_count()
    }

    /// Whether no post is waiting or in flight.
    pub(super) fn is_empty(&self) -> bool {
        self.posts.key_count() == 0
    }

    /// Adds a post. Returns whether to start another worker, which then calls [`Self::next`] until
    /// there is no post.
    pub(super) fn add(
        &mut self,
        serial: Serial,
        post: T,
        kind: PostKind,
    ) -> Result<bool, QueueFull> {
        match kind {
            PostKind::Message { bytes } => {
                if self.messages >= self.limits.waiting_max
                    || self.bytes + bytes > self.limits.bytes_max
                {
                    return Err(QueueFull::Gateway);
                }
                if self.posts.items(&serial).len() >= self.limits.of_connection_max {
                    return Err(QueueFull::Connection);
                }

                self.messages += 1;
                self.bytes += bytes;
            }
            PostKind::Notice => {
                if self.waiting() - self.messages >= self.limits.notices_max {
                    return Err(QueueFull::Gateway);
                }
            }
        }

        self.posts.push(serial, QueueEntry { post, kind });
        // A connection has one post in flight at most, so further workers would be idle.
        if self.posts.key_count() <= self.workers {
            return Ok(false);
        }
        Ok(self.add_worker())
    }

    /// Takes the next post for a worker, which reports its end with [`Self::complete`]. After
    /// `None` the worker has ended.
    pub(super) fn next(&mut self) -> Option<(Serial, T)> {
        let Some((serial, QueueEntry { post, kind })) = self.posts.pop() else {
            self.workers -= 1;
            return None;
        };

        if let PostKind::Message { bytes } = kind {
            self.messages -= 1;
            self.bytes -= bytes;
        }
        Some((serial, post))
    }

    /// Completes the current post of a connection, so that its next one can start.
    pub(super) fn complete(&mut self, serial: Serial) {
        self.posts.end_turn(serial);
    }

    /// Returns the current notice of a connection to the front of its queue, and pauses the queue
    /// until [`Self::resume`].
    pub(super) fn pause(&mut self, serial: Serial, notice: T) {
        self.posts.push_front(
            &serial,
            QueueEntry {
                post: notice,
                kind: PostKind::Notice,
            },
        );
    }

    /// Resumes a paused queue. Returns whether to start another worker.
    pub(super) fn resume(&mut self, serial: Serial) -> bool {
        self.posts.end_turn(serial);
        self.add_worker()
    }

    /// Counts another worker, unless the limit is reached.
    fn add_worker(&mut self) -> bool {
        let is_allowed = self.workers < self.limits.under_way_max;
        if is_allowed {
            self.workers += 1;
        }
        is_allowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MESSAGE: PostKind = PostKind::Message { bytes: 1 };

    fn queue(change: impl FnOnce(&mut UpstreamLimits)) -> OrderedQueue<u32> {
        let mut limits = UpstreamLimits::default();
        change(&mut limits);
        OrderedQueue::new(limits)
    }

    #[test]
    fn each_connection_has_its_order_and_none_waits_for_another() {
        let mut queue = queue(|_| {});
        let wanted = [(1, 10), (1, 11), (2, 20), (1, 12)]
            .map(|(serial, post)| queue.add(serial, post, MESSAGE));
        assert_eq!(
            wanted,
            [Ok(true), Ok(false), Ok(true), Ok(false)],
            "a worker for each connection"
        );
        assert_eq!((queue.next(), queue.next()), (Some((1, 10)), Some((2, 20))));
        queue.complete(2);
        assert_eq!(
            queue.next(),
            None,
            "the next post waits for the current one"
        );
        queue.complete(1);
        assert_eq!(queue.next(), Some((1, 11)));
        queue.complete(1);
        assert_eq!(queue.next(), Some((1, 12)));
        queue.complete(1);
        assert_eq!(
            (queue.next(), queue.waiting(), queue.bytes, queue.workers),
            (None, 0, 0, 0)
        );
        assert!(queue.is_empty(), "no entry is left");
        assert_eq!(queue.add(1, 13, MESSAGE), Ok(true));
    }

    #[test]
    fn a_post_that_is_repeated_keeps_its_place_and_occupies_no_worker() {
        let mut queue = queue(|_| {});
        assert_eq!(
            (
                queue.add(1, 10, PostKind::Notice),
                queue.add(1, 11, MESSAGE)
            ),
            (Ok(true), Ok(false))
        );
        assert_eq!(queue.next(), Some((1, 10)));
        queue.pause(1, 10);
        assert_eq!((queue.next(), queue.workers, queue.waiting()), (None, 0, 2));
        assert_eq!(queue.add(2, 20, MESSAGE), Ok(true));
        assert_eq!(queue.next(), Some((2, 20)));
        queue.complete(2);
        assert!(queue.next().is_none() && queue.resume(1));
        assert_eq!(queue.next(), Some((1, 10)));
        queue.complete(1);
        assert_eq!(queue.next(), Some((1, 11)));
    }

    #[test]
    fn waiting_posts_are_limited_per_connection_in_total_and_in_bytes() {
        let mut few = queue(|limits| (limits.of_connection_max, limits.waiting_max) = (2, 3));
        let added = [1, 1, 1, 2, 3].map(|serial| few.add(serial, 0, MESSAGE).err());
        assert_eq!(
            added,
            [
                None,
                None,
                Some(QueueFull::Connection),
                None,
                Some(QueueFull::Gateway)
            ]
        );
        assert!(
            few.add(1, 0, PostKind::Notice).is_ok(),
            "notices have their own limit"
        );
        assert!(few.next().is_some());
        assert!(
            few.add(3, 0, MESSAGE).is_ok(),
            "a post under way does not count as waiting"
        );
        let mut small = queue(|limits| (limits.bytes_max, limits.notices_max) = (100, 1));
        let added = [60, 60, 40].map(|bytes| small.add(1, 0, PostKind::Message { bytes }).err());
        assert_eq!(added, [None, Some(QueueFull::Gateway), None]);
        assert_eq!(
            [1, 2].map(|serial| small.add(serial, 0, PostKind::Notice).err()),
            [None, Some(QueueFull::Gateway)]
        );
    }

    #[test]
    fn workers_are_limited_and_send_all_posts() {
        let mut queue = queue(|limits| limits.under_way_max = 2);
        let wanted = (0..10)
            .filter(|serial| queue.add(*serial, 0, MESSAGE) == Ok(true))
            .count();
        assert_eq!(wanted, 2);
        let mut done = 0;
        while let Some((serial, _)) = queue.next() {
            queue.complete(serial);
            done += 1;
        }
        assert_eq!((done, queue.workers), (10, 1));
    }
}
