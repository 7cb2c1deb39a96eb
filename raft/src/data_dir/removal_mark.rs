//! Mark of a data directory whose member was removed from the group.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use tracing::warn;

use super::error::StartError;
use super::identity::{self, Identity};
use super::old_copy_mark;
use crate::disk::sync_dir;
use crate::settings::{LogEngine, Settings};
use crate::{log, snapshot};

const NAME: &str = "removed";

/// Folder for the files of the latest removed member.
pub const FORMER_DIR: &str = "former";

/// Whether the directory belongs to a member that has learned of its removal.
pub(super) fn exists(dir: &Path) -> bool {
    dir.join(NAME).exists()
}

/// Marks the directory. Blocks until the mark is durable.
pub(crate) fn write(dir: &Path) -> io::Result<()> {
    File::create(dir.join(NAME))?.sync_all()?;
    File::open(dir)?.sync_all()
}

/// Makes room for a new node in the directory of a removed one, unless the settings are those of
/// the removed node itself. The mark goes last, so an interrupted call is repeated. Blocks.
pub(super) fn set_aside(settings: &Settings) -> Result<(), StartError> {
    let dir = &settings.data_dir;
    if Identity::load(dir)?
        .is_some_and(|former| former.id == settings.id || former.cluster != settings.cluster)
    {
        return Ok(());
    }

    let former = dir.join(FORMER_DIR);
    let logs = LogEngine::ALL
        .into_iter()
        .chain([settings.engine])
        .map(|engine| log::dir_in(dir, engine));
    let parts = logs.chain([
        snapshot::dir_in(dir),
        dir.join(identity::NAME),
        dir.join(old_copy_mark::NAME),
    ]);
    let parts = parts.chain(settings.application_dirs.iter().map(|name| dir.join(name)));

    let move_all = || {
        fs::create_dir_all(&former)?;
        for part in parts.filter(|part| part.exists()) {
            let to = former.join(part.file_name().expect("every part has a name"));
            if to.is_dir() {
                fs::remove_dir_all(&to)?;
            }
            fs::rename(&part, &to)?;
        }
        sync_dir(dir)?;

        fs::remove_file(dir.join(NAME))?;
        sync_dir(dir)
    };
    move_all().map_err(|source| StartError::Io {
        path: former.clone(),
        source,
    })?;

    warn!(
        to = %former.display(),
        "the data of a removed node was set aside; this node joins as a new one"
    );
    Ok(())
}
