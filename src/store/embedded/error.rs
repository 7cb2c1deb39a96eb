//! Failures of the embedded store. They become the text of a [`StoreError`] where they leave it.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use switchboard_push::view::FreshnessError;
use switchboard_wire::stored::StoreError;

use super::records::FORMAT;

/// Reason why a file of the store can't be used.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// The disk or the user's quota has no room left.
    #[error("{0}")]
    DiskFull(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The file is truncated, fails a checksum, or has an unreadable record.
    #[error("{0}")]
    Damaged(#[source] redb::Error),
    /// A later release wrote the file, in this format.
    #[error(
        "it has format {0}, and this release reads format {FORMAT}; run the later release, or remove the file"
    )]
    LaterFormat(u32),
    /// Any other failure of the database.
    #[error(transparent)]
    Database(redb::Error),
    /// Any other failure to list, rename or remove files.
    #[error(transparent)]
    Folder(io::Error),
}

fn is_disk_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}

fn is_damage(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof
    )
}

impl From<redb::Error> for FileError {
    fn from(error: redb::Error) -> Self {
        match &error {
            redb::Error::Io(cause) if is_disk_full(cause) => Self::DiskFull(Box::new(error)),
            redb::Error::Io(cause) if is_damage(cause) => Self::Damaged(error),
            redb::Error::Corrupted(_) => Self::Damaged(error),
            _ => Self::Database(error),
        }
    }
}

impl From<io::Error> for FileError {
    fn from(error: io::Error) -> Self {
        if is_disk_full(&error) {
            Self::DiskFull(Box::new(error))
        } else {
            Self::Folder(error)
        }
    }
}

/// Failure of work on the store's thread. A source in an [`Arc`] is reported to later callers, too.
#[derive(Debug, thiserror::Error)]
pub(super) enum EngineError {
    #[error("the message store has no thread: {0}")]
    NoThread(#[source] Arc<io::Error>),
    #[error("the message store has ended")]
    Ended,
    #[error("the message store is not open")]
    NotOpen,
    #[error("the message store can't use its file: {0}")]
    File(#[source] Arc<FileError>),
    #[error("the file of the message store has failed during the copy")]
    ReopenedDuringCopy,
    #[error("the copy can't be written: {0}")]
    Copy(#[source] FileError),
    #[error("its disk has {free} bytes free, and the copy needs {needed}; free some space")]
    NoRoomForCopy { free: u64, needed: u64 },
    #[error("the node has restarted or given the copy up")]
    UnexpectedPiece,
    #[error(
        "it has a former store, which can't be moved to {}: {source}; rescue its messages, and delete it",
        to.display()
    )]
    FormerStore { to: PathBuf, source: io::Error },
}

impl EngineError {
    pub(super) fn file(error: impl Into<FileError>) -> Self {
        Self::File(Arc::new(error.into()))
    }

    pub(super) fn copy(error: impl Into<FileError>) -> Self {
        Self::Copy(error.into())
    }
}

impl From<EngineError> for StoreError {
    fn from(error: EngineError) -> Self {
        Self::Unavailable(error.to_string())
    }
}

/// Failure of a node to open, move or compact the store.
#[derive(Debug, thiserror::Error)]
pub(super) enum HostError {
    #[error(transparent)]
    Engine(#[from] EngineError),
    #[error("node {node} can't confirm where the message store is: {source}")]
    Unconfirmed { node: u64, source: FreshnessError },
    #[error("node {0} does not have the message store")]
    NotOwner(u64),
    #[error("it still copies a former store")]
    StillCopying,
    /// The cause lies with the node that was to get the store.
    #[error("node {node} can't take the message store: {source}")]
    Target { node: u64, source: Arc<LinkError> },
}

impl From<HostError> for StoreError {
    fn from(error: HostError) -> Self {
        Self::Unavailable(error.to_string())
    }
}

/// Reason why the peer address of a node is not known.
#[derive(Debug, Clone, Copy, thiserror::Error)]
pub(crate) enum LookupError {
    #[error("no directory node tells its address")]
    NoAnswer,
    #[error("it is no member of the cluster")]
    NoMember,
}

/// Failure of the peer link to the store of another node.
#[derive(Debug, thiserror::Error)]
pub(super) enum LinkError {
    #[error(transparent)]
    Lookup(#[from] LookupError),
    #[error("{address}: {source}")]
    Connect { address: String, source: io::Error },
    #[error("it has closed the stream")]
    Closed,
    #[error("{name} answers at {address}")]
    OtherPeer { name: String, address: String },
    #[error("it does not answer")]
    NoAnswer,
    #[error(transparent)]
    Refused(StoreError),
}

#[cfg(test)]
mod tests {
    use std::error::Error;

    use super::*;
    use crate::embedded::records::{Head, decode};

    #[test]
    fn a_caller_can_tell_a_full_disk_from_a_damaged_file() {
        let no_space = || io::Error::from(io::ErrorKind::StorageFull);
        let at_commit = EngineError::copy(redb::Error::Io(no_space()));
        let at_rename = EngineError::copy(no_space());
        for error in [at_commit, at_rename] {
            assert!(matches!(error, EngineError::Copy(FileError::DiskFull(_))));
        }

        let truncated = redb::Error::Io(io::ErrorKind::UnexpectedEof.into());
        let unreadable = decode::<Head>(&[]).unwrap_err();
        for error in [truncated, unreadable].map(EngineError::copy) {
            assert!(matches!(error, EngineError::Copy(FileError::Damaged(_))));
            assert!(
                error
                    .source()
                    .unwrap()
                    .source()
                    .unwrap()
                    .is::<redb::Error>()
            );
        }
    }
}
