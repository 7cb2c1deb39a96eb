//! Temporary directories for the copy of a log.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use tempfile::TempDir;

const PREFIX: &str = ".switchboard-log-";

/// Creates a directory for its owner alone, because a log has secrets. Dropping it removes it.
pub(super) fn create_in(place: &Path) -> io::Result<TempDir> {
    tempfile::Builder::new()
        .prefix(PREFIX)
        .permissions(Permissions::from_mode(0o700))
        .tempdir_in(place)
}

/// Copies in a data directory. Once a later command has got the lock of that directory, they are
/// leftovers of commands that were killed.
pub(super) fn leftovers(data_dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(data_dir).into_iter().flatten().flatten();
    entries
        .filter(|entry| entry.file_name().to_string_lossy().starts_with(PREFIX))
        .map(|entry| entry.path())
        .collect()
}

/// Removes leftovers, unless their directory is read-only.
pub(super) fn remove(leftovers: &[PathBuf]) {
    for leftover in leftovers {
        drop(fs::remove_dir_all(leftover));
    }
}
