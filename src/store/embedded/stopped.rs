//! Store in the data directory of a stopped node, for the verbs that rescue its messages. Its files
//! stay as they are.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::ops::Bound::Unbounded;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use redb::backends::FileBackend;
use redb::{Database, Error, ReadOnlyTable, ReadableDatabase, StorageBackend};
use switchboard_runtime::clock;
use switchboard_wire::store_backup::{Export, ExportCursor, ExportPage};

use super::error::FileError;
use super::export;
use super::file::{CACHE_BYTES, catch_panic, stored_state};
use super::folder::{ARRIVED, LEFT, NAME};
use super::overlay::Overlay;
use super::receipt::{self, Receipt};
use super::records::{FileState, Raw, STATE_KEY, TABLE, encode};

/// Beginnings of the names that the file can have, the most current first. An interrupted move
/// leaves the others.
const NAMES: [&str; 3] = [NAME, ARRIVED, LEFT];

/// Reason why the file of a stopped node can't be read or copied.
#[derive(Debug, thiserror::Error)]
pub enum StoppedStoreError {
    /// A running node has this file open.
    #[error("{}: a node uses this file; stop it first", .0.display())]
    InUse(PathBuf),
    /// The user of this process may not access this path.
    #[error("{path}: {1}; run the command as the user of the node", path = .0.display())]
    PermissionDenied(PathBuf, #[source] io::Error),
    /// The file at this path is damaged or of a later release, or its disk fails.
    #[error("{path}: {1}", path = .0.display())]
    File(PathBuf, #[source] FileError),
}

impl StoppedStoreError {
    fn new(path: &Path, error: FileError) -> Self {
        let path = path.to_owned();
        match error {
            FileError::Database(Error::DatabaseAlreadyOpen) => Self::InUse(path),
            FileError::Database(Error::Io(error))
                if error.kind() == io::ErrorKind::PermissionDenied =>
            {
                Self::PermissionDenied(path, error)
            }
            error => Self::File(path, error),
        }
    }
}

/// Verified file of a store.
#[derive(Debug)]
pub struct StoppedStore {
    path: PathBuf,
    database: Database,
    /// `None` if the file has no commit.
    state: Option<FileState>,
    generation: u32,
    /// Keeps a node from opening the file meanwhile.
    _lock: FileBackend,
}

impl StoppedStore {
    /// File of the store in a folder, if there is one.
    pub fn find(dir: &Path) -> Option<PathBuf> {
        let entries: Vec<_> = fs::read_dir(dir).ok()?.flatten().collect();
        let named = |start: &str| {
            let is_named = |name: &str| {
                if start.ends_with('-') {
                    name.starts_with(start)
                } else {
                    name == start
                }
            };
            let found = entries
                .iter()
                .filter(|entry| entry.file_name().to_str().is_some_and(is_named));
            found
                .max_by_key(|entry| entry.metadata().and_then(|file| file.modified()).ok())
                .map(fs::DirEntry::path)
        };

        NAMES.into_iter().find_map(named)
    }

    /// Opens a file, and verifies all its checksums. Blocks.
    ///
    /// # Errors
    /// If a node uses the file, or the file is damaged, unreadable or of a later release.
    pub fn open(path: &Path) -> Result<Self, StoppedStoreError> {
        catch_panic(|| Self::verified(path)).map_err(|error| StoppedStoreError::new(path, error))
    }

    fn verified(path: &Path) -> Result<Self, FileError> {
        let (lock, database) = open_unchanged(path)?;
        let state = stored_state(&database)?;
        let mut store = Self {
            path: path.to_owned(),
            database,
            state,
            generation: 0,
            _lock: lock,
        };

        if store.state.is_some() {
            store.generation = export::latest_generation(&store.table()?)?;
        }
        Ok(store)
    }

    fn table(&self) -> Result<ReadOnlyTable<Raw, Raw>, Error> {
        Ok(self.database.begin_read()?.open_table(TABLE)?)
    }

    /// Reads a page of the messages of the latest generation. Blocks.
    ///
    /// # Errors
    /// If the file can't be read.
    pub fn page(&self, from: ExportCursor) -> Result<ExportPage, StoppedStoreError> {
        if self.state.is_none() {
            return Ok(ExportPage::default());
        }

        let export = Export {
            generation: self.generation,
            from,
        };
        catch_panic(|| Ok(export::page(&self.table()?, &export)?))
            .map_err(|error| StoppedStoreError::new(&self.path, error))
    }

    /// Copies the store into a new folder. Returns whether its streams go on there without a gap:
    /// they do if they would have in the old folder. Blocks.
    ///
    /// # Errors
    /// If a disk fails or is full. The new folder is removed then.
    pub fn copy_to(&self, dir: &Path) -> Result<bool, StoppedStoreError> {
        catch_panic(|| Ok(self.copy(dir)?)).map_err(|error| {
            // The caller gets the first error.
            drop(fs::remove_dir_all(dir));
            StoppedStoreError::new(dir, error)
        })
    }

    fn copy(&self, dir: &Path) -> Result<bool, Error> {
        DirBuilder::new().mode(0o700).create(dir)?;
        let Some(state) = &self.state else {
            return Ok(true);
        };

        let draft = dir.join("store.draft");
        fs::copy(&self.path, &draft)?;

        let is_current = self.is_current(state)?;
        // No file was created at 0, so the first start begins an era then.
        let created_ns = if is_current {
            clock::created_ns(&fs::metadata(&draft)?)
        } else {
            Some(0)
        };

        let database = Database::builder()
            .set_cache_size(CACHE_BYTES)
            .open(&draft)?;
        let transaction = database.begin_write()?;
        transaction.open_table(TABLE)?.insert(
            STATE_KEY,
            &*encode(&FileState {
                created_ns,
                ..state.clone()
            }),
        )?;
        transaction.commit()?;
        drop(database);

        File::open(&draft)?.sync_all()?;
        fs::rename(&draft, dir.join(NAME))?;
        if let Some(checkpoint) = state.checkpoints.first() {
            Receipt::replace(dir, *checkpoint, &[])?;
        }
        for folder in [dir, &dir.join("..")] {
            File::open(folder)?.sync_all()?;
        }
        Ok(is_current)
    }

    /// Whether a start on the old folder would find no trace of a rollback.
    fn is_current(&self, state: &FileState) -> io::Result<bool> {
        let created_ns = clock::created_ns(&fs::metadata(&self.path)?);
        let receipts = receipt::all_in(self.path.parent().expect("the file is in a folder"))?;
        let is_contained = |found: &receipt::FormerReceipt| {
            state.checkpoints.iter().any(|checkpoint| {
                checkpoint.incarnation == found.checkpoint.incarnation
                    && checkpoint.commit >= found.checkpoint.commit
            })
        };

        Ok(self.path.ends_with(NAME)
            && (state.created_ns.is_none() || state.created_ns == created_ns)
            && receipts
                .iter()
                .all(|found| !found.is_copy && is_contained(found)))
    }
}

/// Lock of a file, and its database.
fn open_unchanged(path: &Path) -> Result<(FileBackend, Database), Error> {
    let lock = FileBackend::new(File::open(path)?);
    if matches!(lock.try_lock_shared_range(Unbounded, Unbounded), Ok(false)) {
        return Err(Error::DatabaseAlreadyOpen);
    }

    let overlay = Overlay::new(File::open(path)?)?;
    let database = Database::builder()
        .set_cache_size(CACHE_BYTES)
        .set_check_integrity_on_open(true)
        .create_with_backend(overlay)?;
    Ok((lock, database))
}
