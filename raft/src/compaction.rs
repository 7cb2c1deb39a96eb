//! Compaction of the log: when to take snapshots, and how much of the log to keep for lagging
//! members.
//!
//! A restart loads the snapshot and replays the log behind it. So a snapshot is taken when that
//! replay costs several loads. The entries before the former snapshot are purged then: a
//! member that lacks them gets its state sooner from a snapshot. The number of entries and the size
//! of the log have limits, too.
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
//!
//! The limits follow the size of a large state. Cheap entries cause no snapshot until the log has
//! half the size of the last one. And the log is held up to four times that size, so a member can
//! receive a snapshot while entries go on.
//!
//! A member that lacks entries gets the application's files with the snapshot. So beside large
//! files, the log is purged only for its size, and then first up to the former snapshot.
//!
//! All members have the same log. With the same limits they would all write a large snapshot at
//! once, and every majority would be slow. So each member has its own share of the limits.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use openraft::LogIdOptionExt;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::Fatal;
use switchboard_deadline::Deadline;
use tracing::info;

use crate::apply::{Backlog, OpenRaft, Progress};
use crate::counters::ReplicaCounters;
use crate::entry::TypeConfig;
use crate::log::LogReader;
use crate::machine::{StateFiles, StateMachine};
use crate::settings::Limits;

/// Interval at which the size of the log is checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The same interval while the log is small and no entry is applied.
const IDLE_INTERVAL: Duration = Duration::from_secs(2);

/// Share of the limits at which each member writes a large snapshot, in eighths, by its rank.
const EIGHTHS: [u64; 5] = [8, 7, 6, 9, 10];

/// Cost of a replay at which a snapshot is taken, in percent of the last snapshot's size. A member
/// votes during a replay, and restarts are rare, but snapshots cost CPU time and writes all day.
const REPLAY_PERCENT: u64 = 450;

/// Cost of a replay that is worth no snapshot: it takes about as long as the start of a process.
const REPLAY_COST_MIN: u64 = 8 << 20;

/// Transfers to members that lag behind.
#[derive(Default)]
pub(crate) struct LaggingMembers {
    /// Number of snapshots that are being sent.
    sending: AtomicUsize,
    /// Entries below this index are not streamed any more.
    floor: AtomicU64,
    /// Whether a member waits for the replacement of a damaged snapshot.
    needs_new_snapshot: AtomicBool,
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

    /// Asks for a snapshot in place of a damaged one, also without new entries.
    pub(crate) fn ask_for_new_snapshot(&self) {
        self.needs_new_snapshot.store(true, Ordering::Relaxed);
    }

    /// Whether the entry after `prev` may still be streamed to a member.
    pub(crate) fn may_stream(&self, prev: Option<u64>) -> bool {
        prev.map_or(0, |prev| prev + 1) >= self.floor.load(Ordering::Relaxed)
    }
}

/// Sizes of the log, in bytes, beside a snapshot.
#[derive(Debug, PartialEq, Eq)]
struct Thresholds {
    /// Cost of a replay at which a snapshot is taken, whatever the size of the log.
    replay_cost: u64,
    /// Number of entries after which a snapshot is taken.
    entries: u64,
    /// Below this size the number of entries causes no snapshot.
    snapshot_min: u64,
    /// Above this size one is taken, whatever that number.
    snapshot_max: u64,
    /// Above this size the log is no longer kept for lagging members.
    held_max: u64,
}

impl Thresholds {
    /// `rank` is the position of this member among all.
    fn beside(snapshot_bytes: u64, rank: usize, limits: &Limits) -> Self {
        let (state, eighths) = if snapshot_bytes >= limits.large_snapshot_bytes {
            (snapshot_bytes, EIGHTHS[rank % EIGHTHS.len()])
        } else {
            (0, 8)
        };
        let share = |limit: u64| limit.saturating_mul(eighths).div_ceil(8);

        Self {
            replay_cost: share(snapshot_bytes / 100 * REPLAY_PERCENT).max(REPLAY_COST_MIN),
            entries: share(limits.snapshot_every_entries),
            snapshot_min: share(state / 2),
            snapshot_max: share(limits.snapshot_every_log_bytes.max(state / 2)),
            held_max: limits.log_bytes_held_max.max(state.saturating_mul(4)),
        }
    }
}

/// Task that takes snapshots and limits the log.
pub(crate) struct Compaction {
    pub(crate) raft: OpenRaft,
    pub(crate) machine: Arc<dyn StateMachine>,
    pub(crate) log: LogReader,
    pub(crate) backlog: Arc<Backlog>,
    pub(crate) progress: Arc<Progress>,
    pub(crate) counters: Arc<ReplicaCounters>,
}

impl Compaction {
    /// Runs until the replica stops. Also writes the commit mark of the last entry before a pause.
    pub(crate) async fn run(self, limits: &Limits, lagging: &LaggingMembers) {
        let Compaction {
            raft,
            machine,
            log,
            backlog,
            progress,
            counters,
        } = self;
        let mut purge_target = 0;
        let mut latest = 0;
        let mut former = 0;
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;

            // An entry is committed before it is applied, so the mark covers this index.
            let applied = progress.index();
            log.write_commit_mark();
            if !backlog.is_empty() {
                continue;
            }

            let (snapshot, purged, rank) = {
                let metrics = raft.metrics();
                let metrics = metrics.borrow_watched();
                let rank = metrics
                    .membership_config
                    .nodes()
                    .filter(|(id, _)| **id < metrics.id)
                    .count();
                (
                    metrics.snapshot.index().unwrap_or(0),
                    metrics.purged.index().unwrap_or(0),
                    rank,
                )
            };
            if snapshot > latest {
                former = std::mem::replace(&mut latest, snapshot);
            }

            let bytes = counters.log.bytes();
            let file_bytes = machine.files().map_or(0, StateFiles::bytes);
            let has_large_files = file_bytes >= limits.large_snapshot_bytes;
            let snapshot_bytes = counters.snapshot_bytes.load(Ordering::Relaxed);
            let mut thresholds = Thresholds::beside(snapshot_bytes, rank, limits);
            thresholds.held_max = thresholds.held_max.max(file_bytes.saturating_mul(2));

            let holds_too_much = bytes > thresholds.held_max;
            // A newer snapshot would purge the entries that the receiver needs next.
            if lagging.sending.load(Ordering::Relaxed) > 0 && !holds_too_much {
                continue;
            }

            let large = bytes > thresholds.snapshot_max;
            let new_entries = applied.saturating_sub(snapshot);
            let is_due = new_entries >= thresholds.entries && bytes >= thresholds.snapshot_min;
            let is_costly = machine.replay_cost() >= thresholds.replay_cost;
            let is_damaged = lagging.needs_new_snapshot.swap(false, Ordering::Relaxed);
            let outcome = if large && snapshot > purge_target {
                // A few large entries weigh as much as many small ones, so none of them are kept
                // behind the snapshot.
                let keeps_some = has_large_files && former > purge_target;
                purge_target = if keeps_some { former } else { snapshot };
                raft.trigger().purge_log(purge_target).await
            } else if is_costly && !has_large_files {
                replace_snapshot(&raft, snapshot).await
            } else if is_due || is_costly || is_damaged || (large && new_entries > 0) {
                raft.trigger().snapshot().await
            } else {
                if !large {
                    // An idle member wakes less often. The next entry ends the wait.
                    let _ = Deadline::after(IDLE_INTERVAL)
                        .limit(progress.wait_for(snapshot + new_entries + 1))
                        .await;
                }
                Ok(())
            };

            // openraft does not purge entries that it is streaming, so those streams must end.
            if holds_too_much && purged < purge_target {
                let former_floor = lagging.floor.fetch_max(purge_target + 1, Ordering::Relaxed);
                if former_floor <= purge_target {
                    info!(
                        bytes,
                        purged,
                        snapshot,
                        "members that are behind get a snapshot: the log that they need is too large to be kept"
                    );
                }
            }

            if outcome.is_err() {
                return;
            }
        }
    }
}

/// Purges the log up to the current snapshot, and takes the next one.
async fn replace_snapshot(raft: &OpenRaft, current: u64) -> Result<(), Fatal<TypeConfig>> {
    raft.trigger().purge_log(current).await?;
    raft.trigger().snapshot().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limits_follow_a_large_snapshot() {
        let mib = 1 << 20;
        let beside = |size: u64| {
            let Thresholds {
                snapshot_min,
                snapshot_max,
                held_max,
                ..
            } = Thresholds::beside(size * mib, 0, &Limits::default());
            [snapshot_min, snapshot_max, held_max].map(|bytes| bytes / mib)
        };
        assert_eq!(
            [10, 100, 1000, 10_000].map(beside),
            [
                [0, 256, 1024],
                [50, 256, 1024],
                [500, 500, 4000],
                [5000, 5000, 40_000]
            ]
        );
    }
}
