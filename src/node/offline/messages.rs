//! Stored messages on their way from a backup or a stopped node into a new cluster.

use std::io::{self, Read};
use std::path::Path;
use std::sync::Mutex;

use serde::Serialize;
use switchboard_directory::{Directory, Revision};
use switchboard_raft::{FrozenState, StateMachine, UpTo};
use switchboard_store::embedded::{FOLDER, FileError, RestoredStore, verify_copy};

use super::{FilesError, replay};
use crate::log::replicated::decode_store_entry;

/// Place of the stored messages, as a state records it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(tag = "engine", rename_all = "snake_case")]
pub enum StoreFacts {
    /// The embedded store has them.
    Embedded {
        /// Node that served the store.
        node: u64,
        /// Whether all nodes and their backups have the messages. Otherwise only that node does.
        replicated: bool,
    },
    /// Redis has them.
    Redis,
}

impl StoreFacts {
    pub(super) fn of(directory: &Directory) -> Option<Self> {
        let store = directory.message_rules().store()?;
        Some(if store.is_external {
            Self::Redis
        } else {
            Self::Embedded {
                node: store.node,
                replicated: directory.store_progress().is_replicated,
            }
        })
    }
}

/// Stored messages of the old cluster in a new one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "state", rename_all = "snake_case")]
pub enum MessageCarryover {
    /// The old cluster had no store.
    None,
    /// The messages stay in Redis.
    InRedis,
    /// The new data directory has the embedded store.
    Kept,
    /// The new cluster begins with an empty store.
    NotKept {
        /// Reason why the messages are missing.
        error: String,
    },
}

/// Embedded store for a new cluster, or the reason why there is none.
pub(super) type CarriedStore = Result<RestoredStore, MessageCarryover>;

/// Refuses a state whose messages are not with every node and in every backup.
fn check_replicated(directory: &Directory) -> Result<(), MessageCarryover> {
    match StoreFacts::of(directory) {
        None => Err(MessageCarryover::None),
        Some(StoreFacts::Redis) => Err(MessageCarryover::InRedis),
        Some(StoreFacts::Embedded {
            replicated: true, ..
        }) => Ok(()),
        Some(StoreFacts::Embedded { node, .. }) => Err(MessageCarryover::NotKept {
            error: format!("only node {node} had them, as up to release 0.6.0"),
        }),
    }
}

/// Checks the messages that follow a state in its backup, and returns their number.
pub(super) fn verify(directory: &Directory, backup: &mut dyn Read) -> io::Result<Option<u64>> {
    if directory.store_progress().revision == 0 {
        return Ok(None);
    }
    verify_copy(backup).map(Some)
}

/// Reads the messages that follow a state in its backup into a data directory.
pub(super) fn of_backup(
    directory: &Directory,
    backup: &mut dyn Read,
    data_dir: &Path,
) -> Result<CarriedStore, FilesError> {
    if let Err(carryover) = check_replicated(directory) {
        return Ok(Err(carryover));
    }

    match RestoredStore::of_copy(&data_dir.join(FOLDER), backup) {
        Ok(store) => Ok(Ok(store)),
        Err(FileError::Copy(error)) => Err(FilesError::Backup(error.to_string())),
        Err(error) => Err(FilesError::Write {
            dir: data_dir.to_owned(),
            source: io::Error::other(error),
        }),
    }
}

/// Copies the store of a survivor, and adds the writes in its log. A store that can't be read must
/// not stop the recovery of the cluster.
pub(super) async fn of_survivor(
    directory: &Directory,
    node: u64,
    old_dir: &Path,
    data_dir: &Path,
) -> Result<CarriedStore, FilesError> {
    let old_folder = old_dir.join(FOLDER);
    let folder = data_dir.join(FOLDER);
    let carried = |copied| match copied {
        Ok(store) => Ok(Ok(store)),
        Err(FileError::DiskFull(source)) => Err(FilesError::Write {
            dir: data_dir.to_owned(),
            source: io::Error::other(source),
        }),
        Err(error) => Ok(Err(MessageCarryover::NotKept {
            error: format!("{}: {error}", old_folder.display()),
        })),
    };

    if StoreFacts::of(directory)
        == Some(StoreFacts::Embedded {
            node,
            replicated: false,
        })
    {
        return carried(RestoredStore::of_single_copy(&folder, &old_folder));
    }
    if let Err(carryover) = check_replicated(directory) {
        return Ok(Err(carryover));
    }

    let store = match carried(RestoredStore::of_replica(&folder, &old_folder))? {
        Ok(store) => StoreReplay(Mutex::new(store)),
        missing => return Ok(missing),
    };
    replay(old_dir, Some(data_dir), UpTo::Everything, &store).await?;
    Ok(Ok(store
        .0
        .into_inner()
        .expect("the replay has not panicked")))
}

/// State machine that applies only the writes of the store.
struct StoreReplay(Mutex<RestoredStore>);

impl StateMachine for StoreReplay {
    fn apply(&self, index: Revision, data: &[u8], _: Option<&mut Vec<u8>>) -> io::Result<()> {
        let Some((write, writes)) = decode_store_entry(data) else {
            return Ok(());
        };
        let mut store = self.0.lock().expect("a panic ends the replay");
        store.follow(index, write, writes).map_err(io::Error::other)
    }

    fn applied(&self, _: Revision) {}

    fn freeze(&self) -> Box<dyn FrozenState> {
        unreachable!("a replay takes no snapshot")
    }

    fn restore(&self, _: Revision, from: &mut dyn Read) -> io::Result<()> {
        io::copy(from, &mut io::sink()).map(drop)
    }
}
