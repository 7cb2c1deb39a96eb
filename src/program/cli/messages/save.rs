//! `switchboard messages save`: a backup of the embedded store, from a cluster or a stopped node.

use std::io::{self, Read};
use std::path::{Path, PathBuf};

use clap::Args;
use serde::Serialize;
use switchboard_node::offline::{self, MessageRescue};
use switchboard_push::storage::backup::{BackupReader, BackupTotals};
use switchboard_runtime::net::http::without_secrets;

use crate::cli::answer::Answer;
use crate::cli::backup_file::Destination;
use crate::cli::http::{ApiClient, BACKUP_SILENCE_MAX, STORE_MARGIN};
use crate::cli::snapshot::failed;
use crate::cli::{ApiOptions, CommandError, Exit, paths, print};

/// Arguments of `messages save`.
#[derive(Debug, Clone, Args)]
pub(super) struct SaveMessagesArgs {
    /// Path of the new backup, or - for standard output. The summary goes to stderr then
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Replace an existing file
    #[arg(long)]
    overwrite: bool,
    /// Save also without a majority. The backup lacks the apps that the process at --api does not
    /// know
    #[arg(long, conflicts_with = "data_dir")]
    stale: bool,
    /// Read this data directory of a stopped node instead of a running cluster. The files are not
    /// changed
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    #[command(flatten)]
    api: ApiOptions,
}

/// Summary of a saved backup.
#[derive(Debug, Serialize)]
struct SavedMessages<'a> {
    file: &'a Path,
    from: String,
    streams: u64,
    messages: u64,
    bytes: u64,
}

/// Source of a backup, its contents, and its length.
struct WrittenBackup {
    from: String,
    totals: BackupTotals,
    bytes: u64,
}

pub(super) async fn run(args: &SaveMessagesArgs) -> Result<(), CommandError> {
    super::refuse_app(&args.api)?;
    let destination = Destination::new(&args.file, args.overwrite)?;

    let WrittenBackup {
        from,
        totals,
        bytes,
    } = match &args.data_dir {
        Some(dir) => rescue(dir, destination).await?,
        None => download(args, destination).await?,
    };

    let BackupTotals {
        streams, messages, ..
    } = totals;
    let facts = format!("{messages} messages of {streams} streams, {bytes} bytes, from {from}");
    let summary = SavedMessages {
        file: &args.file,
        from,
        streams,
        messages,
        bytes,
    };
    destination.report(&facts, &summary, args.api.output)
}

async fn download(
    args: &SaveMessagesArgs,
    destination: Destination<'_>,
) -> Result<WrittenBackup, CommandError> {
    let client = ApiClient::new(&args.api)?;
    let path = if args.stale {
        "/v1/message-store/backup?consistency=cached"
    } else {
        "/v1/message-store/backup"
    };
    let (api, open) = client.download(path).await?;
    let from = without_secrets(api);

    if !open.status.is_success() {
        let answer = open
            .read()
            .await
            .map_err(|error| CommandError::new(Exit::Failed, error.to_string()))?;
        let mut refused = CommandError::of_answer("messages save", &Answer::new(api, answer));
        if refused.exit == Exit::NoQuorum {
            refused.message.push_str(
                ". --stale needs no majority, and --data-dir reads the store of a stopped node",
            );
        }
        return Err(refused);
    }

    let verify = |backup: &mut dyn Read| {
        BackupReader::new(backup)
            .and_then(BackupReader::verify)
            .map_err(io::Error::other)
    };
    // Each part may wait for the message store.
    let stream = open.into_stream(BACKUP_SILENCE_MAX + STORE_MARGIN);
    let (totals, bytes) = destination.download(&from, stream, verify).await?;
    Ok(WrittenBackup {
        from,
        totals,
        bytes,
    })
}

async fn rescue(dir: &Path, destination: Destination<'_>) -> Result<WrittenBackup, CommandError> {
    let former = offline::former_with_messages(dir);
    if offline::store_file(dir).is_none() && former.is_none() {
        paths::check_data_dir("--data-dir", dir)?;
    } else if let Some(former) = former
        && offline::store_file(dir).is_some()
    {
        let former = former.display();
        print::note(&format!(
            "switchboard: note: the messages of a former store need --data-dir {former}"
        ));
    }

    let rescue = MessageRescue::open(dir).await.map_err(failed)?;
    if !rescue.knows_apps {
        print::note(
            "switchboard: warning: the log of this node can't be read, so the backup lacks the ids of apps. It fits this \
             cluster and those restored from it; `switchboard check --data-dir` names the cause",
        );
    }

    let save = async |mut to| {
        rescue
            .save(&mut to)
            .map_err(failed)?
            .map_err(|error| destination.unwritable(&error))
    };
    let from = rescue.file.display().to_string();
    let (totals, bytes) = destination.write(save).await?;
    Ok(WrittenBackup {
        from,
        totals,
        bytes,
    })
}
