//! Disks that fail on command. `faults/shim.rs` documents the rules.

use std::path::{Path, PathBuf};

use super::preloaded;

/// Control of the disk of one process.
#[derive(Debug, Clone)]
pub struct Disk {
    rules: PathBuf,
    below: PathBuf,
}

impl Disk {
    /// Creates the control for files below `below`. The process reads its rules from the file
    /// `rules`.
    pub fn new(below: &Path, rules: &Path) -> Self {
        Self {
            rules: rules.to_owned(),
            below: below.to_owned(),
        }
    }

    /// Environment variables that load and configure the library.
    pub fn environment(&self) -> Vec<(String, String)> {
        let text = |path: &Path| path.to_str().unwrap().to_owned();
        vec![
            ("LD_PRELOAD".to_owned(), preloaded("shim")),
            ("FAULTS_FILE".to_owned(), text(&self.rules)),
            ("FAULTS_BELOW".to_owned(), text(&self.below)),
        ]
    }

    /// Replaces all rules.
    pub fn obey(&self, rules: &str) {
        // An atomic rename, so that the library never reads half a file.
        let new = self.rules.with_extension("new");
        std::fs::write(&new, rules).unwrap();
        std::fs::rename(&new, &self.rules).unwrap();
    }

    /// Removes all rules.
    pub fn heal(&self) {
        self.obey("");
    }

    /// Calls that failed since the last request, each with its file.
    pub fn failed(&self) -> Vec<String> {
        let noted = self.rules.with_extension("failed");
        let lines = std::fs::read_to_string(&noted).unwrap_or_default();
        let _ = std::fs::remove_file(&noted);
        lines.lines().map(str::to_owned).collect()
    }
}
