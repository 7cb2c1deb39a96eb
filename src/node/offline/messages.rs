//! Stored messages in the data directories of stopped nodes: their rescue into a backup, and their
//! way into a new cluster.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::Serialize;
use switchboard_directory::{Directory, MessageRules};
use switchboard_push::storage::backup::{BackupEncoder, BackupTotals, StreamNames};
use switchboard_raft::{self as raft, FORMER_DIR, UpTo};
use switchboard_store::embedded::{FOLDER, StoppedStore};
use switchboard_wire::store_backup::ExportCursor;

use super::{FilesError, new_state_machine, rebuild};
use crate::log::replicated::FrozenDirectory;

/// Place of the stored messages, as a state records it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(tag = "engine", rename_all = "snake_case")]
pub enum StoreFacts {
    /// The embedded store has them.
    Embedded {
        /// Node with that store.
        node: u64,
    },
    /// Redis has them.
    Redis,
}

impl StoreFacts {
    pub(super) fn of(rules: &MessageRules) -> Option<Self> {
        rules.store().map(|store| {
            if store.is_external {
                Self::Redis
            } else {
                Self::Embedded { node: store.node }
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
    Kept {
        /// Whether the file may be an old copy, so that every stream shows a gap.
        gap: bool,
    },
    /// The new cluster begins with an empty store.
    NotKept {
        /// Node that had the embedded store.
        node: u64,
        /// Reason why its store was not copied, if that node is the survivor.
        error: Option<String>,
    },
}

impl MessageCarryover {
    /// Carryover of a state without any further file.
    pub(super) fn of(directory: &Directory) -> Self {
        match StoreFacts::of(directory.message_rules()) {
            None => Self::None,
            Some(StoreFacts::Redis) => Self::InRedis,
            Some(StoreFacts::Embedded { node }) => Self::NotKept { node, error: None },
        }
    }

    /// Copies the store of a survivor. A failure must not stop the recovery of the cluster.
    pub(super) fn copy(node: u64, old_dir: &Path, new_dir: &Path) -> Self {
        let file = store_file(old_dir)
            .ok_or_else(|| format!("{} has no file of the store", old_dir.display()));
        let copy = |file: PathBuf| StoppedStore::open(&file)?.copy_to(&new_dir.join(FOLDER));

        match file.and_then(|file| copy(file).map_err(|error| error.to_string())) {
            Ok(is_continuous) => Self::Kept {
                gap: !is_continuous,
            },
            Err(error) => Self::NotKept {
                node,
                error: Some(error),
            },
        }
    }
}

/// File of the embedded store in a data directory, if there is one.
pub fn store_file(data_dir: &Path) -> Option<PathBuf> {
    StoppedStore::find(&data_dir.join(FOLDER))
}

/// Folder of a removed member in a data directory, if it has stored messages.
pub fn former_with_messages(data_dir: &Path) -> Option<PathBuf> {
    Some(data_dir.join(FORMER_DIR)).filter(|former| store_file(former).is_some())
}

/// Gives the store beside an unused seed to the node that begins with the seed. Only now is the id
/// of that node known; under another id, the leader would begin an empty store. Blocks.
pub(crate) fn prepare_start(
    data_dir: &Path,
    id: u64,
    process: &Arc<str>,
) -> Result<(), raft::StartError> {
    if store_file(data_dir).is_none() {
        return Ok(());
    }

    let machine = new_state_machine(process);
    raft::revise_seed(data_dir, &machine, || {
        FrozenDirectory::from(machine.frozen().with_store_at(id))
    })
}

/// Whether the error tells the operator to give up the data directory.
pub(crate) fn gives_up(failure: &raft::StartError) -> bool {
    matches!(
        failure,
        raft::StartError::Damaged(_) | raft::StartError::Removed(..)
    )
}

/// Warns of messages that a start has left behind: those of a removed member, and those in a data
/// directory that the operator is told to give up.
pub(crate) fn note_messages(data_dir: &Path, is_given_up: bool) {
    let own = (is_given_up && store_file(data_dir).is_some()).then(|| data_dir.to_owned());

    for dir in own.into_iter().chain(former_with_messages(data_dir)) {
        tracing::warn!(
            dir = %dir.display(),
            "this directory has stored messages that no node serves; before you delete it, save them with `switchboard \
             messages save --data-dir DIR FILE`, and bring them back with `switchboard messages restore FILE`"
        );
    }
}

/// Messages of a stopped node, ready to be saved.
#[derive(Debug)]
pub struct MessageRescue {
    store: StoppedStore,
    names: StreamNames,
    /// File of the store.
    pub file: PathBuf,
    /// Whether the state of the node could be read. Otherwise the backup lacks the ids of apps.
    pub knows_apps: bool,
}

impl MessageRescue {
    /// Opens the store of a data directory, or else that of its removed member.
    ///
    /// # Errors
    /// If a process uses the directory, or there is no sound store.
    pub async fn open(data_dir: &Path) -> Result<Self, FilesError> {
        let former = former_with_messages(data_dir).filter(|_| store_file(data_dir).is_none());
        let data_dir = former.as_deref().unwrap_or(data_dir);

        let (rules, state_error) = match rebuild(data_dir, None, UpTo::Everything).await {
            Ok((_, machine)) => (Arc::clone(&machine.rules()), None),
            Err(used @ FilesError::Directory(raft::StartError::InUse(_))) => return Err(used),
            Err(error) => (Arc::default(), Some(error.to_string())),
        };

        // Release 0.3.0 has left the store of a removed member beside the folder of that member.
        let beside = || {
            if !data_dir.ends_with(FORMER_DIR) {
                return None;
            }
            store_file(data_dir.parent()?)
        };
        let Some(file) = store_file(data_dir).or_else(beside) else {
            let why = match (StoreFacts::of(&rules), &state_error) {
                (Some(StoreFacts::Redis), _) => {
                    String::from("its cluster keeps them in Redis; use the backups of Redis")
                }
                (Some(StoreFacts::Embedded { node }), _) => {
                    format!("its log names node {node} as that of the store")
                }
                (None, Some(error)) => error.clone(),
                (None, None) => String::from("its log has no message rule"),
            };
            return Err(FilesError::Store(format!(
                "{} has no stored messages: {why}",
                data_dir.display()
            )));
        };

        let store =
            StoppedStore::open(&file).map_err(|error| FilesError::Store(error.to_string()))?;
        Ok(Self {
            store,
            names: StreamNames::new(rules),
            file,
            knows_apps: state_error.is_none(),
        })
    }

    /// Writes the backup. The inner error is one of `to`.
    ///
    /// # Errors
    /// If the store can't be read.
    pub fn save(&self, to: &mut dyn Write) -> Result<io::Result<(BackupTotals, u64)>, FilesError> {
        let mut encoder = BackupEncoder::default();
        let mut totals = BackupTotals::default();
        let mut bytes = 0;
        let mut write = |frame: Vec<u8>| -> io::Result<()> {
            to.write_all(&frame)?;
            bytes += frame.len() as u64;
            Ok(())
        };

        let mut cursor = Some(ExportCursor::default());
        while let Some(from) = cursor {
            let page = self
                .store
                .page(from)
                .map_err(|error| FilesError::Store(error.to_string()))?;
            let streams = self.names.saved(page.parts);
            totals.add(&streams);

            if let Err(error) = write(encoder.frame(&streams)) {
                return Ok(Err(error));
            }
            cursor = page.next;
        }

        Ok(write(encoder.end()).map(|()| (totals, bytes)))
    }
}
