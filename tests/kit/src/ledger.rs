//! Ledger of numbered messages, which judges every way of delivery alike.

use std::collections::{BTreeMap, BTreeSet};

/// Messages that a sender has taken, and their arrivals. The numbers of one key ascend.
#[derive(Debug, Default)]
pub struct Ledger {
    missing: BTreeSet<(String, u64)>,
    arrived: BTreeMap<String, BTreeSet<u64>>,
    repeated: u64,
    faults: Vec<String>,
}

impl Ledger {
    /// Notes that the sender has taken a message.
    pub fn hand_over(&mut self, key: &str, number: u64) {
        self.missing.insert((key.to_owned(), number));
    }

    /// Notes an arrival. The first arrivals of a key have to be in order.
    pub fn arrive(&mut self, key: &str, number: u64) {
        let last = self.last(key);
        if !self
            .arrived
            .entry(key.to_owned())
            .or_default()
            .insert(number)
        {
            self.repeated += 1;
        } else if !self.missing.remove(&(key.to_owned(), number)) {
            self.faults
                .push(format!("{key} got {number}, which nobody sent"));
        } else if let Some(last) = last.filter(|last| *last > number) {
            self.faults.push(format!("{key} got {number} after {last}"));
        }
    }

    /// Highest number that has arrived for a key.
    pub fn last(&self, key: &str) -> Option<u64> {
        self.arrived.get(key)?.last().copied()
    }

    /// Number of messages that have not arrived.
    pub fn missing(&self) -> usize {
        self.missing.len()
    }

    /// Number of arrivals after the first one of a message.
    pub fn repeated(&self) -> u64 {
        self.repeated
    }

    /// Checks the order, and that the sender has reported exactly the missing messages, as dead
    /// letters or as lost.
    ///
    /// # Errors
    /// The first faults.
    pub fn judge(&self, reported: usize) -> Result<(), String> {
        if !self.faults.is_empty() {
            return Err(self.faults[..self.faults.len().min(10)].join("; "));
        }
        if self.missing.len() != reported {
            let first: Vec<_> = self.missing.iter().take(10).collect();
            return Err(format!(
                "{} are missing and {reported} were reported: {first:?}",
                self.missing.len()
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ledger_finds_losses_disorder_and_strangers() {
        let judged = |arrivals: &[u64], reported| {
            let mut ledger = Ledger::default();
            (0..3).for_each(|number| ledger.hand_over("a", number));
            for number in arrivals {
                ledger.arrive("a", *number);
            }
            ledger.judge(reported).map(|()| ledger.repeated())
        };
        assert_eq!(
            (judged(&[0, 1, 0, 2], 0), judged(&[0, 2], 1)),
            (Ok(1), Ok(0))
        );
        assert!(
            judged(&[0, 2], 0).is_err()
                && judged(&[0, 2, 1], 0).is_err()
                && judged(&[0, 1, 2, 3], 0).is_err()
        );
    }
}
