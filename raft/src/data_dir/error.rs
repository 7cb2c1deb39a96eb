//! Reasons why a replica does not start, most of which lie in its data directory.

use std::io;
use std::path::{Path, PathBuf};

use super::identity::IdentityError;
use crate::log::RecoveryError;
use crate::settings::{LogEngine, NodeId, SettingsError};

/// Reason why a replica does not start. The data directory is unchanged, except that a torn write
/// may have been cut off and leftovers removed.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The settings contradict each other.
    #[error("invalid settings: {0}")]
    Settings(SettingsError),
    /// The data directory belongs to another node or cluster.
    #[error(
        "{0}. Point the node at its own data directory, or start with an empty one, --join and a new id, or with --nodes"
    )]
    Foreign(String),
    /// The data directory has a format that this release does not read.
    #[error(
        "{0}. Keep the directory, and start this node with the release that wrote it, or a later one"
    )]
    Format(String),
    /// The data directory was written with another log engine.
    #[error(
        "{dir} was written with the log engine {found}, not with {asked}. Start with --log-engine {found}; to change the \
         engine of a node, remove it from its cluster and start it with an empty directory, --join and a new id, or with --nodes"
    )]
    Engine {
        /// The data directory.
        dir: PathBuf,
        /// Engine that the directory was written with.
        found: LogEngine,
        /// Engine in the settings.
        asked: LogEngine,
    },
    /// Stored data is damaged. The group may count on what can't be read any more, so this node
    /// must not go on.
    #[error(
        "{0}. Part of what this node has acknowledged is lost. Keep the directory for inspection; remove the node from \
         its cluster and start it with an empty directory, --join and a new id, or with --nodes. If it is the only \
         node, restore a backup instead"
    )]
    Damaged(String),
    /// The data directory belongs to a member that was removed.
    #[error(
        "{dir} is the data directory of node {id}, which was removed from the cluster; neither is ever used again. Start with \
         an empty directory, --join and a new id, or with --nodes",
        dir = .0.display(), id = .1
    )]
    Removed(PathBuf, NodeId),
    /// Another process uses the data directory.
    #[error("{0}. Another process uses this data directory; stop it first")]
    InUse(String),
    /// Another process has the same identity: one of the two data directories is a copy.
    #[error(
        "another process answers at {address} as node {id} with the same data directory as {dir}: one of them is a copy. \
         Two processes with one identity could vote twice; stop one of them and remove its directory",
        dir = .dir.display()
    )]
    Twin {
        /// Id of the node.
        id: NodeId,
        /// Address of the node in the membership, where the other process answers.
        address: String,
        /// Data directory of this process.
        dir: PathBuf,
    },
    /// The system refused to read or write.
    #[error("{path}: {source}. {}", super::owners::advice(.path, .source))]
    Io {
        /// File or directory that is concerned.
        path: PathBuf,
        /// Error of the system.
        source: io::Error,
    },
    /// The directory holds a restored state that this node must not start from. Nothing was
    /// changed.
    #[error("{0}")]
    Seed(String),
    /// openraft or the application refused the stored state.
    #[error(
        "the stored state can't be restored: {0}. Keep the directory. If a later release has run on it, use that release; \
         otherwise start this node with an empty directory, or restore a backup if it is the only node"
    )]
    Restore(String),
}

impl StartError {
    /// Error for a snapshot in `dir` that can't be read.
    pub(crate) fn of_snapshot(dir: &Path, source: io::Error) -> StartError {
        match source.kind() {
            io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => {
                StartError::Damaged(source.to_string())
            }
            _ => StartError::Io {
                path: dir.to_owned(),
                source,
            },
        }
    }
}

impl From<IdentityError> for StartError {
    fn from(e: IdentityError) -> StartError {
        match e {
            IdentityError::Io { path, source } => StartError::Io { path, source },
            IdentityError::Damaged { .. } => StartError::Damaged(e.to_string()),
            IdentityError::Engine { dir, found, asked } => StartError::Engine { dir, found, asked },
            IdentityError::Format { .. } => StartError::Format(e.to_string()),
            IdentityError::Foreign { .. } => StartError::Foreign(e.to_string()),
        }
    }
}

impl From<RecoveryError> for StartError {
    fn from(e: RecoveryError) -> StartError {
        match e {
            RecoveryError::Io { source, .. } if source.kind() == io::ErrorKind::WouldBlock => {
                StartError::InUse(source.to_string())
            }
            RecoveryError::Io { path, source } => StartError::Io { path, source },
            RecoveryError::Damaged { .. } => StartError::Damaged(e.to_string()),
        }
    }
}
