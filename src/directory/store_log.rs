//! Order of the writes of the embedded message store. The state has none of their bytes.

use serde::{Deserialize, Serialize};

use super::command::FORMAT_14;
use super::ids::Revision;
use super::state::Directory;

/// Progress of the embedded store in the log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreProgress {
    /// Revision of the latest entry with writes; 0 before the first one.
    pub revision: Revision,
    /// Whether the writes so far have all messages. Until then, the node of the
    /// [`StoreChoice`](crate::StoreChoice) may have some that only its own file holds.
    pub is_replicated: bool,
}

/// Condition and effect of the writes in an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreWrite {
    /// Revision of the store on which the writes were computed. At any other one they are void.
    pub after: Revision,
    /// Whether the store has all messages with these writes.
    pub is_replicated: bool,
}

impl Directory {
    /// Progress of the embedded store.
    pub fn store_progress(&self) -> StoreProgress {
        self.store_progress
    }

    /// Returns whether the writes count.
    pub(super) fn write_store(&mut self, write: StoreWrite, revision: Revision) -> bool {
        let progress = &mut self.store_progress;
        if write.after != progress.revision {
            return false;
        }

        progress.revision = revision;
        progress.is_replicated |= write.is_replicated;
        true
    }

    /// State of a new cluster whose first node has all messages in a store at this revision.
    #[must_use]
    pub fn with_replicated_store(mut self) -> Self {
        self.newest_format = self.newest_format.max(FORMAT_14);
        self.store_progress = StoreProgress {
            revision: self.revision,
            is_replicated: true,
        };
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Command, Entry, Outcome};

    #[test]
    fn writes_count_only_on_the_store_that_they_were_computed_on() {
        let mut directory = Directory::new();
        for (revision, after, counts) in [(5, 0, true), (6, 0, false), (7, 6, false), (9, 5, true)]
        {
            let write = StoreWrite {
                after,
                is_replicated: !counts,
            };
            let entry = Entry {
                at_ms: 0,
                commands: vec![Command::WriteStore(write)],
            };
            assert_eq!(
                directory.apply(revision, &entry).outcomes,
                [Outcome::StoreWritten(counts)]
            );
        }

        let mut bytes = Vec::new();
        directory.write_to(&mut bytes).unwrap();
        let progress = Directory::read_from(&mut &bytes[..])
            .unwrap()
            .store_progress();
        assert_eq!((progress.revision, progress.is_replicated), (9, false));
    }
}
