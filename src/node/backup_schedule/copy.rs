//! Copy of a backup into a file, which leaves space and time on the disk to the log.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;

use futures_util::StreamExt;
use switchboard_api::Backup;
use switchboard_raft::{Raft, Space};
use tokio::runtime::Handle;

/// Bytes between two syncs. One sync at the end would delay those of a log on the same disk.
const SYNC_BYTES: usize = 4 << 20;

/// Multiple of the reserve that backups leave free, so that they stop long before the log does.
const RESERVES: u64 = 2;

/// Checks that the disk of the data directory can spare `bytes`.
pub(super) fn check_reserve(space: &Space, bytes: u64) -> io::Result<()> {
    let needed = space.reserve.saturating_mul(RESERVES).saturating_add(bytes);
    if space.free >= needed {
        return Ok(());
    }

    let why = format!(
        "the disk of {} has {} bytes free, and needs {needed} for a backup beside --disk-reserve",
        space.dir.display(),
        space.free
    );
    Err(io::Error::new(io::ErrorKind::StorageFull, why))
}

/// Writes a backup to a file, and syncs the file. Blocks.
pub(super) fn write(
    mut backup: Backup,
    mut file: File,
    raft: &Raft,
    runtime: &Handle,
) -> io::Result<()> {
    let space = raft.space();
    if file.metadata()?.dev() == space.dir.metadata()?.dev() {
        let next_snapshot = raft.counters().snapshot_bytes;
        check_reserve(&space, backup.bytes.saturating_add(next_snapshot))?;
    }

    let mut unsynced = 0;
    while let Some(part) = runtime.block_on(backup.parts.next()).transpose()? {
        // Two devices can share their free space, as subvolumes do.
        check_reserve(&raft.space(), 0)?;
        file.write_all(&part)?;

        unsynced += part.len();
        if unsynced >= SYNC_BYTES {
            file.sync_data()?;
            unsynced = 0;
        }
    }

    file.sync_all()
}
