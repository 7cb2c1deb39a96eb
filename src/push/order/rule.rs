//! Rule of the order: no receiver gets a push after a later one of the same sender.

use switchboard_directory::ConnectionId;
use switchboard_wire::delivery::{Delivery, Recipients};

/// Slots for connections. Two connections in one slot only make the rule stricter.
const SLOTS: usize = 256;

/// Numbers of the latest runs that a sender has sent.
#[derive(Debug, Default)]
pub(super) struct SentRuns {
    latest: u64,
    /// Latest run that may reach any connection: a broadcast, or a message in a replay buffer.
    latest_to_anyone: u64,
    /// Latest run for the connections of each slot. Empty before the first one.
    latest_by_slot: Vec<u64>,
}

impl SentRuns {
    /// Whether the run with this number may still be sent to a connection, or with `None` to the
    /// unknown receivers of a broadcast. It may unless a later run can have reached that receiver.
    pub(super) fn allows(&self, number: u64, receiver: Option<ConnectionId>) -> bool {
        let latest = match receiver {
            None => self.latest,
            Some(id) => {
                let by_name = self.latest_by_slot.get(slot_of(id)).copied();
                by_name.unwrap_or_default().max(self.latest_to_anyone)
            }
        };
        latest <= number
    }

    /// Records a delivery of the run with this number.
    pub(super) fn note(&mut self, number: u64, delivery: &Delivery) {
        self.latest = self.latest.max(number);

        match &delivery.to {
            Recipients::Connections(ids) => {
                self.latest_by_slot.resize(SLOTS, 0);
                for id in ids {
                    let latest = &mut self.latest_by_slot[slot_of(*id)];
                    *latest = number.max(*latest);
                }
            }
            Recipients::Detached(to) if !to.may_wait => {}
            Recipients::Detached(_) | Recipients::Broadcast(_) => {
                self.latest_to_anyone = self.latest_to_anyone.max(number);
            }
        }
    }
}

/// Neighbouring serials get different slots, also in neighbouring epochs.
fn slot_of(id: ConnectionId) -> usize {
    let mixed = id.epoch.wrapping_mul(97).wrapping_add(id.serial);
    (mixed % SLOTS as u64) as usize
}
