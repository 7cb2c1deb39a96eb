//! `switchboard snapshot`: backups, and new clusters created from them.

mod save;
mod source;

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use switchboard_node::offline::{
    self, BackupFacts, FilesError, MessageCarryover, NewCluster, OpenBackup, StoreFacts,
};
use switchboard_runtime::secrets::ClusterSecrets;

use super::print::{self, or_none};
use super::{CommandError, Exit, OutputOptions};
use crate::file_owner::OwnerChange;
use crate::installation::{CLUSTER_SECRET, NODE_FOLDER, restored_node_dir};
pub use save::SnapshotSaveArgs;
use source::Source;

/// Examples in the long help.
const EXAMPLES: &str = r#"Examples:
  switchboard snapshot save monday.backup
  switchboard snapshot save - | gzip > monday.backup.gz
  switchboard snapshot save --stale --api 10.0.0.1:7100 survivor.backup
  switchboard snapshot inspect /var/backups/switchboard      # the newest scheduled backup
  switchboard snapshot restore - --data-dir /data/node       # from standard input"#;

/// Arguments of `snapshot`.
#[derive(Debug, Clone, Args)]
#[command(after_long_help = EXAMPLES)]
pub struct SnapshotArgs {
    /// Subcommand.
    #[command(subcommand)]
    pub verb: SnapshotVerb,
}

/// Subcommands of `snapshot`.
#[derive(Debug, Clone, Subcommand)]
pub enum SnapshotVerb {
    /// Save a backup of a running cluster and its messages to a file, or to standard output
    Save(SnapshotSaveArgs),
    /// Show the contents of a backup, and verify it completely
    Inspect {
        /// Path of the backup, - for standard input, or a --backup-dir for its newest backup
        #[arg(value_name = "FILE")]
        file: PathBuf,
        /// Output format.
        #[command(flatten)]
        output: OutputOptions,
    },
    /// Create a new cluster from a backup. Sessions and connections are dropped; all other data
    /// is kept
    ///
    /// The data directory belongs to one node of the new cluster: any of --nodes, or the lowest id
    /// in --peers. Stop every node of the old cluster first, and never start one again: gateways
    /// that find both clusters would follow different ones.
    Restore {
        /// Path of the backup, - for standard input, or a --backup-dir for its newest backup
        #[arg(value_name = "FILE")]
        file: PathBuf,
        /// The --data-dir of `serve` or `directory` for the first node of the new cluster. It must
        /// have no state
        #[arg(long, value_name = "DIR")]
        data_dir: PathBuf,
        /// Files with the cluster secret that the nodes will have, unless it is in DIR
        #[arg(
            long,
            value_name = "FILE",
            env = "SWITCHBOARD_CLUSTER_SECRET_FILE",
            value_delimiter = ','
        )]
        cluster_secret_file: Vec<PathBuf>,
        /// First revision of the new cluster.
        #[command(flatten)]
        revisions: RevisionOptions,
        /// Output format.
        #[command(flatten)]
        output: OutputOptions,
    },
}

/// Flag of the verbs that create a new cluster from old data.
#[derive(Debug, Clone, Copy, Args)]
pub struct RevisionOptions {
    /// Begin above this revision. Needed only if the clock of this machine is wrong, or that of an
    /// earlier restore was
    #[arg(long, value_name = "REVISION")]
    pub revision_above: Option<u64>,
}

impl RevisionOptions {
    pub(super) fn above(self) -> u64 {
        self.revision_above.unwrap_or(0)
    }
}

pub(super) async fn run(args: &SnapshotArgs) -> Result<(), CommandError> {
    match &args.verb {
        SnapshotVerb::Save(args) => save::run(args).await,
        SnapshotVerb::Inspect { file, output } => inspect(file, *output),
        SnapshotVerb::Restore {
            file,
            data_dir,
            cluster_secret_file,
            revisions,
            output,
        } => {
            let new_cluster = restore(file, data_dir, cluster_secret_file, *revisions)?;
            show_new_cluster(&new_cluster, *output)
        }
    }
}

fn restore(
    file: &Path,
    data_dir: &Path,
    secret_files: &[PathBuf],
    revisions: RevisionOptions,
) -> Result<NewCluster, CommandError> {
    let secrets = cluster_secrets(data_dir, secret_files)?;
    let node_dir = restored_node_dir(data_dir);
    let owner = OwnerChange::plan(&node_dir);

    let mut source = Source::open(file)?;
    let restored = OpenBackup::read(&mut source.reader).and_then(|backup| {
        warn_of_secrets(backup.unreadable_secrets(secrets.as_ref()), data_dir);
        backup.restore(&node_dir, revisions.above())
    });
    let new_cluster = restored.map_err(|error| source.failed(error))?;

    super::paths::change_owner(&owner, &node_dir);
    Ok(new_cluster)
}

/// Cluster secrets that a node on this data directory would have.
fn cluster_secrets(
    data_dir: &Path,
    given: &[PathBuf],
) -> Result<Option<ClusterSecrets>, CommandError> {
    let mut files = given.to_vec();
    let of_serve = data_dir
        .parent()
        .filter(|_| data_dir.ends_with(NODE_FOLDER))
        .unwrap_or(data_dir);
    if files.is_empty() {
        files.extend(Some(of_serve.join(CLUSTER_SECRET)).filter(|file| file.exists()));
    }
    if files.is_empty() {
        return Ok(None);
    }

    let secrets = ClusterSecrets::read(&files).map(Some);
    secrets.map_err(|error| CommandError::new(Exit::Failed, error.to_string()))
}

fn warn_of_secrets(unreadable: usize, data_dir: &Path) {
    if unreadable > 0 {
        print::note(&format!(
            "switchboard: warning: the cluster secret of this backup is neither in {} nor in --cluster-secret-file. \
             Without it, {unreadable} of its webhooks and apps can't sign; give it to all nodes before they start",
            data_dir.join(CLUSTER_SECRET).display()
        ));
    }
}

/// Converts an error of a verb that works on files.
#[expect(
    clippy::needless_pass_by_value,
    reason = "map_err hands the error over"
)]
pub(super) fn failed(error: FilesError) -> CommandError {
    CommandError::new(Exit::Failed, error.to_string())
}

fn inspect(file: &Path, output: OutputOptions) -> Result<(), CommandError> {
    let mut source = Source::open(file)?;
    let facts = offline::inspect(&mut source.reader).map_err(|error| source.failed(error))?;

    if output.is_text() {
        show(&facts)?;
    } else {
        output.value(&facts)?;
    }

    match &facts.damage {
        Some(damage) => Err(CommandError::new(
            Exit::Failed,
            format!("{}: {damage}", source.name),
        )),
        None if facts.is_sound() => Ok(()),
        None => Err(CommandError::new(
            Exit::Failed,
            format!("{}: the state is not sound", source.name),
        )),
    }
}

fn show(facts: &BackupFacts) -> Result<(), CommandError> {
    let state = facts.state.as_ref();
    let members: Vec<String> = facts
        .members
        .iter()
        .map(|member| format!("{} {} {}", member.id, member.role, member.peer))
        .collect();

    print::facts([
        ("format", facts.format.to_string()),
        ("cluster", facts.cluster.clone()),
        ("cluster id", facts.cluster_id.clone()),
        ("revision", facts.revision.to_string()),
        ("term", facts.term.to_string()),
        ("bytes", facts.bytes.to_string()),
        ("members", members.join(", ")),
        ("connections", or_none(state.map(|state| state.connections))),
        ("users", or_none(state.map(|state| state.users))),
        ("sessions", or_none(state.map(|state| state.sessions))),
        (
            "gateways and servers",
            or_none(state.map(|state| state.gateways)),
        ),
        (
            "message store",
            store_place(state.and_then(|state| state.message_store)),
        ),
        ("stored messages", or_none(facts.messages)),
        ("sha256", or_none(state.map(|state| state.sha256.clone()))),
        (
            "checksums",
            facts.damage.clone().unwrap_or_else(|| "hold".to_owned()),
        ),
        (
            "invariants",
            or_none(state.map(|state| state.invariants.clone())),
        ),
    ])
}

/// Place of the stored messages, for a table of facts.
pub(super) fn store_place(store: Option<StoreFacts>) -> String {
    or_none(store.map(|store| match store {
        StoreFacts::Embedded {
            replicated: true, ..
        } => String::from("embedded"),
        StoreFacts::Embedded { node, .. } => format!("in the data directory of node {node}"),
        StoreFacts::Redis => String::from("in Redis"),
    }))
}

/// Warns that a new cluster lacks the stored messages, and names the way to bring them back.
pub(super) fn warn_of_messages(messages: &MessageCarryover) {
    if let MessageCarryover::NotKept { error } = messages {
        print::note(&format!(
            "switchboard: warning: the new cluster has no stored messages, so clients see a gap: {error}. \
             `switchboard messages restore FILE` adds a backup of messages"
        ));
    }
}

/// Prints the facts about a new cluster, and the next step.
pub(super) fn show_new_cluster(
    new_cluster: &NewCluster,
    output: OutputOptions,
) -> Result<(), CommandError> {
    if !new_cluster.revision_from_clock {
        print::note(
            "the clock of this machine is not set, or is behind the revisions of the old cluster. If a cluster was \
             restored after this data was saved, repeat the command with --revision-above and its last revision",
        );
    }
    warn_of_messages(&new_cluster.messages);
    if new_cluster.webhooks_paused {
        print::note(
            "the webhooks of the new cluster are paused; unless it is a copy for a test, run \
             `switchboard webhooks resume` when it is up",
        );
    }
    if !output.is_text() {
        return output.value(new_cluster);
    }

    let messages = match new_cluster.messages {
        MessageCarryover::None => "none",
        MessageCarryover::InRedis => "stay in Redis",
        MessageCarryover::Kept => "kept; every stream shows one gap after them",
        MessageCarryover::NotKept { .. } => "not kept",
    };
    print::facts([
        ("cluster", new_cluster.cluster.clone()),
        ("new cluster id", new_cluster.cluster_id.clone()),
        ("first revision", new_cluster.revision.to_string()),
        ("old cluster id", new_cluster.old_cluster_id.clone()),
        ("old revision", new_cluster.old_revision.to_string()),
        ("sessions ended", new_cluster.sessions_ended.to_string()),
        (
            "connections ended",
            new_cluster.connections_ended.to_string(),
        ),
        ("stored messages", messages.to_owned()),
    ])?;

    let NewCluster {
        cluster, data_dir, ..
    } = new_cluster;
    let next = format!(
        "\nNever start a node of the old cluster again. With --nodes, start one node on this directory and all others \
         on empty ones. \
         With numbered nodes, start the first node of the new cluster, N, as\n  switchboard directory --id N \
         --cluster {cluster} --data-dir {} --peers N=HOST:PORT …",
        data_dir.display()
    );
    print::line(next.as_bytes())
}
