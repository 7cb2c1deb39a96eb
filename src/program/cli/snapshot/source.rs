//! Backup that `inspect` and `restore` read: a file, standard input, or the newest one of a
//! directory of scheduled backups.

use std::fs::File;
use std::io::{BufReader, Read};
use std::path::{Path, PathBuf};

use switchboard_node::offline::{self, FilesError};

use crate::cli::backup_file::{is_stdio, stdin};
use crate::cli::{CommandError, Exit, paths, print};

/// Open backup.
pub(super) struct Source {
    /// Name for messages.
    pub(super) name: String,
    pub(super) reader: Box<dyn Read>,
}

impl Source {
    pub(super) fn open(path: &Path) -> Result<Self, CommandError> {
        if is_stdio(path) {
            return Ok(Self {
                name: String::from("standard input"),
                reader: Box::new(stdin()?),
            });
        }

        let file = newest_in(path)?.unwrap_or_else(|| path.to_owned());
        paths::check_backup(&file)?;

        let name = file.display().to_string();
        let opened = File::open(&file)
            .map_err(|error| CommandError::new(Exit::Failed, format!("{name}: {error}")))?;
        Ok(Self {
            name,
            reader: Box::new(BufReader::new(opened)),
        })
    }

    /// Converts an error, and names the backup if that is the cause.
    pub(super) fn failed(&self, error: FilesError) -> CommandError {
        match error {
            FilesError::Backup(why) => {
                CommandError::new(Exit::Failed, format!("{}: {why}", self.name))
            }
            other => super::failed(other),
        }
    }
}

/// Newest scheduled backup in a directory; `None` if the path is no directory, or has none.
fn newest_in(dir: &Path) -> Result<Option<PathBuf>, CommandError> {
    match &*offline::newest_backups(dir).unwrap_or_default() {
        [] => Ok(None),
        [newest] => {
            print::note(&format!("the newest backup is {}", newest.display()));
            Ok(Some(newest.clone()))
        }
        // The newest of all may be from an empty cluster that was founded after a loss.
        several => {
            let files: String = several
                .iter()
                .map(|file| format!("\n  {}", file.display()))
                .collect();
            let why = format!(
                "{} has backups of several clusters; name a file. The newest of each:{files}",
                dir.display()
            );
            Err(CommandError::new(Exit::Usage, why))
        }
    }
}
