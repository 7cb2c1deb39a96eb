//! Files and pipes with backups of either kind. A new file is complete or absent, and only its
//! owner reads it.

use std::fs::File;
use std::io::{self, BufRead, IsTerminal, Read, StdinLock, Write};
use std::os::fd::AsFd;
use std::path::Path;

use bytes::{Buf, Bytes};
use serde::Serialize;
use switchboard_client::apis::{AnswerStream, NoAnswer};
use switchboard_runtime::threads;
use tokio::runtime::Handle;

use super::{CommandError, Exit, OutputOptions, print};

/// Bytes between two updates of the progress display.
const PROGRESS_BYTES: u64 = 4 << 20;

/// Whether a path stands for standard input or output. A file of that name is `./-`.
pub(super) fn is_stdio(path: &Path) -> bool {
    path.as_os_str() == "-"
}

/// Standard input, if it may have a backup.
pub(super) fn stdin() -> Result<StdinLock<'static>, CommandError> {
    let mut stdin = io::stdin().lock();
    if stdin.is_terminal() {
        let why = "standard input is a terminal; redirect it from a backup, and leave out -t of kubectl or docker";
        return Err(CommandError::new(Exit::Usage, why));
    }
    if stdin.fill_buf().is_ok_and(<[u8]>::is_empty) {
        let why = "standard input is empty; redirect it from a backup. kubectl and docker pass it on only with -i";
        return Err(CommandError::new(Exit::Failed, why));
    }

    Ok(stdin)
}

/// File or standard output for a backup.
#[derive(Debug, Clone, Copy)]
pub(super) struct Destination<'a> {
    path: &'a Path,
    overwrite: bool,
}

impl<'a> Destination<'a> {
    /// Checks the place before any work is done.
    pub(super) fn new(path: &'a Path, overwrite: bool) -> Result<Self, CommandError> {
        let destination = Self { path, overwrite };

        if is_stdio(path) {
            if io::stdout().is_terminal() {
                return Err(CommandError::new(
                    Exit::Usage,
                    "standard output is a terminal, which would damage a backup; redirect it to a file, and leave out -t of \
                     `kubectl exec` or `docker exec`",
                ));
            }
            return Ok(destination);
        }

        let is_special = path
            .metadata()
            .is_ok_and(|found| !found.is_file() && !found.is_dir());
        if is_special {
            let why = format!(
                "{} is no regular file; give - as FILE, and redirect standard output",
                path.display()
            );
            return Err(CommandError::new(Exit::Usage, why));
        }
        if !overwrite && path.exists() {
            return Err(destination.already_exists());
        }

        Ok(destination)
    }

    fn already_exists(self) -> CommandError {
        CommandError::new(
            Exit::Usage,
            format!("{} exists; --overwrite replaces it", self.path.display()),
        )
    }

    /// Converts an error of a write. Unlike for other output, a closed pipe is a failure.
    pub(super) fn unwritable(self, error: &io::Error) -> CommandError {
        let advice =
            "give a file in a directory that exists, has room and may be written by this user";
        let message = if is_stdio(self.path) {
            format!("standard output: {error}; the backup is incomplete")
        } else {
            format!("{}: {error}; {advice}", self.path.display())
        };
        CommandError::new(Exit::Failed, message)
    }

    /// Lets `fill` write the backup. A file is temporary until then, and is removed on failure.
    pub(super) async fn write<T>(
        self,
        fill: impl AsyncFnOnce(File) -> Result<T, CommandError>,
    ) -> Result<T, CommandError> {
        let unwritable = |error: io::Error| self.unwritable(&error);

        if is_stdio(self.path) {
            let stdout = io::stdout().as_fd().try_clone_to_owned();
            let stdout = File::from(stdout.map_err(unwritable)?);
            let filled = fill(stdout.try_clone().map_err(unwritable)?).await?;
            if stdout.metadata().map_err(unwritable)?.is_file() {
                stdout.sync_all().map_err(unwritable)?;
            }
            return Ok(filled);
        }

        let dir = self
            .path
            .parent()
            .filter(|dir| !dir.as_os_str().is_empty())
            .unwrap_or(Path::new("."));
        let temporary = tempfile::Builder::new()
            .prefix(".switchboard-backup-")
            .tempfile_in(dir)
            .map_err(unwritable)?;

        let filled = fill(temporary.as_file().try_clone().map_err(unwritable)?).await?;
        temporary.as_file().sync_all().map_err(unwritable)?;

        let kept = if self.overwrite {
            temporary.persist(self.path)
        } else {
            temporary.persist_noclobber(self.path)
        };
        kept.map_err(|error| match error.error.kind() {
            io::ErrorKind::AlreadyExists => self.already_exists(),
            _ => unwritable(error.error),
        })?;

        // The new name is durable only after a flush of its directory.
        File::open(dir)
            .and_then(|dir| dir.sync_all())
            .map_err(unwritable)?;
        Ok(filled)
    }

    /// Writes the answer of the API `from`, which `verify` reads on the way. Returns the result of
    /// that, and the length.
    pub(super) async fn download<T: Send + 'static>(
        self,
        from: &str,
        stream: AnswerStream,
        verify: fn(&mut dyn Read) -> io::Result<T>,
    ) -> Result<(T, u64), CommandError> {
        let total = stream
            .headers()
            .get("content-length")
            .and_then(|length| length.to_str().ok()?.parse().ok());
        let runtime = Handle::current();

        self.write(async |to| {
            let mut transfer = Transfer {
                stream,
                runtime,
                to,
                unread: Bytes::new(),
                bytes: 0,
                shown: 0,
                total,
                failure: None,
            };
            let copy = move || {
                let verified = verify(&mut transfer).and_then(|found| {
                    transfer.finish()?;
                    Ok(found)
                });
                (verified, transfer)
            };
            let (
                verified,
                Transfer {
                    bytes,
                    shown,
                    failure,
                    ..
                },
            ) = threads::run_blocking(copy)
                .await
                .expect("a copy does not panic");

            // Ends the line of the progress display.
            if shown > 0 {
                print::note("");
            }

            let failed = |why| {
                CommandError::new(
                    Exit::Failed,
                    format!("the backup from {from} {why}; try again"),
                )
            };
            match (failure, verified) {
                (Some(Failure::Write(error)), _) => Err(self.unwritable(&error)),
                (Some(Failure::Receive(why)), _) => Err(failed(format!("broke off: {why}"))),
                (None, Err(damage)) => Err(failed(format!("is damaged: {damage}"))),
                (None, Ok(found)) => Ok((found, bytes)),
            }
        })
        .await
    }

    /// Prints the summary of a saved backup: `facts` for people, and `value` for programs. It goes
    /// to stderr if stdout has the backup.
    pub(super) fn report(
        self,
        facts: &str,
        value: &impl Serialize,
        output: OutputOptions,
    ) -> Result<(), CommandError> {
        if !is_stdio(self.path) {
            return if output.is_text() {
                print::line(format!("{}: {facts}", self.path.display()).as_bytes())
            } else {
                output.value(value)
            };
        }

        if output.is_text() {
            print::note(&format!("standard output: {facts}"));
        } else {
            // JSON is YAML, too.
            print::note(&serde_json::to_string(value).expect("the name of the file is text"));
        }
        Ok(())
    }
}

/// Reason why a transfer ended early.
enum Failure {
    Receive(NoAnswer),
    Write(io::Error),
}

/// Blocking reader of a backup stream, which writes all that it receives to a file or a pipe.
struct Transfer {
    stream: AnswerStream,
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
        let part = self
            .runtime
            .block_on(self.stream.chunk())
            .map_err(Failure::Receive)?;
        let Some(part) = part else { return Ok(false) };

        self.to.write_all(&part).map_err(Failure::Write)?;
        self.bytes += part.len() as u64;
        self.unread = part;

        if self.bytes - self.shown >= PROGRESS_BYTES && io::stderr().is_terminal() {
            self.shown = self.bytes;
            let share = self
                .total
                .map(|total| format!(", {} %", self.bytes * 100 / total.max(1)));
            print::progress(&format!(
                "{} MiB{}",
                self.bytes >> 20,
                share.unwrap_or_default()
            ));
        }
        Ok(true)
    }

    /// Records the cause of a failure, which the reader of the backup would take for damage.
    fn fail(&mut self, failure: Failure) -> io::Error {
        self.failure = Some(failure);
        io::ErrorKind::Other.into()
    }

    /// Checks that the stream ends with the backup.
    fn finish(&mut self) -> io::Result<()> {
        if self.read(&mut [0])? > 0 {
            Err(io::Error::other("more bytes follow its end"))
        } else {
            Ok(())
        }
    }
}

impl Read for Transfer {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.unread.is_empty() {
            let has_part = self.receive().map_err(|failure| self.fail(failure))?;
            if !has_part {
                break;
            }
        }

        let length = into.len().min(self.unread.len());
        self.unread.copy_to_slice(&mut into[..length]);
        Ok(length)
    }
}
