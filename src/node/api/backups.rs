//! Snapshots and backups on request. A backup is the file of a snapshot, followed by a copy of the
//! embedded message store if the cluster has one.

use std::sync::Arc;

use futures_util::{StreamExt, stream};
use switchboard_api::{Backup, StateError};
use switchboard_raft::{Raft, SnapshotError};
use switchboard_store::embedded::{Engine, StoreCopy};
use switchboard_wire::http::SnapshotTaken;
use tokio::sync::Semaphore;

/// Maximum concurrent backups. Each occupies the disk space of its snapshot until its reader is
/// done.
const CONCURRENT_MAX: usize = 2;

/// Service that takes snapshots and sends backups. Clones share the limit of concurrent backups.
#[derive(Debug, Clone)]
pub(crate) struct Backups {
    raft: Raft,
    store: Engine,
    permits: Arc<Semaphore>,
}

impl Backups {
    pub(crate) fn new(raft: Raft, store: Engine) -> Self {
        Self {
            raft,
            store,
            permits: Arc::new(Semaphore::new(CONCURRENT_MAX)),
        }
    }

    /// Takes a snapshot of the applied state.
    pub(crate) async fn snapshot(&self) -> Result<SnapshotTaken, StateError> {
        let revision = self
            .raft
            .trigger_snapshot()
            .await
            .map_err(|error| unavailable(&error))?;
        Ok(SnapshotTaken { revision })
    }

    /// Opens a backup for a caller of the API.
    pub(crate) async fn backup(&self) -> Result<Backup, StateError> {
        let backup = self.open().await?;
        tracing::info!(
            revision = backup.revision,
            bytes = backup.bytes,
            "a backup is being sent"
        );
        Ok(backup)
    }

    /// Takes a snapshot of the applied state and opens its file.
    pub(crate) async fn open(&self) -> Result<Backup, StateError> {
        let permit = Arc::clone(&self.permits)
            .try_acquire_owned()
            .map_err(|_| StateError::Busy)?;

        let backup = self
            .raft
            .backup()
            .await
            .map_err(|error| unavailable(&error))?;
        let revision = backup.about().index;
        let bytes = backup
            .bytes()
            .map_err(|error| StateError::Unavailable(format!("the snapshot: {error}")))?;

        // The copy is at least as new as the snapshot, so it has all that the snapshot counts on.
        let messages = self.store.export().await;
        let messages = messages.map_err(|error| StateError::Unavailable(error.to_string()))?;
        let bytes = bytes + messages.as_ref().map_or(0, StoreCopy::bytes);
        let messages = stream::iter(messages).flat_map(StoreCopy::parts);

        // When a reader disconnects, the parts are dropped, and the permit with them.
        let parts = backup.parts().chain(messages).map(move |part| {
            let _held = &permit;
            part
        });
        Ok(Backup {
            revision,
            bytes,
            parts: Box::pin(parts),
        })
    }
}

fn unavailable(error: &SnapshotError) -> StateError {
    StateError::Unavailable(error.to_string())
}
