//! Failures of the embedded store's files and links.

use std::io;

use switchboard_wire::stored::StoreError;

use super::engine::Answer;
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
    /// The file has this other format.
    #[error(
        "it has format {0}, and this release writes format {FORMAT}; run the release that wrote it"
    )]
    Format(u32),
    /// The file lacks writes that the log no longer has, or is that of another cluster.
    #[error(
        "its file is damaged, missing, old or of another cluster, and the log can't restore it. The \
         other nodes have the messages: replace this node as one that has lost its disk"
    )]
    Behind,
    /// The log can't be read or purged.
    #[error("the log: {0}")]
    Log(#[source] io::Error),
    /// A copy is damaged or broke off.
    #[error(transparent)]
    Copy(io::Error),
    /// A copy would leave the log less than its reserve.
    #[error(
        "its disk has {free} bytes free, and a copy of the messages needs {needed}; free some space"
    )]
    NoRoomForCopy {
        /// Free bytes.
        free: u64,
        /// Bytes for the rest of the copy and for the reserve.
        needed: u64,
    },
    /// The store's thread has panicked.
    #[error("its thread has panicked; start the node again, which checks the file")]
    Panicked,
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

/// Failure of the peer link to the store of another node.
#[derive(Debug, thiserror::Error)]
pub(super) enum LinkError {
    #[error("no directory node tells its address")]
    NoAddress,
    #[error("{address}: {source}")]
    Connect { address: String, source: io::Error },
    #[error("it has closed the stream")]
    Closed,
    #[error("{name} answers at {address}")]
    OtherPeer { name: String, address: String },
    #[error("it does not answer")]
    NoAnswer,
    #[error("it stops")]
    Stops,
}

/// Error for any answer but the expected outcome.
pub(super) fn unexpected(answer: Answer) -> StoreError {
    let other = || StoreError::Unknown(String::from("the message store answered another request"));
    answer.err().unwrap_or_else(other)
}
