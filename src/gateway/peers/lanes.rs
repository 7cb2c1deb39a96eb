//! Lanes of a link: frames that enter the outboxes in the order of their arrival.

use std::collections::HashMap;
use std::sync::Arc;

use switchboard_runtime::random::Hashing;
use switchboard_wire::delivery::{Delivery, DeliveryBatch};

/// Frames that wait for each other.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum Lane {
    /// Broadcasts to one topic, or to all. Those that wait enter together, and share their writes.
    Topic(Option<Arc<str>>),
    /// Other frames of a sender that relies on their order.
    Sender(u64),
}

impl Lane {
    fn of(batch: &DeliveryBatch) -> Option<Self> {
        let topic = &batch.deliveries.first()?.message.topic;
        let is_for_it =
            |delivery: &Delivery| delivery.is_broadcast() && delivery.message.topic == *topic;
        if batch.deliveries.iter().all(is_for_it) {
            return Some(Self::Topic(topic.clone()));
        }
        batch.sender().map(Self::Sender)
    }
}

/// Frames of one link that have not entered the outboxes.
#[derive(Debug, Default)]
pub(super) struct Lanes {
    /// Frames that wait, for each lane that is in use.
    waiting: HashMap<Lane, Vec<DeliveryBatch>, Hashing>,
    /// Lanes in use of which no frames are entering.
    due: Vec<Lane>,
    /// Lane and number of the frames of each sender. Its next frame follows them in any case.
    senders: HashMap<u64, (Lane, usize), Hashing>,
}

impl Lanes {
    /// Adds a frame to its lane, or returns it if it needs none.
    pub(super) fn add(&mut self, batch: DeliveryBatch) -> Option<DeliveryBatch> {
        let Some(mut lane) = Lane::of(&batch) else {
            return Some(batch);
        };
        if let Some(sender) = batch.sender() {
            let (in_use, count) = self.senders.entry(sender).or_insert((lane, 0));
            *count += 1;
            lane = in_use.clone();
        }

        let waiting = self.waiting.entry(lane).or_insert_with_key(|lane| {
            self.due.push(lane.clone());
            Vec::new()
        });
        waiting.push(batch);
        None
    }

    /// Takes the frames of a lane that may enter now. [`Self::finish`] must follow.
    pub(super) fn take_due(&mut self) -> Option<(Lane, Vec<DeliveryBatch>)> {
        let lane = self.due.pop()?;
        let waiting = self.waiting.get_mut(&lane).expect("a due lane is in use");
        Some((lane, std::mem::take(waiting)))
    }

    /// Records that the frames which were taken from a lane have entered.
    pub(super) fn finish<'a>(
        &mut self,
        lane: Lane,
        batches: impl Iterator<Item = &'a DeliveryBatch>,
    ) {
        for sender in batches.filter_map(DeliveryBatch::sender) {
            let (_, count) = self.senders.get_mut(&sender).expect("`add` has counted it");
            *count -= 1;
            if *count == 0 {
                self.senders.remove(&sender);
            }
        }

        if self.waiting[&lane].is_empty() {
            self.waiting.remove(&lane);
        } else {
            self.due.push(lane);
        }
    }

    /// Whether frames with a sender have not entered.
    pub(super) fn has_senders(&self) -> bool {
        !self.senders.is_empty()
    }
}
