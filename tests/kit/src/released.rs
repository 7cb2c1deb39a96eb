//! The program of the last release, and the data of all releases.

use std::path::{Path, PathBuf};

use crate::{skip, skip_unsupported};

/// Commits of all releases, oldest first.
pub const RELEASES: [&str; 6] = [
    "c11ec70", "15d2877", "ab09c496", "bd4421c0", "ce1cc71b", "2bae44e4",
];

/// Commit of the only release whose program and libraries run in tests.
pub const LAST_RELEASE: &str = RELEASES[RELEASES.len() - 1];

/// Variable with the folder that `.ci/released` prints. It has a folder `COMMIT` for each release.
const FOLDER: &str = "SWITCHBOARD_TEST_RELEASED";

fn folder_of(commit: &str) -> Option<PathBuf> {
    std::env::var_os(FOLDER).map(|folder| Path::new(&folder).join(commit))
}

/// Path of the program of the last release. Without it, the test is left out with [`skip`].
pub fn released_program() -> Option<PathBuf> {
    let program = folder_of(LAST_RELEASE)
        .map(|folder| folder.join("switchboard"))
        .filter(|program| program.is_file());
    if program.is_none() {
        skip(&format!(
            "{FOLDER} names no folder with the program {LAST_RELEASE}/switchboard"
        ));
    }
    program
}

/// Folder with the data that a release has stored. Only the archive of releases has such data, so
/// without it the test is left out with [`skip_unsupported`].
pub fn released_data(commit: &str) -> Option<PathBuf> {
    let folder = folder_of(commit).filter(|folder| folder.join("backup.snapshot").is_file());
    if folder.is_none() {
        skip_unsupported(&format!(
            "{FOLDER} names no folder with the data of {commit}"
        ));
    }
    folder
}
