//! Log in memory that the nodes of a test share, and whose answers a test chooses.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, ready};
use switchboard_directory::{Revision, StoreProgress, StoreWrite};
use switchboard_runtime::lock::Lock;
use switchboard_wire::store_link::DiskSpace;
use switchboard_wire::stored::StoreError;

use crate::embedded::{ConfirmedRules, Engine, Log, Membership};

pub(super) const RESERVE: u64 = 1 << 20;

/// Fate of a proposal.
#[derive(Debug, Clone, Copy)]
pub(super) enum Fate {
    /// The entry counts, and its proposer has to find that out.
    CountsUnseen,
    /// A later leader has dropped the entry.
    Dropped,
}

#[derive(Debug, Default)]
pub(super) struct Entries {
    pub(super) progress: StoreProgress,
    /// Progress at the latest snapshot.
    pub(super) snapshot: StoreProgress,
    pub(super) entries: Vec<(StoreProgress, Bytes)>,
    /// Running stores, by the ids of their nodes.
    pub(super) engines: Vec<(u64, Engine)>,
    pub(super) next_fates: Vec<Fate>,
    pub(super) nodes: u64,
    /// Node that leads, less 1.
    pub(super) leader: u64,
}

impl Entries {
    /// Shows a store all entries, as a start of its node does.
    pub(super) fn attach(&mut self, node: u64, engine: &Engine) {
        engine.note_snapshot(self.snapshot);
        for (progress, _) in &self.entries {
            engine.note(*progress);
        }
        self.engines.push((node, engine.clone()));
    }

    pub(super) fn purge(&mut self) {
        self.snapshot = self.progress;
        self.entries.clear();
    }

    fn append(&mut self, write: StoreWrite, writes: &[u8]) -> Option<Revision> {
        let fate = self.next_fates.pop();
        if write.after != self.progress.revision || matches!(fate, Some(Fate::Dropped)) {
            return None;
        }

        // Entries of the directory lie between those of the store.
        self.progress.revision += 3;
        self.progress.is_replicated |= write.is_replicated;
        self.entries
            .push((self.progress, Bytes::copy_from_slice(writes)));
        for (_, engine) in &self.engines {
            engine.note(self.progress);
        }
        fate.is_none().then_some(self.progress.revision)
    }
}

/// The log as one node sees it.
pub(super) struct MemoryLog {
    pub(super) node: u64,
    pub(super) entries: Arc<Lock<Entries>>,
    pub(super) free: Arc<AtomicU64>,
    /// Held to stall the store's thread.
    pub(super) disk: Arc<Lock<()>>,
}

impl Log for MemoryLog {
    fn leads(&self) -> bool {
        self.entries.lock().leader + 1 == self.node
    }

    fn membership(&self) -> Membership {
        Membership {
            cluster_id: Some(7),
            others: (1..=self.entries.lock().nodes)
                .filter(|id| *id != self.node)
                .collect(),
        }
    }

    fn disk(&self) -> DiskSpace {
        DiskSpace {
            free: self.free.load(Ordering::Relaxed),
            reserve: RESERVE,
        }
    }

    fn rules(&self) -> Option<ConfirmedRules> {
        drop(self.disk.lock());
        None
    }

    fn read(&self, revision: Revision) -> BoxFuture<'_, io::Result<Bytes>> {
        let log = self.entries.lock();
        let found = log.entries.iter().rfind(|(at, _)| at.revision == revision);
        ready(Ok(found.unwrap().1.clone())).boxed()
    }

    fn propose<'a>(
        &'a self,
        write: StoreWrite,
        writes: &'a [u8],
    ) -> BoxFuture<'a, Result<Option<Revision>, StoreError>> {
        ready(Ok(self.entries.lock().append(write, writes))).boxed()
    }

    fn confirm(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        ready(Ok(())).boxed()
    }

    fn purge(&self) -> BoxFuture<'_, io::Result<()>> {
        ready(Ok(())).boxed()
    }

    fn can_erase(&self) -> bool {
        true
    }
}
