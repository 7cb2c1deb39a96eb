//! `switchboard snapshot`: backups, and new clusters created from them.

use std::io::{IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use serde::Serialize;
use switchboard_node::offline::{self, BackupFacts, FilesError, NewCluster};
use switchboard_runtime::net::http::ResponseStream;
use switchboard_wire::http::Cluster;

use super::http::{Answer, ApiClient, explain};
use super::print::{self, or_none};
use super::{ApiOptions, CommandError, Exit, OutputOptions, paths};

/// Time limit for a node to take the snapshot before it sends the backup.
const TAKEN_WITHIN: Duration = Duration::from_secs(320);

/// Bytes between two updates of the progress display.
const PROGRESS_BYTES: u64 = 4 << 20;

/// Arguments of `snapshot`.
#[derive(Debug, Clone, Args)]
pub struct SnapshotArgs {
    /// Subcommand.
    #[command(subcommand)]
    pub verb: SnapshotVerb,
}

/// Subcommands of `snapshot`.
#[derive(Debug, Clone, Subcommand)]
pub enum SnapshotVerb {
    /// Save a backup of a running cluster to a file
    Save {
        /// Path of the new backup.
        #[arg(value_name = "FILE")]
        file: PathBuf,
        /// Replace an existing file.
        #[arg(long)]
        overwrite: bool,
        /// API and output format.
        #[command(flatten)]
        api: ApiOptions,
    },
    /// Show the contents of a backup, and verify it completely
    Inspect {
        /// Path of the backup.
        #[arg(value_name = "FILE")]
        file: PathBuf,
        /// Output format.
        #[command(flatten)]
        output: OutputOptions,
    },
    /// Create a new cluster from a backup. Sessions and connections are dropped, all other data is
    /// kept
    ///
    /// The data directory belongs to the first node of the new cluster, the lowest id in its
    /// --peers. Stop every node of the old cluster first, and never start one again: gateways that
    /// find both clusters would follow different ones.
    Restore {
        /// Path of the backup.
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
        SnapshotVerb::Save { file, overwrite, api } => save(file, *overwrite, api).await,
        SnapshotVerb::Inspect { file, output } => inspect(file, *output),
        SnapshotVerb::Restore { file, data_dir, revisions, output } => {
            paths::check_backup(file)?;
            let begun = offline::restore(file, data_dir, revisions.above()).map_err(failed)?;
            show_begun(&begun, *output)
        }
    }
}

/// Converts an error of a verb that works on files.
#[expect(clippy::needless_pass_by_value, reason = "map_err hands the error over")]
pub(super) fn failed(error: FilesError) -> CommandError {
    CommandError::new(Exit::Failed, error.to_string())
}

/// Summary of a saved backup.
#[derive(Debug, Serialize)]
struct SavedBackup<'a> {
    file: &'a Path,
    from: String,
    revision: u64,
    cluster_id: String,
    bytes: u64,
}

async fn save(file: &Path, overwrite: bool, options: &ApiOptions) -> Result<(), CommandError> {
    let exists = || CommandError::new(Exit::Usage, format!("{} exists; --overwrite replaces it", file.display()));
    if !overwrite && file.exists() {
        return Err(exists());
    }
    let dir = file.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let unwritable = |error: std::io::Error| {
        let advice = "give a file in a directory that exists, has room and may be written by this user";
        CommandError::new(Exit::Failed, format!("{}: {error}; {advice}", file.display()))
    };
    let caller = ApiClient::new(options)?;
    let (from, stream) = open(&caller).await?;
    // The backup is written to a temporary file, which is removed on failure.
    let mut aside = tempfile::Builder::new().prefix(".switchboard-backup-").tempfile_in(dir).map_err(unwritable)?;
    let bytes = copy(stream, aside.as_file_mut(), &from, unwritable).await?;
    aside.as_file().sync_all().map_err(unwritable)?;
    let (revision, cluster_id) = offline::verify(aside.path()).map_err(failed)?;
    let kept = if overwrite { aside.persist(file) } else { aside.persist_noclobber(file) };
    kept.map_err(|error| match error.error.kind() {
        std::io::ErrorKind::AlreadyExists => exists(),
        _ => unwritable(error.error),
    })?;
    std::fs::File::open(dir).and_then(|dir| dir.sync_all()).map_err(unwritable)?;
    let saved = SavedBackup { file, from, revision, cluster_id, bytes };
    if options.output.is_text() {
        let line = format!("{}: {bytes} bytes, revision {revision}, cluster {}", file.display(), saved.cluster_id);
        return print::line(line.as_bytes());
    }
    options.output.value(&saved)
}

/// Opens a backup stream, preferably at a node that is not the leader. Also returns the address of
/// the node.
async fn open(caller: &ApiClient) -> Result<(String, ResponseStream), CommandError> {
    const PATH: &str = "/v1/cluster/backup";
    let (mut nodes, mut relayed) = (Vec::new(), Vec::new());
    let answer = caller.get("/v1/cluster").await?;
    if let Ok(mut cluster) = print::body::<Cluster>("snapshot save", &answer) {
        // Followers that answer first, then the leader, then all other nodes.
        cluster.members.sort_by_key(|member| match member.state.as_str() {
            "follower" => 0,
            "leader" => 1,
            _ => 2,
        });
        relayed.extend(cluster.members.iter().map(|member| format!("{PATH}?directory_node={}", member.id)));
        nodes.extend(cluster.members.into_iter().map(|member| member.api).filter(|api| !api.is_empty()));
    }
    // The nodes' own addresses may be unreachable from here. The given ones answer or relay then.
    nodes.extend(caller.apis().iter().cloned());
    let relays = caller.apis().iter().flat_map(|api| relayed.iter().map(|path| (api.clone(), path.as_str())));
    let mut refused = None;
    for (node, path) in nodes.into_iter().map(|node| (node, PATH)).chain(relays).collect::<Vec<_>>() {
        match caller.stream(&node, path, TAKEN_WITHIN).await {
            Ok(stream) if stream.status.is_success() => return Ok((node, stream)),
            Ok(stream) => {
                let answer = stream.refusal().await;
                refused = answer
                    .ok()
                    .map(|answer| {
                        CommandError::of_answer(&format!("the backup from {node}"), &Answer::new(&node, answer))
                    })
                    .or(refused);
            }
            Err(error) => {
                let why = format!("no directory node sends a backup: {}", explain(&error).await);
                refused = refused.or(Some(CommandError::new(Exit::Failed, why)));
            }
        }
    }
    Err(refused.unwrap_or_else(|| CommandError::new(Exit::Usage, "--api: name at least one URL")))
}

async fn copy(
    mut from: ResponseStream,
    to: &mut std::fs::File,
    node: &str,
    unwritable: impl Fn(std::io::Error) -> CommandError,
) -> Result<u64, CommandError> {
    let total: Option<u64> = from.headers.get("content-length").and_then(|length| length.to_str().ok()?.parse().ok());
    let broken =
        |why: String| CommandError::new(Exit::Failed, format!("the backup from {node} broke off: {why}; try again"));
    let show = std::io::stderr().is_terminal();
    let (mut bytes, mut shown) = (0, 0);
    while let Some(part) = from.chunk().await.map_err(|error| broken(error.to_string()))? {
        to.write_all(&part).map_err(&unwritable)?;
        bytes += part.len() as u64;
        if show && bytes - shown >= PROGRESS_BYTES {
            shown = bytes;
            let share = total.map_or(100, |total| bytes * 100 / total.max(1));
            print::progress(&format!("{} MiB, {share} %", bytes >> 20));
        }
    }
    if shown > 0 {
        print::note("");
    }
    match total {
        Some(total) if total != bytes => Err(broken(format!("{bytes} of {total} bytes came"))),
        _ => Ok(bytes),
    }
}

fn inspect(file: &Path, output: OutputOptions) -> Result<(), CommandError> {
    paths::check_backup(file)?;
    let facts = offline::inspect(file).map_err(failed)?;
    if output.is_text() {
        show(&facts)?;
    } else {
        output.value(&facts)?;
    }
    match &facts.damage {
        Some(damage) => Err(CommandError::new(Exit::Failed, format!("{}: {damage}", file.display()))),
        None if facts.is_sound() => Ok(()),
        None => Err(CommandError::new(Exit::Failed, format!("{}: the state is not sound", file.display()))),
    }
}

fn show(facts: &BackupFacts) -> Result<(), CommandError> {
    let state = facts.state.as_ref();
    let members: Vec<String> =
        facts.members.iter().map(|member| format!("{} {} {}", member.id, member.role, member.peer)).collect();
    print::facts([
        ("format", facts.format.to_string()),
        ("cluster", facts.cluster.clone()),
        ("cluster id", facts.cluster_id.clone()),
        ("revision", facts.revision.to_string()),
        ("term", facts.term.to_string()),
        ("bytes", facts.bytes.to_string()),
        ("members", members.join("\n")),
        ("connections", or_none(state.map(|state| state.connections))),
        ("users", or_none(state.map(|state| state.users))),
        ("sessions", or_none(state.map(|state| state.sessions))),
        ("gateways", or_none(state.map(|state| state.gateways))),
        ("sha256", or_none(state.map(|state| state.sha256.clone()))),
        ("checksums", facts.damage.clone().unwrap_or_else(|| "hold".to_owned())),
        ("invariants", or_none(state.map(|state| state.invariants.clone()))),
    ])
}

/// Prints the facts about a new cluster, and the next step.
pub(super) fn show_begun(begun: &NewCluster, output: OutputOptions) -> Result<(), CommandError> {
    if !begun.revision_from_clock {
        print::note(
            "the clock of this machine is not set, or is behind the revisions of the old cluster. If a cluster was \
             restored after this data was saved, repeat the command with --revision-above and its last revision",
        );
    }
    if !output.is_text() {
        return output.value(begun);
    }
    print::facts([
        ("cluster", begun.cluster.clone()),
        ("new cluster id", begun.cluster_id.clone()),
        ("first revision", begun.revision.to_string()),
        ("old cluster id", begun.old_cluster_id.clone()),
        ("old revision", begun.old_revision.to_string()),
        ("sessions ended", begun.sessions_ended.to_string()),
        ("connections ended", begun.connections_ended.to_string()),
    ])?;
    let next = format!(
        "\nNever start a node of the old cluster again. Start the first node of the new one, N, as\n  switchboard directory --id N \
         --cluster {} --data-dir {} --peers N=HOST:PORT …",
        begun.cluster,
        begun.data_dir.display()
    );
    print::line(next.as_bytes())
}
