//! Files of stopped directory nodes: backups, data directories, and seeds of new clusters.
//!
//! These functions block, because each serves a CLI verb that does nothing else.

mod first_revision;
mod messages;
mod scratch;

use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::Serialize;
use switchboard_directory::{Directory, NoRevisionsLeft, Revision};
use switchboard_push::storage::backup::MAGIC;
use switchboard_raft::{self as raft, Backup, BackupInfo, MemberRole, Survey, UpTo};
use switchboard_runtime::{clock, random};
use switchboard_wire::http::{INVARIANTS_HOLD, cluster_id, hex};

use crate::backup_schedule::folder;
use crate::changes::hub::{Retention, WatchHub};
use crate::log::replicated::{FrozenDirectory, ReplicatedDirectory};
use crate::log::url_cipher::UrlCipher;
use first_revision::FirstRevision;
pub use messages::{MessageCarryover, MessageRescue, StoreFacts, former_with_messages, store_file};
pub(crate) use messages::{gives_up, note_messages, prepare_start};

/// Label of the metrics of a verb, which nobody reads.
const PROCESS: &str = "offline";

/// Error while reading or writing the files of a node.
#[derive(Debug, thiserror::Error)]
pub enum FilesError {
    /// A backup can't be read, or is damaged. The text does not name the backup.
    #[error("{0}")]
    Backup(String),
    /// A data directory can't be read, or is damaged.
    #[error("{0}")]
    Directory(#[from] raft::StartError),
    /// The state violates an invariant: the program or machine that wrote it was defective.
    #[error(
        "the state is not sound: {0}. It was written by a defective program or machine; use an older backup"
    )]
    Unsound(String),
    /// No revisions are left for a new cluster.
    #[error("{0}")]
    Numbers(#[from] NoRevisionsLeft),
    /// No directory takes the copy of a log. The text has the reason for each.
    #[error(
        "the log is read from a copy, and no directory takes it ({0}); name one with room in TMPDIR"
    )]
    NoScratch(String),
    /// A data directory has no stored messages, or their file can't be read.
    #[error("{0}")]
    Store(String),
    /// The new directory can't be written.
    #[error("{}: {source}", dir.display())]
    Write {
        /// Data directory.
        dir: PathBuf,
        /// Cause.
        source: io::Error,
    },
}

/// Size of a state, and whether its invariants hold.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct StateFacts {
    /// Revision of the state.
    pub revision: Revision,
    /// Live connections.
    pub connections: u64,
    /// Users with a connection, also of an ended session that still holds memory.
    pub users: u64,
    /// Live sessions.
    pub sessions: u64,
    /// Names of live, drained and recent gateways.
    pub gateways: u64,
    /// Place of the stored messages; null without a store.
    pub message_store: Option<StoreFacts>,
    /// Hash of the state, as in `GET /v1/cluster/hash`.
    pub sha256: String,
    /// `hold`, or the first violated invariant.
    pub invariants: String,
}

impl StateFacts {
    fn of(directory: &Directory) -> Self {
        let stats = directory.stats();
        Self {
            revision: directory.revision(),
            connections: stats.connections,
            users: stats.users,
            sessions: stats.sessions,
            gateways: directory.gateways(),
            message_store: StoreFacts::of(directory.message_rules()),
            sha256: hex(&directory.digest()),
            invariants: directory
                .check_invariants()
                .map_or_else(|broken| broken, |()| INVARIANTS_HOLD.to_owned()),
        }
    }

    /// Whether all invariants hold.
    pub fn is_sound(&self) -> bool {
        self.invariants == INVARIANTS_HOLD
    }
}

/// Contents of a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct BackupFacts {
    /// Format number of the file.
    pub format: u8,
    /// Name of the cluster.
    pub cluster: String,
    /// Id of the cluster.
    pub cluster_id: String,
    /// Revision of the state.
    pub revision: Revision,
    /// Term of the last entry.
    pub term: u64,
    /// Length of the file in bytes.
    pub bytes: u64,
    /// Members at that revision.
    pub members: Vec<MemberFacts>,
    /// Facts about the state; null if the backup is damaged.
    pub state: Option<StateFacts>,
    /// Description of the damage; null if every checksum matches.
    pub damage: Option<String>,
}

/// Member recorded in a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct MemberFacts {
    /// Id of the member.
    pub id: u64,
    /// `voter` or `learner`.
    pub role: &'static str,
    /// Address for peers.
    pub peer: String,
    /// Address of the HTTP API.
    pub api: String,
}

impl BackupFacts {
    /// Whether the backup can be restored.
    pub fn is_sound(&self) -> bool {
        self.state.as_ref().is_some_and(StateFacts::is_sound)
    }
}

/// Reads and checks a whole backup. Damage after the header is part of the result, not an error.
///
/// # Errors
/// If the stream can't be read, is no backup, or has a damaged header.
pub fn inspect(backup: &mut dyn Read) -> Result<BackupFacts, FilesError> {
    // The remaining limit tells the length of a pipe.
    let mut counted = backup.take(u64::MAX);
    let (about, loaded) = load(&mut counted)?;
    let (state, damage) = match loaded {
        Ok(directory) => (Some(StateFacts::of(&directory)), None),
        Err(error) => (None, Some(error.to_string())),
    };

    let rest = io::copy(&mut counted, &mut io::sink());
    if damage.is_none() {
        rest.map_err(|error| unreadable(&error))?;
    }
    let bytes = u64::MAX - counted.limit();

    let members = about
        .members
        .into_iter()
        .map(|(id, addresses, role)| MemberFacts {
            id,
            role: match role {
                MemberRole::Voter => "voter",
                MemberRole::Learner => "learner",
            },
            peer: addresses.peer,
            api: addresses.api,
        });

    Ok(BackupFacts {
        format: about.format,
        cluster: about.cluster,
        cluster_id: cluster_id(about.cluster_id),
        revision: about.index,
        term: about.term,
        bytes,
        members: members.collect(),
        state,
        damage,
    })
}

fn unreadable(error: &io::Error) -> FilesError {
    FilesError::Backup(error.to_string())
}

/// Checks every block of a backup without decoding the state, which is faster than [`inspect`].
/// Returns the revision and the id of the cluster.
///
/// # Errors
/// If the stream can't be read, or is damaged.
pub fn verify(backup: &mut dyn Read) -> io::Result<(Revision, String)> {
    let (about, state) = Backup::read(backup, None)?;
    state.map(|()| (about.index, cluster_id(about.cluster_id)))
}

/// Reads the description of a backup, and its state unless that is damaged.
fn load(backup: &mut dyn Read) -> Result<(BackupInfo, io::Result<Directory>), FilesError> {
    let mut start = Vec::new();
    (&mut *backup)
        .take(MAGIC.len() as u64)
        .read_to_end(&mut start)
        .map_err(|error| unreadable(&error))?;
    if start == MAGIC {
        let why =
            "it is a backup of messages, and no snapshot; `switchboard messages restore` takes it";
        return Err(FilesError::Backup(why.to_owned()));
    }

    let machine = new_state_machine(&Arc::from(PROCESS));
    let mut backup = start.as_slice().chain(backup);
    let (about, state) =
        Backup::read(&mut backup, Some(&machine)).map_err(|error| unreadable(&error))?;
    Ok((about, state.map(|()| machine.frozen())))
}

/// Newest scheduled backup of each cluster that has some in a directory.
///
/// # Errors
/// If the directory can't be listed.
pub fn newest_backups(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut backups = folder::newest_first(folder::list(dir)?, clock::wall_ms());
    backups.sort_by_key(|backup| backup.cluster_id);
    backups.dedup_by_key(|backup| backup.cluster_id);

    Ok(backups
        .iter()
        .map(|backup| dir.join(backup.to_string()))
        .collect())
}

/// Creates a state machine without watchers.
fn new_state_machine(process: &Arc<str>) -> ReplicatedDirectory {
    ReplicatedDirectory::new(
        Arc::new(WatchHub::new(Retention {
            events: 0,
            bytes: 0,
        })),
        process,
        UrlCipher::default(),
    )
}

/// Seed of a new cluster that was written to a data directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct NewCluster {
    /// Name of the cluster, the same as the old one.
    pub cluster: String,
    /// New id of the cluster.
    pub cluster_id: String,
    /// First revision of the new cluster.
    pub revision: Revision,
    /// Whether that revision is the time of this machine, so that a later restore begins higher.
    pub revision_from_clock: bool,
    /// Id of the old cluster.
    pub old_cluster_id: String,
    /// Revision of the old state.
    pub old_revision: Revision,
    /// Sessions of the old cluster, which are all over.
    pub sessions_ended: u64,
    /// Connections of these sessions. The gateways register those that are still open again.
    pub connections_ended: u64,
    /// Stored messages of the old cluster.
    pub messages: MessageCarryover,
    /// Data directory of the new cluster.
    pub data_dir: PathBuf,
}

/// Creates a new cluster from a backup, in an empty or missing data directory. Its revisions are
/// above those of all earlier clusters if the clocks are right, and above `revision_above` anyway.
///
/// # Errors
/// If the backup is damaged or violates an invariant, or if the directory is not empty or can't be
/// written.
pub fn restore(
    backup: &mut dyn Read,
    data_dir: &Path,
    revision_above: Revision,
) -> Result<NewCluster, FilesError> {
    let (about, loaded) = load(backup)?;
    let directory = loaded.map_err(|error| unreadable(&error))?;
    write_new_cluster(
        &directory,
        &about.cluster,
        about.cluster_id,
        data_dir,
        revision_above,
    )
}

fn write_new_cluster(
    old: &Directory,
    cluster: &str,
    old_cluster_id: u64,
    data_dir: &Path,
    revision_above: Revision,
) -> Result<NewCluster, FilesError> {
    old.check_invariants().map_err(FilesError::Unsound)?;

    let highest_known = old.revision().max(revision_above);
    let first = FirstRevision::new(highest_known, clock::wall_ms());
    let new = old
        .clone()
        .begin_at(first.revision)
        .map_err(|_| NoRevisionsLeft(highest_known))?;
    new.check_invariants().map_err(FilesError::Unsound)?;

    let revision = new.revision();
    let id = random::number().max(1);
    let written = raft::write_seed(data_dir, cluster, id, revision, &FrozenDirectory::from(new));
    written.map_err(|source| FilesError::Write {
        dir: data_dir.to_owned(),
        source,
    })?;

    Ok(NewCluster {
        cluster: cluster.to_owned(),
        cluster_id: cluster_id(id),
        revision,
        revision_from_clock: first.is_from_clock,
        old_cluster_id: cluster_id(old_cluster_id),
        old_revision: old.revision(),
        sessions_ended: old.stats().sessions,
        connections_ended: old.stats().connections,
        messages: MessageCarryover::of(old),
        data_dir: data_dir.to_owned(),
    })
}

/// Contents of a data directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct DirectoryFacts {
    /// Name of the cluster.
    pub cluster: String,
    /// Id of the cluster.
    pub cluster_id: String,
    /// Id of the node that owns the directory.
    pub node: u64,
    /// Revision and length in bytes of the snapshot, if there is one.
    pub snapshot: Option<(Revision, u64)>,
    /// First and last entry of the log, if it has entries.
    pub log: Option<(u64, u64)>,
    /// Last entry that is known to be committed.
    pub committed: u64,
    /// Last term that the node knew.
    pub term: u64,
    /// Bytes of a torn write at the end of the log. The next start cuts them off.
    pub torn_bytes: u64,
    /// State rebuilt from the snapshot and the entries after it.
    pub state: StateFacts,
}

impl DirectoryFacts {
    fn new(survey: &Survey, directory: &Directory) -> Self {
        Self {
            cluster: survey.cluster.clone(),
            cluster_id: cluster_id(survey.cluster_id),
            node: survey.id,
            snapshot: survey
                .snapshot
                .as_ref()
                .map(|(about, bytes)| (about.index, *bytes)),
            log: survey.entries,
            committed: survey.committed,
            term: survey.term,
            torn_bytes: survey.torn_bytes,
            state: StateFacts::of(directory),
        }
    }
}

/// Checks a whole data directory, and rebuilds its state as a start would. Changes none of its
/// files: the log is read from a temporary copy.
///
/// # Errors
/// If a process uses the directory, or a file is damaged or missing.
pub async fn check(data_dir: &Path) -> Result<DirectoryFacts, FilesError> {
    let (survey, machine) = rebuild(data_dir, None, UpTo::Committed).await?;
    Ok(DirectoryFacts::new(&survey, &machine.frozen()))
}

/// Creates a new cluster from the data directory of one member, in another directory that is empty
/// or missing. Includes entries that may never have been committed, and the embedded message store
/// if the member has it. The old directory stays as it is.
///
/// # Errors
/// As for [`check`] and [`restore`].
pub async fn force_new(
    old_dir: &Path,
    data_dir: &Path,
    revision_above: Revision,
) -> Result<(DirectoryFacts, NewCluster), FilesError> {
    let (survey, machine) = rebuild(old_dir, Some(data_dir), UpTo::Everything).await?;
    let directory = machine.frozen();
    let mut begun = write_new_cluster(
        &directory,
        &survey.cluster,
        survey.cluster_id,
        data_dir,
        revision_above,
    )?;

    if StoreFacts::of(directory.message_rules()) == Some(StoreFacts::Embedded { node: survey.id }) {
        begun.messages = MessageCarryover::copy(survey.id, old_dir, data_dir);
    }
    Ok((DirectoryFacts::new(&survey, &directory), begun))
}

/// Rebuilds the state of a data directory. The copy of its log goes into the first of these that
/// takes it: the system's directory for temporary files, `new_dir`, the data directory itself.
async fn rebuild(
    data_dir: &Path,
    new_dir: Option<&Path>,
    up_to: UpTo,
) -> Result<(Survey, ReplicatedDirectory), FilesError> {
    let temporary = std::env::temp_dir();
    let leftovers = scratch::leftovers(data_dir);
    let mut refusals = Vec::new();

    for place in [Some(&*temporary), new_dir, Some(data_dir)]
        .into_iter()
        .flatten()
    {
        let created = if Some(place) == new_dir {
            std::fs::create_dir_all(place)
        } else {
            Ok(())
        };
        let refusal = match created.and_then(|()| scratch::create_in(place)) {
            Ok(copy) => {
                let machine = new_state_machine(&Arc::from(PROCESS));
                match raft::survey(data_dir, copy.path(), up_to, &machine).await {
                    Err(raft::StartError::Io { source, .. })
                        if source.kind() == io::ErrorKind::StorageFull =>
                    {
                        source
                    }
                    Err(error) => return Err(error.into()),
                    Ok(survey) => {
                        scratch::remove(&leftovers);
                        return Ok((survey, machine));
                    }
                }
            }
            Err(error) => error,
        };

        let why = match refusal.kind() {
            io::ErrorKind::NotFound => String::from("no such directory"),
            // The text of the error has the random name of the copy.
            kind => kind.to_string(),
        };
        refusals.push(format!("{}: {why}", place.display()));
    }

    Err(FilesError::NoScratch(refusals.join("; ")))
}
