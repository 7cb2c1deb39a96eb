//! Inspection of a stopped replica's data directory, which stays unchanged.
//!
//! Opening a log repairs its end, so the log is read from a copy. The result is what a start would
//! find and do.

use std::ffi::OsStr;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use openraft::EntryPayload;
use openraft::storage::{RaftLogReader, RaftLogStorage};

use crate::counters::LogCounters;
use crate::data_dir;
use crate::data_dir::error::StartError;
use crate::data_dir::identity::Identity;
use crate::disk::space::SpaceMonitor;
use crate::entry::{Entry, LogId};
use crate::log::{self, LogOptions, LogReader, LogStore, Owner};
use crate::machine::StateMachine;
use crate::member_history::MemberHistory;
use crate::settings::{Limits, NodeId};
use crate::snapshot::backup::{Backup, BackupInfo};
use crate::snapshot::{self, SnapshotFile};

/// Entries up to which the state is rebuilt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpTo {
    /// The snapshot and the entries known to be committed, as for a start.
    Committed,
    /// All entries of the log. Those not known to be committed may have been committed and
    /// acknowledged, or never.
    Everything,
}

/// Contents of a data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Survey {
    /// Name of the cluster.
    pub cluster: String,
    /// Id of the cluster; 0 if the directory never learned it.
    pub cluster_id: u64,
    /// Node that the directory belongs to.
    pub id: NodeId,
    /// The snapshot, if there is one, with its length in bytes.
    pub snapshot: Option<(BackupInfo, u64)>,
    /// First and last entry of the log, if it has any.
    pub entries: Option<(u64, u64)>,
    /// Last entry known to be committed, by the log's own mark or because a snapshot covers it.
    pub committed: u64,
    /// Last term that the node knew of.
    pub term: u64,
    /// Bytes of a torn write at the end of the log, which a start will cut off.
    pub torn_bytes: u64,
    /// Last entry that the rebuilt state contains.
    pub rebuilt: u64,
}

/// Reads a data directory and rebuilds its state in `machine`, which must be new. `scratch`
/// receives the copy of the log; it must be empty, and the caller removes it. Blocks now and then,
/// so it is meant for a process that does nothing else.
///
/// # Errors
/// As for a start: another process uses the directory, or something in it is damaged, missing, or
/// of another version.
pub async fn survey(
    data_dir: &Path,
    scratch: &Path,
    up_to: UpTo,
    machine: &dyn StateMachine,
) -> Result<Survey, StartError> {
    let _lock = data_dir::lock_existing(data_dir)?;
    let identity = Identity::load(data_dir)?.ok_or_else(|| {
        StartError::Foreign(format!(
            "{} belongs to no node: it has no identity",
            data_dir.display()
        ))
    })?;
    let snapshot = newest_snapshot(&snapshot::dir_in(data_dir))?;

    let io_error = |source| StartError::Io {
        path: scratch.to_owned(),
        source,
    };
    let engine = identity.engine;
    let original_log = log::dir_in(data_dir, engine);
    let copied_log = log::dir_in(scratch, engine);
    std::fs::create_dir(&copied_log).map_err(io_error)?;
    copy_files(&original_log, &copied_log).map_err(io_error)?;

    let owner = Owner {
        id: identity.id,
        nonce: identity.nonce,
    };
    let counters = Arc::new(LogCounters::default());
    let space = Arc::new(SpaceMonitor::new(scratch, 0));
    let mut opened = log::open(LogOptions {
        data_dir: scratch,
        engine,
        owner,
        create: false,
        limits: &Limits::default(),
        counters: counters.clone(),
        space,
    })?;

    let rebuild = StateRebuild {
        machine,
        last_applied: None,
        history: MemberHistory::default(),
    };
    let outcome = rebuild
        .survey(snapshot.as_ref(), &mut opened.store, up_to)
        .await;
    // The caller removes the copy after an error, too, so the log must be closed first.
    opened.closer.close().await;
    let findings = outcome?;

    let snapshot = match snapshot {
        Some(file) => {
            let bytes = file.len().map_err(io_error)?;
            Some((Backup::new(file).about(), bytes))
        }
        None => None,
    };
    Ok(Survey {
        cluster: identity.cluster,
        cluster_id: findings.cluster_id,
        id: identity.id,
        snapshot,
        entries: findings.entries,
        committed: findings.committed,
        term: findings.term,
        torn_bytes: counters.bytes_cut(),
        rebuilt: findings.rebuilt,
    })
}

/// Snapshot that a start would use. Unlike a start, this function removes nothing.
fn newest_snapshot(dir: &Path) -> Result<Option<SnapshotFile>, StartError> {
    let paths = snapshot_paths(dir).map_err(|source| StartError::Io {
        path: dir.to_owned(),
        source,
    })?;
    // The names begin with the zero-padded index, so the greatest one is the newest.
    let Some(newest) = paths.into_iter().max() else {
        return Ok(None);
    };

    let file = snapshot::open_file(&newest).map_err(|e| damaged(&e))?;
    Ok(Some(file))
}

fn snapshot_paths(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        if path.extension() == Some(OsStr::new("snapshot")) {
            paths.push(path);
        }
    }
    Ok(paths)
}

fn damaged(what: &impl ToString) -> StartError {
    StartError::Damaged(what.to_string())
}

fn copy_files(from: &Path, to: &Path) -> io::Result<()> {
    for entry in std::fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            std::fs::create_dir(&target)?;
            copy_files(&entry.path(), &target)?;
        } else {
            std::fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}

/// Combined findings from log and snapshot.
struct LogFindings {
    cluster_id: u64,
    entries: Option<(u64, u64)>,
    committed: u64,
    term: u64,
    rebuilt: u64,
}

/// State between the snapshot and the last wanted entry.
struct StateRebuild<'a> {
    machine: &'a dyn StateMachine,
    last_applied: Option<LogId>,
    history: MemberHistory,
}

impl StateRebuild<'_> {
    async fn survey(
        mut self,
        snapshot: Option<&SnapshotFile>,
        store: &mut LogStore,
        up_to: UpTo,
    ) -> Result<LogFindings, StartError> {
        let log_error = |e: io::Error| damaged(&format!("the log: {e}"));
        let state = store.get_log_state().await.map_err(log_error)?;
        let mut reader = store.get_log_reader().await;
        let vote = reader.read_vote().await.map_err(log_error)?;
        let commit_mark = store.read_committed().await.map_err(log_error)?;

        if let Some(file) = snapshot {
            file.restore(self.machine)
                .map_err(|e| damaged(&format!("{}: {e}", file.path().display())))?;
            self.last_applied = file.head.meta.last_log_id;
            self.history = file.head.history.clone();
        }

        let purged = state.last_purged_log_id;
        let covered = self.last_applied;
        if purged.map(|id| id.index) > covered.map(|id| id.index) {
            let missing = format!(
                "the log is purged up to {purged:?}, but the snapshot covers only {covered:?}"
            );
            return Err(damaged(&missing));
        }

        // A snapshot contains only committed entries, even if the log's mark is behind it.
        let committed = commit_mark.max(covered);
        let target = match up_to {
            UpTo::Committed => committed,
            UpTo::Everything => state.last_log_id.max(covered),
        };
        self.replay(&mut reader, target).await?;

        let first = purged.map_or(0, |id| id.index + 1);
        let entries = state
            .last_log_id
            .filter(|last| last.index >= first)
            .map(|last| (first, last.index));
        let terms = [
            vote.map(|vote| vote.leader_id.term),
            self.last_applied.map(|id| id.leader_id.term),
        ];
        Ok(LogFindings {
            cluster_id: self.history.cluster_id,
            entries,
            committed: committed.map_or(0, |id| id.index),
            term: terms.into_iter().flatten().max().unwrap_or(0),
            rebuilt: self.last_applied.map_or(0, |id| id.index),
        })
    }

    /// Applies the entries after the snapshot, up to `target`.
    async fn replay(
        &mut self,
        reader: &mut LogReader,
        target: Option<LogId>,
    ) -> Result<(), StartError> {
        let end = target.map_or(0, |id| id.index + 1);
        let mut next = self.last_applied.map_or(0, |id| id.index + 1);
        while next < end {
            let read = reader.limited_get_log_entries(next, end).await;
            let entries = read.map_err(|e| damaged(&format!("entry {next} of the log: {e}")))?;
            let first_index = entries.first().map(|entry| entry.log_id.index);
            if first_index != Some(next) {
                return Err(damaged(&format!("entry {next} of the log is missing")));
            }

            for entry in entries {
                next = entry.log_id.index + 1;
                self.apply(&entry)?;
            }
        }
        Ok(())
    }

    fn apply(&mut self, entry: &Entry) -> Result<(), StartError> {
        let id = entry.log_id;
        if let Some(previous) = self.last_applied
            && previous.leader_id > id.leader_id
        {
            return Err(damaged(&format!(
                "entry {id} is of an older term than the one before it"
            )));
        }

        match &entry.payload {
            EntryPayload::Normal(data) => {
                self.machine
                    .apply(id.index, &data.0, None)
                    .map_err(|e| StartError::Restore(e.to_string()))?;
            }
            EntryPayload::Blank => self.machine.applied(id.index),
            EntryPayload::Membership(members) => {
                self.machine.applied(id.index);
                self.history.note(members.nodes());
            }
        }
        self.last_applied = Some(id);
        Ok(())
    }
}
