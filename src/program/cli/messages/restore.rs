//! `switchboard messages restore`: a backup of any size, sent as a series of small ones.

use std::fs::File;
use std::io::{self, IsTerminal, Read, Seek, SeekFrom};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::time::Duration;

use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderValue, Method};
use clap::Args;
use switchboard_push::storage::backup::{BackupEncoder, BackupError, BackupReader};
use switchboard_wire::http::MessagesRestored;

use crate::cli::backup_file::{is_stdio, stdin};
use crate::cli::http::ApiClient;
use crate::cli::{ApiOptions, CommandError, Exit, paths, print};

/// Size at which a request is full. With its last frame it stays within the limit of the route.
const REQUEST_BYTES: usize = 4 << 20;

/// Maximum frames of a request. The store commits them one by one.
const REQUEST_FRAMES_MAX: usize = 32;

/// Time limit of a request.
const RESTORED_WITHIN: Duration = Duration::from_secs(120);

/// Arguments of `messages restore`.
#[derive(Debug, Clone, Args)]
pub(super) struct RestoreMessagesArgs {
    /// Path of a backup of messages, or - for standard input
    #[arg(value_name = "FILE")]
    file: PathBuf,
    #[command(flatten)]
    api: ApiOptions,
}

pub(super) async fn run(args: &RestoreMessagesArgs) -> Result<(), CommandError> {
    super::refuse_app(&args.api)?;
    let client = ApiClient::new(&args.api)?;

    let name = if is_stdio(&args.file) {
        String::from("standard input")
    } else {
        args.file.display().to_string()
    };
    let unusable = |error: BackupError| CommandError::new(Exit::Failed, format!("{name}: {error}"));
    let mut reader = BackupReader::new(open(&args.file, &unusable)?).map_err(unusable)?;

    let mut total = MessagesRestored::default();
    let mut has_ended = false;
    let mut bytes = 0;
    while !has_ended {
        let request = next_request(&mut reader, &mut has_ended)
            .map_err(|error| with_progress(unusable(error), &total))?;
        bytes += request.len();
        let restored = send(&client, request)
            .await
            .map_err(|error| with_progress(error, &total))?;
        total.add(restored);

        if bytes >= REQUEST_BYTES && io::stderr().is_terminal() {
            print::progress(&format!(
                "{} MiB{}",
                bytes >> 20,
                if has_ended { "\n" } else { "" }
            ));
        }
    }

    if args.api.output.is_text() {
        show(&total)?;
    } else {
        args.api.output.value(&total)?;
    }
    check_totals(&total)
}

/// Opens a backup, and verifies all of it first unless it comes through a pipe.
fn open(
    path: &Path,
    unusable: &dyn Fn(BackupError) -> CommandError,
) -> Result<Box<dyn Read>, CommandError> {
    let file = if is_stdio(path) {
        io::stdin().as_fd().try_clone_to_owned().map(File::from)
    } else {
        File::open(path)
    };

    let is_file = |file: &File| file.metadata().is_ok_and(|found| found.is_file());
    match file {
        Ok(file) if is_file(&file) => Ok(Box::new(verified(file).map_err(unusable)?)),
        _ if is_stdio(path) => Ok(Box::new(stdin()?)),
        Ok(pipe) if !path.is_dir() => Ok(Box::new(pipe)),
        other => {
            paths::check_backup(path)?;
            Ok(Box::new(other.map_err(|error| unusable(error.into()))?))
        }
    }
}

fn verified(mut file: File) -> Result<File, BackupError> {
    let start = file.stream_position()?;
    BackupReader::new(&file)?.verify()?;
    file.seek(SeekFrom::Start(start))?;
    Ok(file)
}

/// Encodes the next frames as a backup of their own.
fn next_request(
    reader: &mut BackupReader<impl Read>,
    has_ended: &mut bool,
) -> Result<Vec<u8>, BackupError> {
    let mut encoder = BackupEncoder::default();
    let mut request = Vec::new();
    let mut frames = 0;

    while !*has_ended && request.len() < REQUEST_BYTES && frames < REQUEST_FRAMES_MAX {
        match reader.next_frame()? {
            Some(streams) if streams.is_empty() => {}
            Some(streams) => {
                request.extend(encoder.frame(&streams));
                frames += 1;
            }
            None => *has_ended = true,
        }
    }

    request.extend(encoder.end());
    Ok(request)
}

async fn send(client: &ApiClient, request: Vec<u8>) -> Result<MessagesRestored, CommandError> {
    let binary = (
        CONTENT_TYPE,
        HeaderValue::from_static("application/octet-stream"),
    );
    let answer = client.send(
        Method::POST,
        "/v1/message-store/restore",
        request.into(),
        Some(binary),
        RESTORED_WITHIN,
    );
    answer.await?.parse("messages restore")
}

/// Adds to an error what was done before it.
fn with_progress(mut error: CommandError, total: &MessagesRestored) -> CommandError {
    if total.restored > 0 {
        let restored = total.restored;
        error.message.push_str(&format!(
            ". {restored} messages were restored before; a restore is safe to repeat"
        ));
    }
    error
}

fn show(total: &MessagesRestored) -> Result<(), CommandError> {
    print::facts([
        ("restored", total.restored.to_string()),
        ("present already", total.present.to_string()),
        ("beyond the limits of their rule", total.expired.to_string()),
        (
            "in conflict with another message",
            total.conflicting.to_string(),
        ),
        ("without a rule", total.without_rule.to_string()),
        ("without room", total.without_room.to_string()),
    ])
}

/// Fails if the store lacks room, or if no rule covers any message.
fn check_totals(total: &MessagesRestored) -> Result<(), CommandError> {
    let MessagesRestored {
        restored,
        present,
        expired,
        conflicting,
        without_rule,
        without_room,
        ..
    } = total;

    if let Some(first) = &total.first_without_rule {
        let why = format!(
            "no rule covers {without_rule} messages, such as those of {first}; to restore them, create their apps and \
             rules, and repeat the command"
        );
        if restored + present + expired + conflicting + without_room == 0 {
            return Err(CommandError::new(
                Exit::Failed,
                format!("messages restore: {why}"),
            ));
        }
        print::note(&format!("switchboard: warning: {why}"));
    }

    let Some(why) = &total.room_error else {
        return Ok(());
    };
    let message = format!(
        "messages restore: {without_room} messages have no room: {why}. Then repeat the command"
    );
    Err(CommandError::new(Exit::Failed, message))
}
