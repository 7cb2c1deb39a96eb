//! Transfer of a snapshot from the sender's file to the receiver's, with one chunk in memory at a
//! time.
//!
//! An empty frame behind the head announces the application's files. Their parts follow the
//! snapshot, and end with another empty frame.

use std::io;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures_util::{FutureExt, SinkExt, StreamExt, TryStreamExt, stream};
use openraft::raft::SnapshotResponse;
use switchboard_deadline::Deadline;

use super::frame::{self, FramedStream, SnapshotAnswer, SnapshotHead};
use super::local_member::LocalMember;
use crate::blocking;
use crate::entry::{SnapshotMeta, TypeConfig, Vote};
use crate::machine::FileParts;
use crate::snapshot::{SnapshotFile, Snapshots};

const CHECKSUM_BYTES: usize = 4;

/// Lowest rate at which a receiver installs a snapshot: a fortieth of the usual one.
const INSTALLED_BYTES_PER_S: u64 = 1 << 20;

/// Sends a snapshot and waits until the receiver has installed or refused it. An early answer ends
/// the transfer. The file is checked after each failure that it may have caused.
pub(super) async fn send(
    wire: &mut FramedStream,
    vote: Vote,
    snapshot: SnapshotFile,
    local: &LocalMember,
) -> io::Result<SnapshotResponse<TypeConfig>> {
    let LocalMember {
        limits, decoder, ..
    } = local;
    let bytes = snapshot.len()?;
    let head = SnapshotHead {
        vote,
        meta: snapshot.head.meta.clone(),
        bytes,
    };
    let files = match local.machine.files() {
        Some(files) => files.export().await?,
        None => None,
    };

    let has_files = files.is_some();
    let marker = || stream::iter(has_files.then(|| Ok(Bytes::new())));
    let frames = stream::iter([frame::encode(&head)])
        .chain(marker())
        .chain(chunks(&snapshot, bytes, limits.snapshot_chunk_bytes))
        .chain(stream::iter(files).flatten())
        .chain(marker());
    let mut frames = std::pin::pin!(frames);

    let timed_out = |_| io::Error::from(io::ErrorKind::TimedOut);
    while let Some(frame) = frames.try_next().await? {
        if let Some(early) = decoder.next(wire).now_or_never() {
            return into_response(early?);
        }
        Deadline::after(limits.idle_max)
            .limit(wire.send(frame))
            .await
            .map_err(timed_out)??;
    }

    let within =
        limits.snapshot_install_within + Duration::from_secs(bytes / INSTALLED_BYTES_PER_S);
    let answer = Deadline::after(within)
        .limit(decoder.next(wire))
        .await
        .map_err(timed_out)??;
    if matches!(answer, SnapshotAnswer::Failed(_)) {
        snapshot.check_for_damage().await;
    }
    into_response(answer)
}

fn into_response(answer: SnapshotAnswer) -> io::Result<SnapshotResponse<TypeConfig>> {
    match answer {
        SnapshotAnswer::Installed(response) => Ok(response),
        SnapshotAnswer::Failed(why) => Err(io::Error::other(format!("the receiver says: {why}"))),
    }
}

/// Chunks of a snapshot of this length.
fn chunks(snapshot: &SnapshotFile, bytes: u64, bytes_max: usize) -> FileParts<'_> {
    let read = move |at| async move {
        let chunk = read_chunk(snapshot, at, bytes_max).await;
        if chunk.is_err() {
            snapshot.check_for_damage().await;
        }
        chunk
    };
    stream::iter((0..bytes).step_by(bytes_max))
        .then(read)
        .boxed()
}

async fn read_chunk(snapshot: &SnapshotFile, at: u64, bytes_max: usize) -> io::Result<Bytes> {
    let snapshot = snapshot.clone();
    let read = blocking::run(move || {
        let mut chunk = BytesMut::zeroed(CHECKSUM_BYTES + bytes_max);
        let read = snapshot.read_at(&mut chunk[CHECKSUM_BYTES..], at)?;
        if read == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }

        chunk.truncate(CHECKSUM_BYTES + read);
        let sum = crc32fast::hash(&chunk[CHECKSUM_BYTES..]);
        (&mut chunk[..CHECKSUM_BYTES]).put_u32_le(sum);
        Ok(chunk.freeze())
    });
    read.await.map_err(io::Error::other)?
}

/// Receives a snapshot into a file of its own, which is synced and checked but not yet installed.
/// The application gets its files at once. `on_disk_error` sees the errors of the local disk, and
/// no others.
pub(crate) async fn receive(
    wire: &mut FramedStream,
    head: &SnapshotHead,
    snapshots: &Snapshots,
    local: &LocalMember,
    on_disk_error: impl Fn(io::Error) -> io::Error,
) -> io::Result<SnapshotFile> {
    let mut incoming = snapshots.receive(head.bytes).map_err(&on_disk_error)?;

    let mut has_files = false;
    let mut received = 0;
    while received < head.bytes {
        let mut chunk = next_frame(wire, local).await?;
        if chunk.is_empty() && received == 0 && !has_files {
            has_files = true;
            continue;
        }
        if chunk.len() <= CHECKSUM_BYTES {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "an empty chunk"));
        }

        let sum = chunk.get_u32_le();
        if crc32fast::hash(&chunk) != sum {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "a chunk was damaged on the way",
            ));
        }

        received += chunk.len() as u64;
        let written = blocking::run(move || incoming.write(&chunk).map(|()| incoming));
        incoming = written
            .await
            .map_err(io::Error::other)?
            .map_err(&on_disk_error)?;
    }

    let finished = blocking::run(move || incoming.finish()).await;
    let finished = finished
        .map_err(io::Error::other)?
        .map_err(&on_disk_error)?;
    check_announced(&finished.head.meta, &head.meta)?;

    if has_files {
        receive_files(wire, local).await?;
    }
    Ok(finished)
}

async fn receive_files(wire: &mut FramedStream, local: &LocalMember) -> io::Result<()> {
    let unexpected = || io::Error::new(io::ErrorKind::InvalidData, "this member has no files");
    let files = local.machine.files().ok_or_else(unexpected)?;

    let parts = stream::try_unfold(wire, move |wire| async move {
        let part = next_frame(wire, local).await?;
        Ok((!part.is_empty()).then_some((part, wire)))
    });
    files.import(parts.boxed()).await
}

async fn next_frame(wire: &mut FramedStream, local: &LocalMember) -> io::Result<Bytes> {
    let frame = Deadline::after(local.limits.idle_max)
        .limit(wire.next())
        .await
        .map_err(|_| io::ErrorKind::TimedOut)?;
    let frame = frame.ok_or(io::ErrorKind::UnexpectedEof)?;
    Ok(local.decoder.frame(frame)?.freeze())
}

fn check_announced(found: &SnapshotMeta, announced: &SnapshotMeta) -> io::Result<()> {
    if found == announced {
        return Ok(());
    }
    Err(io::Error::new(
        io::ErrorKind::InvalidData,
        "the file is another snapshot than was announced",
    ))
}
