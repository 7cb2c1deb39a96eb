//! Database file of the embedded store, with its incarnations and eras.
//!
//! A restart loses nothing, so it begins no era. A rollback shows in one of two ways: a caller or a
//! [`Receipt`] has a [`Checkpoint`] that the file does not contain, or a file is a copy.

use std::fs::{self, DirBuilder, File};
use std::os::unix::fs::DirBuilderExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use redb::{Database, Error, ReadOnlyTable, ReadableDatabase};
use switchboard_runtime::{clock, random};
use switchboard_wire::store_link::Checkpoint;

use super::copy::OutgoingCopy;
use super::error::FileError;
use super::first_appends::FirstAppends;
use super::folder::{DAMAGED, NAME};
use super::ledger::Ledger;
use super::receipt::{self, Receipt};
use super::records::{FORMAT, FORMAT_KEY, FileState, Raw, STATE_KEY, TABLE, encode, get};
use super::transaction::Records;

/// Memory for pages of the file. The cache of the operating system holds more.
pub(super) const CACHE_BYTES: usize = 32 << 20;

/// Incarnations that the file remembers. A caller that missed more causes a needless era.
const CHECKPOINTS_MAX: usize = 64;

/// Open database.
pub(super) struct StoreFile {
    database: Database,
    /// `None` until the first commit of this incarnation.
    receipt: Option<Receipt>,
    /// State as of the next commit.
    pub(super) state: FileState,
    /// Room of each app, as of the next commit.
    pub(super) ledger: Ledger,
    /// Whether no head from before this incarnation can look continuous.
    is_fresh: bool,
    /// Eras that began since the caller last took this number.
    pub(super) new_eras: u64,
    /// Copy that is being read.
    pub(super) copy: Option<OutgoingCopy>,
    pub(super) first_appends: FirstAppends,
}

/// Runs work on the database, which may panic on a damaged file.
pub(super) fn catch_panic<T, E: From<Error>>(work: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
    catch_unwind(AssertUnwindSafe(work))
        .unwrap_or_else(|_| Err(Error::Corrupted(String::from("the database has panicked")).into()))
}

impl StoreFile {
    /// Opens or creates the file, and verifies all its checksums. Sets a damaged file aside.
    pub(super) fn open(dir: &Path) -> Result<Self, FileError> {
        match catch_panic(|| Self::open_as_it_is(dir)) {
            Err(FileError::Damaged(error)) => {
                let aside = dir.join(DAMAGED);
                fs::rename(dir.join(NAME), &aside).map_err(Error::Io)?;
                tracing::error!(
                    %error,
                    to = %aside.display(),
                    "the file of the message store is damaged and was set aside; clients see its messages as gaps"
                );

                catch_panic(|| Self::open_as_it_is(dir)).map(|file| Self {
                    new_eras: 1,
                    ..file
                })
            }
            opened => opened,
        }
    }

    fn open_as_it_is(dir: &Path) -> Result<Self, FileError> {
        let (database, _) = open_database(dir, NAME)?;
        Self::of(database, dir)
    }

    /// Begins an incarnation with the open database of the folder.
    pub(super) fn of(database: Database, dir: &Path) -> Result<Self, FileError> {
        let created_ns = clock::created_ns(&fs::metadata(dir.join(NAME)).map_err(Error::Io)?);
        let stored = stored_state(&database)?;
        let is_fresh = stored.is_none();
        let mut file = Self {
            database,
            receipt: None,
            state: stored.unwrap_or_default(),
            ledger: Ledger::default(),
            is_fresh,
            new_eras: 0,
            copy: None,
            first_appends: FirstAppends::new(),
        };

        // A copy has the records of its original, but a creation time of its own.
        let known_ns = std::mem::replace(&mut file.state.created_ns, created_ns);
        if known_ns.is_some() && known_ns != created_ns {
            file.begin_era("the file is a copy");
        }

        let current = Checkpoint {
            incarnation: random::number(),
            commit: 0,
        };
        file.state.checkpoints.insert(0, current);

        let receipts = receipt::all_in(dir).map_err(Error::Io)?;
        for found in &receipts {
            if found.is_copy {
                file.begin_era("the folder of the file is a copy");
            }
            file.compare(found.checkpoint);
        }

        // This commit stores the incarnation and any new era before the former receipts are
        // removed.
        file.write(|mut records| {
            records.table.insert(FORMAT_KEY, &*encode(&FORMAT))?;
            Ok(())
        })?;
        file.ledger = Ledger::of(&file.snapshot()?)?;
        file.receipt =
            Some(Receipt::replace(dir, file.checkpoint(), &receipts).map_err(Error::Io)?);
        Ok(file)
    }

    /// Checkpoint of the latest commit.
    pub(super) fn checkpoint(&self) -> Checkpoint {
        self.state.checkpoints[0]
    }

    /// Begins an era unless the file contains the checkpoint. Returns whether a commit has to
    /// follow.
    pub(super) fn compare(&mut self, seen: Checkpoint) -> bool {
        let known = self
            .state
            .checkpoints
            .iter()
            .position(|checkpoint| checkpoint.incarnation == seen.incarnation);
        // Index 0 is the running incarnation, which has lost nothing.
        if known.is_some_and(|at| at == 0 || seen.commit <= self.state.checkpoints[at].commit) {
            return false;
        }

        self.begin_era("the file lacks a state that it once had");
        // The era covers all that this incarnation has lost, whoever reports it after a restart.
        self.state
            .checkpoints
            .retain(|checkpoint| checkpoint.incarnation != seen.incarnation);
        let covered = Checkpoint {
            commit: u64::MAX,
            ..seen
        };
        self.state.checkpoints.insert(1, covered);
        true
    }

    /// All losses precede the incarnation, so one era in it is enough.
    fn begin_era(&mut self, reason: &str) {
        if !std::mem::replace(&mut self.is_fresh, true) {
            tracing::warn!(
                reason,
                "the message store may have been rolled back; clients see a gap in each stream"
            );
            self.state.era += 1;
            self.new_eras += 1;
        }
    }

    /// Records as of the latest commit.
    pub(super) fn snapshot(&self) -> Result<ReadOnlyTable<Raw, Raw>, Error> {
        Ok(self.database.begin_read()?.open_table(TABLE)?)
    }

    /// Runs one transaction and syncs it. After an error the file has to be opened again.
    pub(super) fn write(
        &mut self,
        work: impl FnOnce(Records<'_>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let transaction = self.database.begin_write()?;
        let state = &mut self.state;
        work(Records {
            table: transaction.open_table(TABLE)?,
            state,
            ledger: &mut self.ledger,
            copy: self.copy.as_mut(),
        })?;

        state.bytes_peak = state.bytes_peak.max(state.bytes);
        state.checkpoints.truncate(CHECKPOINTS_MAX);
        state.checkpoints[0].commit += 1;
        transaction
            .open_table(TABLE)?
            .insert(STATE_KEY, &*encode(state))?;
        transaction.commit()?;

        // A receipt that is ahead of the file would look like a rollback, so it follows the commit.
        if let Some(receipt) = &mut self.receipt {
            receipt.advance(state.checkpoints[0])?;
        }
        Ok(())
    }
}

/// Database, and the creation time of its file.
pub(super) fn open_database(dir: &Path, name: &str) -> Result<(Database, Option<u64>), Error> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    let path = dir.join(name);
    let database = Database::builder()
        .set_cache_size(CACHE_BYTES)
        .set_check_integrity_on_open(true)
        .create(&path)?;

    // The names have to survive a power cut, too.
    for folder in [dir, &dir.join("..")] {
        File::open(folder)?.sync_all()?;
    }
    Ok((database, clock::created_ns(&fs::metadata(path)?)))
}

pub(super) fn stored_state(database: &Database) -> Result<Option<FileState>, FileError> {
    let transaction = database.begin_read().map_err(Error::from)?;
    let table = match transaction.open_table(TABLE) {
        Err(redb::TableError::TableDoesNotExist(_)) => return Ok(None),
        table => table.map_err(Error::from)?,
    };

    match get(&table, FORMAT_KEY)? {
        Some(format) if format > FORMAT => Err(FileError::LaterFormat(format)),
        _ => Ok(get(&table, STATE_KEY)?),
    }
}
