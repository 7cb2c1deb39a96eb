//! `switchboard snapshot save`: the download of a backup, into a file or to standard output.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use serde::Serialize;
use switchboard_client::apis::AnswerStream;
use switchboard_node::offline::{self, VerifiedBackup};
use switchboard_runtime::net::http::without_secrets;
use switchboard_wire::http::{Cluster, MessageStoreDetails, StoreEngine};

use crate::cli::answer::Answer;
use crate::cli::backup_file::{Destination, is_stdio};
use crate::cli::http::{ApiClient, BACKUP_SILENCE_MAX, explain};
use crate::cli::{ApiOptions, CommandError, Exit, print};

/// Time limit for a node to take the snapshot before it sends the backup.
const TAKEN_WITHIN: Duration = Duration::from_secs(320);

/// Arguments of `snapshot save`.
#[derive(Debug, Clone, Args)]
pub struct SnapshotSaveArgs {
    /// Path of the new backup, or - for standard output. The summary goes to stderr then
    #[arg(value_name = "FILE")]
    pub file: PathBuf,
    /// Replace an existing file.
    #[arg(long)]
    pub overwrite: bool,
    /// Save the state of the node at --api, also without a majority. The backup may lack
    /// acknowledged changes
    #[arg(long)]
    pub stale: bool,
    /// API and output format.
    #[command(flatten)]
    pub api: ApiOptions,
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

pub(super) async fn run(args: &SnapshotSaveArgs) -> Result<(), CommandError> {
    let destination = Destination::new(&args.file, args.overwrite)?;
    let client = ApiClient::new(&args.api)?;

    let (from, stream) = open(&client, args.stale).await?;
    let (
        VerifiedBackup {
            revision,
            cluster_id,
            has_messages,
        },
        bytes,
    ) = destination.download(&from, stream, offline::verify).await?;
    if args.stale {
        print::note(&format!(
            "switchboard: warning: this is the state of {from}, which no majority has confirmed"
        ));
    }

    let facts = format!("{bytes} bytes, revision {revision}, cluster {cluster_id}");
    let summary = SavedBackup {
        file: &args.file,
        from,
        revision,
        cluster_id,
        bytes,
    };
    destination.report(&facts, &summary, args.api.output)?;

    // Otherwise stderr has the summary for a program.
    if !has_messages && (args.api.output.is_text() || !is_stdio(&args.file)) {
        note_messages(&client).await;
    }
    Ok(())
}

/// Says that the backup lacks the stored messages, if the cluster has a store.
async fn note_messages(client: &ApiClient) {
    let answer = client
        .get("/v1/message-store?consistency=cached")
        .await
        .ok();
    let store = answer.and_then(|answer| answer.parse::<MessageStoreDetails>("snapshot save").ok());

    let remedy = match store.and_then(|store| store.engine) {
        Some(StoreEngine::Embedded) => {
            "until all nodes are upgraded, `switchboard messages save` of release 0.6.0 saves them"
        }
        Some(StoreEngine::Redis) => "the backups of Redis have them",
        None => return,
    };
    print::note(&format!(
        "switchboard: note: stored messages are not in this backup; {remedy}"
    ));
}

/// API and path at which a backup is asked for.
struct BackupSource {
    api: String,
    path: String,
}

/// Sources of a backup, in the order of the attempts.
async fn sources(client: &ApiClient, is_stale: bool) -> Result<Vec<BackupSource>, CommandError> {
    let source = |api: &str, node: Option<u64>| {
        let node = node.map(|id| id.to_string());
        let query = [
            ("consistency", is_stale.then_some("cached")),
            ("directory_node", node.as_deref()),
        ];
        BackupSource {
            api: api.to_owned(),
            path: format!("/v1/cluster/backup{}", crate::cli::http::query(&query)),
        }
    };

    let answer = client.get("/v1/cluster").await?;
    let mut members = answer
        .parse::<Cluster>("snapshot save")
        .map_or(Vec::new(), |cluster| cluster.members);
    // Followers that answer first, then the leader, then all other nodes.
    members.sort_by_key(|member| match member.state.as_str() {
        "follower" => 0,
        "leader" => 1,
        _ => 2,
    });
    let announced = members
        .iter()
        .map(|member| &member.api)
        .filter(|api| !api.is_empty());

    // The nodes' own addresses may be unreachable from here. The given ones answer or relay then.
    let given = client.apis();
    let direct: Vec<_> = if is_stale {
        given.iter().chain(announced).collect()
    } else {
        announced.chain(given).collect()
    };

    let mut sources: Vec<_> = direct.iter().map(|api| source(api, None)).collect();
    for relay in given {
        sources.extend(members.iter().map(|member| source(relay, Some(member.id))));
    }
    Ok(sources)
}

/// Opens a backup stream, and also returns the address of its node. Other nodes are tried only
/// here, before the first byte is written.
async fn open(client: &ApiClient, is_stale: bool) -> Result<(String, AnswerStream), CommandError> {
    let mut refused = None;
    for BackupSource { api, path } in sources(client, is_stale).await? {
        let node = without_secrets(&api);
        match client.open_at(&api, &path, TAKEN_WITHIN).await {
            Ok(open) if open.status.is_success() => {
                return Ok((node, open.into_stream(BACKUP_SILENCE_MAX)));
            }
            Ok(open) => {
                let what = format!("the backup from {node}");
                if let Ok(answer) = open.read().await {
                    refused = Some(CommandError::of_answer(&what, &Answer::new(&node, answer)));
                }
            }
            Err(error) => {
                let why = format!(
                    "no directory node sends a backup: {}",
                    explain(&error).await
                );
                refused = refused.or(Some(CommandError::new(Exit::Failed, why)));
            }
        }
    }

    let lost = || CommandError::new(Exit::Failed, "no directory node sends a backup");
    let mut refused = refused.unwrap_or_else(lost);
    if refused.exit == Exit::NoQuorum && !is_stale {
        refused
            .message
            .push_str(". Without a majority, --stale saves the state of the node at --api");
    }
    Err(refused)
}
