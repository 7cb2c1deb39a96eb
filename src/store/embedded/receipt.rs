//! Empty file beside the database, whose name holds the checkpoint of the latest commit.
//!
//! An old copy that is written over the folder leaves the receipt alone, or replaces it by a copy
//! of an older one. The name changes after each commit and without a sync, so it is never too new.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use switchboard_runtime::clock;
use switchboard_wire::store_link::Checkpoint;

/// Start of the name, with the number of its format. Incarnation, commit and the creation time of
/// the receipt in ns follow, in hexadecimal digits.
pub(super) const PREFIX: &str = "receipt-1-";

/// Receipt of the current incarnation.
pub(super) struct Receipt {
    path: PathBuf,
    /// 0 if the file system records no creation times.
    created_ns: u64,
}

/// Receipt of an earlier incarnation.
pub(super) struct FormerReceipt {
    path: PathBuf,
    pub(super) checkpoint: Checkpoint,
    pub(super) is_copy: bool,
}

fn created_ns(path: &Path) -> io::Result<u64> {
    Ok(clock::created_ns(&fs::metadata(path)?).unwrap_or(0))
}

/// Checkpoint and creation time in the name of a receipt.
fn parse(name: &str) -> Option<(Checkpoint, u64)> {
    let mut numbers = name
        .strip_prefix(PREFIX)?
        .split('-')
        .map(|digits| u64::from_str_radix(digits, 16).ok());

    Some((
        Checkpoint {
            incarnation: numbers.next()??,
            commit: numbers.next()??,
        },
        numbers.next()??,
    ))
}

/// Receipts in a folder.
pub(super) fn all_in(dir: &Path) -> io::Result<Vec<FormerReceipt>> {
    let mut receipts = Vec::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if let Some((checkpoint, known_ns)) =
            path.file_name().and_then(|name| parse(name.to_str()?))
        {
            receipts.push(FormerReceipt {
                is_copy: known_ns != 0 && known_ns != created_ns(&path)?,
                path,
                checkpoint,
            });
        }
    }
    Ok(receipts)
}

/// Removes the receipts of a store that has left the folder.
pub(super) fn remove_all_in(dir: &Path) -> io::Result<()> {
    for receipt in all_in(dir)? {
        fs::remove_file(&receipt.path)?;
    }
    Ok(())
}

impl Receipt {
    /// Creates the receipt of an incarnation whose first commit has dealt with the former ones.
    pub(super) fn replace(
        dir: &Path,
        checkpoint: Checkpoint,
        former: &[FormerReceipt],
    ) -> io::Result<Self> {
        let path = dir.join(PREFIX).with_extension("new");
        File::create(&path)?;
        let mut receipt = Self {
            created_ns: created_ns(&path)?,
            path,
        };
        receipt.advance(checkpoint)?;

        for former in former {
            fs::remove_file(&former.path)?;
        }
        Ok(receipt)
    }

    /// Records a commit that is on the disk.
    pub(super) fn advance(
        &mut self,
        Checkpoint {
            incarnation,
            commit,
        }: Checkpoint,
    ) -> io::Result<()> {
        let path = self.path.with_file_name(format!(
            "{PREFIX}{incarnation:x}-{commit:x}-{:x}",
            self.created_ns
        ));
        fs::rename(&self.path, &path)?;
        self.path = path;
        Ok(())
    }
}
