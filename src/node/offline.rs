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
use switchboard_directory::{Directory, NoRevisionsLeft, Revision, Secret};
use switchboard_push::storage::backup::MAGIC;
use switchboard_raft::{self as raft, Backup, BackupInfo, MemberRole, StateMachine, Survey, UpTo};
use switchboard_runtime::secrets::{ClusterSecrets, is_sealed};
use switchboard_runtime::{clock, random};
use switchboard_store::embedded::{FOLDER, RestoredStore};
use switchboard_wire::http::{INVARIANTS_HOLD, cluster_id, hex};

use crate::backup_schedule::folder;
use crate::changes::hub::{Retention, WatchHub};
use crate::log::replicated::{FrozenDirectory, ReplicatedDirectory};
use crate::log::url_cipher::UrlCipher;
use crate::{app_secrets, webhook_secrets};
use first_revision::FirstRevision;
use messages::CarriedStore;
pub use messages::{MessageCarryover, StoreFacts};

pub use crate::backup_file::{VerifiedBackup, verify};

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
            message_store: StoreFacts::of(directory),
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
    /// Stored messages in the backup; null if it has no message store, or is damaged.
    pub messages: Option<u64>,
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
    let checked = loaded.and_then(|directory| {
        let messages = messages::verify(&directory, &mut counted)?;
        Ok((StateFacts::of(&directory), messages))
    });
    let (state, messages, damage) = match checked {
        Ok((state, messages)) => (Some(state), messages, None),
        Err(error) => (None, None, Some(error.to_string())),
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
        messages,
        damage,
    })
}

fn unreadable(error: &io::Error) -> FilesError {
    FilesError::Backup(error.to_string())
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
    /// Whether the cluster has webhooks, which wait for `webhooks resume`.
    pub webhooks_paused: bool,
    /// Data directory of the new cluster.
    pub data_dir: PathBuf,
}

/// Backup whose state is read, and whose messages follow.
pub struct OpenBackup<'a> {
    about: BackupInfo,
    directory: Directory,
    rest: &'a mut dyn Read,
}

impl std::fmt::Debug for OpenBackup<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.about.fmt(f)
    }
}

impl<'a> OpenBackup<'a> {
    /// Reads the state of a backup.
    ///
    /// # Errors
    /// If the state can't be read, or is damaged.
    pub fn read(backup: &'a mut dyn Read) -> Result<Self, FilesError> {
        let (about, loaded) = load(backup)?;
        Ok(Self {
            about,
            directory: loaded.map_err(|error| unreadable(&error))?,
            rest: backup,
        })
    }

    /// Number of the webhooks and apps whose secrets these cluster secrets can't decrypt.
    pub fn unreadable_secrets(&self, secrets: Option<&ClusterSecrets>) -> usize {
        let is_unreadable = |purpose, secret: &Secret| {
            let text = secret.reveal();
            is_sealed(text) && secrets.and_then(|all| all.open(purpose, text)).is_none()
        };

        let webhooks = self
            .directory
            .webhooks()
            .filter(|(_, it)| is_unreadable(webhook_secrets::PURPOSE, &it.webhook.secret));
        let apps = self
            .directory
            .apps()
            .iter()
            .filter(|app| is_unreadable(app_secrets::PURPOSE, &app.secret));
        webhooks.count() + apps.count()
    }

    /// Creates a new cluster in an empty or missing data directory. Its revisions are above those
    /// of all earlier clusters if the clocks are right, and above `revision_above` anyway.
    ///
    /// # Errors
    /// If the messages are damaged, the state violates an invariant, or the directory is not empty
    /// or can't be written.
    pub fn restore(
        self,
        data_dir: &Path,
        revision_above: Revision,
    ) -> Result<NewCluster, FilesError> {
        let Self {
            about,
            directory,
            rest,
        } = self;
        make_empty(data_dir)?;
        let created = messages::of_backup(&directory, rest, data_dir).and_then(|store| {
            write_new_cluster(
                &directory,
                store,
                &about.cluster,
                about.cluster_id,
                data_dir,
                revision_above,
            )
        });

        RestoredStore::clear(&data_dir.join(FOLDER));
        created
    }
}

/// Creates a data directory, or checks that it has no more than an interrupted restore has left.
fn make_empty(data_dir: &Path) -> Result<(), FilesError> {
    RestoredStore::clear(&data_dir.join(FOLDER));
    let entries = raft::make_private(data_dir).and_then(|()| std::fs::read_dir(data_dir));

    let source = match entries.map(|mut entries| entries.next()) {
        Ok(None) => return Ok(()),
        Ok(Some(_)) => io::Error::new(io::ErrorKind::DirectoryNotEmpty, "it is not empty"),
        Err(error) => error,
    };
    Err(FilesError::Write {
        dir: data_dir.to_owned(),
        source,
    })
}

fn write_new_cluster(
    old: &Directory,
    store: CarriedStore,
    cluster: &str,
    old_cluster_id: u64,
    data_dir: &Path,
    revision_above: Revision,
) -> Result<NewCluster, FilesError> {
    old.check_invariants().map_err(FilesError::Unsound)?;

    let highest_known = old.revision().max(revision_above);
    let first = FirstRevision::new(highest_known, clock::wall_ms());
    let mut new = old
        .clone()
        .begin_at(first.revision)
        .map_err(|_| NoRevisionsLeft(highest_known))?;
    new.check_invariants().map_err(FilesError::Unsound)?;

    let revision = new.revision();
    let webhooks_paused = new.has_paused_webhooks();
    let id = random::number().max(1);
    let unwritten = |source| FilesError::Write {
        dir: data_dir.to_owned(),
        source,
    };

    // The seed comes last, because a node starts from any directory that has one.
    let messages = match store {
        Ok(store) => {
            let installed = store.install(id, revision);
            installed.map_err(|error| unwritten(io::Error::other(error)))?;
            new = new.with_replicated_store();
            MessageCarryover::Kept
        }
        Err(carryover) => carryover,
    };
    let seed = FrozenDirectory::from(new);
    if let Err(error) = raft::write_seed(data_dir, &[FOLDER], cluster, id, revision, &seed) {
        // The folder may be missing.
        let _ = std::fs::remove_dir_all(data_dir.join(FOLDER));
        return Err(unwritten(error));
    }

    Ok(NewCluster {
        cluster: cluster.to_owned(),
        cluster_id: cluster_id(id),
        revision,
        revision_from_clock: first.is_from_clock,
        old_cluster_id: cluster_id(old_cluster_id),
        old_revision: old.revision(),
        sessions_ended: old.stats().sessions,
        connections_ended: old.stats().connections,
        messages,
        webhooks_paused,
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
/// or missing. Includes entries that may never have been committed, and the embedded message store.
/// The old directory stays as it is.
///
/// # Errors
/// As for [`check`] and [`OpenBackup::restore`].
pub async fn force_new(
    old_dir: &Path,
    data_dir: &Path,
    revision_above: Revision,
) -> Result<(DirectoryFacts, NewCluster), FilesError> {
    let (survey, machine) = rebuild(old_dir, Some(data_dir), UpTo::Everything).await?;
    let directory = machine.frozen();
    make_empty(data_dir)?;

    let store = messages::of_survivor(&directory, survey.id, old_dir, data_dir).await;
    let begun = store.and_then(|store| {
        write_new_cluster(
            &directory,
            store,
            &survey.cluster,
            survey.cluster_id,
            data_dir,
            revision_above,
        )
    });
    RestoredStore::clear(&data_dir.join(FOLDER));
    Ok((DirectoryFacts::new(&survey, &directory), begun?))
}

/// Rebuilds the state of a data directory.
async fn rebuild(
    data_dir: &Path,
    new_dir: Option<&Path>,
    up_to: UpTo,
) -> Result<(Survey, ReplicatedDirectory), FilesError> {
    let machine = new_state_machine(&Arc::from(PROCESS));
    let survey = replay(data_dir, new_dir, up_to, &machine).await?;
    Ok((survey, machine))
}

/// Gives a machine the snapshot and the log of a data directory. The copy of the log goes into the
/// first of these that takes it: the system's directory for temporary files, `new_dir`, the data
/// directory itself.
async fn replay(
    data_dir: &Path,
    new_dir: Option<&Path>,
    up_to: UpTo,
    machine: &dyn StateMachine,
) -> Result<Survey, FilesError> {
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
            Ok(copy) => match raft::survey(data_dir, copy.path(), up_to, machine).await {
                Err(raft::StartError::Io { source, .. })
                    if source.kind() == io::ErrorKind::StorageFull =>
                {
                    source
                }
                Err(error) => return Err(error.into()),
                Ok(survey) => {
                    scratch::remove(&leftovers);
                    return Ok(survey);
                }
            },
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
