//! Replay buffer of a resumable client: the latest messages that were sent to it, and those that
//! arrive while it is detached. Pure state, bounded.
//!
//! A sent message has a sequence number, `seq`. The buffer keeps it until the client shows that it
//! has the message: by an `ack`, or by the answer to a later ping. A message that arrives for a
//! detached client gets its `seq` when it is sent.
//!
//! If a message is missing, the client has to start over: its next `welcome` says
//! `"resumed":false`. It still gets the messages for itself alone, but no broadcasts, such as those
//! of a topic, because they make no sense with a gap. A push to the client alone that is
//! missing leaves no such gap: the client resumes, and its `welcome` says `"missed":true`.

use std::collections::VecDeque;
use std::sync::Arc;

use switchboard_runtime::limit::Limit;
use switchboard_wire::client::PushTail;
use switchboard_wire::peer::FRAME_BYTES_MAX;
use switchboard_wire::recovery::Missed;

use super::sent_ids::SentIds;
use crate::connection::buffer_limits::BufferLimits;

/// Bytes counted per message beside its payload.
const MESSAGE_OVERHEAD: usize = 32;

/// Bytes of all messages that a client missed, broadcasts included. They fit into a frame between
/// gateways with room to spare.
pub(crate) const MISSED_BYTES_MAX: Limit = Limit::new("replay_frame_bytes", FRAME_BYTES_MAX / 2);

/// Latest messages among which a repeated one is searched.
const SEARCHED_MAX: Limit = Limit::new("searched_ids", 256);

/// Capacity that an empty queue keeps.
const IDLE_CAPACITY: usize = 8;

/// Replay buffer of one client.
#[derive(Debug, Default)]
pub(crate) struct ReplayBuffer {
    /// Latest sent messages, the oldest first, without a gap.
    sent: VecDeque<Arc<PushTail>>,
    /// Pushes that were sent before those.
    earlier: SentIds,
    /// Messages that arrived after the socket was closed, and the time until which they may wait,
    /// in milliseconds since the gateway started.
    waiting: VecDeque<(Arc<PushTail>, u64)>,
    size: Size,
    /// Time of the last [`Self::free_aged`] with an effect.
    aged_ms: u64,
    /// Number of messages that were sent since then.
    sent_since_aged: u64,
    /// Whether a broadcast is missing, so that the client has to start over.
    has_gap: bool,
    /// Whether a push for the client was not kept.
    has_miss: bool,
    /// Whether a gateway has begun to resume the client.
    pub(crate) is_awaited: bool,
}

/// Size of the messages in a buffer.
#[derive(Debug, Default)]
struct Size {
    /// Bytes that are freed with the buffer.
    own: usize,
    /// Length of all texts, shared or not.
    texts: usize,
}

impl Size {
    fn add(&mut self, tail: &PushTail) {
        self.own += tail.own_bytes() + MESSAGE_OVERHEAD;
        self.texts += tail.bytes();
    }

    fn remove(&mut self, tail: &PushTail) {
        self.own -= tail.own_bytes() + MESSAGE_OVERHEAD;
        self.texts -= tail.bytes();
    }
}

impl ReplayBuffer {
    /// Bytes that are freed with the buffer.
    pub(crate) fn bytes(&self) -> usize {
        self.size.own
    }

    /// Adds a sent message. The oldest ones make room for it.
    pub(crate) fn sent(&mut self, tail: Arc<PushTail>, limits: BufferLimits) {
        self.size.add(&tail);
        self.sent.push_back(tail);
        self.sent_since_aged += 1;

        while self.sent.len() > 1 && self.exceeds(limits) {
            self.forget_oldest();
        }
    }

    /// Removes the last `count` messages, which were not sent after all, and returns those that are
    /// still here.
    pub(crate) fn unsent(&mut self, count: usize) -> Vec<Arc<PushTail>> {
        // Their senders try again, so none of them may count as sent.
        if count > self.sent.len() {
            self.earlier = SentIds::default();
        }

        let unsent: Vec<_> = self
            .sent
            .drain(self.sent.len().saturating_sub(count)..)
            .collect();
        for tail in &unsent {
            self.size.remove(tail);
        }
        unsent
    }

    /// Replaces the sent message that is followed by `newer` others. Returns the old one, unless it
    /// is no longer here or `other` keeps it.
    pub(crate) fn replace(
        &mut self,
        newer: usize,
        other: impl FnOnce(&PushTail) -> Option<PushTail>,
    ) -> Option<Arc<PushTail>> {
        let at = self.sent.len().checked_sub(newer + 1)?;
        let place = &mut self.sent[at];
        let other = Arc::new(other(place)?);

        self.size.add(&other);
        self.size.remove(place);
        Some(std::mem::replace(place, other))
    }

    /// Drops all sent messages but the last `missing`, because the client has them.
    pub(crate) fn received(&mut self, missing: u64) {
        while self.sent.len() as u64 > missing {
            self.forget_oldest();
        }

        if self.sent.capacity() > IDLE_CAPACITY.max(4 * self.sent.len()) {
            self.sent.shrink_to_fit();
        }
    }

    /// Forgets the ids of messages that were dropped before the last call.
    pub(crate) fn age_ids(&mut self) {
        self.earlier.age();
    }

    /// Drops sent messages that are older than `age_ms`, once in that time.
    pub(crate) fn free_aged(&mut self, now_ms: u64, age_ms: u64) {
        if now_ms >= self.aged_ms + age_ms {
            self.received(self.sent_since_aged);
            self.age_ids();
            self.aged_ms = now_ms;
            self.sent_since_aged = 0;
        }
    }

    /// Adds a message for a detached client. Sent messages make room for it, because the client
    /// probably has them. Returns `false` if there is still no room, or if the client may have a
    /// later message of the same sender.
    pub(crate) fn store(
        &mut self,
        tail: Arc<PushTail>,
        until_ms: u64,
        limits: BufferLimits,
    ) -> bool {
        let Some(place) = self.place_of(&tail) else {
            return false;
        };
        self.size.add(&tail);
        self.waiting.insert(place, (tail, until_ms));

        while !self.sent.is_empty() && self.exceeds(limits) {
            self.forget_oldest();
        }

        let fits = self.waiting.len() == 1 || !self.exceeds(limits);
        if !fits && let Some((tail, _)) = self.waiting.remove(place) {
            self.size.remove(&tail);
        }
        fits
    }

    /// Place of a message among the waiting ones. A push to the client alone comes here only with
    /// its second attempt, so later messages of its sender may have come first.
    fn place_of(&self, tail: &PushTail) -> Option<usize> {
        let order = match tail.order() {
            Some(order) if !tail.is_shared() => order,
            _ => return Some(self.waiting.len()),
        };
        let is_later = |other: &Arc<PushTail>| other.order().is_some_and(|of| order.precedes(of));
        if self.sent.iter().any(is_later) {
            return None;
        }

        let first_later = self.waiting.iter().position(|(other, _)| is_later(other));
        Some(first_later.unwrap_or(self.waiting.len()))
    }

    /// Whether this message is among the latest in the buffer.
    pub(crate) fn holds(&self, tail: &PushTail) -> bool {
        let all = self
            .sent
            .iter()
            .chain(self.waiting.iter().map(|(tail, _)| tail));
        all.rev()
            .take(SEARCHED_MAX.get())
            .any(|stored| stored.id() == tail.id())
    }

    /// Whether a message waits for the client, and has not expired.
    pub(crate) fn has_waiting(&self, now_ms: u64) -> bool {
        self.waiting.iter().any(|(_, until_ms)| now_ms < *until_ms)
    }

    /// Records that a push for the client was not kept.
    pub(crate) fn record_miss(&mut self) {
        self.has_miss = true;
    }

    /// Whether a push was not kept, or has waited for too long.
    pub(crate) fn has_miss(&self, now_ms: u64) -> bool {
        self.has_miss || self.waiting.iter().any(|(_, until_ms)| now_ms >= *until_ms)
    }

    /// Records that a broadcast is missing. The client has to start over, so no broadcast needs to
    /// wait.
    pub(crate) fn record_gap(&mut self) {
        self.has_gap = true;

        for (tail, _) in &self.waiting {
            if tail.is_shared() {
                self.size.remove(tail);
            }
        }
        self.waiting.retain(|(tail, _)| !tail.is_shared());
    }

    /// Whether a broadcast is missing.
    pub(crate) fn has_gap(&self) -> bool {
        self.has_gap
    }

    /// Returns what the client missed, if it lacks the last `missing` of the sent messages.
    pub(crate) fn missed(mut self, missing: u64, now_ms: u64) -> Missed {
        let missing = usize::try_from(missing).unwrap_or(usize::MAX);
        let had = self.sent.len().checked_sub(missing);
        let complete = had.is_some() && !self.has_gap;

        // The client has these. If it lacks older ones, it gets no sent message again.
        for _ in 0..had.unwrap_or(self.sent.len()) {
            self.forget_oldest();
        }

        let waiting = self
            .waiting
            .into_iter()
            .filter(|(_, until_ms)| now_ms < *until_ms)
            .map(|(tail, _)| tail);
        let tails = self
            .sent
            .into_iter()
            .chain(waiting)
            .filter(|tail| complete || !tail.is_shared())
            .collect();

        Missed {
            complete,
            tails,
            before: self.earlier.newest_first(),
            ..Missed::default()
        }
    }

    fn forget_oldest(&mut self) {
        if let Some(tail) = self.sent.pop_front() {
            self.size.remove(&tail);
            self.earlier.add(&tail);
        }
    }

    fn exceeds(&self, limits: BufferLimits) -> bool {
        let Size { own, texts } = self.size;
        self.sent.len() + self.waiting.len() > limits.messages
            || own > limits.bytes
            || texts > MISSED_BYTES_MAX.get()
    }
}

#[cfg(test)]
mod tests {
    use switchboard_wire::delivery::{Message, Payload};

    use super::*;

    const LIMITS: BufferLimits = BufferLimits {
        messages: 4,
        bytes: 4096,
    };

    fn tail(n: usize) -> Arc<PushTail> {
        Arc::new(PushTail::of(&Message {
            id: n.to_string().into(),
            data: Payload::Json("1".into()),
            ..Message::default()
        }))
    }

    fn buffer(sent: usize, waiting: usize) -> ReplayBuffer {
        let mut buffer = ReplayBuffer::default();
        for n in 1..=sent {
            buffer.sent(tail(n), LIMITS);
        }
        for n in sent + 1..=sent + waiting {
            assert!(buffer.store(tail(n), 100, LIMITS));
        }
        buffer
    }

    /// Numbers that a client gets if it continues where it was; `None` if it starts over.
    fn ids(missed: &Missed) -> Option<Vec<usize>> {
        missed.complete.then(|| numbers(missed))
    }

    fn numbers(missed: &Missed) -> Vec<usize> {
        missed
            .tails
            .iter()
            .map(|tail| tail.id().parse().unwrap())
            .collect()
    }

    fn broadcast(n: usize) -> Arc<PushTail> {
        Arc::new(PushTail::clone(&tail(n)).shared(0))
    }

    #[test]
    fn a_client_gets_all_missed_messages_or_has_to_start_over() {
        assert_eq!(ids(&buffer(3, 1).missed(2, 0)), Some(vec![2, 3, 4]));
        assert_eq!(ids(&buffer(3, 0).missed(0, 0)), Some(vec![]));
        assert_eq!(
            ids(&buffer(3, 1).missed(0, 100)),
            Some(vec![]),
            "expired messages are dropped"
        );
        assert_eq!(ids(&buffer(9, 0).missed(4, 0)), Some(vec![6, 7, 8, 9]));
        assert_eq!(ids(&buffer(9, 0).missed(5, 0)), None);
        assert_eq!(
            ids(&buffer(3, 2).missed(2, 0)),
            Some(vec![2, 3, 4, 5]),
            "the oldest message made room"
        );
        assert_eq!(ids(&buffer(3, 2).missed(3, 0)), None);
        assert_eq!(
            numbers(&buffer(3, 2).missed(3, 0)),
            [4, 5],
            "messages for the client alone are kept"
        );
    }

    #[test]
    fn a_missing_broadcast_makes_room_for_messages_to_the_client_alone() {
        let mut buffer = buffer(1, 1);
        for n in 3..=5 {
            assert!(buffer.store(broadcast(n), 100, LIMITS));
        }
        assert!(!buffer.store(broadcast(6), 100, LIMITS));
        buffer.record_gap();
        assert!(buffer.has_gap() && buffer.store(tail(7), 100, LIMITS));
        assert_eq!(buffer.bytes(), 2 * (tail(2).bytes() + MESSAGE_OVERHEAD));
        let missed = buffer.missed(0, 0);
        assert_eq!((missed.complete, numbers(&missed)), (false, vec![2, 7]));
    }

    #[test]
    fn a_waiting_message_is_never_dropped_for_a_newer_one() {
        let mut buffer = buffer(2, 4);
        assert!(!buffer.store(tail(7), 100, LIMITS));
        assert_eq!(ids(&buffer.missed(0, 0)), Some(vec![3, 4, 5, 6]));
        let mut large = ReplayBuffer::default();
        let big = Arc::new(PushTail::of(&Message {
            id: "1".into(),
            data: Payload::Json("1".repeat(5000).into()),
            ..Message::default()
        }));
        assert!(
            large.store(Arc::clone(&big), 100, LIMITS),
            "a single message of any size fits"
        );
        assert!(!large.store(tail(2), 100, LIMITS));
        large.sent(big, LIMITS);
    }

    #[test]
    fn only_old_messages_are_freed_by_age() {
        let mut buffer = buffer(2, 0);
        buffer.free_aged(100, 10);
        buffer.sent(tail(3), LIMITS);
        buffer.free_aged(109, 10);
        assert_eq!(buffer.sent.len(), 3);
        buffer.free_aged(110, 10);
        assert_eq!(ids(&buffer.missed(1, 0)), Some(vec![3]));
    }

    #[test]
    fn received_and_unsent_messages_are_not_kept() {
        let mut buffer = buffer(4, 0);
        assert_eq!(buffer.unsent(1)[0].id(), "4");
        buffer.received(1);
        assert_eq!(buffer.bytes(), tail(3).bytes() + MESSAGE_OVERHEAD);
        assert_eq!(ids(&buffer.missed(1, 0)), Some(vec![3]));
    }

    #[test]
    fn a_push_that_comes_late_takes_its_place_among_those_of_its_sender() {
        use switchboard_wire::delivery::{Message, Order};

        let from = |sender, number: u64| {
            Arc::new(PushTail::of(&Message {
                id: number.to_string().into(),
                order: Some(Order { sender, number }),
                ..Message::default()
            }))
        };
        let mut buffer = ReplayBuffer::default();
        buffer.sent(from(1, 2), LIMITS);
        for (sender, number) in [(2, 9), (1, 5), (1, 4)] {
            assert!(buffer.store(from(sender, number), 100, LIMITS));
        }

        assert!(!buffer.store(from(1, 1), 100, LIMITS));
        assert_eq!(ids(&buffer.missed(0, 0)), Some(vec![9, 4, 5]));
    }
}
