//! Check of a backup without its state: a snapshot, and then the stored messages if there are any.

use std::io::{self, Read};

use switchboard_directory::Revision;
use switchboard_raft::Backup;
use switchboard_store::embedded::verify_copy;
use switchboard_wire::http::cluster_id;

/// Facts about a backup whose checksums hold.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VerifiedBackup {
    /// Revision of the state.
    pub revision: Revision,
    /// Id of the cluster.
    pub cluster_id: String,
    /// Whether the embedded message store follows the state.
    pub has_messages: bool,
}

/// Checks every block and message of a backup.
///
/// # Errors
/// If the stream can't be read, or is damaged.
pub fn verify(backup: &mut dyn Read) -> io::Result<VerifiedBackup> {
    let (about, state) = Backup::read(backup, None)?;
    state?;

    let mut next = Vec::new();
    (&mut *backup).take(1).read_to_end(&mut next)?;
    if !next.is_empty() {
        verify_copy(&mut next.as_slice().chain(backup))?;
    }
    Ok(VerifiedBackup {
        revision: about.index,
        cluster_id: cluster_id(about.cluster_id),
        has_messages: !next.is_empty(),
    })
}
