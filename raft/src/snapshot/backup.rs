//! Backups: a snapshot as a stream of bytes, and as a file that describes itself.

use std::io::{self, Read};
use std::path::Path;

use bytes::{Bytes, BytesMut};
use futures_util::{Stream, stream};

use super::{BlockReader, FORMAT, Head, SnapshotFile};
use crate::machine::StateMachine;
use crate::settings::{Addresses, NodeId};
use crate::status::MemberRole;
use crate::{blocking, snapshot};

/// Size of one part of a stream, which is the memory that sending a backup takes.
const PART_BYTES: usize = 256 * 1024;

/// A snapshot that left its replica. It can be read for as long as this value lives, even if the
/// replica has a newer one.
#[derive(Clone, Debug)]
pub struct Backup {
    file: SnapshotFile,
}

/// Description that a backup contains. The head has a checksum of its own, so the description is
/// right even if the rest is damaged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupInfo {
    /// Format number of the file.
    pub format: u8,
    /// Name of the cluster, as its operator chose it.
    pub cluster: String,
    /// Id of the cluster; 0 in a backup from before its first membership, which has no state
    /// either.
    pub cluster_id: u64,
    /// Index of the last entry that the backup covers.
    pub index: u64,
    /// Term of that entry.
    pub term: u64,
    /// Members as of that entry.
    pub members: Vec<(NodeId, Addresses, MemberRole)>,
}

impl BackupInfo {
    fn of(head: &Head) -> BackupInfo {
        let last = head.meta.last_log_id;
        let members = head.meta.last_membership.membership();
        let role = |id| {
            if members.voter_ids().any(|voter| voter == id) {
                MemberRole::Voter
            } else {
                MemberRole::Learner
            }
        };

        BackupInfo {
            format: FORMAT,
            cluster: head.cluster.clone(),
            cluster_id: head.history.cluster_id,
            index: last.map_or(0, |id| id.index),
            term: last.map_or(0, |id| id.leader_id.term),
            members: members
                .nodes()
                .map(|(id, record)| (*id, record.addresses.clone(), role(*id)))
                .collect(),
        }
    }
}

impl Backup {
    pub(crate) fn new(file: SnapshotFile) -> Backup {
        Backup { file }
    }

    /// Opens a file and reads its head. The state is checked only when it is read. Blocks.
    ///
    /// # Errors
    /// When the file can't be read, is no backup, or has a damaged head. The text names the file.
    pub fn open(path: &Path) -> io::Result<Backup> {
        snapshot::open_file(path).map(Backup::new)
    }

    /// Description of the backup.
    pub fn about(&self) -> BackupInfo {
        BackupInfo::of(&self.file.head)
    }

    /// Length in bytes.
    ///
    /// # Errors
    /// When the file system can't tell the length.
    pub fn bytes(&self) -> io::Result<u64> {
        self.file.len()
    }

    /// Checks every block and the whole. Blocks.
    ///
    /// # Errors
    /// When the backup is damaged or ends early.
    pub fn verify(&self) -> io::Result<()> {
        self.file.verify()
    }

    /// Reads a backup in one pass, so that a pipe needs no copy in a file. Checks every block and
    /// the whole, and restores the state into `machine` if there is one. Returns the description,
    /// and the result for the state behind it. Blocks.
    ///
    /// # Errors
    /// When the stream is no backup, or has a damaged head.
    pub fn read(
        from: &mut dyn Read,
        machine: Option<&dyn StateMachine>,
    ) -> io::Result<(BackupInfo, io::Result<()>)> {
        let (mut reader, head) = BlockReader::new(from)?;
        let about = BackupInfo::of(&head);
        let state = match machine {
            Some(machine) => machine
                .restore(about.index, &mut reader)
                .and_then(|()| reader.finish()),
            None => reader.verify(),
        };
        Ok((about, state))
    }

    /// Bytes of the backup, in parts that are read on demand. Must be polled within a tokio
    /// runtime.
    pub fn parts(self) -> impl Stream<Item = io::Result<Bytes>> + Send {
        stream::try_unfold((self.file, 0), |(file, at)| async move {
            let read = blocking::run(move || {
                let mut part = BytesMut::zeroed(PART_BYTES);
                let read = file.read_at(&mut part, at)?;
                part.truncate(read);
                Ok::<_, io::Error>((part.freeze(), file))
            });

            let (part, file) = read.await.map_err(io::Error::other)??;
            let next = at + part.len() as u64;
            Ok((!part.is_empty()).then_some((part, (file, next))))
        })
    }
}
