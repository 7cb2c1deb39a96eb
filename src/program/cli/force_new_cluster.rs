//! `switchboard force-new-cluster`: recovery after the permanent loss of a majority.

use std::path::PathBuf;

use clap::Args;
use switchboard_node::offline::{self, DirectoryFacts};

use super::print;
use super::snapshot::{RevisionOptions, failed, show_new_cluster, store_place, warn_of_messages};
use super::{CommandError, Exit, OutputOptions, paths};
use crate::file_owner::OwnerChange;

/// Examples in the help.
const EXAMPLES: &str = r#"Examples:
  switchboard force-new-cluster --data-dir /data/node --into /data/new --accept-loss"#;

/// Create a new cluster from the data of one surviving node
///
/// After the permanent loss of most voters, the remaining nodes can't commit anything, and no
/// restart helps. This verb takes the data directory of one surviving node, which must be stopped,
/// and creates a new cluster from its data. Use the survivor with the longest log:
/// `switchboard check --data-dir DIR` shows it.
///
/// WHAT MAY BE LOST: everything that the old cluster acknowledged and this survivor had not
/// received yet, including stored messages.
///
/// WHAT MAY COME BACK: entries at the end of its log that were never acknowledged. They are kept,
/// because the lost nodes may have acknowledged them.
///
/// The new cluster has its own id, and all sessions have ended. Gateways open new sessions and
/// register their open sockets again. Never start another member of the old cluster: gateways that
/// find it would follow the old cluster.
#[derive(Debug, Clone, Args)]
#[command(verbatim_doc_comment)]
#[command(after_long_help = EXAMPLES)]
pub struct ForceNewClusterArgs {
    /// Data directory of the surviving node. It is not changed
    #[arg(long, value_name = "OLD")]
    pub data_dir: PathBuf,

    /// Data directory for the first node of the new cluster. Must be empty or missing
    #[arg(long, value_name = "NEW")]
    pub into: PathBuf,

    /// Accept the loss of data that only the lost nodes had
    #[arg(long)]
    pub accept_loss: bool,

    /// First revision of the new cluster.
    #[command(flatten)]
    pub revisions: RevisionOptions,

    /// Output format.
    #[command(flatten)]
    pub output: OutputOptions,
}

pub(super) async fn run(args: &ForceNewClusterArgs) -> Result<(), CommandError> {
    paths::check_data_dir("--data-dir", &args.data_dir)?;

    if !args.accept_loss {
        let found = offline::check(&args.data_dir).await.map_err(failed)?;
        show(&found)?;
        let message = "nothing was done: data that only the lost nodes had would be lost. If they can't be recovered, and no \
                       other survivor has a longer log, add --accept-loss";
        return Err(CommandError::new(Exit::Usage, message));
    }

    let owner = OwnerChange::plan(&args.into).prefer_owner_of(&args.data_dir);
    let (found, new_cluster) =
        offline::force_new(&args.data_dir, &args.into, args.revisions.above())
            .await
            .map_err(failed)?;
    paths::change_owner(&owner, &args.into);

    if !args.output.is_text() {
        warn_of_messages(&new_cluster.messages);
        return args
            .output
            .value(&serde_json::json!({ "found": found, "new": new_cluster }));
    }

    show(&found)?;
    print::line(b"")?;
    show_new_cluster(&new_cluster, args.output)
}

/// Prints the contents of the data directory, and the entries that are kept.
fn show(found: &DirectoryFacts) -> Result<(), CommandError> {
    let last = found
        .log
        .map_or(found.committed, |(_, last)| last.max(found.committed));

    print::facts([
        (
            "node",
            format!(
                "{} of cluster {} ({})",
                found.node, found.cluster, found.cluster_id
            ),
        ),
        ("last term", found.term.to_string()),
        (
            "snapshot up to",
            print::or_none(found.snapshot.map(|(revision, _)| revision)),
        ),
        ("known to be committed up to", found.committed.to_string()),
        ("last entry", last.to_string()),
        (
            "kept, maybe not committed",
            (last - found.committed).to_string(),
        ),
        ("torn bytes at the end", found.torn_bytes.to_string()),
        ("message store", store_place(found.state.message_store)),
    ])
}
