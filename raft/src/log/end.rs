//! End mark: how far the log was durable, in a file that does not belong to the engine.
//!
//! A log that lost its end looks like one that never had it, because a torn write at the end is
//! nothing unusual. The end mark tells them apart: everything up to it was acknowledged and must be
//! found. It is written in place after every sync, but not synced itself, which would double the
//! time of every commit. A kill loses none of it. The system writes it back by itself, as a rule
//! within 30 seconds. So after a power cut it may be that much older than the last acknowledgement,
//! but never newer.

use std::fs::{File, TryLockError};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::engine::RecoveryError;

const MAGIC: &[u8; 4] = b"SWEM";
/// Length of a slot: magic, number of writes of the mark, end of the log, checksum.
const SLOT_BYTES: usize = 24;
/// Distance of the two slots, which are written in turn. Each has a block of its own, so that a
/// torn write leaves the other one intact.
const BLOCK_BYTES: u64 = 4096;

/// The file of the end mark, locked for this process.
pub(super) struct DurableEnd {
    file: File,
    times: u64,
}

pub(super) fn path_in(dir: &Path) -> PathBuf {
    dir.join("end-mark")
}

impl DurableEnd {
    /// Creates the file atomically: it is there as a whole, or not at all.
    pub(super) fn create(dir: &Path, end: u64) -> io::Result<DurableEnd> {
        let aside = dir.join("end-mark.tmp");
        let file = File::options()
            .create(true)
            .truncate(true)
            .read(true)
            .write(true)
            .open(&aside)?;
        file.try_lock()?;
        file.set_len(2 * BLOCK_BYTES)?;
        let mut mark = DurableEnd { file, times: 0 };
        mark.reached(end)?;
        mark.reached(end)?;
        mark.file.sync_all()?;
        std::fs::rename(&aside, path_in(dir))?;
        File::open(dir)?.sync_all()?;
        Ok(mark)
    }

    /// Opens and locks the file. Also returns how far the log was durable.
    pub(super) fn open(dir: &Path) -> Result<(DurableEnd, u64), RecoveryError> {
        let path = &path_in(dir);
        let fail = |source| RecoveryError::Io {
            path: path.clone(),
            source,
        };
        let damaged = |what: &str| RecoveryError::Damaged {
            file: path.clone(),
            offset: None,
            what: what.to_owned(),
        };
        let file = File::options()
            .read(true)
            .write(true)
            .open(path)
            .map_err(|e| match e.kind() {
                io::ErrorKind::NotFound => damaged("it is gone"),
                _ => fail(e),
            })?;
        file.try_lock().map_err(|e| match e {
            TryLockError::WouldBlock => fail(io::ErrorKind::WouldBlock.into()),
            TryLockError::Error(e) => fail(e),
        })?;
        let mut newest = None;
        for nth in 0..2 {
            let mut bytes = [0; SLOT_BYTES];
            match file.read_exact_at(&mut bytes, nth * BLOCK_BYTES) {
                Ok(()) => newest = newest.max(read(&bytes)),
                Err(e) if e.kind() == io::ErrorKind::UnexpectedEof => {}
                Err(e) => return Err(fail(e)),
            }
        }
        let (times, end) = newest.ok_or_else(|| damaged("neither of its two slots can be read"))?;
        Ok((DurableEnd { file, times }, end))
    }

    /// Records that the log is durable up to `end`.
    pub(super) fn reached(&mut self, end: u64) -> io::Result<()> {
        self.times += 1;
        self.file
            .write_all_at(&slot(self.times, end), (self.times % 2) * BLOCK_BYTES)
    }
}

pub(super) fn slot(times: u64, end: u64) -> [u8; SLOT_BYTES] {
    let mut bytes = [0; SLOT_BYTES];
    bytes[..4].copy_from_slice(MAGIC);
    bytes[4..12].copy_from_slice(&times.to_be_bytes());
    bytes[12..20].copy_from_slice(&end.to_be_bytes());
    let sum = crc32fast::hash(&bytes[..20]);
    bytes[20..].copy_from_slice(&sum.to_be_bytes());
    bytes
}

/// Number of writes of the mark, and end of the log; `None` if the slot is not valid.
pub(super) fn read(bytes: &[u8; SLOT_BYTES]) -> Option<(u64, u64)> {
    let word = |at: usize| {
        u64::from_be_bytes(
            bytes[at..at + 8]
                .try_into()
                .expect("a slice of eight bytes"),
        )
    };
    let (times, end) = (word(4), word(12));
    (slot(times, end) == *bytes).then_some((times, end))
}
