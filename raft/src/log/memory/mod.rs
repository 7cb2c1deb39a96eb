//! Log engine for simulations, in memory, on a disk that loses unsynced writes in a crash.
//!
//! Durable writes are kept apart from others. Of the others, a crash keeps the first ones, as a
//! torn write would. An append can be cut between its entries.

mod disk;

use std::io;
use std::ops::Range;
use std::path::Path;

use super::engine::{Engine, Entries, FlushCompletion, LogState, Record, RecoveryError};
use disk::LogContents;
pub use disk::{Disk, Flaw};

/// Unsynced writes that a disk holds back if it only pretends to sync.
const HELD_BACK: usize = 64;

/// Log of one member, as it was written.
pub(super) struct MemoryEngine {
    written: LogContents,
    disk: Disk,
}

impl MemoryEngine {
    pub(super) fn open(dir: &Path, durable: Option<u64>) -> Result<MemoryEngine, RecoveryError> {
        let disk = Disk::below(dir);
        let mut state = disk.state();
        match durable {
            // A log is only created in an empty directory.
            None => {
                state.durable = LogContents::default();
                state.pending = Vec::new();
            }
            Some(end) if state.durable.end < end => {
                let what = format!(
                    "it was durable up to {end}, and ends at {}",
                    state.durable.end
                );
                return Err(RecoveryError::Damaged {
                    file: dir.to_owned(),
                    offset: None,
                    what,
                });
            }
            Some(_) => {}
        }

        let written = state.durable.clone();
        drop(state);
        Ok(MemoryEngine { written, disk })
    }
}

impl Engine for MemoryEngine {
    fn log_state(&self) -> LogState {
        self.written.log_state
    }

    fn write(&mut self, record: Record) -> io::Result<()> {
        let singly: Vec<Record> = match record {
            Record::Append(entries) => entries
                .into_iter()
                .map(|entry| Record::Append(vec![entry]))
                .collect(),
            record => vec![record],
        };

        let mut state = self.disk.state();
        for record in singly {
            state.pending.push(record.clone());
            self.written.apply(record);
        }
        Ok(())
    }

    fn flush(&mut self, sync: bool) -> io::Result<FlushCompletion> {
        let disk = self.disk.clone();
        Ok(Box::new(move || {
            let mut state = disk.state();
            if state.failing {
                return Err(io::Error::other("the simulated disk fails"));
            }

            // Nothing else is written while a flush is under way.
            let all = state.pending.len();
            match state.flaw {
                Flaw::AcknowledgesUnsynced => state.sync(all.saturating_sub(HELD_BACK)),
                _ if sync => state.sync(all),
                _ => {}
            }
            Ok(())
        }))
    }

    fn read(&self, range: Range<u64>) -> Entries<'_> {
        let end = range.end.max(range.start);
        Box::new(
            self.written
                .entries
                .range(range.start..end)
                .map(|(_, entry)| Ok(entry.clone())),
        )
    }

    fn end(&self) -> u64 {
        self.written.end
    }

    fn on_disk_bytes(&self) -> u64 {
        self.written
            .entries
            .values()
            .map(|(_, payload)| payload.bytes())
            .sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::{Entry, LeaderId, LogId};
    use crate::log::record::DiskPayload;
    use openraft::EntryPayload;

    fn append(range: Range<u64>) -> Record {
        let blank = |index| Entry {
            log_id: LogId {
                leader_id: LeaderId {
                    term: 1,
                    node_id: 1,
                },
                index,
            },
            payload: EntryPayload::Blank,
        };
        Record::Append(
            range
                .map(|index| {
                    (
                        (&blank(index).log_id).into(),
                        DiskPayload::of(&blank(index)),
                    )
                })
                .collect(),
        )
    }

    fn indices(log: &MemoryEngine) -> Vec<u64> {
        log.read(0..u64::MAX)
            .map(|entry| entry.unwrap().0.index)
            .collect()
    }

    #[test]
    fn a_crash_keeps_what_was_synced_and_the_first_part_of_the_rest() {
        let dir = Path::new("a simulated disk");
        let mut log = MemoryEngine::open(dir, None).unwrap();
        log.write(append(0..3)).unwrap();
        log.flush(true).unwrap()().unwrap();
        let durable = log.end();
        log.write(append(3..9)).unwrap();
        let disk = Disk::below(dir);
        assert_eq!((indices(&log).len(), disk.unsynced()), (9, 6));
        drop(log);
        disk.crash(2);
        let log = MemoryEngine::open(dir, Some(durable)).unwrap();
        assert_eq!(
            (indices(&log), log.log_state().last.map(|last| last.index)),
            ((0..5).collect(), Some(4))
        );
    }

    #[test]
    fn a_disk_that_only_says_that_it_syncs_is_found_out_at_the_next_start() {
        let dir = Path::new("a simulated disk that lies");
        let disk = Disk::below(dir);
        disk.set_flaw(Flaw::AcknowledgesUnsynced);
        let mut log = MemoryEngine::open(dir, None).unwrap();
        log.write(append(0..3)).unwrap();
        log.flush(true).unwrap()().unwrap();
        let durable = log.end();
        drop(log);
        disk.crash(0);
        assert!(matches!(
            MemoryEngine::open(dir, Some(durable)),
            Err(RecoveryError::Damaged { .. })
        ));
    }
}
