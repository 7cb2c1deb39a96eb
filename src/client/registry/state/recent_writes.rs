//! Memory of the pushes that their senders may repeat, so that each is written once.

use std::collections::HashMap;

use switchboard_wire::http::{ReplyError, TargetStatus};

use super::deliveries::Write;
use super::{Receipt, Serial};

/// Least number of remembered writes, as in the gateways.
const WRITES_MAX: usize = 65_536;

/// Longest reply that a repetition gets again, in bytes.
const REPLY_BYTES_MAX: usize = 256;

/// Hash of the id of a message, and the socket.
pub(super) type WriteKey = (u64, Serial);

/// Earlier write with the same key.
#[derive(Debug)]
pub(super) enum Earlier {
    /// The message waits for its socket.
    Open,
    Done(Receipt),
    /// The sender has used the key for another message.
    Different,
}

/// Writes of some time. A usual one takes only its numbers.
#[derive(Debug, Default)]
struct Generation {
    fingerprints: HashMap<WriteKey, u64>,
    /// Outcomes other than `written`.
    receipts: HashMap<WriteKey, Receipt>,
}

#[derive(Debug, Default)]
pub(super) struct RecentWrites {
    /// The newer one first.
    generations: [Generation; 2],
    /// Writes that wait for their sockets, each with its fingerprint and its repetitions.
    open: HashMap<WriteKey, (u64, Vec<Write>)>,
}

impl RecentWrites {
    /// Forgets old writes. This happens only between messages, so a broadcast stays whole.
    pub(super) fn make_room(&mut self) {
        if self.generations[0].fingerprints.len() >= WRITES_MAX {
            self.generations.swap(0, 1);
            self.generations[0] = Generation::default();
        }
    }

    /// Finds an earlier write, or else notes this one as open.
    pub(super) fn begin(&mut self, key: WriteKey, fingerprint: u64) -> Option<Earlier> {
        let open = self
            .open
            .get(&key)
            .map(|(known, _)| (*known, Earlier::Open));
        let Some((known, earlier)) = open.or_else(|| self.done(key)) else {
            self.open.insert(key, (fingerprint, Vec::new()));
            return None;
        };

        Some(if known == fingerprint {
            earlier
        } else {
            Earlier::Different
        })
    }

    /// Repetitions that wait for the outcome of an open write.
    pub(super) fn repetitions(&mut self, key: WriteKey) -> Option<&mut Vec<Write>> {
        self.open.get_mut(&key).map(|(_, repetitions)| repetitions)
    }

    /// Notes the outcome of a write, and returns its repetitions. A failed write can be repeated.
    pub(super) fn end(&mut self, key: WriteKey, receipt: &Receipt) -> Vec<Write> {
        let Some((fingerprint, repetitions)) = self.open.remove(&key) else {
            return Vec::new();
        };

        let newer = &mut self.generations[0];
        match receipt.status {
            TargetStatus::Written => {
                newer.fingerprints.insert(key, fingerprint);
            }
            // A message that has timed out at its owner may have taken effect.
            TargetStatus::Acked | TargetStatus::Timeout => {
                newer.fingerprints.insert(key, fingerprint);
                newer.receipts.insert(key, shortened(receipt));
            }
            _ => {}
        }
        repetitions
    }

    fn done(&self, key: WriteKey) -> Option<(u64, Earlier)> {
        self.generations.iter().find_map(|generation| {
            let fingerprint = *generation.fingerprints.get(&key)?;
            let receipt = generation.receipts.get(&key).cloned();
            let receipt = receipt.unwrap_or(TargetStatus::Written.into());
            Some((fingerprint, Earlier::Done(receipt)))
        })
    }
}

fn shortened(receipt: &Receipt) -> Receipt {
    let reply = receipt.reply.as_ref();
    if reply.is_some_and(|reply| reply.get().len() > REPLY_BYTES_MAX) {
        Receipt {
            reply_error: Some(ReplyError::Dropped),
            ..receipt.status.into()
        }
    } else {
        receipt.clone()
    }
}
