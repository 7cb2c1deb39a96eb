//! Changes of channels that wait for the webhooks of their app, and the progress of each receiver.
//! The state holds them since format 8.

use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::ChannelChange;
use crate::command::FORMAT_8;
use crate::ids::Revision;
use crate::limits::APP_WEBHOOKS_MAX;
use crate::state::Directory;
use crate::webhooks::{DeadLetter, FeedPlace, WebhookReport, is_within_limits, record_report};

/// Maximum waiting changes of an app. Beyond that the oldest are dropped.
const CHANGES_MAX: usize = 200_000;

/// Outbox of an app. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct AppOutbox {
    /// Changes with the time of their log entry, which no rule reads.
    pub changes: OrdMap<FeedPlace, (u64, ChannelChange)>,
    /// Number of changes that were ever dropped for newer ones.
    pub dropped: u64,
    /// Progress by receiver. The leader chooses the keys.
    pub receivers: OrdMap<u64, Arc<ReceiverProgress>>,
}

/// Progress of one receiver.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceiverProgress {
    /// Latest report. Its users are channels.
    pub report: WebhookReport,
    /// Newest dead letters, in order.
    pub letters: Vec<DeadLetter>,
}

/// Report of the leader about one receiver.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceiverReport {
    /// Id of the app.
    pub app: Arc<str>,
    /// Key of the receiver.
    pub receiver: u64,
    /// Keys of all receivers of the app. The progress of others is forgotten.
    pub current: Vec<u64>,
    /// Progress, with the dead letters that may be new.
    pub progress: ReceiverProgress,
}

/// Outboxes by app.
pub type AppOutboxes = OrdMap<Arc<str>, AppOutbox>;

/// Adds the changes of the log entry with this revision and time to the outboxes of their apps.
pub fn add_changes(
    outboxes: &mut AppOutboxes,
    revision: Revision,
    at_ms: u64,
    changes: impl Iterator<Item = ChannelChange>,
) {
    for (n, change) in (0..).zip(changes) {
        let outbox = outboxes.entry(Arc::clone(&change.app)).or_default();
        outbox
            .changes
            .insert(FeedPlace { revision, n }, (at_ms, change));

        if outbox.changes.len() > CHANGES_MAX {
            outbox.changes = outbox.changes.without_min().1;
            outbox.dropped += 1;
        }
    }
}

impl AppOutbox {
    /// Forgets the changes up to a revision.
    pub fn forget(&mut self, posted: Revision) {
        while let Some(&(first, _)) = self.changes.get_min()
            && first.revision <= posted
        {
            self.changes.remove(&first);
        }
    }
}

impl Directory {
    /// Outboxes of the apps that have had a change since format 8.
    pub fn outboxes(&self) -> &AppOutboxes {
        &self.outboxes
    }

    /// Stores the changes of the entry that was just applied.
    pub(crate) fn store_changes(&mut self, at_ms: u64, changes: &[ChannelChange]) {
        if self.format() >= FORMAT_8 {
            // The entry may have removed the app.
            let changes = changes
                .iter()
                .filter(|change| self.apps.get(&change.app).is_some())
                .cloned();
            add_changes(&mut self.outboxes, self.revision, at_ms, changes);
        }
    }

    /// Records a report, unless it goes back. Returns whether it is recorded.
    pub(super) fn report_receiver(&mut self, report: &ReceiverReport) -> bool {
        let ReceiverReport {
            app,
            receiver,
            current,
            progress,
        } = report;
        if self.apps.get(app).is_none()
            || current.len() > APP_WEBHOOKS_MAX
            || !current.contains(receiver)
        {
            return false;
        }

        let receivers = &mut self.outboxes.entry(Arc::clone(app)).or_default().receivers;
        *receivers = receivers
            .clone()
            .into_iter()
            .filter(|(key, _)| current.contains(key))
            .collect();

        let known = Arc::make_mut(receivers.entry(*receiver).or_default());
        record_report(
            &mut known.report,
            &mut known.letters,
            &progress.report,
            &progress.letters,
        )
    }

    pub(super) fn check_outboxes(&self) -> Result<(), String> {
        let is_right = |app: &Arc<str>, outbox: &AppOutbox| {
            self.apps.get(app).is_some()
                && outbox.changes.len() <= CHANGES_MAX
                && outbox.changes.iter().all(|(place, (_, change))| {
                    change.app == *app && place.revision <= self.revision
                })
                && outbox.receivers.len() <= APP_WEBHOOKS_MAX
                && outbox
                    .receivers
                    .values()
                    .all(|known| is_within_limits(&known.report, &known.letters))
        };

        for (app, outbox) in &self.outboxes {
            if !is_right(app, outbox) {
                return Err(format!("the outbox of the app {app} is invalid"));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Movement;

    #[test]
    fn a_full_outbox_counts_what_it_drops() {
        let change = ChannelChange {
            app: "a".into(),
            channel: "c".into(),
            user: None,
            movement: Movement::Arrival,
        };
        let mut outboxes = AppOutboxes::default();
        add_changes(
            &mut outboxes,
            1,
            0,
            std::iter::repeat_n(change.clone(), CHANGES_MAX),
        );
        add_changes(&mut outboxes, 2, 0, std::iter::repeat_n(change, 3));
        let mut outbox = outboxes["a"].clone();
        assert_eq!(
            (outbox.dropped, outbox.changes.get_min().unwrap().0),
            (3, FeedPlace { revision: 1, n: 3 })
        );
        outbox.forget(1);
        assert_eq!(outbox.changes.len(), 3);
    }
}
