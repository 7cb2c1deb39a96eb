//! File of format 1, which only one node of its cluster has.
//!
//! Its records are valid in later formats. No node writes to it: the leader reads it page by page,
//! and proposes each page as ordinary writes. The file is removed when the log has the last page.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use redb::{Database, Error};
use serde::Deserialize;
use switchboard_wire::store_link::SingleCopyPage;

use super::copy::read_on;
use super::error::FileError;
use super::file::{
    StoreFile, catch_panic, created_ns, format_of, open_database, read_table, remove_files,
};
use super::records::{FileState, STATE_KEY, get};
use super::writes::Write;

pub(super) const FORMAT: u32 = 1;

/// Name of the file, once a replicated one has taken its own.
pub(super) const NAME: &str = "store.single";

/// Starts of the names that the file can have, the most current first. A move that was interrupted
/// has left the others.
const NAMES: [&str; 3] = [NAME, "store.arrived", "store.left-"];

/// Starts of the names of the other files of format 1.
const COMPANIONS: [&str; 2] = ["store.incoming", "receipt-"];

/// Start of the state of a file of format 1.
#[derive(Default, Deserialize)]
struct StateOfFormat1 {
    era: u64,
    bytes: u64,
    bytes_peak: u64,
    streams: u64,
    created_ns: Option<u64>,
}

/// Open file of format 1.
pub(super) struct SingleCopy {
    database: Database,
    state: FileState,
}

impl SingleCopy {
    /// Path of the file in a folder, if there is one.
    pub(super) fn find(dir: &Path) -> io::Result<Option<PathBuf>> {
        let entries = fs::read_dir(dir)?.collect::<io::Result<Vec<_>>>()?;
        let named = |start: &str| {
            let is_named =
                |entry: &&fs::DirEntry| entry.file_name().to_string_lossy().starts_with(start);
            let written =
                |entry: &&fs::DirEntry| entry.metadata().and_then(|file| file.modified()).ok();
            entries.iter().filter(is_named).max_by_key(written)
        };
        Ok(NAMES.into_iter().find_map(named).map(fs::DirEntry::path))
    }

    /// Opens a file, and verifies all its checksums.
    pub(super) fn open(path: &Path) -> Result<Self, FileError> {
        let database = catch_panic(|| open_database(path))?;
        if let Some(other) = format_of(&database)?.filter(|format| *format != FORMAT) {
            return Err(FileError::Format(other));
        }
        let stored: StateOfFormat1 = get(&read_table(&database)?, STATE_KEY)?.unwrap_or_default();

        // A copy may be older than the store that clients have seen.
        let created_ns = created_ns(path)?;
        let is_copy = stored.created_ns.is_some() && stored.created_ns != created_ns;
        let state = FileState {
            era: stored.era + u64::from(is_copy),
            bytes: stored.bytes,
            bytes_peak: stored.bytes_peak,
            streams: stored.streams,
            created_ns,
            ..FileState::default()
        };
        Ok(Self { database, state })
    }

    /// Records that follow a key.
    pub(super) fn page(&self, after: &[u8]) -> Result<SingleCopyPage, Error> {
        let FileState { era, streams, .. } = self.state;
        let mut writes = Vec::new();
        Write::Counters { era, streams }.append_to(&mut writes);

        let next = read_on(&read_table(&self.database)?, after, |key, value| {
            Write::Put { key, value }.append_to(&mut writes);
        })?;
        Ok(SingleCopyPage {
            writes: writes.into(),
            is_last: next.is_none(),
        })
    }

    /// Gives the file the current format in place.
    pub(super) fn convert(self) -> Result<StoreFile, Error> {
        StoreFile::of(self.database, self.state)
    }

    /// Removes all files of format 1 from a folder.
    pub(super) fn remove(dir: &Path) -> io::Result<()> {
        remove_files(dir, &NAMES)?;
        remove_files(dir, &COMPANIONS)
    }
}
