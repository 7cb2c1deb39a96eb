//! State of an open log that its writer thread shares with its readers.

use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};

use tokio::sync::mpsc::WeakUnboundedSender;

use super::engine::Engine;
use super::operation::Operation;
use super::window::{Window, cost};
use crate::counters::LogCounters;
use crate::disk::space::SpaceMonitor;
use crate::entry::{Entry, LogId};

/// State that the users of the log share with its writer thread.
pub(super) struct SharedLog {
    pub(super) dir: PathBuf,
    pub(super) window: Mutex<Window>,
    /// `None` once closed. Locked by the writer while it writes, and by readers of entries that
    /// left the window.
    pub(super) engine: Mutex<Option<Box<dyn Engine>>>,
    /// Queue of the writer, which only the store and the closer keep open.
    pub(super) operations: WeakUnboundedSender<Operation>,
    pub(super) counters: Arc<LogCounters>,
    pub(super) space: Arc<SpaceMonitor>,
    pub(super) read_bytes_max: usize,
}

impl SharedLog {
    pub(super) fn window(&self) -> MutexGuard<'_, Window> {
        self.window
            .lock()
            .expect("nothing panics while it holds the window")
    }

    /// Hands the commit mark to the writer, unless it has the latest one. The lock keeps the mark
    /// ahead of later operations.
    pub(super) fn write_commit_mark(&self) {
        let mut window = self.window();
        if let Some(mark) = window.unwritten_mark.take()
            && let Some(operations) = self.operations.upgrade()
        {
            // A closed log needs no mark.
            let _ = operations.send(Operation::Committed(mark));
        }
    }

    /// Reads entries that left the window.
    pub(super) fn read_engine(
        &self,
        range: Range<u64>,
        bytes_max: usize,
    ) -> io::Result<Vec<Entry>> {
        let engine = self
            .engine
            .lock()
            .expect("the engine's lock is never poisoned");
        let log = engine
            .as_ref()
            .ok_or_else(|| io::Error::other("the log is closed"))?;

        let mut entries = Vec::new();
        let mut bytes = 0;
        for item in log.read(range) {
            let (id, payload) = item?;
            let entry = payload.entry(LogId::from(&id))?;
            bytes += cost(&entry);
            if bytes > bytes_max && !entries.is_empty() {
                break;
            }
            entries.push(entry);
        }
        Ok(entries)
    }
}
