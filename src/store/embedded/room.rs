//! Limits of the growth of the embedded store: its maximum size, and the disk reserve of the log.

use switchboard_wire::stored::StoreError;

use super::records::FileState;

/// Default of `--message-store-max-size`.
pub const SIZE_MAX_DEFAULT: u64 = 1 << 30;

/// Divisor of the maximum size: heads may exceed the size by that part, so that new clients get
/// positions from a full store.
const HEADS_PART: u64 = 8;

/// Bytes of disk that one byte of a record may take, in pages that are half full.
const DISK_FACTOR: u64 = 2;

/// Space on the disk of the data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSpace {
    /// Free bytes, as measured within the last second.
    pub free: u64,
    /// Bytes that the log needs free.
    pub reserve: u64,
}

/// Limits for one transaction.
#[derive(Debug, Clone, Copy)]
pub(super) struct Room {
    pub(super) size_max: u64,
    pub(super) disk: DiskSpace,
    /// [`FileState::bytes`] at a time before the disk was measured.
    pub(super) bytes_before: u64,
}

impl Room {
    /// Checks that a message of this size fits. Messages leave twice the reserve free, unless they
    /// take the place of removed ones: the file seldom shrinks, so the disk hides that room.
    pub(super) fn for_message(&self, state: &FileState, size: u64) -> Result<(), StoreError> {
        let bytes = state.bytes + size;
        let reserve = self.disk.reserve;
        let spared = reserve.saturating_add(if bytes <= state.bytes_peak { reserve / 2 } else { reserve });
        self.check(bytes, self.size_max, spared)
    }

    /// Checks that another head fits.
    pub(super) fn for_head(&self, state: &FileState) -> Result<(), StoreError> {
        let reserve = self.disk.reserve;
        let bytes_max = self.size_max.saturating_add(self.size_max / HEADS_PART);
        self.check(state.bytes, bytes_max, reserve.saturating_add(reserve / 2))
    }

    fn check(&self, bytes: u64, bytes_max: u64, spared: u64) -> Result<(), StoreError> {
        if bytes > bytes_max {
            return Err(StoreError::Full(format!(
                "the message store has reached its --message-store-max-size of {} bytes; raise that, or lower the \
                 limits of the message rules",
                self.size_max
            )));
        }
        let unmeasured = bytes.saturating_sub(self.bytes_before) * DISK_FACTOR;
        if self.disk.free < spared.saturating_add(unmeasured) {
            return Err(StoreError::Full(format!(
                "the disk of the message store has {} bytes free, and the store leaves twice the --disk-reserve to the \
                 log; free some space there",
                self.disk.free
            )));
        }
        Ok(())
    }
}
