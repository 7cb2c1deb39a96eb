//! Simulated disk, which holds one log and loses unsynced writes in a crash.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use crate::log::engine::{LogState, Record, dir_in};
use crate::log::record::{DiskLogId, DiskPayload};
use crate::settings::LogEngine;

thread_local! {
    static DISKS: RefCell<HashMap<PathBuf, Disk>> = RefCell::default();
}

/// Contents of a log.
#[derive(Clone, Debug, Default)]
pub(super) struct LogContents {
    pub(super) log_state: LogState,
    pub(super) entries: BTreeMap<u64, (DiskLogId, DiskPayload)>,
    /// Number that grows with every write.
    pub(super) end: u64,
}

impl LogContents {
    pub(super) fn apply(&mut self, record: Record) {
        self.end += 1;
        match record {
            Record::Owner(owner) => self.log_state.owner = Some(owner),
            Record::Vote(vote) => self.log_state.vote = Some(vote),
            Record::Append(entries) => {
                for (id, payload) in entries {
                    self.log_state.last = Some(id);
                    self.entries.insert(id.index, (id, payload));
                }
            }
            Record::TruncateFrom(index) => {
                self.entries.split_off(&index);
                self.log_state.last = self
                    .entries
                    .last_key_value()
                    .map(|(_, (id, _))| *id)
                    .or(self.log_state.purged);
            }
            Record::PurgeUpto(upto) => {
                self.entries = self.entries.split_off(&(upto.index + 1));
                self.log_state.purged = Some(upto);
                self.log_state.last = self
                    .log_state
                    .last
                    .filter(|last| last.index > upto.index)
                    .or(Some(upto));
            }
            Record::Committed(id) => self.log_state.committed = Some(id),
        }
    }
}

/// Fault of a disk that the system must detect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Flaw {
    /// No fault.
    #[default]
    None,
    /// The disk acknowledges a sync that has only begun.
    AcknowledgesUnsynced,
    /// The disk never stores a vote.
    ForgetsVotes,
}

/// Contents and behaviour of one disk.
pub(super) struct State {
    pub(super) durable: LogContents,
    /// Writes behind the durable ones, in order. Each entry of an append is one of them.
    pub(super) pending: Vec<Record>,
    pub(super) pace: Box<dyn FnMut() -> Duration + Send>,
    pub(super) flaw: Flaw,
    pub(super) failing: bool,
}

impl Default for State {
    fn default() -> State {
        State {
            durable: LogContents::default(),
            pending: Vec::new(),
            pace: Box::new(|| Duration::ZERO),
            flaw: Flaw::None,
            failing: false,
        }
    }
}

impl State {
    pub(super) fn sync(&mut self, first: usize) {
        for record in self.pending.drain(..first.min(self.pending.len())) {
            match record {
                Record::Vote(_) if self.flaw == Flaw::ForgetsVotes => self.durable.end += 1,
                record => self.durable.apply(record),
            }
        }
    }
}

/// Disk below one log. Clones are the same disk.
#[derive(Clone)]
pub struct Disk(Arc<Mutex<State>>);

impl Disk {
    /// Disk of a data directory's log, on this thread.
    pub fn of(data_dir: &Path) -> Disk {
        Disk::below(&dir_in(data_dir, LogEngine::Memory))
    }

    pub(crate) fn below(log_dir: &Path) -> Disk {
        DISKS.with_borrow_mut(|disks| {
            disks
                .entry(log_dir.to_owned())
                .or_insert_with(|| Disk(Arc::new(Mutex::new(State::default()))))
                .clone()
        })
    }

    /// Sets the source of flush durations, for all further flushes.
    pub fn set_pace(&self, pace: impl FnMut() -> Duration + Send + 'static) {
        self.state().pace = Box::new(pace);
    }

    /// Sets the fault of the disk.
    pub fn set_flaw(&self, flaw: Flaw) {
        self.state().flaw = flaw;
    }

    /// Sets whether every further flush fails.
    pub fn set_failing(&self, failing: bool) {
        self.state().failing = failing;
    }

    /// Number of writes that a crash would leave to chance. An append counts once for each entry,
    /// so that it can be torn.
    pub fn unsynced(&self) -> usize {
        self.state().pending.len()
    }

    /// Simulates a crash of the machine: of the unsynced writes the first `kept` survive. Must be
    /// called after the replica has ended.
    pub fn crash(&self, kept: usize) {
        let mut state = self.state();
        state.sync(kept);
        state.pending.clear();
    }

    /// Gives another disk the durable contents of this one.
    #[cfg(test)]
    pub(crate) fn copy_to(&self, other: &Disk) {
        other.state().durable = self.state().durable.clone();
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("nothing panics while it holds a disk")
    }

    /// Waits for the duration of one flush.
    pub(crate) async fn work(&self) {
        let pause = (self.state().pace)();
        tokio::time::sleep(pause).await;
    }
}
