//! Scheduled backups: a task that keeps a recent backup of the cluster in a directory.
//!
//! The directory is the only record of the schedule. A backup is due when the newest one of this
//! cluster is one interval old, whichever node wrote it. So the schedule survives restarts and new
//! node ids, and nodes that share a directory make one backup per interval together.

mod copy;
pub(crate) mod folder;

use std::io;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use metrics::{Counter, Gauge, counter, gauge};
use switchboard_api::StateError;
use switchboard_deadline::{Backoff, Deadline};
use switchboard_push::view::View;
use switchboard_raft::Raft;
use switchboard_runtime::net::LogThrottle;
use switchboard_runtime::{clock, random, threads};
use tokio::runtime::Handle;
use tokio::task::JoinError;
use tokio::time::{Instant, sleep};

use crate::api::backups::Backups;
use crate::backup_file::verify;
use crate::log::view::NodeView;
use folder::{BackupName, Folder};

/// Interval of the checks for a cluster and for a majority.
const POLL_EVERY: Duration = Duration::from_millis(200);

/// Shortest and longest time after which an unfinished attempt counts as failed. Between the two,
/// the time is one interval.
const OVERDUE_MIN: Duration = Duration::from_secs(5);
const OVERDUE_MAX: Duration = Duration::from_secs(600);

/// Longest wait for a majority. It covers the start of a cluster, which is no failure.
const MAJORITY_WITHIN: Duration = Duration::from_secs(60);

/// Pause after the first failure. It doubles up to the interval, as an attempt costs a snapshot.
const FIRST_RETRY: Duration = Duration::from_secs(15);

/// Longest addition to a wait. The node that wakes first makes the backup of a shared directory.
const JITTER_MAX: Duration = Duration::from_secs(30);

/// Place and interval of scheduled backups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupSchedule {
    /// Directory of the backups.
    pub dir: PathBuf,
    /// Time between two backups.
    pub every: Duration,
}

impl BackupSchedule {
    /// Default time between two backups.
    pub const EVERY: Duration = Duration::from_secs(3600);
}

/// Task that makes the scheduled backups of a node.
pub(crate) struct BackupTask {
    schedule: BackupSchedule,
    /// Number of backups of this cluster that stay in the directory, at least 1.
    keep: usize,
    raft: Raft,
    view: Arc<NodeView>,
    backups: Backups,
    last_success: Gauge,
    failures: Counter,
    warnings: LogThrottle,
}

/// Reason why a scheduled backup has failed.
#[derive(Debug, thiserror::Error)]
enum BackupError {
    #[error("it is not finished after {seconds} s; check whether the disk hangs")]
    Overdue { seconds: u64 },
    #[error("no majority confirms the state of this node; see `switchboard status`")]
    NoMajority,
    #[error(transparent)]
    DiskReserve(io::Error),
    #[error(transparent)]
    Snapshot(#[from] StateError),
    #[error(
        "{0}; --backup-dir needs a parent that exists, free space, and the permission to write"
    )]
    Folder(#[source] io::Error),
    #[error(transparent)]
    Thread(#[from] JoinError),
}

/// Result of a successful attempt.
struct NextBackup {
    /// Newest backup in the directory.
    after: BackupName,
    /// Time until that backup is one interval old.
    due_in: Duration,
}

impl BackupTask {
    pub(crate) fn new(
        schedule: BackupSchedule,
        keep: usize,
        raft: Raft,
        view: Arc<NodeView>,
        backups: Backups,
        process: &Arc<str>,
    ) -> Self {
        gauge!("switchboard_backup_interval_seconds", "process" => Arc::clone(process))
            .set(schedule.every.as_secs_f64());
        let last_success = gauge!(
            "switchboard_backup_last_success_timestamp_seconds",
            "process" => Arc::clone(process)
        );
        let failures =
            counter!("switchboard_backup_failures_total", "process" => Arc::clone(process));

        Self {
            schedule,
            keep,
            raft,
            view,
            backups,
            last_success,
            failures,
            warnings: LogThrottle::default(),
        }
    }

    /// Makes backups until the task is dropped.
    pub(crate) async fn run(self) {
        let folder = self.folder().await;
        let every = self.schedule.every;
        let mut expired = None;
        let mut backoff = Backoff::new(FIRST_RETRY, every);

        loop {
            let pause = match self
                .report_while_overdue(self.attempt(&folder, expired))
                .await
            {
                Ok(NextBackup { after, due_in }) => {
                    // The wait is on the monotonic clock. After it, this backup is old, whatever
                    // the wall clock says by then.
                    expired = Some(after);
                    backoff.reset();
                    due_in
                }
                Err(why) => {
                    self.report(&why);
                    backoff.next_pause()
                }
            };

            let jitter = random::jittered((every / 20).min(JITTER_MAX) / 2, 1.0);
            sleep(pause + jitter).await;
        }
    }

    /// Waits until this node belongs to a cluster, whose id is a part of every file name.
    async fn folder(&self) -> Folder {
        loop {
            let status = self.raft.status();
            if let Some(cluster_id) = status.cluster_id {
                return Folder {
                    dir: self.schedule.dir.clone(),
                    cluster_id,
                    node: status.id,
                };
            }
            sleep(POLL_EVERY).await;
        }
    }

    fn overdue_after(&self) -> Duration {
        self.schedule.every.clamp(OVERDUE_MIN, OVERDUE_MAX)
    }

    /// Waits for an attempt, and reports a failure for each period that it is overdue. The attempt
    /// is never abandoned: each further one would leave another thread in a file system that hangs.
    async fn report_while_overdue<T>(&self, attempt: impl Future<Output = T>) -> T {
        let mut attempt = pin!(attempt);
        let began = Instant::now();

        loop {
            match Deadline::after(self.overdue_after())
                .limit(&mut attempt)
                .await
            {
                Ok(done) => return done,
                Err(_) => self.report(&BackupError::Overdue {
                    seconds: began.elapsed().as_secs(),
                }),
            }
        }
    }

    fn report(&self, why: &BackupError) {
        self.failures.increment(1);
        if self.warnings.is_due() {
            tracing::warn!(dir = ?self.schedule.dir, "a scheduled backup failed: {why}");
        }
    }

    fn note_success(&self, backup: BackupName) {
        self.last_success.set(backup.wall_ms as f64 / 1000.0);
    }

    /// Makes a backup, unless the directory has a recent one other than `expired`.
    async fn attempt(
        &self,
        folder: &Folder,
        expired: Option<BackupName>,
    ) -> Result<NextBackup, BackupError> {
        let every = self.schedule.every;
        let found = in_folder(folder, |folder| folder.prepare()).await?;
        let now_ms = clock::wall_ms();
        let newest = folder::newest_first(found.clone(), now_ms).first().copied();

        if let Some(newest) = newest.filter(|newest| Some(*newest) != expired)
            && let Some(age) = newest.age(now_ms)
        {
            self.note_success(newest);
            if age < every {
                return Ok(NextBackup {
                    after: newest,
                    due_in: every - age,
                });
            }
        }

        self.confirm_majority().await?;
        let began = Instant::now();
        let saved = self.save(folder, found).await?;
        self.note_success(saved);

        let after = newest
            .filter(|newest| newest.revision > saved.revision)
            .unwrap_or(saved);
        Ok(NextBackup {
            after,
            due_in: every.saturating_sub(began.elapsed()),
        })
    }

    /// Waits until this node has all acknowledged changes. Copies of an outdated state must not
    /// take the places of older backups, nor count as recent ones.
    async fn confirm_majority(&self) -> Result<(), BackupError> {
        let deadline = Deadline::after((self.overdue_after() / 2).min(MAJORITY_WITHIN));
        while self.view.linearize().await.is_err() {
            if deadline.has_passed() {
                return Err(BackupError::NoMajority);
            }
            sleep(POLL_EVERY).await;
        }
        Ok(())
    }

    /// Writes a backup and removes old ones. `found` are the backups from before the attempt.
    async fn save(
        &self,
        folder: &Folder,
        found: Vec<BackupName>,
    ) -> Result<BackupName, BackupError> {
        copy::check_reserve(&self.raft.space(), 0).map_err(BackupError::DiskReserve)?;

        let wall_ms = clock::wall_ms();
        let backup = self.backups.open().await?;
        let name = BackupName {
            cluster_id: folder.cluster_id,
            wall_ms,
            revision: backup.revision,
        };

        let raft = self.raft.clone();
        let runtime = Handle::current();
        let keep = self.keep;
        in_folder(folder, move |folder| {
            let (partial, file) = folder.begin()?;
            copy::write(backup, file, &raft, &runtime)?;
            verify(&mut io::BufReader::new(std::fs::File::open(
                partial.path(),
            )?))?;
            folder.publish(partial, name, &found, keep)
        })
        .await
    }
}

/// Runs work in the directory on a thread of its own, which may hang without harm.
async fn in_folder<T: Send + 'static>(
    folder: &Folder,
    work: impl FnOnce(Folder) -> io::Result<T> + Send + 'static,
) -> Result<T, BackupError> {
    let folder = folder.clone();
    let result = threads::run_blocking(move || work(folder)).await?;
    result.map_err(BackupError::Folder)
}
