//! Copy of the records of a store that goes on serving.
//!
//! A scan reads all records in pieces. Passes over the keys that have changed behind the scan
//! follow, until one fits into a piece. Only then does the store pause. The copy is a new file, so
//! it has nothing of what was deleted before it began.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::path::Path;

use bytes::Bytes;
use redb::{Database, Error, ReadableTable};
use switchboard_wire::store_copy::CopyPiece;

use super::error::FileError;
use super::file::{open_database, stored_state};
use super::folder::{self, INCOMING};
use super::records::{FileState, Raw, STATE_KEY, TABLE, encode};

/// Size of a piece with more than one record: about 10 ms of work for each side.
const PIECE_BYTES: usize = 1 << 20;

/// Size of a record in a piece, without its key and value.
const RECORD_BYTES: usize = 64;

/// Changed keys beyond which the store pauses, because the copy does not keep up: about 100 MB.
const CHANGED_MAX: usize = 1 << 20;

/// Progress of a copy through the records.
#[derive(Debug)]
enum Stage {
    /// The records up to this key are copied.
    Scan(Vec<u8>),
    /// The keys of `pass` are next. The pass began with this many.
    Pass(usize),
    /// Only the state of the file is left.
    State,
}

/// Copy at the store that it reads.
#[derive(Debug)]
pub(super) struct OutgoingCopy {
    id: u64,
    pieces: u64,
    stage: Stage,
    pass: BTreeSet<Vec<u8>>,
    changed: BTreeSet<Vec<u8>>,
    /// Whether the store has to refuse all requests from now on.
    pub(super) needs_pause: bool,
}

/// Records of the next piece.
#[derive(Default)]
struct PieceBuilder {
    records: Vec<(Bytes, Option<Bytes>)>,
    bytes: usize,
}

impl PieceBuilder {
    /// Adds a record unless the piece is full.
    fn add(&mut self, key: &[u8], value: Option<&[u8]>) -> bool {
        self.bytes += key.len() + value.map_or(0, <[u8]>::len) + RECORD_BYTES;
        let fits = self.bytes <= PIECE_BYTES || self.records.is_empty();
        if fits {
            self.records.push((
                Bytes::copy_from_slice(key),
                value.map(Bytes::copy_from_slice),
            ));
        }
        fits
    }
}

impl OutgoingCopy {
    pub(super) fn new(id: u64) -> Self {
        Self {
            id,
            pieces: 0,
            stage: Stage::Scan(Vec::new()),
            pass: BTreeSet::new(),
            changed: BTreeSet::new(),
            needs_pause: false,
        }
    }

    /// Records that a record was written or removed.
    pub(super) fn note(&mut self, key: &[u8]) {
        let is_ahead = matches!(&self.stage, Stage::Scan(last) if key > &**last);
        if !is_ahead && !self.changed.contains(key) {
            self.changed.insert(key.to_vec());
        }
    }

    /// Reads the next piece from the latest commit.
    pub(super) fn next(
        &mut self,
        table: &impl ReadableTable<Raw, Raw>,
    ) -> Result<CopyPiece, Error> {
        let mut piece = PieceBuilder::default();
        self.needs_pause |= self.changed.len() > CHANGED_MAX;
        let is_last = self.scan(table, &mut piece)? && self.catch_up(table, &mut piece)?;

        self.pieces += 1;
        Ok(CopyPiece {
            id: self.id,
            number: self.pieces - 1,
            records: piece.records,
            is_last,
        })
    }

    /// Returns whether the scan is complete.
    fn scan(
        &mut self,
        table: &impl ReadableTable<Raw, Raw>,
        piece: &mut PieceBuilder,
    ) -> Result<bool, Error> {
        let Stage::Scan(last) = &self.stage else {
            return Ok(true);
        };

        let after: (Bound<&[u8]>, Bound<&[u8]>) = (Bound::Excluded(last), Bound::Unbounded);
        let mut is_complete = true;
        for found in table.range(after)? {
            let (key, value) = found?;
            is_complete = piece.add(key.value(), Some(value.value()));
            if !is_complete {
                break;
            }
        }

        self.stage = match piece.records.last() {
            Some((key, _)) if !is_complete => Stage::Scan(key.to_vec()),
            _ => Stage::Pass(usize::MAX),
        };
        Ok(is_complete)
    }

    /// Returns whether the copy is complete.
    fn catch_up(
        &mut self,
        table: &impl ReadableTable<Raw, Raw>,
        piece: &mut PieceBuilder,
    ) -> Result<bool, Error> {
        loop {
            while let Some(key) = self.pass.first() {
                if !piece.add(key, table.get(&**key)?.as_ref().map(|value| value.value())) {
                    return Ok(false);
                }
                self.pass.pop_first();
            }

            let Stage::Pass(former) = self.stage else {
                return Ok(true);
            };
            self.pass = std::mem::take(&mut self.changed);
            self.stage = Stage::Pass(self.pass.len());
            // Passes that hardly shrink would never end.
            self.needs_pause |= self.pass.len() > former / 4 * 3;

            if self.pass.is_empty() {
                self.stage = Stage::State;
                self.pass = [STATE_KEY.to_vec()].into();
                self.needs_pause = true;
            }
        }
    }
}

/// Copy at the node that writes it.
pub(super) struct IncomingCopy {
    id: u64,
    pieces: u64,
    pub(super) database: Database,
    created_ns: Option<u64>,
}

impl IncomingCopy {
    /// Begins an empty file, in place of an incomplete copy.
    pub(super) fn create(dir: &Path, id: u64) -> Result<Self, Error> {
        folder::remove(dir, INCOMING)?;
        let (database, created_ns) = open_database(dir, INCOMING)?;
        Ok(Self {
            id,
            pieces: 0,
            database,
            created_ns,
        })
    }

    pub(super) fn is_next(&self, piece: &CopyPiece) -> bool {
        piece.id == self.id && piece.number == self.pieces
    }

    /// Writes a piece and syncs it. Many small syncs delay the log on the same disk less than one
    /// large one.
    pub(super) fn write(&mut self, piece: &CopyPiece) -> Result<(), FileError> {
        self.commit(&piece.records)?;
        self.pieces += 1;

        if piece.is_last {
            let lacking = || Error::Corrupted(String::from("the copy has no state"));
            let state = stored_state(&self.database)?.ok_or_else(lacking)?;
            // With its own file's creation time, the store does not take itself for a rollback.
            let state = FileState {
                created_ns: self.created_ns,
                bytes_peak: state.bytes,
                ..state
            };
            self.commit(&[(STATE_KEY.into(), Some(encode(&state).into()))])?;
        }
        Ok(())
    }

    fn commit(&self, records: &[(Bytes, Option<Bytes>)]) -> Result<(), Error> {
        let transaction = self.database.begin_write()?;
        let mut table = transaction.open_table(TABLE)?;
        for (key, value) in records {
            match value {
                Some(value) => table.insert(&**key, &**value)?,
                None => table.remove(&**key)?,
            };
        }

        drop(table);
        Ok(transaction.commit()?)
    }
}
