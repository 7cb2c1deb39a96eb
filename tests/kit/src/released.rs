//! Programs of earlier releases.

use std::path::{Path, PathBuf};

use crate::skip;

/// Commits of all releases, oldest first.
pub const RELEASES: [&str; 5] = ["c11ec70", "15d2877", "ab09c496", "bd4421c0", "ce1cc71b"];

/// Variable with a folder that has `COMMIT/switchboard` for each release.
const FOLDER: &str = "SWITCHBOARD_TEST_RELEASED";

/// Path of the program of a release. Without the program, the test is left out with [`skip`].
pub fn released_program(commit: &str) -> Option<PathBuf> {
    let program =
        std::env::var_os(FOLDER).map(|folder| Path::new(&folder).join(commit).join("switchboard"));
    let program = program.filter(|program| program.is_file());
    if program.is_none() {
        skip(&format!(
            "{FOLDER} names no folder with the program {commit}/switchboard"
        ));
    }
    program
}
