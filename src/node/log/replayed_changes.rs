//! Reader of the changes of channels in stored logs before format 8.
//!
//! A state of such a format has no outboxes, so its unposted changes exist only as log entries
//! after its snapshot. They can't enter the state when these are replayed: nodes have different
//! snapshots, and their states would differ. No new entry adds to them.

use switchboard_directory::{AppOutboxes, ChannelChange, Directory, FORMAT_8, add_changes};
use switchboard_runtime::lock::Lock;

/// Changes that the replay of an old log has produced, and that no outbox of the state holds.
#[derive(Debug, Default)]
pub(super) struct ReplayedChanges(Lock<AppOutboxes>);

impl ReplayedChanges {
    /// Takes the changes of the entry that `directory` has just applied, unless it holds them.
    pub(super) fn note(&self, directory: &Directory, at_ms: u64, changes: &[ChannelChange]) {
        if directory.format() < FORMAT_8 {
            let changes = changes.iter().cloned();
            add_changes(&mut self.0.lock(), directory.revision(), at_ms, changes);
        }
    }

    /// Changes that are not posted yet. The others are forgotten.
    pub(super) fn unposted(&self, directory: &Directory) -> AppOutboxes {
        let mut outboxes = self.0.lock();
        for (app, mut outbox) in std::mem::take(&mut *outboxes) {
            outbox.forget(directory.posted(&app));
            if !outbox.changes.is_empty() && directory.apps().get(&app).is_some() {
                outboxes.insert(app, outbox);
            }
        }
        outboxes.clone()
    }
}
