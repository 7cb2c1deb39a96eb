//! Writer of the snapshots that this member takes.

use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use openraft::storage::RaftSnapshotBuilder;
use switchboard_deadline::Backoff;
use tokio::time::{Instant, sleep};
use tracing::warn;

use super::{Snapshot, snapshot_error};
use crate::blocking;
use crate::counters::ReplicaCounters;
use crate::entry::TypeConfig;
use crate::machine::{FrozenState, StateMachine, sync_files};
use crate::snapshot::{Head, SnapshotFile, Snapshots};

/// First pause after a snapshot found no space. The pause doubles with every attempt, because
/// repeated partial writes would keep the disk busy for nothing.
const SNAPSHOT_PAUSE_MIN: Duration = Duration::from_secs(1);

/// Longest pause after a snapshot found no space.
const SNAPSHOT_PAUSE_MAX: Duration = Duration::from_secs(60);

/// Writes a frozen state to a snapshot file, while the machine applies further entries.
pub(crate) struct Builder {
    pub(super) head: Head,
    pub(super) machine: Arc<dyn StateMachine>,
    pub(super) frozen: Mutex<Option<Box<dyn FrozenState>>>,
    pub(super) snapshots: Arc<Snapshots>,
    pub(super) counters: Arc<ReplicaCounters>,
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = SnapshotFile;

    #[tracing::instrument(name = "snapshot", level = "debug", skip_all)]
    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let frozen = self
            .frozen
            .lock()
            .expect("nothing panics while it holds the frozen state")
            .take();
        let mut frozen =
            frozen.ok_or_else(|| io::Error::other("a frozen state is written once"))?;

        // The snapshot lets the log go.
        sync_files(&*self.machine).await?;

        // Waits until there is space for a snapshot as large as the last one and a quarter more, so
        // that a snapshot that is begun can be finished.
        let bytes = self
            .snapshots
            .current()
            .map_or(Ok(0), |current| current.len())?;
        let needed = bytes + bytes / 4;

        tracing::debug!(needed, "a snapshot is written as soon as there is room");
        let mut backoff = Backoff::new(SNAPSHOT_PAUSE_MIN, SNAPSHOT_PAUSE_MAX);
        let (file, began) = loop {
            if !self.snapshots.space.wait_for_room(needed).await {
                return Err(io::Error::other("the replica stops"));
            }

            let began = Instant::now();
            let head = self.head.clone();
            let snapshots = self.snapshots.clone();
            // The frozen state comes back, because another attempt may need it.
            let writing = blocking::run(move || {
                let space = snapshots.space.last_checked();
                let room = space
                    .free
                    .saturating_sub(space.reserve.saturating_add(needed));
                frozen.save_history(head.history.cluster_id, room);
                (snapshots.write(head, &*frozen), frozen)
            });
            let (written, returned) = writing.await.map_err(io::Error::other)?;
            frozen = returned;

            match written {
                Ok(file) => break (file, began),
                Err(e) if e.kind() == io::ErrorKind::StorageFull => {
                    warn!(
                        dir = %self.snapshots.dir.display(),
                        error = %e,
                        "no space for a snapshot; trying again later"
                    );
                    sleep(backoff.next_pause()).await;
                }
                Err(e) => return Err(snapshot_error(&self.counters, &self.snapshots, e)),
            }
        };

        self.counters.snapshots_built.add(began.elapsed());
        self.counters
            .snapshot_bytes
            .store(file.len()?, Ordering::Relaxed);
        Ok(Snapshot {
            meta: file.head.meta.clone(),
            snapshot: file,
        })
    }
}
