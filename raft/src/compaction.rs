//! Compaction of the log: when to take snapshots, and how much of the log to keep for lagging
//! members.
//!
//! openraft purges what a snapshot covers, except for `entries_kept_after_snapshot` and for what it
//! is just streaming to a member. So a member that answers gets the log, however slow it is. This
//! module adds two rules:
//!
//! - While a member receives a snapshot, no newer one is taken. A newer one would purge the entries
//!   that this member needs next, and it would receive one snapshot after another without end.
//! - Both kinds of consideration end at `log_bytes_held_max`. Above that size a snapshot is taken
//!   anyway, and the streams to members that are behind it end. Then the log is purged, and these
//!   members receive the snapshot.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use openraft::LogIdOptionExt;
use openraft::async_runtime::watch::WatchReceiver;
use switchboard_deadline::Deadline;
use tracing::info;

use crate::apply::{OpenRaft, Progress};
use crate::counters::ReplicaCounters;
use crate::settings::Limits;

/// Interval at which the size of the log is checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The same interval while the log is small and no entry is applied.
const IDLE_INTERVAL: Duration = Duration::from_secs(2);

/// Transfers to members that lag behind.
#[derive(Default)]
pub(crate) struct LaggingMembers {
    /// Number of snapshots that are being sent.
    sending: AtomicUsize,
    /// Entries below this index are not streamed any more.
    floor: AtomicU64,
}

/// Marks a snapshot as being sent while this value lives.
pub(crate) struct SnapshotInTransit<'a>(&'a LaggingMembers);

impl Drop for SnapshotInTransit<'_> {
    fn drop(&mut self) {
        self.0.sending.fetch_sub(1, Ordering::Relaxed);
    }
}

impl LaggingMembers {
    pub(crate) fn sending(&self) -> SnapshotInTransit<'_> {
        self.sending.fetch_add(1, Ordering::Relaxed);
        SnapshotInTransit(self)
    }

    /// Whether the entry after `prev` may still be streamed to a member.
    pub(crate) fn may_stream(&self, prev: Option<u64>) -> bool {
        prev.map_or(0, |prev| prev + 1) >= self.floor.load(Ordering::Relaxed)
    }
}

/// Takes snapshots and limits the log, until the replica stops.
pub(crate) async fn run(
    raft: &OpenRaft,
    progress: &Progress,
    counters: &ReplicaCounters,
    limits: &Limits,
    lagging: &LaggingMembers,
) {
    let mut purged_at = 0;
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let (snapshot, purged) = {
            let metrics = raft.metrics();
            let metrics = metrics.borrow_watched();
            (metrics.snapshot.index().unwrap_or(0), metrics.purged.index().unwrap_or(0))
        };
        let bytes = counters.log.bytes();
        let held = bytes > limits.log_bytes_held_max;
        if lagging.sending.load(Ordering::Relaxed) > 0 && !held {
            continue;
        }
        let (large, since) = (bytes > limits.snapshot_every_log_bytes, progress.index().saturating_sub(snapshot));
        let outcome = if large && snapshot > purged_at {
            // A few large entries weigh as much as many small ones, so none of them are kept behind
            // the snapshot.
            purged_at = snapshot;
            raft.trigger().purge_log(snapshot).await
        } else if since >= limits.snapshot_every_entries || (large && since > 0) {
            raft.trigger().snapshot().await
        } else {
            if !large {
                let _ = Deadline::after(IDLE_INTERVAL).limit(progress.wait_for(snapshot + since + 1)).await;
            }
            Ok(())
        };
        if held && purged < purged_at && lagging.floor.fetch_max(purged_at + 1, Ordering::Relaxed) <= purged_at {
            info!(
                bytes,
                purged,
                snapshot,
                "members that are behind get a snapshot: the log that they need is too large to be kept"
            );
        }
        if outcome.is_err() {
            return;
        }
    }
}
