//! A seed: the state with which a new cluster begins, in a data directory that belongs to no node
//! yet.
//!
//! A restore and the recovery from a lost majority both make a *new* cluster of an old state. The
//! new cluster has an id of its own, and an index above every one that the old cluster may have
//! reached. The seed is a snapshot file without members. The node that is started on it becomes the
//! only member:
//!
//! 1. It writes its first snapshot: the state of the seed, and itself as the only voter, under the
//!    nonce of the directory.
//! 2. It creates an empty log under that nonce.
//! 3. It writes the identity. Before this, nothing counts: an interrupted start begins again at
//!    step 1.
//! 4. It removes the seed. A start that finds a seed beside an identity removes it if this node has
//!    grown from that seed.
//!
//! Then the node has a snapshot and an empty log, as after a purge, and openraft goes on from
//! there: the last log id is that of the snapshot, no vote was ever given, and the node elects
//! itself.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use openraft::vote::RaftLeaderId;

use super::error::StartError;
use super::identity::Identity;
use crate::disk::space::SpaceMonitor;
use crate::disk::sync_dir;
use crate::entry::{LeaderId, LogId, MemberRecord, SnapshotMeta, StoredMembership};
use crate::machine::FrozenState;
use crate::member_history::MemberHistory;
use crate::settings::{Addresses, NodeId, Settings};
use crate::snapshot::{self, Head, SnapshotFile, Snapshots};

const NAME: &str = "seed";

/// Writes a seed into a directory, which must be missing, or empty except for `application_dirs`.
/// Blocks until the seed is durable.
///
/// `cluster_id` must be new, and `index` above every index of the cluster that the state comes
/// from. [`StateMachine::restore`](crate::StateMachine::restore) must accept the frozen state at
/// `index`.
///
/// # Errors
/// `DirectoryNotEmpty`, or an error of the disk. Nothing is left behind but an empty directory.
pub fn write_seed(
    dir: &Path,
    application_dirs: &[&str],
    cluster: &str,
    cluster_id: u64,
    index: u64,
    frozen: &dyn FrozenState,
) -> io::Result<()> {
    super::make_private(dir)?;
    let is_expected = |entry: std::fs::DirEntry| {
        application_dirs
            .iter()
            .any(|name| entry.file_name() == *name)
    };
    if !std::fs::read_dir(dir)?.all(|entry| entry.is_ok_and(is_expected)) {
        return Err(io::Error::new(
            io::ErrorKind::DirectoryNotEmpty,
            format!("{} is not empty", dir.display()),
        ));
    }

    let meta = SnapshotMeta {
        last_log_id: Some(seed_log_id(0, index)),
        last_membership: StoredMembership::default(),
    };
    let history = MemberHistory {
        cluster_id,
        directories: BTreeMap::new(),
    };
    let head = Head {
        cluster: cluster.to_owned(),
        meta,
        history,
    };
    store(dir, &head, frozen)
}

/// Writes the file of a seed atomically.
fn store(dir: &Path, head: &Head, frozen: &dyn FrozenState) -> io::Result<()> {
    let temporary = dir.join("seed.tmp");
    // No reserve here: the caller wants the space to be used for the seed.
    let written = snapshot::write_file(&temporary, head, frozen, &SpaceMonitor::new(dir, 0))
        .and_then(|_| std::fs::rename(&temporary, dir.join(NAME)))
        .and_then(|()| sync_dir(dir));
    if written.is_err() {
        // The file may not exist. The caller gets the original error.
        let _ = std::fs::remove_file(&temporary);
    }
    written
}

/// Log id of a seed's state. Nobody was elected to write it, so its term is the one before the
/// first, as for the entry that founds a cluster. openraft then finds the same situation as after a
/// founding.
fn seed_log_id(id: NodeId, index: u64) -> LogId {
    LogId {
        leader_id: LeaderId::new(0, id),
        index,
    }
}

/// A seed in a data directory.
pub(crate) struct Seed {
    path: PathBuf,
    file: SnapshotFile,
}

impl Seed {
    /// Finds the seed of a data directory, if there is one, and checks every block of it. Blocks.
    pub(crate) fn find(data_dir: &Path) -> Result<Option<Seed>, StartError> {
        let path = data_dir.join(NAME);
        if !path.exists() {
            return Ok(None);
        }

        let opened = snapshot::open_file(&path).and_then(|file| file.verify().map(|()| file));
        match opened {
            Ok(file) => Ok(Some(Seed { path, file })),
            Err(source)
                if matches!(
                    source.kind(),
                    io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof
                ) =>
            {
                Err(StartError::Seed(format!(
                    "the seed {} can't be used: {source}. Restore it again into an empty directory",
                    path.display()
                )))
            }
            Err(source) => Err(StartError::Io { path, source }),
        }
    }

    /// Checks that this node is the one to begin with the seed.
    fn check(&self, settings: &Settings) -> Result<(), StartError> {
        let refuse = |why: String| {
            Err(StartError::Seed(format!(
                "{} holds a restored state; {why}",
                self.path.display()
            )))
        };

        if self.file.head.cluster != settings.cluster {
            return refuse(format!(
                "it is of cluster {:?}, and this node was told to belong to {:?}",
                self.file.head.cluster, settings.cluster
            ));
        }
        if !settings.nodes.is_empty() {
            // Discovery holds the new cluster back until all other nodes are empty.
            return Ok(());
        }

        let Some(lowest) = settings.founders.keys().next() else {
            return refuse(
                "start this node with --peers or --nodes, not with --join: it begins the new cluster".to_owned(),
            );
        };
        if *lowest != settings.id {
            return refuse(format!(
                "restore only into the data directory of node {lowest}, and start the others with empty ones"
            ));
        }
        Ok(())
    }

    /// Makes the seed the first snapshot of a directory that has no identity yet. Removes what an
    /// interrupted start left there. Blocks until the snapshot is durable.
    pub(crate) fn install(
        &self,
        snapshot_dir: &Path,
        identity: &Identity,
        settings: &Settings,
        space: &Arc<SpaceMonitor>,
    ) -> Result<(), StartError> {
        self.check(settings)?;

        let fail = |source| StartError::Io {
            path: snapshot_dir.to_owned(),
            source,
        };
        clear(snapshot_dir).map_err(fail)?;
        let snapshots = Snapshots::open(snapshot_dir, space.clone()).map_err(fail)?;
        snapshots
            .write(self.head(identity, settings), &SeedState(&self.file))
            .map_err(fail)?;
        Ok(())
    }

    /// Head of the first snapshot, with this node as the only voter.
    fn head(&self, identity: &Identity, settings: &Settings) -> Head {
        let peer = settings
            .founders
            .get(&settings.id)
            .unwrap_or(&settings.advertise)
            .peer
            .clone();
        let record = MemberRecord {
            addresses: Addresses {
                peer,
                api: settings.advertise.api.clone(),
            },
            nonce: identity.nonce,
        };

        let last = Some(seed_log_id(identity.id, self.file.index()));
        let members = only_voter(identity.id, record);
        let mut history = self.file.head.history.clone();
        history.directories.insert(identity.id, identity.nonce);

        let meta = SnapshotMeta {
            last_log_id: last,
            last_membership: StoredMembership::new(last, members),
        };
        Head {
            cluster: identity.cluster.clone(),
            meta,
            history,
        }
    }

    /// Removes the seed from a directory that has an identity by now, if the node has grown from
    /// this seed.
    pub(crate) fn remove(self, current: Option<&SnapshotFile>) -> Result<(), StartError> {
        let cluster_id = current.map(|snapshot| snapshot.head.history.cluster_id);
        if cluster_id != Some(self.file.head.history.cluster_id) {
            return Err(StartError::Seed(format!(
                "{} is not of the cluster that this data directory belongs to. A state is restored into an empty directory; \
                 if this one is to go on as it is, move the file away",
                self.path.display()
            )));
        }

        let dir = self.path.parent().unwrap_or(Path::new("."));
        let removed = std::fs::remove_file(&self.path).and_then(|()| sync_dir(dir));
        removed.map_err(|source| StartError::Io {
            path: self.path.clone(),
            source,
        })
    }
}

fn only_voter(id: NodeId, record: MemberRecord) -> openraft::Membership<NodeId, MemberRecord> {
    let members =
        openraft::Membership::new(vec![BTreeSet::from([id])], BTreeMap::from([(id, record)]));
    members.expect("the one voter is among the nodes")
}

/// Removes every file of a directory.
fn clear(dir: &Path) -> io::Result<()> {
    for entry in std::fs::read_dir(dir)? {
        std::fs::remove_file(entry?.path())?;
    }
    Ok(())
}

/// State of a snapshot file, as it was written.
struct SeedState<'a>(&'a SnapshotFile);

impl FrozenState for SeedState<'_> {
    fn write_to(&self, to: &mut dyn io::Write) -> io::Result<()> {
        self.0.copy_state(to)
    }
}
