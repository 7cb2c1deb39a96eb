//! Database file of the embedded store on one node.
//!
//! Most commits are not synced: the file records the revision of its latest writes, and after a
//! crash the log has those that follow.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use redb::{
    Database, Durability, Error, ReadOnlyTable, ReadableDatabase, ReadableTable, WriteTransaction,
};
use switchboard_directory::Revision;
use switchboard_runtime::clock;

use super::error::FileError;
use super::ledger::Ledger;
use super::records::{
    FORMAT, FORMAT_KEY, FORMAT_OLDEST, FileState, HEAD, Raw, STATE_KEY, TABLE, encode, get,
};
use super::single_copy;
use super::transaction::Records;
use super::writes::Write;

/// Name of the store's file.
pub(super) const NAME: &str = "store.redb";

/// Name of the latest file that was damaged.
pub(super) const DAMAGED: &str = "store.damaged";

/// Memory for pages of the file. The cache of the operating system holds more.
const CACHE_BYTES: usize = 32 << 20;

/// Bytes of writes between two syncs. A sync of more would delay the flushes of the log.
const SYNC_BYTES: usize = 4 << 20;

/// The same for large values. Small ones share their pages, so rare syncs write less in all. Large
/// ones do not, and in a flood of them each flush of the log waits behind a sync.
const SYNC_LARGE_BYTES: usize = 512 << 10;

/// Bytes that each commit counts for. The pages that it frees are reused only after a sync.
const COMMIT_BYTES: usize = 8 << 10;

/// Open database.
pub(super) struct StoreFile {
    database: Database,
    /// State as of the next commit.
    pub(super) state: FileState,
    /// Room of each app, as of the next commit.
    pub(super) ledger: Ledger,
    unsynced: usize,
    unsynced_large: usize,
}

/// Transaction that waits for its commit or its abort.
pub(super) struct Prepared {
    transaction: WriteTransaction,
    before: FileState,
    /// Writes for the log; empty if the transaction has changed no record.
    pub(super) writes: Vec<u8>,
}

/// Runs work on the database, which may panic on a damaged file.
pub(super) fn catch_panic<T, E: From<Error>>(work: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
    catch_unwind(AssertUnwindSafe(work))
        .unwrap_or_else(|_| Err(Error::Corrupted(String::from("the database has panicked")).into()))
}

impl StoreFile {
    /// Opens the file of a folder, and verifies all its checksums. An empty file takes the place of
    /// one that is missing, damaged or of format 1.
    pub(super) fn open(dir: &Path) -> Result<Self, FileError> {
        make_folder(dir)?;
        let path = dir.join(NAME);

        let set_aside = |name| {
            fs::rename(&path, dir.join(name))?;
            Self::at(&path)
        };

        let file = match catch_panic(|| Self::at(&path)) {
            Err(FileError::Format(single_copy::FORMAT)) => set_aside(single_copy::NAME)?,
            Err(FileError::Damaged(error)) => {
                tracing::error!(
                    %error,
                    to = %dir.join(DAMAGED).display(),
                    "the file of the message store is damaged and was set aside"
                );
                set_aside(DAMAGED)?
            }
            opened => opened?,
        };

        sync_names(dir)?;
        Ok(file)
    }

    /// Opens or creates the file at a path.
    pub(super) fn at(path: &Path) -> Result<Self, FileError> {
        let database = open_database(path)?;
        let state = match format_of(&database)? {
            Some(FORMAT_OLDEST..=FORMAT) => get(&read_table(&database)?, STATE_KEY)?,
            Some(other) => return Err(FileError::Format(other)),
            None => None,
        };

        let state = match state {
            Some(state) => state,
            None => FileState {
                created_ns: created_ns(path)?,
                ..FileState::default()
            },
        };
        Ok(Self::of(database, state)?)
    }

    /// Gives a database this state and the current format.
    pub(super) fn of(database: Database, state: FileState) -> Result<Self, Error> {
        let mut file = Self {
            database,
            state,
            ledger: Ledger::default(),
            unsynced: 0,
            unsynced_large: 0,
        };

        let transaction = file.database.begin_write()?;
        transaction
            .open_table(TABLE)?
            .insert(FORMAT_KEY, &*encode(&FORMAT))?;
        file.finish(transaction, SYNC_BYTES)?;

        file.ledger = Ledger::of(&file.snapshot()?)?;
        Ok(file)
    }

    /// Records as of the latest commit.
    pub(super) fn snapshot(&self) -> Result<ReadOnlyTable<Raw, Raw>, Error> {
        read_table(&self.database)
    }

    /// Runs a transaction whose writes other nodes have to repeat. After an error of any method,
    /// the file has to be opened again.
    pub(super) fn prepare(
        &mut self,
        work: impl FnOnce(Records<'_>) -> Result<(), Error>,
    ) -> Result<Prepared, Error> {
        let transaction = self.database.begin_write()?;
        let before = self.state.clone();
        let mut writes = Vec::new();
        work(Records {
            table: transaction.open_table(TABLE)?,
            state: &mut self.state,
            ledger: &mut self.ledger,
            large_bytes: &mut self.unsynced_large,
            writes: Some(&mut writes),
        })?;

        let FileState { era, streams, .. } = self.state;
        if !writes.is_empty() {
            Write::Counters { era, streams }.append_to(&mut writes);
        }
        Ok(Prepared {
            transaction,
            before,
            writes,
        })
    }

    /// Commits a transaction that the log has at this revision.
    pub(super) fn commit(&mut self, prepared: Prepared, revision: Revision) -> Result<(), Error> {
        self.state.revision = revision;
        self.finish(prepared.transaction, prepared.writes.len())
    }

    /// Undoes a transaction, also in the ledger.
    pub(super) fn abort(&mut self, prepared: Prepared) -> Result<(), Error> {
        let mut heads = Vec::new();
        for write in Write::all_in(&prepared.writes)? {
            if let Write::Put { key, .. } | Write::Remove { key } = write
                && key.starts_with(&[HEAD])
            {
                heads.push(key);
            }
        }
        heads.sort_unstable();
        heads.dedup();

        let committed = self.snapshot()?;
        let changed = prepared.transaction.open_table(TABLE)?;
        for key in heads {
            let from = changed.get(key)?;
            let to = committed.get(key)?;
            let from = from.as_ref().map(|head| head.value());
            self.ledger
                .replace(key, from, to.as_ref().map(|head| head.value()))?;
        }
        drop(changed);

        if !prepared.writes.is_empty() {
            self.ledger.forget_plans();
        }
        self.state = prepared.before;
        Ok(prepared.transaction.abort()?)
    }

    /// Commits changes of about this size that no other node has to repeat.
    pub(super) fn write(
        &mut self,
        bytes: usize,
        work: impl FnOnce(Records<'_>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let transaction = self.database.begin_write()?;
        work(Records {
            table: transaction.open_table(TABLE)?,
            state: &mut self.state,
            ledger: &mut self.ledger,
            large_bytes: &mut self.unsynced_large,
            writes: None,
        })?;
        self.finish(transaction, bytes)
    }

    /// Makes all commits and the state durable.
    pub(super) fn sync(&mut self) -> Result<(), Error> {
        self.write(SYNC_BYTES, |_| Ok(()))
    }

    pub(super) fn is_synced(&self) -> bool {
        self.unsynced == 0
    }

    fn finish(&mut self, mut transaction: WriteTransaction, bytes: usize) -> Result<(), Error> {
        self.state.bytes_peak = self.state.bytes_peak.max(self.state.bytes);
        transaction
            .open_table(TABLE)?
            .insert(STATE_KEY, &*encode(&self.state))?;

        self.unsynced += bytes + COMMIT_BYTES;
        if self.unsynced < SYNC_BYTES && self.unsynced_large < SYNC_LARGE_BYTES {
            transaction.set_durability(Durability::None)?;
        } else {
            self.unsynced = 0;
            self.unsynced_large = 0;
        }
        Ok(transaction.commit()?)
    }
}

/// Opens or creates a database, and verifies all its checksums.
pub(super) fn open_database(path: &Path) -> Result<Database, Error> {
    Ok(Database::builder()
        .set_cache_size(CACHE_BYTES)
        .set_check_integrity_on_open(true)
        .create(path)?)
}

pub(super) fn read_table(database: &Database) -> Result<ReadOnlyTable<Raw, Raw>, Error> {
    Ok(database.begin_read()?.open_table(TABLE)?)
}

/// Format of a database; `None` before its first commit.
pub(super) fn format_of(database: &Database) -> Result<Option<u32>, Error> {
    match read_table(database) {
        Err(Error::TableDoesNotExist(_)) => Ok(None),
        table => get(&table?, FORMAT_KEY),
    }
}

/// Creation time of a file. A copy has the records of its original, but a time of its own.
pub(super) fn created_ns(path: &Path) -> io::Result<Option<u64>> {
    Ok(clock::created_ns(&fs::metadata(path)?))
}

pub(super) fn make_folder(dir: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir)
}

/// Makes the names of a folder and of its files survive a power cut.
pub(super) fn sync_names(dir: &Path) -> io::Result<()> {
    for folder in [dir, &dir.join("..")] {
        File::open(folder)?.sync_all()?;
    }
    Ok(())
}

/// Removes the files of a folder whose names begin in one of these ways.
pub(super) fn remove_files(dir: &Path, starts: &[&str]) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name();
        if starts
            .iter()
            .any(|start| name.to_string_lossy().starts_with(start))
        {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}
