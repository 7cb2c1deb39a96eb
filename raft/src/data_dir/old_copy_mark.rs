//! Mark of a data directory that is known to be an old copy.

use std::fs::File;
use std::io;
use std::path::Path;

use crate::disk::sync_dir;

pub(super) const NAME: &str = "old-copy";

pub(crate) fn exists(dir: &Path) -> bool {
    dir.join(NAME).exists()
}

/// Marks the directory. Blocks until the mark is durable.
pub(crate) fn write(dir: &Path) -> io::Result<()> {
    File::create(dir.join(NAME))?.sync_all()?;
    sync_dir(dir)
}
