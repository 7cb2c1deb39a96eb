//! Files of an installation that `init` and `serve` create: their names, and their creation.

use std::fs::{DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, fchown};
use std::path::{Path, PathBuf};

use switchboard_runtime::secrets::random_text;
use switchboard_runtime::signature::random_secret;
use tempfile::NamedTempFile;

use crate::file_owner::OwnerChange;

/// File with the secret that all processes share.
pub(crate) const CLUSTER_SECRET: &str = "cluster.secret";

/// File with the first key for the API.
pub(crate) const FIRST_KEY: &str = "first.key";

/// File with the secret that signs tokens of clients.
pub(crate) const TOKEN_SECRET: &str = "token.secret";

/// File with the secret that signs requests to the authorization and upstream services.
pub(crate) const UPSTREAM_SECRET: &str = "upstream.secret";

/// File with the key for Prometheus.
pub(crate) const METRICS_KEY: &str = "metrics.key";

/// Folder of the node in the data directory of `serve`. It lies beside the secrets, because a
/// restore needs an empty directory.
pub(crate) const NODE_FOLDER: &str = "directory";

/// Data directory of the node of `serve --data-dir DIR`.
pub(crate) fn serve_node_dir(dir: &Path) -> PathBuf {
    dir.join(NODE_FOLDER)
}

/// Whether a directory node has been started with this data directory.
pub(crate) fn is_data_dir(dir: &Path) -> bool {
    dir.join("identity").exists()
}

/// Whether a restore has filled this directory, and no node has started on it yet.
pub(crate) fn is_restored(dir: &Path) -> bool {
    dir.join("seed").exists()
}

/// Place of a restored state in the data directory of either role. Only that of `serve` has secrets
/// or a folder for its node.
pub(crate) fn restored_node_dir(dir: &Path) -> PathBuf {
    let of_serve = [NODE_FOLDER, CLUSTER_SECRET, FIRST_KEY, TOKEN_SECRET];
    if of_serve.iter().any(|name| dir.join(name).exists()) {
        serve_node_dir(dir)
    } else {
        dir.to_owned()
    }
}

/// Moves a state that was restored into the data directory of `serve` to the folder of its node.
/// The seed goes last, so the next start finishes a move that was interrupted.
pub(crate) fn adopt_restored(dir: &Path) -> io::Result<()> {
    let node_dir = serve_node_dir(dir);
    if !is_restored(dir) || is_restored(&node_dir) || is_data_dir(&node_dir) {
        return Ok(());
    }

    switchboard_node::make_private(&node_dir)?;
    for name in [switchboard_store::embedded::FOLDER, "seed"] {
        if dir.join(name).try_exists()? {
            std::fs::rename(dir.join(name), node_dir.join(name))?;
            File::open(&node_dir)?.sync_all()?;
        }
    }
    File::open(dir)?.sync_all()
}

/// Text of the new file with this name.
pub(crate) fn new_secret(name: &str) -> String {
    let secret = if name == UPSTREAM_SECRET {
        random_secret()
    } else {
        random_text()
    };
    secret + "\n"
}

/// Writes a file that only its owner can read, unless the file exists. Creates missing folders for
/// the same owner. After a crash, the file is complete or absent.
pub(crate) fn keep_or_write(path: &Path, text: &str) -> io::Result<()> {
    if path.try_exists()? {
        return Ok(());
    }

    let owner = OwnerChange::plan(path);
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(folder_of(path))?;

    match draft(path, text)?.persist_noclobber(path) {
        // Another process was faster.
        Err(refused) if refused.error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        Err(refused) => Err(refused.error),
        Ok(_) => {
            // Some file systems have no owners, and the file serves root in any case.
            let _ = owner.apply();
            File::open(folder_of(path))?.sync_all()
        }
    }
}

/// Replaces the text of a file at once, and keeps its owner, its permissions and links to it.
pub(crate) fn rewrite(path: &Path, text: &str) -> io::Result<()> {
    let path = path.canonicalize()?;
    let draft = draft(&path, text)?;

    let former = path.metadata()?;
    // Only root can give a file away.
    let _ = fchown(draft.as_file(), Some(former.uid()), Some(former.gid()));
    draft.as_file().set_permissions(former.permissions())?;

    draft.persist(&path)?;
    Ok(())
}

/// Temporary file beside `path` with this text on disk, and mode 0600.
fn draft(path: &Path, text: &str) -> io::Result<NamedTempFile> {
    let mut file = NamedTempFile::new_in(folder_of(path))?;
    file.write_all(text.as_bytes())?;
    file.as_file().sync_all()?;
    Ok(file)
}

fn folder_of(path: &Path) -> &Path {
    path.parent()
        .filter(|folder| !folder.as_os_str().is_empty())
        .unwrap_or(Path::new("."))
}
