//! End of retained changes by their age, and with their app. Each node decides by its own clock,
//! because the state does not depend on these changes.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use switchboard_directory::{AppChange, Apps};
use switchboard_raft::Raft;
use switchboard_runtime::{clock, threads};
use tokio::time::sleep;

use super::files::SegmentFiles;
use super::hub::WatchHub;

/// Longest pause between two looks at the age. A change ends at most this much late.
const PAUSE_MAX: Duration = Duration::from_secs(600);

/// Pause after an erasure, which reads all files, so that further removals share the next one.
const ERASURE_PAUSE: Duration = Duration::from_secs(2);

/// Task that ends retained changes, in memory and in files.
pub(crate) struct ChangeExpiry {
    pub(crate) raft: Raft,
    pub(crate) hub: Arc<WatchHub>,
    pub(crate) files: Arc<SegmentFiles>,
    pub(crate) age_max: Duration,
}

impl ChangeExpiry {
    pub(crate) async fn run(self) {
        self.raft.loaded().await;
        tokio::join!(self.end_old_changes(), self.erase_removed_apps());
    }

    async fn end_old_changes(&self) {
        loop {
            self.hub.backfilled().await;
            let floor = self.hub.floor();
            self.hub
                .expire(clock::wall_ms(), clock::millis(self.age_max));
            if self.hub.floor() > floor {
                self.change_files(SegmentFiles::cut_at_floor).await;
            }

            sleep(PAUSE_MAX.min(self.age_max / 8)).await;
        }
    }

    async fn erase_removed_apps(&self) {
        let mut apps = self.hub.follow_apps();
        // At the start, the files may have apps that were removed before.
        let mut former: Option<Apps> = None;
        loop {
            self.hub.backfilled().await;
            let current = apps.borrow_and_update().clone();
            if let Some(current) = &current
                && former
                    .as_ref()
                    .is_none_or(|former| has_lost_app(former, current))
            {
                self.change_files(SegmentFiles::erase_removed_apps).await;
                sleep(ERASURE_PAUSE).await;
            }

            former = current;
            apps.changed().await.expect("this task keeps the hub");
        }
    }

    async fn change_files(&self, change: fn(&SegmentFiles, u64) -> io::Result<()>) {
        let Some(cluster_id) = self.raft.status().cluster_id else {
            return;
        };

        let files = Arc::clone(&self.files);
        if let Ok(Err(error)) = threads::run_blocking(move || change(&files, cluster_id)).await {
            tracing::warn!(%error, "retained events that have ended can't be removed from the disk");
        }
    }
}

fn has_lost_app(former: &Apps, current: &Apps) -> bool {
    current
        .changes_since(former)
        .iter()
        .any(|change| match change {
            AppChange::Removed(_) => true,
            AppChange::Put(app) => former
                .get(&app.id)
                .is_some_and(|known| !app.continues(known)),
        })
}
