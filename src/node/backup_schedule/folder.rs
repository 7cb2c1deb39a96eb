//! Directory of scheduled backups: the names of its files, their order, and their removal.
//!
//! A file counts only if its name is exactly one that this module writes. A cluster removes only
//! backups with its own id, so a new or restored cluster leaves those of its predecessor alone.
//! All functions that touch the directory block.

use std::cmp::Reverse;
use std::fmt;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use switchboard_directory::Revision;
use switchboard_runtime::clock;
use switchboard_wire::http::cluster_id;

/// Time by which the clock of another node may be ahead, in milliseconds.
const SKEW_MS: u64 = 5000;

/// Time without a write after which the partial file of another node is a leftover, in seconds.
const ABANDONED_S: u64 = 3600;

/// Name of a backup: `switchboard-CLUSTER_ID-20300131T120000.000Z-REVISION.backup`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BackupName {
    pub(crate) cluster_id: u64,
    /// Wall clock of the writer when the backup began.
    pub(super) wall_ms: u64,
    pub(super) revision: Revision,
}

impl fmt::Display for BackupName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Some network volumes allow no colon.
        let time = clock::rfc3339(self.wall_ms).replace(['-', ':'], "");
        write!(
            f,
            "switchboard-{}-{time}-{}.backup",
            cluster_id(self.cluster_id),
            self.revision
        )
    }
}

impl BackupName {
    fn parse(text: &str) -> Option<Self> {
        let mut parts = text
            .strip_prefix("switchboard-")?
            .strip_suffix(".backup")?
            .split('-');
        let name = Self {
            cluster_id: u64::from_str_radix(parts.next()?, 16).ok()?,
            wall_ms: clock::wall_ms_of(parts.next()?)?,
            revision: parts.next()?.parse().ok()?,
        };

        (name.to_string() == text).then_some(name)
    }

    /// Age of the backup; `None` if its time lies in the future, because a clock is or was wrong.
    pub(super) fn age(self, now_ms: u64) -> Option<Duration> {
        let is_past = self.wall_ms <= now_ms.saturating_add(SKEW_MS);
        is_past.then(|| Duration::from_millis(now_ms.saturating_sub(self.wall_ms)))
    }
}

/// Sorts the backups of one cluster. Revisions decide, because they grow whatever the clocks do.
pub(crate) fn newest_first(mut backups: Vec<BackupName>, now_ms: u64) -> Vec<BackupName> {
    backups.sort_by_key(|backup| {
        Reverse((
            backup.revision,
            backup.age(now_ms).is_some(),
            backup.wall_ms,
        ))
    });
    backups
}

/// Backups of all clusters in a directory.
pub(crate) fn list(dir: &Path) -> io::Result<Vec<BackupName>> {
    Ok(files(dir)?
        .iter()
        .filter_map(|name| BackupName::parse(name))
        .collect())
}

/// Names of the regular files in a directory.
fn files(dir: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_type().is_ok_and(|kind| kind.is_file())
            && let Ok(name) = entry.file_name().into_string()
        {
            names.push(name);
        }
    }
    Ok(names)
}

fn partial_name(cluster: u64, node: u64) -> String {
    format!(".switchboard-{}-{node}.partial", cluster_id(cluster))
}

fn is_partial(name: &str) -> bool {
    let parsed = || {
        let (cluster, node) = name
            .strip_prefix(".switchboard-")?
            .strip_suffix(".partial")?
            .split_once('-')?;
        Some(partial_name(
            u64::from_str_radix(cluster, 16).ok()?,
            node.parse().ok()?,
        ))
    };
    parsed().is_some_and(|own| own == name)
}

/// Removes a file, which another node may have removed just before.
fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(io::Error::new(
            error.kind(),
            format!("{} can't be removed: {error}", path.display()),
        )),
        _ => Ok(()),
    }
}

/// File of a backup that is being written. Dropping it removes the file.
pub(super) struct PartialFile(PathBuf);

impl PartialFile {
    pub(super) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for PartialFile {
    fn drop(&mut self) {
        // A published file has another name by now. The next attempt removes a leftover.
        drop(fs::remove_file(&self.0));
    }
}

/// Directory of backups, as one node of one cluster uses it.
#[derive(Debug, Clone)]
pub(super) struct Folder {
    pub(super) dir: PathBuf,
    pub(super) cluster_id: u64,
    pub(super) node: u64,
}

impl Folder {
    /// Creates the directory if needed, removes what crashes left, and lists the backups of this
    /// cluster. A missing parent is an error, because it may be a volume that is not mounted.
    pub(super) fn prepare(&self) -> io::Result<Vec<BackupName>> {
        if let Err(error) = DirBuilder::new().mode(0o700).create(&self.dir)
            && !self.dir.is_dir()
        {
            return Err(error);
        }

        let own = partial_name(self.cluster_id, self.node);
        let now_s = clock::wall_ms() / 1000;
        let is_abandoned =
            |file: fs::Metadata| now_s.saturating_sub(file.mtime().unsigned_abs()) > ABANDONED_S;
        for name in files(&self.dir)? {
            if !is_partial(&name) {
                continue;
            }

            let path = self.dir.join(&name);
            if name == own {
                remove(&path)?;
            } else if path.metadata().is_ok_and(is_abandoned) {
                // The file of another user is no reason to omit a backup.
                drop(remove(&path));
            }
        }

        self.backups()
    }

    fn backups(&self) -> io::Result<Vec<BackupName>> {
        Ok(list(&self.dir)?
            .into_iter()
            .filter(|backup| backup.cluster_id == self.cluster_id)
            .collect())
    }

    /// Creates the file of the next backup, for its owner alone.
    pub(super) fn begin(&self) -> io::Result<(PartialFile, File)> {
        let path = self.dir.join(partial_name(self.cluster_id, self.node));
        let file = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&path)?;
        Ok((PartialFile(path), file))
    }

    /// Gives a verified file its name, and then removes the oldest backups beyond `keep`. If
    /// another node has added a backup to those `found` before, that one serves this interval
    /// instead. Returns the backup that does.
    pub(super) fn publish(
        &self,
        partial: PartialFile,
        name: BackupName,
        found: &[BackupName],
        keep: usize,
    ) -> io::Result<BackupName> {
        // Only backups from before the rename are removed, so two nodes never remove each other's.
        let now_ms = clock::wall_ms();
        let others = newest_first(self.backups()?, now_ms);
        if let Some(other) = others
            .first()
            .filter(|other| !found.contains(other) && other.age(now_ms).is_some())
        {
            return Ok(*other);
        }

        let path = self.dir.join(name.to_string());
        fs::rename(partial.path(), &path)?;
        drop(partial);

        // Some network volumes can't sync a directory.
        if let Err(error) = File::open(&self.dir)?.sync_all()
            && !matches!(
                error.kind(),
                ErrorKind::InvalidInput | ErrorKind::Unsupported
            )
        {
            return Err(error);
        }
        tracing::info!(file = ?path, revision = name.revision, "a scheduled backup is saved");

        let old = others
            .iter()
            .filter(|other| **other != name)
            .skip(keep.saturating_sub(1));
        // One file that can't be removed does not keep the others.
        let mut first_error = None;
        for old in old {
            if let Err(error) = remove(&self.dir.join(old.to_string())) {
                first_error.get_or_insert(error);
            }
        }
        first_error.map_or(Ok(name), Err)
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    const HOUR_MS: u64 = 3_600_000;

    fn folder(dir: &tempfile::TempDir, node: u64) -> Folder {
        Folder {
            dir: dir.path().join("backups"),
            cluster_id: 0xab,
            node,
        }
    }

    fn name(wall_ms: u64, revision: Revision) -> BackupName {
        BackupName {
            cluster_id: 0xab,
            wall_ms,
            revision,
        }
    }

    fn save(folder: &Folder, name: BackupName, keep: usize) {
        let found = folder.prepare().unwrap();
        assert_eq!(
            folder
                .publish(folder.begin().unwrap().0, name, &found, keep)
                .unwrap(),
            name
        );
    }

    fn kept(folder: &Folder) -> Vec<BackupName> {
        newest_first(folder.prepare().unwrap(), clock::wall_ms())
    }

    #[test]
    fn the_300th_backup_leaves_the_newest_ones_and_all_foreign_files() {
        let dir = tempfile::tempdir().unwrap();
        let own = name(1_700_000_000_123, 7).to_string();
        assert_eq!(
            own,
            "switchboard-00000000000000ab-20231114T221320.123Z-7.backup"
        );
        let foreign = [
            BackupName {
                cluster_id: 0xac,
                ..name(0, 1)
            }
            .to_string(),
            format!("{own}.gz"),
            format!("keep-{own}"),
            own.replace("-7.", "-07."),
            own.replace("-7.", "-7-copy."),
            String::from(".switchboard-notes.partial"),
        ];
        let first = folder(&dir, 1);
        first.prepare().unwrap();
        for name in &foreign {
            fs::write(first.dir.join(name), "").unwrap();
        }
        fs::create_dir(first.dir.join(&own)).unwrap();
        // The id of the node changes on the way, as after lost volumes.
        for nth in 1..=300 {
            save(&folder(&dir, nth / 100), name(nth * HOUR_MS, nth), 3);
        }
        assert_eq!(
            kept(&first),
            [300, 299, 298].map(|nth| name(nth * HOUR_MS, nth))
        );
        assert!(
            foreign
                .iter()
                .chain([&own])
                .all(|name| first.dir.join(name).exists())
        );
        assert_eq!(files(&first.dir).unwrap().len(), foreign.len() + 3);
    }

    #[test]
    fn a_clock_that_was_ahead_neither_protects_old_backups_nor_removes_new_ones() {
        let dir = tempfile::tempdir().unwrap();
        let now = clock::wall_ms();
        let folder = folder(&dir, 1);
        let ahead = name(now + HOUR_MS, 5);
        let corrected = name(now - 9, 5);
        let idle = name(now, 5);
        let unset = name(1000, 6);
        assert_eq!(
            (ahead.age(now), corrected.age(now)),
            (None, Some(Duration::from_millis(9)))
        );
        for name in [ahead, corrected, idle] {
            save(&folder, name, 2);
        }
        assert_eq!(kept(&folder), [idle, corrected]);
        save(&folder, unset, 2);
        assert_eq!(kept(&folder), [unset, idle]);
    }

    #[test]
    fn of_two_nodes_that_write_at_once_the_first_one_publishes() {
        let dir = tempfile::tempdir().unwrap();
        let slow = folder(&dir, 1);
        let fast = folder(&dir, 2);
        let found = slow.prepare().unwrap();
        let (partial, _) = slow.begin().unwrap();
        save(&fast, name(2000, 8), 1);
        assert!(partial.path().exists());
        assert_eq!(
            slow.publish(partial, name(1000, 7), &found, 1).unwrap(),
            name(2000, 8)
        );
        assert_eq!(files(&slow.dir).unwrap(), [name(2000, 8).to_string()]);
    }

    #[test]
    fn leftovers_are_removed_unless_another_node_may_still_write_them() {
        let dir = tempfile::tempdir().unwrap();
        let folder = folder(&dir, 1);
        folder.prepare().unwrap();
        let [_, _, abandoned] =
            [1, 2, 3].map(|node| File::create(folder.dir.join(partial_name(0xab, node))).unwrap());
        abandoned
            .set_modified(SystemTime::now() - Duration::from_secs(2 * ABANDONED_S))
            .unwrap();
        assert_eq!(folder.prepare().unwrap(), []);
        assert_eq!(files(&folder.dir).unwrap(), [partial_name(0xab, 2)]);
    }
}
