//! Files in the folder of the embedded store. Their names record how far a move has come, and each
//! step is one rename.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use super::receipt;

/// Name of the store's file.
pub(super) const NAME: &str = "store.redb";

/// Name of the latest file that was damaged.
pub(super) const DAMAGED: &str = "store.damaged";

/// Name of a copy that is being written.
pub(super) const INCOMING: &str = "store.incoming";

/// Name of a complete copy, until the directory names this node.
pub(super) const ARRIVED: &str = "store.arrived";

/// Start of the name of a store that was handed over, with the number of its format. The generation
/// of the store and the id of the other node follow.
pub(super) const LEFT: &str = "store.left-1-";

/// Decision of a node to hand its store over.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Handover {
    pub(super) generation: u32,
    pub(super) to: u64,
}

impl Handover {
    /// Name of the store's file after this decision.
    pub(super) fn name(self) -> String {
        format!("{LEFT}{}-{}", self.generation, self.to)
    }

    fn parse(name: &str) -> Option<Self> {
        let (generation, to) = name.strip_prefix(LEFT)?.split_once('-')?;
        Some(Self {
            generation: generation.parse().ok()?,
            to: to.parse().ok()?,
        })
    }
}

/// Contents of the folder.
#[derive(Debug, Default)]
pub(super) struct Contents {
    pub(super) has_store: bool,
    /// Whether a copy is there, complete or not.
    pub(super) has_copy: bool,
    pub(super) handover: Option<Handover>,
}

/// Reads the folder, which may be missing.
pub(super) fn contents(dir: &Path) -> io::Result<Contents> {
    let mut contents = Contents::default();
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(contents),
        entries => entries?,
    };

    for entry in entries {
        match &*entry?.file_name().to_string_lossy() {
            NAME => contents.has_store = true,
            INCOMING | ARRIVED => contents.has_copy = true,
            name => contents.handover = contents.handover.or(Handover::parse(name)),
        }
    }
    Ok(contents)
}

/// Renames a file so that a power cut does not undo it.
pub(super) fn rename(dir: &Path, from: &str, to: &str) -> io::Result<()> {
    fs::rename(dir.join(from), dir.join(to))?;
    File::open(dir)?.sync_all()
}

/// Removes a file that may be missing.
pub(super) fn remove(dir: &Path, name: &str) -> io::Result<()> {
    match fs::remove_file(dir.join(name)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Moves the whole folder to a place that is missing or empty.
pub(super) fn set_aside(dir: &Path, to: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(to)?;
    fs::rename(dir, to)?;

    for parent in [to, dir].into_iter().filter_map(Path::parent) {
        File::open(parent)?.sync_all()?;
    }
    Ok(())
}

/// Removes a store that the cluster no longer uses here, with its receipts.
pub(super) fn remove_former_store(dir: &Path) -> io::Result<()> {
    if !dir.exists() {
        return Ok(());
    }

    if let Some(handover) = contents(dir)?.handover {
        remove(dir, &handover.name())?;
    }
    remove(dir, NAME)?;
    receipt::remove_all_in(dir)?;
    File::open(dir)?.sync_all()
}
