//! Applied entries with writes that the file may lack. Their bytes stay in the log.

use std::collections::VecDeque;

use switchboard_directory::{Revision, StoreProgress};

/// Revisions of the entries after the latest snapshot.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    pub(super) progress: StoreProgress,
    /// Revision that the file must have, because the log may have lost the entries up to it.
    pub(super) floor: Revision,
    revisions: VecDeque<Revision>,
}

impl Backlog {
    /// Backlog right after a snapshot with this progress.
    pub(super) fn at(progress: StoreProgress) -> Self {
        Self {
            progress,
            floor: progress.revision,
            revisions: VecDeque::new(),
        }
    }

    pub(super) fn push(&mut self, progress: StoreProgress) {
        self.progress = progress;
        self.revisions.push_back(progress.revision);
    }

    /// First entry after a revision.
    pub(super) fn after(&self, revision: Revision) -> Option<Revision> {
        self.revisions.get(self.count_up_to(revision)).copied()
    }

    /// Forgets the entries that a durable file with this revision has.
    pub(super) fn release(&mut self, revision: Revision) {
        self.revisions.drain(..self.count_up_to(revision));
        self.floor = self.floor.max(revision.min(self.progress.revision));
    }

    fn count_up_to(&self, revision: Revision) -> usize {
        self.revisions.partition_point(|known| *known <= revision)
    }
}
