//! Processes under a fault. This register keeps combined faults from stopping a majority of voters.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

/// Family of the faults that break links and leave all processes running.
pub const PARTITIONS: &str = "partition";

/// Processes under a fault, by the family of the fault. A process is under one fault at a time.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Claims {
    held: BTreeMap<&'static str, BTreeSet<String>>,
    /// Processes harmed since the last call of [`Self::harmed_lately`].
    lately: BTreeSet<String>,
}

impl Claims {
    /// Adds processes to a fault.
    pub fn take(&mut self, family: &'static str, names: impl IntoIterator<Item = String>) {
        let names: Vec<String> = names.into_iter().collect();
        if family != PARTITIONS {
            self.lately.extend(names.iter().cloned());
        }
        self.held.entry(family).or_default().extend(names);
    }

    /// Records the end of a process that no fault holds.
    pub fn note_harm(&mut self, name: &str) {
        self.lately.insert(name.to_owned());
    }

    /// Whether a fault affects the process itself, and not only its links.
    pub fn is_harmed(&self, name: &str) -> bool {
        self.held
            .iter()
            .any(|(family, names)| *family != PARTITIONS && names.contains(name))
    }

    /// Processes harmed since the last call, including those that have recovered.
    pub fn harmed_lately(&mut self) -> BTreeSet<String> {
        mem::take(&mut self.lately)
    }

    /// Ends a fault and returns its processes.
    pub fn release(&mut self, family: &str) -> BTreeSet<String> {
        self.held.remove(family).unwrap_or_default()
    }

    /// Processes under this fault.
    pub fn of(&self, family: &str) -> BTreeSet<String> {
        self.held.get(family).cloned().unwrap_or_default()
    }

    /// Whether a process is under any fault.
    pub fn holds(&self, name: &str) -> bool {
        self.held.values().any(|names| names.contains(name))
    }

    /// Whether no process is under a fault.
    pub fn is_empty(&self) -> bool {
        self.held.values().all(BTreeSet::is_empty)
    }

    /// Number of these voters that may still fail without a loss of the majority.
    pub fn spare<'a>(&self, voters: impl Iterator<Item = &'a String>) -> usize {
        let (mut all, mut out) = (0, 0);
        for voter in voters {
            all += 1;
            out += usize::from(self.holds(voter));
        }
        (usize::saturating_sub(all, 1) / 2).saturating_sub(out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_majority_stays_in_order_whatever_is_combined() {
        let voters: Vec<String> = (1..=5).map(|id| format!("node-{id}")).collect();
        let mut claims = Claims::default();
        assert_eq!(claims.spare(voters.iter()), 2);
        assert_eq!(claims.spare(voters[..4].iter()), 1);
        claims.take("kill", ["node-1".to_owned(), "gw-1".to_owned()]);
        claims.take("pause", ["node-2".to_owned()]);
        assert_eq!(claims.spare(voters.iter()), 0, "gateways don't count");
        claims.take("power", ["node-3".to_owned()]);
        assert_eq!(
            claims.spare(voters.iter()),
            0,
            "a fault that takes more may have been asked for"
        );
        assert_eq!(claims.release("kill").len(), 2);
        assert!(!claims.holds("node-1") && claims.holds("node-2") && !claims.is_empty());
        claims.release("power");
        assert_eq!(claims.spare(voters.iter()), 1);
        claims.take(PARTITIONS, ["node-4".to_owned()]);
        assert!(
            claims.is_harmed("node-2") && !claims.is_harmed("node-4"),
            "it runs, and may reach others"
        );
        assert!(claims.harmed_lately().contains("node-3") && claims.harmed_lately().is_empty());
    }
}
