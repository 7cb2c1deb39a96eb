//! Large files that reach the disk in steps. One sync at the end would delay the syncs of the log
//! for as long as the disk takes to write the whole file.

use std::fs::File;
use std::io::{self, Write};

/// Bytes between two syncs.
const STEP_BYTES: usize = 4 << 20;

/// File that is synced while it is written.
pub(super) struct SyncingFile {
    file: File,
    unsynced: usize,
}

impl SyncingFile {
    pub(super) fn new(file: File) -> Self {
        Self { file, unsynced: 0 }
    }

    /// Syncs the rest. Blocks.
    pub(super) fn finish(self) -> io::Result<File> {
        self.file.sync_all()?;
        Ok(self.file)
    }
}

impl Write for SyncingFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.unsynced >= STEP_BYTES {
            self.file.sync_data()?;
            self.unsynced = 0;
        }

        let written = self.file.write(bytes)?;
        self.unsynced += written;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}
