//! Data directory of a member: its lock and identity, the seed of a new cluster, and the folders of
//! log and snapshots.

#[cfg(feature = "simulation")]
pub(super) mod aged;
pub(super) mod error;
pub(super) mod file_check;
pub(super) mod identity;
pub(super) mod old_copy_mark;
mod owners;
pub(super) mod removal_mark;
pub(super) mod seed;

use std::fs::{File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::counters::LogCounters;
use crate::disk::space::SpaceMonitor;
use crate::disk::sync_dir;
use crate::log::{self, LogCloser, LogOptions, LogStore, Owner};
use crate::settings::{LogEngine, NodeId, Settings};
use crate::snapshot::{self, Snapshots};
use error::StartError;
use identity::Identity;
use seed::Seed;

/// An opened data directory.
pub(crate) struct OpenDirectory {
    /// Keeps other processes out while this process uses the directory.
    pub(crate) lock: File,
    pub(crate) identity: Identity,
    /// Whether nothing was ever stored here.
    pub(crate) pristine: bool,
    pub(crate) store: LogStore,
    pub(crate) closer: LogCloser,
    pub(crate) snapshots: Snapshots,
    pub(crate) space: Arc<SpaceMonitor>,
}

/// Opens or creates the data directory. Blocks.
///
/// The identity is written last. While it is missing, this node has promised nothing to anyone, and
/// an interrupted creation is simply repeated. Once the identity is there, the log must be there
/// too. A directory with a restored state begins with that state (see `seed`).
pub(crate) fn open(
    settings: &Settings,
    counters: Arc<LogCounters>,
) -> Result<OpenDirectory, StartError> {
    let log_dir = log::dir_in(&settings.data_dir, settings.engine);
    let snapshot_dir = snapshot::dir_in(&settings.data_dir);

    make_dirs(&[&settings.data_dir])?;
    let lock = lock(&settings.data_dir)?;
    if settings.autopilot && removal_mark::exists(&settings.data_dir) {
        removal_mark::set_aside(settings)?;
    }

    let known = Identity::load(&settings.data_dir)?;
    let create = known.is_none();
    let identity = match known {
        Some(identity) => {
            identity.check(&settings.data_dir, settings)?;
            if removal_mark::exists(&settings.data_dir) {
                return Err(StartError::Removed(settings.data_dir.clone(), identity.id));
            }
            identity
        }
        None => {
            refuse_other_log(settings)?;
            Identity::new(settings)
        }
    };

    let space = Arc::new(SpaceMonitor::new(
        &settings.data_dir,
        settings.limits.disk_reserve_bytes,
    ));
    make_dirs(&[&log_dir, &snapshot_dir])?;
    let seed = Seed::find(&settings.data_dir)?;
    if create && let Some(seed) = &seed {
        seed.install(&snapshot_dir, &identity, settings, &space)?;
    }

    let owner = Owner {
        id: identity.id,
        nonce: identity.nonce,
    };
    let unreadable = |source| StartError::of_snapshot(&snapshot_dir, source);
    let snapshots = Snapshots::open(&snapshot_dir, space.clone()).map_err(unreadable)?;
    // A seed is removed only beside a sound snapshot.
    if seed.is_some()
        && let Some(snapshot) = snapshots.current()
    {
        snapshot.verify_stored().map_err(unreadable)?;
    }

    let opened = log::open(LogOptions {
        data_dir: &settings.data_dir,
        engine: settings.engine,
        owner,
        create,
        limits: &settings.limits,
        counters,
        space: space.clone(),
    })?;

    let pristine = opened.pristine && snapshots.current().is_none();
    let mut completed = Ok(());
    if create {
        // The only snapshot that a new directory may have is the one made of its seed.
        let is_unused = opened.pristine && (pristine || seed.is_some());
        completed = write_identity(settings, &identity, is_unused);
    }
    if completed.is_ok()
        && let Some(seed) = seed
    {
        completed = seed.remove(snapshots.current().as_ref());
    }
    if let Err(e) = completed {
        // Frees the directory before this function returns.
        opened.closer.close_blocking();
        return Err(e);
    }

    Ok(OpenDirectory {
        lock,
        identity,
        pristine,
        store: opened.store,
        closer: opened.closer,
        snapshots,
        space,
    })
}

/// Id of the node that a data directory belongs to. `None` if a new node may begin there: the
/// directory is new or, with `autopilot`, its node was removed. A start reports an identity that
/// can't be read. Blocks.
pub fn stored_id(data_dir: &Path, autopilot: bool) -> Option<NodeId> {
    let identity = Identity::load(data_dir).ok()??;
    if autopilot && removal_mark::exists(data_dir) {
        return None;
    }
    Some(identity.id)
}

/// Creates a directory if it is missing, and closes it to other users.
///
/// # Errors
/// Those of the system. A directory of another owner, such as a mounted volume, keeps its mode.
pub fn make_private(dir: &Path) -> io::Result<()> {
    use std::os::unix::fs::PermissionsExt;

    /// Mark of a directory that all users share, such as /tmp.
    const STICKY: u32 = 0o1000;

    std::fs::create_dir_all(dir)?;
    let mode = dir.metadata()?.permissions().mode();
    if mode.trailing_zeros() >= 6 || mode & STICKY != 0 {
        return Ok(());
    }

    if let Err(error) = std::fs::set_permissions(dir, PermissionsExt::from_mode(0o700)) {
        tracing::debug!(dir = %dir.display(), %error, "only the folders in this directory are private");
    }
    Ok(())
}

fn make_dirs(dirs: &[&PathBuf]) -> Result<(), StartError> {
    for dir in dirs {
        make_private(dir).map_err(|source| StartError::Io {
            path: (*dir).clone(),
            source,
        })?;
    }
    Ok(())
}

/// Refuses a directory with a log of another engine. A directory without an identity was never
/// used, or its creation was interrupted; a creation is repeated with the engine that it began
/// with.
fn refuse_other_log(settings: &Settings) -> Result<(), StartError> {
    for found in LogEngine::ALL {
        if found != settings.engine && log::dir_in(&settings.data_dir, found).exists() {
            return Err(StartError::Engine {
                dir: settings.data_dir.clone(),
                found,
                asked: settings.engine,
            });
        }
    }
    Ok(())
}

/// Completes a new data directory: writes its identity.
fn write_identity(
    settings: &Settings,
    identity: &Identity,
    pristine: bool,
) -> Result<(), StartError> {
    if !pristine {
        let found = format!(
            "{} holds a log or a snapshot but no identity",
            settings.data_dir.display()
        );
        return Err(StartError::Damaged(found));
    }

    identity.store(&settings.data_dir)?;
    // The name of the directory itself must survive a power cut, too.
    sync_dir(&settings.data_dir).map_err(|source| StartError::Io {
        path: settings.data_dir.clone(),
        source,
    })
}

/// Locks the directory for this process before anything in it is read: recovery cuts off data that
/// another process may just be writing.
fn lock(data_dir: &Path) -> Result<File, StartError> {
    let opened = File::options()
        .create(true)
        .truncate(false)
        .write(true)
        .open(data_dir.join("lock"));
    lock_file(data_dir, opened)
}

/// As [`lock`], but creates nothing: no process uses a directory without the lock file, such as the
/// folder of a removed member.
pub(crate) fn lock_existing(data_dir: &Path) -> Result<Option<File>, StartError> {
    match File::open(data_dir.join("lock")) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        opened => lock_file(data_dir, opened).map(Some),
    }
}

fn lock_file(data_dir: &Path, opened: io::Result<File>) -> Result<File, StartError> {
    let fail = |source| StartError::Io {
        path: data_dir.join("lock"),
        source,
    };
    let file = opened.map_err(fail)?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(StartError::InUse(format!(
            "{} is locked",
            data_dir.display()
        ))),
        Err(TryLockError::Error(source)) => Err(fail(source)),
    }
}
