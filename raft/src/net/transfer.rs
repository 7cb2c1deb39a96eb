//! Transfer of a snapshot from the sender's file to the receiver's, with one chunk in memory at a
//! time.

use std::io;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures_util::{FutureExt, SinkExt, StreamExt};
use openraft::raft::SnapshotResponse;
use switchboard_deadline::Deadline;

use super::frame::{self, FramedStream, SnapshotAnswer, SnapshotHead};
use super::local_member::LocalMember;
use crate::blocking;
use crate::entry::{SnapshotMeta, TypeConfig, Vote};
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

    let timed_out = |_| io::Error::from(io::ErrorKind::TimedOut);
    Deadline::after(limits.idle_max)
        .limit(wire.send(frame::encode(&head)?))
        .await
        .map_err(timed_out)??;

    let mut sent = 0;
    while sent < bytes {
        let chunk = read_chunk(&snapshot, sent, limits.snapshot_chunk_bytes).await;
        if chunk.is_err() {
            snapshot.check_for_damage().await;
        }

        let chunk = chunk?;
        sent += (chunk.len() - CHECKSUM_BYTES) as u64;
        if let Some(early) = decoder.next(wire).now_or_never() {
            return into_response(early?);
        }
        Deadline::after(limits.idle_max)
            .limit(wire.send(chunk))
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
/// `on_disk_error` sees the errors of the local disk, and no others.
pub(crate) async fn receive(
    wire: &mut FramedStream,
    head: &SnapshotHead,
    snapshots: &Snapshots,
    local: &LocalMember,
    on_disk_error: impl Fn(io::Error) -> io::Error,
) -> io::Result<SnapshotFile> {
    let LocalMember {
        limits, decoder, ..
    } = local;
    let mut incoming = snapshots.receive(head.bytes).map_err(&on_disk_error)?;

    let mut received = 0;
    while received < head.bytes {
        let frame = Deadline::after(limits.idle_max)
            .limit(wire.next())
            .await
            .map_err(|_| io::ErrorKind::TimedOut)?;
        let mut chunk = decoder.frame(frame.ok_or(io::ErrorKind::UnexpectedEof)?)?;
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
    Ok(finished)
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
