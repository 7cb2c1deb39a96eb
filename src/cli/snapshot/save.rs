//! `switchboard snapshot save`: the download of a backup, into a file or to standard output.

use std::fs::File;
use std::io::{self, IsTerminal, Read, Write};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::{Buf, Bytes};
use clap::Args;
use serde::Serialize;
use switchboard_node::offline;
use switchboard_runtime::net::http::{ResponseStream, without_secrets};
use switchboard_runtime::threads;
use switchboard_wire::http::Cluster;
use tokio::runtime::Handle;

use super::is_stream;
use crate::cli::http::{Answer, ApiClient, explain};
use crate::cli::{ApiOptions, CommandError, Exit, print};

/// Time limit for a node to take the snapshot before it sends the backup.
const TAKEN_WITHIN: Duration = Duration::from_secs(320);

/// Bytes between two updates of the progress display.
const PROGRESS_BYTES: u64 = 4 << 20;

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
    let is_stream = is_stream(&args.file);
    let saved = if is_stream { to_stdout(args).await? } else { to_file(args).await? };
    let SavedBackup { file, from, revision, cluster_id, bytes } = &saved;
    if args.stale {
        print::note(&format!("switchboard: warning: this is the state of {from}, which no majority has confirmed"));
    }
    let line = |name: &str| format!("{name}: {bytes} bytes, revision {revision}, cluster {cluster_id}");
    match (is_stream, args.api.output.is_text()) {
        (false, true) => return print::line(line(&file.to_string_lossy()).as_bytes()),
        (false, false) => return args.api.output.value(&saved),
        (true, true) => print::note(&line("standard output")),
        // JSON is YAML, too.
        (true, false) => print::note(&serde_json::to_string(&saved).expect("the name of the file is text")),
    }
    Ok(())
}

async fn to_file(args: &SnapshotSaveArgs) -> Result<SavedBackup<'_>, CommandError> {
    let (file, overwrite) = (&*args.file, args.overwrite);
    let exists = || CommandError::new(Exit::Usage, format!("{} exists; --overwrite replaces it", file.display()));
    if !overwrite && file.exists() {
        return Err(exists());
    }
    let dir = file.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let unwritable = |error: io::Error| {
        let advice = "give a file in a directory that exists, has room and may be written by this user";
        CommandError::new(Exit::Failed, format!("{}: {error}; {advice}", file.display()))
    };
    let opened = open(args).await?;
    // The backup is written to a temporary file, which is removed on failure.
    let aside = tempfile::Builder::new().prefix(".switchboard-backup-").tempfile_in(dir).map_err(unwritable)?;
    let saved = download(opened, aside.as_file().try_clone().map_err(unwritable)?, file, unwritable).await?;
    let kept = if overwrite { aside.persist(file) } else { aside.persist_noclobber(file) };
    kept.map_err(|error| match error.error.kind() {
        io::ErrorKind::AlreadyExists => exists(),
        _ => unwritable(error.error),
    })?;
    File::open(dir).and_then(|dir| dir.sync_all()).map_err(unwritable)?;
    Ok(saved)
}

async fn to_stdout(args: &SnapshotSaveArgs) -> Result<SavedBackup<'_>, CommandError> {
    if io::stdout().is_terminal() {
        let why = "standard output is a terminal, which would damage a backup; redirect it to a file, and leave out -t of \
                   `kubectl exec` or `docker exec`";
        return Err(CommandError::new(Exit::Usage, why));
    }
    // Unlike for other output, a closed pipe is a failure.
    let unwritable =
        |error| CommandError::new(Exit::Failed, format!("standard output: {error}; the backup is incomplete"));
    let stdout = File::from(io::stdout().as_fd().try_clone_to_owned().map_err(unwritable)?);
    download(open(args).await?, stdout, &args.file, unwritable).await
}

/// APIs and paths at which a backup is asked for, in order.
async fn sources(caller: &ApiClient, is_stale: bool) -> Result<Vec<(String, String)>, CommandError> {
    let path = |node: Option<u64>| {
        let node = node.map(|id| id.to_string());
        let query = [("consistency", is_stale.then_some("cached")), ("directory_node", node.as_deref())];
        format!("/v1/cluster/backup{}", crate::cli::http::query(&query))
    };
    let answer = caller.get("/v1/cluster").await?;
    let mut members = print::body::<Cluster>("snapshot save", &answer).map_or(Vec::new(), |cluster| cluster.members);
    // Followers that answer first, then the leader, then all other nodes.
    members.sort_by_key(|member| match member.state.as_str() {
        "follower" => 0,
        "leader" => 1,
        _ => 2,
    });
    let announced = members.iter().map(|member| &member.api).filter(|api| !api.is_empty());
    // The nodes' own addresses may be unreachable from here. The given ones answer or relay then.
    let given = caller.apis();
    let direct: Vec<_> =
        if is_stale { given.iter().chain(announced).collect() } else { announced.chain(given).collect() };
    let relayed = given.iter().flat_map(|api| members.iter().map(|member| (api.clone(), path(Some(member.id)))));
    Ok(direct.into_iter().map(|api| (api.clone(), path(None))).chain(relayed).collect())
}

/// Opens a backup stream, and also returns the address of its node. Other nodes are tried only
/// here, before the first byte is written.
async fn open(args: &SnapshotSaveArgs) -> Result<(String, ResponseStream), CommandError> {
    let caller = ApiClient::new(&args.api)?;
    let mut refused = None;
    for (api, path) in sources(&caller, args.stale).await? {
        let node = without_secrets(&api);
        match caller.stream(&api, &path, TAKEN_WITHIN).await {
            Ok(stream) if stream.status.is_success() => return Ok((node, stream)),
            Ok(stream) => {
                let what = format!("the backup from {node}");
                let answer = stream.refusal().await.ok();
                refused = answer.map(|answer| CommandError::of_answer(&what, &Answer::new(&node, answer))).or(refused);
            }
            Err(error) => {
                let why = format!("no directory node sends a backup: {}", explain(&error).await);
                refused = refused.or(Some(CommandError::new(Exit::Failed, why)));
            }
        }
    }
    let mut refused = refused.unwrap_or_else(|| CommandError::new(Exit::Usage, "--api: name at least one URL"));
    if refused.exit == Exit::NoQuorum && !args.stale {
        refused.message.push_str(". Without a majority, --stale saves the state of the node at --api");
    }
    Err(refused)
}

/// Copies a backup to `to`, and verifies it on the way. `file` is the name for the summary.
async fn download(
    (from, stream): (String, ResponseStream),
    to: File,
    file: &Path,
    unwritable: impl Fn(io::Error) -> CommandError,
) -> Result<SavedBackup<'_>, CommandError> {
    let total = stream.headers.get("content-length").and_then(|length| length.to_str().ok()?.parse().ok());
    let runtime = Handle::current();
    let mut transfer = Transfer { stream, runtime, to, unread: Bytes::new(), bytes: 0, shown: 0, total, failure: None };
    let verify = move || {
        let verified = offline::verify(&mut transfer).and_then(|found| transfer.finish().map(|()| found));
        (verified, transfer)
    };
    let (verified, Transfer { bytes, shown, failure, .. }) =
        threads::apart(verify).await.expect("a copy does not panic");
    if shown > 0 {
        print::note("");
    }
    let failed = |why: String| CommandError::new(Exit::Failed, format!("the backup from {from} {why}; try again"));
    match (failure, verified) {
        (Some(Failure::Write(error)), _) => Err(unwritable(error)),
        (Some(Failure::Receive(why)), _) => Err(failed(format!("broke off: {why}"))),
        (None, Err(damage)) => Err(failed(format!("is damaged: {damage}"))),
        (None, Ok((revision, cluster_id))) => Ok(SavedBackup { file, from, revision, cluster_id, bytes }),
    }
}

/// Reason why a transfer ended early.
enum Failure {
    Receive(String),
    Write(io::Error),
}

/// Blocking reader of a backup stream, which writes all that it receives to a file or a pipe.
struct Transfer {
    stream: ResponseStream,
    runtime: Handle,
    to: File,
    /// Rest of the last part.
    unread: Bytes,
    /// Bytes received.
    bytes: u64,
    /// Bytes received at the last update of the progress display.
    shown: u64,
    /// Announced length.
    total: Option<u64>,
    failure: Option<Failure>,
}

impl Transfer {
    /// Receives and writes the next part. Returns whether there was one.
    fn receive(&mut self) -> Result<bool, Failure> {
        let part = self.runtime.block_on(self.stream.chunk()).map_err(|error| Failure::Receive(error.to_string()))?;
        let Some(part) = part else { return Ok(false) };
        self.to.write_all(&part).map_err(Failure::Write)?;
        self.bytes += part.len() as u64;
        self.unread = part;
        if self.bytes - self.shown >= PROGRESS_BYTES && io::stderr().is_terminal() {
            self.shown = self.bytes;
            let share = self.total.map_or(100, |total| self.bytes * 100 / total.max(1));
            print::progress(&format!("{} MiB, {share} %", self.bytes >> 20));
        }
        Ok(true)
    }

    /// Records the cause of a failure, which the reader of the backup would take for damage.
    fn fail(&mut self, failure: Failure) -> io::Error {
        self.failure = Some(failure);
        io::ErrorKind::Other.into()
    }

    /// Checks that the stream ends with the backup, and syncs a regular file.
    fn finish(&mut self) -> io::Result<()> {
        if self.read(&mut [0])? > 0 {
            return Err(io::Error::other("more bytes follow its end"));
        }
        let synced = self.to.metadata().and_then(|file| if file.is_file() { self.to.sync_all() } else { Ok(()) });
        synced.map_err(|error| self.fail(Failure::Write(error)))
    }
}

impl Read for Transfer {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.unread.is_empty() && self.receive().map_err(|failure| self.fail(failure))? {}
        let length = into.len().min(self.unread.len());
        self.unread.copy_to_slice(&mut into[..length]);
        Ok(length)
    }
}
