//! Store for the first node of a new cluster, from a backup or from the folder of a stopped node.

use std::fs;
use std::io::{self, Read};
use std::path::Path;

use switchboard_directory::{Revision, StoreWrite};

use super::copy::{DRAFT, Draft, IncomingCopy};
use super::error::FileError;
use super::file::{NAME, StoreFile, catch_panic, remove_files};
use super::single_copy::{self, SingleCopy};

/// Store under a temporary name. Dropping it removes its file. All methods block.
pub struct RestoredStore(Draft);

impl std::fmt::Debug for RestoredStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.path.fmt(f)
    }
}

impl RestoredStore {
    /// Removes a folder that has no more than what an interrupted restore has left.
    pub fn clear(dir: &Path) {
        // A folder with other files stays, and its caller refuses it.
        let _ = remove_files(dir, &[DRAFT]).and_then(|()| fs::remove_dir(dir));
    }

    /// Reads a [`StoreCopy`](super::StoreCopy) into a folder.
    ///
    /// # Errors
    /// If the copy is damaged, or the disk fails or is full.
    pub fn of_copy(dir: &Path, from: &mut dyn Read) -> Result<Self, FileError> {
        let mut incoming = IncomingCopy::begin(dir, from)?;
        while !incoming.has_ended() {
            incoming.write(from)?;
        }
        incoming.finish().map(Self)
    }

    /// Copies the replicated file of another folder, which stays as it is.
    ///
    /// # Errors
    /// If that file is missing or damaged, or the disk fails or is full.
    pub fn of_replica(dir: &Path, old_dir: &Path) -> Result<Self, FileError> {
        Self::copy(dir, &old_dir.join(NAME), StoreFile::at)
    }

    /// Like [`Self::of_replica`], for a store that is not replicated yet.
    ///
    /// # Errors
    /// As for that function.
    pub fn of_single_copy(dir: &Path, old_dir: &Path) -> Result<Self, FileError> {
        let convert = |path: &Path| Ok(SingleCopy::open(path)?.convert()?);
        let original = Self::copy(dir, &old_dir.join(NAME), convert);
        match SingleCopy::find(old_dir)? {
            Some(other) if original.is_err() || other.ends_with(single_copy::NAME) => {
                Self::copy(dir, &other, convert)
            }
            _ => original,
        }
    }

    fn copy(
        dir: &Path,
        original: &Path,
        open: impl FnOnce(&Path) -> Result<StoreFile, FileError>,
    ) -> Result<Self, FileError> {
        let path = Draft::path_in(dir)?;
        io::copy(
            &mut fs::File::open(original)?,
            &mut fs::File::create(&path)?,
        )?;

        let file = catch_panic(|| open(&path))?;
        Ok(Self(Draft { file, path }))
    }

    /// Repeats the writes of an entry of the log, if they follow those that the file has.
    ///
    /// # Errors
    /// If the disk fails or is full.
    pub fn follow(
        &mut self,
        revision: Revision,
        write: StoreWrite,
        writes: &[u8],
    ) -> Result<(), FileError> {
        let file = &mut self.0.file;
        if write.after == file.state.revision {
            file.state.revision = revision;
            file.write(writes.len(), |mut records| records.repeat(writes))?;
        }
        Ok(())
    }

    /// Makes this file the store of a new cluster. Its streams go on after a gap, because the old
    /// cluster may have had later messages.
    ///
    /// # Errors
    /// If the disk fails or is full.
    pub fn install(mut self, cluster_id: u64, revision: Revision) -> Result<(), FileError> {
        let created_ns = super::file::created_ns(&self.0.path)?;
        let state = &mut self.0.file.state;
        state.cluster_id = cluster_id;
        state.revision = revision;
        state.era += 1;
        state.created_ns = created_ns;

        self.0.install().map(drop)
    }
}
