//! `switchboard snapshot`: backups, and new clusters created from them.

mod save;
mod source;

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use switchboard_node::offline::{
    self, BackupFacts, FilesError, MessageCarryover, NewCluster, StoreFacts,
};

use super::print::{self, or_none};
use super::{CommandError, Exit, OutputOptions};
use crate::file_owner::OwnerChange;
use crate::installation::NODE_FOLDER;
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
    /// Save a backup of a running cluster to a file, or to standard output. `messages save` saves
    /// the stored messages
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
    /// Create a new cluster from a backup. Sessions and connections are dropped, and the backup has
    /// no stored messages; all other data is kept
    ///
    /// The data directory belongs to one node of the new cluster: any of --nodes, or the lowest id
    /// in --peers. Stop every node of the old cluster first, and never start one again: gateways
    /// that find both clusters would follow different ones.
    Restore {
        /// Path of the backup, - for standard input, or a --backup-dir for its newest backup
        #[arg(value_name = "FILE")]
        file: PathBuf,
        /// Data directory for the first node of the new cluster. Must be empty or missing.
        #[arg(long, value_name = "DIR")]
        data_dir: PathBuf,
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
            revisions,
            output,
        } => {
            let mut source = Source::open(file)?;
            let owner = OwnerChange::plan(data_dir);
            let new_cluster = offline::restore(&mut source.reader, data_dir, revisions.above());
            let new_cluster = new_cluster.map_err(|error| source.failed(error))?;
            super::paths::change_owner(&owner, data_dir);

            show_new_cluster(&new_cluster, *output)
        }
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
        StoreFacts::Embedded { node } => format!("in the data directory of node {node}"),
        StoreFacts::Redis => String::from("in Redis"),
    }))
}

/// Warns that a new cluster lacks the stored messages, and names the way to bring them back.
pub(super) fn warn_of_messages(messages: &MessageCarryover) {
    let MessageCarryover::NotKept { node, error } = messages else {
        return;
    };

    let why = error
        .as_ref()
        .map(|error| format!(" ({error})"))
        .unwrap_or_default();
    print::note(&format!(
        "switchboard: warning: the new cluster has no stored messages{why}, so clients see a gap. Node {node} had them. \
         If its data directory still exists, save them:\n  switchboard messages save --data-dir DIR FILE\nWhen the new \
         cluster runs, restore that file or an earlier one of `messages save`:\n  switchboard messages restore FILE"
    ));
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
    if !output.is_text() {
        return output.value(new_cluster);
    }

    let messages = match new_cluster.messages {
        MessageCarryover::None => "none",
        MessageCarryover::InRedis => "stay in Redis",
        MessageCarryover::Kept { gap: false } => "kept",
        MessageCarryover::Kept { gap: true } => {
            "kept; they may be an old copy, so every stream shows a gap"
        }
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
         on empty ones. The --data-dir of `serve` has this directory as its folder `{NODE_FOLDER}`. \
         With numbered nodes, start the first node of the new cluster, N, as\n  switchboard directory --id N \
         --cluster {cluster} --data-dir {} --peers N=HOST:PORT …",
        data_dir.display()
    );
    print::line(next.as_bytes())
}
