//! Owner of the files that root writes into the folder of another user, such as a service.

use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::{Path, PathBuf};

use rustix::process::geteuid;

/// User and group of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Owner {
    user: u32,
    group: u32,
}

impl Owner {
    /// Owner of a path, unless that is root.
    fn of(path: &Path) -> Option<Self> {
        let found = fs::metadata(path).ok().filter(|found| found.uid() != 0)?;
        Some(Self {
            user: found.uid(),
            group: found.gid(),
        })
    }

    /// Gives a path and all below it to this owner. A folder comes after its contents, so the new
    /// owner can't swap them.
    fn chown_all(self, path: &Path) -> io::Result<()> {
        if fs::symlink_metadata(path)?.is_dir() {
            for entry in fs::read_dir(path)? {
                self.chown_all(&entry?.path())?;
            }
        }
        lchown(path, Some(self.user), Some(self.group))
    }
}

/// Planned change of the owner of a new file or of an empty folder, and of the missing folders
/// above it. It does nothing unless the process runs as root.
#[derive(Debug)]
pub(crate) struct OwnerChange {
    /// Uppermost of the paths that change their owner.
    top: PathBuf,
    owner: Option<Owner>,
}

impl OwnerChange {
    /// Plans the change before `path` is written. The owner is that of the path, or else that of
    /// the nearest folder above it.
    pub(crate) fn plan(path: &Path) -> Self {
        let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        // A path that does not exist yet has no canonical form.
        let path = path.canonicalize().unwrap_or(path);
        let top = path
            .ancestors()
            .take_while(|place| !place.exists())
            .last()
            .unwrap_or(&path);

        let owner = if geteuid().is_root() {
            Owner::of(top).or_else(|| Owner::of(top.parent()?))
        } else {
            None
        };
        Self {
            top: top.to_owned(),
            owner,
        }
    }

    /// Prefers the owner of another path, unless that is root.
    pub(crate) fn prefer_owner_of(mut self, path: &Path) -> Self {
        if geteuid().is_root()
            && let Some(owner) = Owner::of(path)
        {
            self.owner = Some(owner);
        }
        self
    }

    /// Changes the owner of all that was written.
    pub(crate) fn apply(&self) -> io::Result<()> {
        match self.owner {
            Some(owner) => owner.chown_all(&self.top),
            None => Ok(()),
        }
    }
}
