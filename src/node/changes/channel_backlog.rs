//! Changes of channels that the webhooks of their apps may not have got yet.
//!
//! Every node keeps them until the log records that they were posted, so a new leader continues
//! where the last one was. A departure waits, and an arrival within that time cancels it. The times
//! are those of the log entries, so all nodes cancel the same pairs.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use switchboard_directory::{ChannelChange, Movement, Revision};
use switchboard_runtime::expiring_map::ExpiringMap;

/// Time in which a client can come back without causing a webhook, in ms.
const RETURN_MS: u64 = 3000;

/// Time that an arrival may take from its proposal to this node, in ms.
const COMMIT_MS: u64 = 100;

/// Maximum waiting departures, and maximum other changes, of an app.
const CHANGES_MAX: usize = 200_000;

/// Backlogs by app.
pub(crate) type ChannelBacklogs = BTreeMap<Arc<str>, ChannelBacklog>;

/// Channel, and member if any.
type Subject = (Arc<str>, Option<Arc<str>>);

/// Backlog of one app.
#[derive(Debug, Default)]
pub(crate) struct ChannelBacklog {
    departures: ExpiringMap<Subject, (Revision, ChannelChange), u64>,
    /// Changes to post, in order.
    due: VecDeque<(Revision, ChannelChange)>,
    /// Number of due changes that this node has given to its sender.
    taken: usize,
    newest: Revision,
}

impl ChannelBacklog {
    /// Adds a change of the log entry with this revision and time.
    pub(crate) fn add(&mut self, revision: Revision, at_ms: u64, change: ChannelChange) {
        self.newest = revision;
        self.release(at_ms);
        let subject = (Arc::clone(&change.channel), change.user.clone());
        if change.movement == Movement::Departure {
            self.departures.insert(subject, (revision, change), at_ms.saturating_add(RETURN_MS));
        } else if self.departures.remove(&subject).is_none() {
            self.due.push_back((revision, change));
        }
        let excess = self.due.len().saturating_sub(CHANGES_MAX);
        self.forget_first(excess);
    }

    fn release(&mut self, now_ms: u64) {
        while let Some((_, change)) =
            self.departures.pop_expired(now_ms).or_else(|| self.departures.pop_if_full(CHANGES_MAX))
        {
            self.due.push_back(change);
        }
    }

    fn forget_first(&mut self, changes: usize) {
        self.due.drain(..changes);
        self.taken = self.taken.saturating_sub(changes);
    }

    /// Forgets the changes that a leader has posted. Returns whether any are left.
    pub(crate) fn forget(&mut self, posted: Revision) -> bool {
        self.forget_first(self.due.iter().take_while(|(revision, _)| *revision <= posted).count());
        self.newest > posted
    }

    /// Takes the changes that are due, and were neither taken nor posted yet.
    pub(crate) fn take(&mut self, now_ms: u64, posted: Revision) -> Vec<(Revision, ChannelChange)> {
        self.release(now_ms.saturating_sub(COMMIT_MS));
        let first = std::mem::replace(&mut self.taken, self.due.len());
        self.due.range(first..).filter(|(revision, _)| *revision > posted).cloned().collect()
    }

    /// Makes all changes available again, for a new sender.
    pub(crate) fn rewind(&mut self) {
        self.taken = 0;
    }

    /// Revision up to which all changes were taken.
    pub(crate) fn taken_up_to(&self) -> Revision {
        let left = self.departures.iter().map(|(_, change)| change).chain(self.due.range(self.taken..));
        left.map(|(revision, _)| revision - 1).min().unwrap_or(self.newest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quick_return_is_silent_and_a_new_sender_repeats_what_is_not_recorded() {
        let mut backlog = ChannelBacklog::default();
        let moves = [
            ("a", Movement::Departure),
            ("b", Movement::Departure),
            ("a", Movement::Arrival),
            ("c", Movement::Arrival),
        ];
        for (revision, (channel, movement)) in (1..).zip(moves) {
            backlog.add(
                revision,
                0,
                ChannelChange { app: "app".into(), channel: channel.into(), user: None, movement },
            );
        }
        let take = |backlog: &mut ChannelBacklog, now_ms, posted| -> Vec<Revision> {
            backlog.take(now_ms, posted).iter().map(|(revision, _)| *revision).collect()
        };
        assert_eq!((take(&mut backlog, 1000, 0), backlog.taken_up_to()), (vec![4], 1));
        assert_eq!((take(&mut backlog, 4000, 0), backlog.taken_up_to()), (vec![2], 4));
        assert!(backlog.forget(2));
        backlog.rewind();
        assert_eq!(take(&mut backlog, 4000, 2), [4]);
        assert!(!backlog.forget(4));
    }
}
