//! Rule of the order: no receiver gets a push after a later one of the same sender.

use std::collections::HashMap;

use switchboard_directory::ConnectionId;
use switchboard_runtime::random::Hashing;
use switchboard_wire::delivery::{Delivery, Recipients};

/// Most connections that are remembered. A forgotten one only makes the rule stricter.
const CONNECTIONS_MAX: usize = 8192;

/// Connections for which an idle sender keeps memory.
const IDLE_CAPACITY: usize = 64;

/// Numbers of the latest runs that a sender has sent.
#[derive(Debug, Default)]
pub(super) struct SentRuns {
    latest: u64,
    /// Latest run that may reach any connection: a broadcast, or a message in a replay buffer.
    latest_to_anyone: u64,
    latest_by_connection: HashMap<ConnectionId, u64, Hashing>,
}

impl SentRuns {
    /// Whether the run with this number may still be sent to a connection, or with `None` to the
    /// unknown receivers of a broadcast. It may unless a later run can have reached that receiver.
    pub(super) fn allows(&self, number: u64, receiver: Option<ConnectionId>) -> bool {
        let latest = match receiver {
            Some(id) if self.latest > number => {
                let by_name = self.latest_by_connection.get(&id).copied();
                by_name.unwrap_or_default().max(self.latest_to_anyone)
            }
            _ => self.latest,
        };
        latest <= number
    }

    /// Records a delivery of the run with this number.
    pub(super) fn note(&mut self, number: u64, delivery: &Delivery) {
        self.latest = self.latest.max(number);

        match &delivery.to {
            Recipients::Connections(ids) => {
                for id in ids {
                    let latest = self.latest_by_connection.entry(*id).or_default();
                    *latest = number.max(*latest);
                }
                if self.latest_by_connection.len() > CONNECTIONS_MAX {
                    self.forget_older_half();
                }
            }
            // A notice of a miss puts no message into a replay buffer.
            Recipients::Detached(to) if !to.may_wait => {}
            Recipients::Detached(_) | Recipients::Broadcast(_) => {
                self.latest_to_anyone = self.latest_to_anyone.max(number);
            }
        }
    }

    /// Forgets all connections, when no run is open.
    pub(super) fn clear(&mut self) {
        self.latest_by_connection.clear();
        self.latest_by_connection.shrink_to(IDLE_CAPACITY);
    }

    /// The runs to the forgotten connections then count as runs to anyone.
    fn forget_older_half(&mut self) {
        let mut numbers: Vec<u64> = self.latest_by_connection.values().copied().collect();
        let older = numbers.len() - CONNECTIONS_MAX / 2;
        let (_, &mut border, _) = numbers.select_nth_unstable(older);

        self.latest_by_connection
            .retain(|_, number| *number > border);
        self.latest_to_anyone = self.latest_to_anyone.max(border);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(serial: u64) -> ConnectionId {
        ConnectionId { epoch: 1, serial }
    }

    /// Runs up to `count`, each to the connection with its number.
    fn sent(count: u64) -> SentRuns {
        let mut sent = SentRuns::default();
        for number in 1..=count {
            let delivery = Delivery {
                message: Default::default(),
                to: Recipients::Connections([id(number)].into()),
                resolved: 0,
                granted: 0,
            };
            sent.note(number, &delivery);
        }
        sent
    }

    #[test]
    fn runs_to_other_connections_forbid_no_second_attempt() {
        let sent = sent(1000);

        assert!((1001..2000).all(|other| sent.allows(1, Some(id(other)))));
        assert!(!sent.allows(1, None));
    }

    #[test]
    fn a_forgotten_connection_gets_no_earlier_run() {
        let sent = sent(30_000);

        assert!(sent.latest_by_connection.len() <= CONNECTIONS_MAX);
        assert!((1..30_000).all(|number| !sent.allows(number, Some(id(number + 1)))));
        assert!(sent.allows(26_000, Some(id(0))));
    }
}
