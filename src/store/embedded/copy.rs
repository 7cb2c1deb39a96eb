//! Copy of all records at one revision: for another node, for a backup, or for a fresh file.
//!
//! ```text
//! "SWBSTOR" format(1)  { key length u32  value length u32  number u32  crc32 u32  key  value }...
//! ```
//! Numbers are little-endian. The first record is the state of the file, and the last one is empty.
//! The CRC-32 covers all other bytes of its record, so a missing or displaced record shows, too.
//! The head of a record is as long as its overhead in the store, so the state tells the length.

use std::io::{self, Read};
use std::ops::Bound::{Excluded, Unbounded};
use std::path::Path;

use bytes::{Buf, BufMut, Bytes};
use futures_util::stream::{self, BoxStream, StreamExt};
use redb::{Error, ReadOnlyTable, ReadableTable};
use switchboard_runtime::threads::run_blocking;
use switchboard_wire::peer::FRAME_BYTES_MAX;
use tempfile::TempPath;

use super::error::FileError;
use super::file::{NAME, StoreFile, make_folder, sync_names};
use super::records::{FileState, MESSAGE, Raw, STATE_KEY, decode, encode, is_of_stream};
use super::transaction::RECORD_OVERHEAD;

const MAGIC: &[u8; 8] = b"SWBSTOR\x01";

const HEAD_BYTES: usize = RECORD_OVERHEAD as usize;

/// Size at which a part is complete.
pub(super) const PART_BYTES: usize = 512 << 10;

/// Start of the name of a file that is being written.
pub(super) const DRAFT: &str = "store.draft-";

/// Copy of a store. The pages that it reads are not reused until it is dropped.
pub struct StoreCopy {
    table: ReadOnlyTable<Raw, Raw>,
    /// Bytes that precede the next record.
    start: Vec<u8>,
    records: u32,
    /// Key of the latest record; `None` after the end.
    cursor: Option<Vec<u8>>,
    bytes: u64,
}

impl std::fmt::Debug for StoreCopy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "StoreCopy({} bytes)", self.bytes)
    }
}

impl StoreCopy {
    pub(super) fn of(file: &StoreFile) -> Result<Self, Error> {
        let state = FileState {
            created_ns: None,
            bytes_peak: 0,
            ..file.state.clone()
        };
        let mut start = MAGIC.to_vec();
        append_record(&mut start, 0, STATE_KEY, &encode(&state));

        Ok(Self {
            table: file.snapshot()?,
            bytes: (start.len() + HEAD_BYTES) as u64 + state.bytes,
            start,
            records: 1,
            cursor: Some(Vec::new()),
        })
    }

    /// Length of all parts.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Parts of whole records, which are read on demand.
    pub fn parts(self) -> BoxStream<'static, io::Result<Bytes>> {
        let parts = stream::try_unfold(self, |mut copy| async move {
            let (part, copy) = run_blocking(move || (copy.next_part(), copy)).await?;
            Ok(part
                .map_err(io::Error::other)?
                .map(|part| (part.into(), copy)))
        });
        parts.boxed()
    }

    /// Reads the next part. Blocks.
    pub(super) fn next_part(&mut self) -> Result<Option<Vec<u8>>, Error> {
        let Some(after) = self.cursor.take() else {
            return Ok(None);
        };

        let mut part = std::mem::take(&mut self.start);
        self.cursor = read_on(&self.table, &after, |key, value| {
            append_record(&mut part, self.records, key, value);
            self.records = self.records.wrapping_add(1);
        })?;
        if self.cursor.is_none() {
            append_record(&mut part, self.records, &[], &[]);
        }
        Ok(Some(part))
    }
}

/// Shows the records of streams that follow a key, for one part. Returns the last key, unless the
/// table has ended.
pub(super) fn read_on(
    table: &ReadOnlyTable<Raw, Raw>,
    after: &[u8],
    mut show: impl FnMut(&[u8], &[u8]),
) -> Result<Option<Vec<u8>>, Error> {
    let mut bytes = 0;
    for found in table.range((Excluded(after), Unbounded))? {
        let (key, value) = found?;
        if !is_of_stream(key.value()) {
            continue;
        }

        show(key.value(), value.value());
        bytes += HEAD_BYTES + key.value().len() + value.value().len();
        if bytes >= PART_BYTES {
            return Ok(Some(key.value().to_vec()));
        }
    }
    Ok(None)
}

fn append_record(part: &mut Vec<u8>, number: u32, key: &[u8], value: &[u8]) {
    let start = part.len();
    part.put_u32_le(key.len() as u32);
    part.put_u32_le(value.len() as u32);
    part.put_u32_le(number);

    let sum = checksum(&part[start..], key, value);
    part.put_u32_le(sum);
    part.put_slice(key);
    part.put_slice(value);
}

fn checksum(head: &[u8], key: &[u8], value: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    for bytes in [head, key, value] {
        hasher.update(bytes);
    }
    hasher.finalize()
}

fn damaged(why: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

/// Reader of a copy, which checks each record.
struct CopyReader {
    state: FileState,
    records: u32,
    has_ended: bool,
    key: Vec<u8>,
    value: Vec<u8>,
}

impl CopyReader {
    /// Reads the start of a copy.
    fn begin(from: &mut dyn Read) -> io::Result<Self> {
        let mut magic = [0; MAGIC.len()];
        from.read_exact(&mut magic).map_err(ends_early)?;
        if magic != *MAGIC {
            return Err(damaged(String::from(
                "more bytes follow its state, and they are no messages that this release reads",
            )));
        }

        let mut reader = Self {
            state: FileState::default(),
            records: 0,
            has_ended: false,
            key: Vec::new(),
            value: Vec::new(),
        };
        reader.advance(from)?;
        reader.state = decode(&reader.value).map_err(|error| damaged(error.to_string()))?;
        Ok(reader)
    }

    /// Reads the next record. Returns whether it precedes the end.
    fn advance(&mut self, from: &mut dyn Read) -> io::Result<bool> {
        let number = self.records;
        let unreadable = || damaged(format!("record {number} of its messages is damaged"));

        let mut head = [0; HEAD_BYTES];
        from.read_exact(&mut head).map_err(ends_early)?;
        let mut fields = &head[..];
        for bytes in [&mut self.key, &mut self.value] {
            // A damaged length must not decide the size of an allocation.
            let length = fields.get_u32_le() as usize;
            if length > FRAME_BYTES_MAX {
                return Err(unreadable());
            }
            bytes.resize(length, 0);
            from.read_exact(bytes).map_err(ends_early)?;
        }

        let sum = checksum(&head[..HEAD_BYTES - 4], &self.key, &self.value);
        if fields.get_u32_le() != number || fields.get_u32_le() != sum {
            return Err(unreadable());
        }
        self.records = number.wrapping_add(1);
        self.has_ended = self.key.is_empty();
        Ok(!self.has_ended)
    }
}

fn ends_early(error: io::Error) -> io::Error {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => {
            io::Error::new(error.kind(), "it ends early, in its messages")
        }
        _ => error,
    }
}

/// Checks a whole copy, and returns the number of its messages. Blocks.
///
/// # Errors
/// If the copy is damaged or ends early.
pub fn verify_copy(from: &mut dyn Read) -> io::Result<u64> {
    let mut reader = CopyReader::begin(from)?;
    let mut messages = 0;
    while reader.advance(from)? {
        messages += u64::from(reader.key[0] == MESSAGE);
    }
    Ok(messages)
}

/// File under a temporary name. Dropping it removes it.
pub(super) struct Draft {
    pub(super) file: StoreFile,
    pub(super) path: TempPath,
}

impl Draft {
    /// Name for a draft in a folder.
    pub(super) fn path_in(dir: &Path) -> io::Result<TempPath> {
        make_folder(dir)?;
        let file = tempfile::Builder::new().prefix(DRAFT).tempfile_in(dir)?;
        Ok(file.into_temp_path())
    }

    /// Makes this file the store of its folder. Blocks until that is durable.
    pub(super) fn install(mut self) -> Result<StoreFile, FileError> {
        self.file.sync()?;

        let target = self.path.with_file_name(NAME);
        self.path.persist(&target).map_err(io::Error::from)?;
        sync_names(target.parent().expect("a draft is in a folder"))?;
        Ok(self.file)
    }
}

/// Copy on its way into a file. All methods block.
pub(super) struct IncomingCopy {
    draft: Draft,
    reader: CopyReader,
}

impl IncomingCopy {
    /// Reads the start of a copy, and creates its file.
    pub(super) fn begin(dir: &Path, from: &mut dyn Read) -> Result<Self, FileError> {
        let reader = CopyReader::begin(from).map_err(FileError::Copy)?;
        let path = Draft::path_in(dir)?;
        let mut file = StoreFile::at(&path)?;

        file.state = FileState {
            bytes: 0,
            created_ns: file.state.created_ns,
            ..reader.state.clone()
        };
        let draft = Draft { file, path };
        Ok(Self { draft, reader })
    }

    /// Writes the records of one part, or as many of a longer stream.
    pub(super) fn write(&mut self, from: &mut dyn Read) -> Result<(), FileError> {
        let reader = &mut self.reader;
        let mut failure = None;
        self.draft.file.write(PART_BYTES, |mut records| {
            let full = records.state.bytes + PART_BYTES as u64;
            while records.state.bytes < full {
                match reader.advance(from) {
                    Ok(true) => records.put(&reader.key, &reader.value)?,
                    Ok(false) => break,
                    Err(error) => {
                        failure = Some(error);
                        break;
                    }
                }
            }
            Ok(())
        })?;
        failure.map_or(Ok(()), |error| Err(FileError::Copy(error)))
    }

    pub(super) fn has_ended(&self) -> bool {
        self.reader.has_ended
    }

    /// Bytes that are still to come.
    pub(super) fn bytes_left(&self) -> u64 {
        self.reader
            .state
            .bytes
            .saturating_sub(self.draft.file.state.bytes)
    }

    /// File with the whole copy.
    pub(super) fn finish(self) -> Result<Draft, FileError> {
        if !self.has_ended() {
            return Err(FileError::Copy(ends_early(
                io::ErrorKind::UnexpectedEof.into(),
            )));
        }
        Ok(self.draft)
    }
}
