//! Both ends of a link on which one node gets a segment from another.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use switchboard_deadline::Deadline;
use switchboard_peer::Directory;
use switchboard_peer::links::OutgoingLink;
use switchboard_raft::Raft;
use switchboard_runtime::net::framed::{self, FrameReader, LIVELY_SILENCE_MAX};
use switchboard_runtime::net::{ReadHalf, WriteHalf};
use switchboard_runtime::threads;
use switchboard_wire::peer::Purpose;
use switchboard_wire::segments::{SegmentAnswer, SegmentRequest};
use tokio::sync::mpsc;

use crate::changes::files::SegmentFiles;
use crate::changes::hub::WatchHub;
use crate::changes::segment::Segment;

/// Longest time for one segment, which usually has less than 4 MiB.
const TRANSFER_MAX: Duration = Duration::from_secs(60);

/// Bytes of a segment in one frame.
const PART_BYTES: usize = 256 << 10;

/// Largest segment. The end of a session with ten million connections is well below.
const SEGMENT_BYTES_MAX: usize = 1 << 30;

/// Opens a link, which tells the cluster of a node.
pub(super) async fn dial(others: &Directory, address: &str) -> io::Result<OutgoingLink> {
    let hello = others.hello(Purpose::Identify);
    let deadline = Deadline::after(LIVELY_SILENCE_MAX);
    others.routes().dial(address, &hello, deadline).await
}

/// Gets a segment; `None` if the other node does not retain the revision either.
pub(super) async fn fetch(
    mut link: OutgoingLink,
    request: SegmentRequest,
) -> io::Result<Option<Segment>> {
    let deadline = Deadline::after(TRANSFER_MAX);
    deadline
        .limit(framed::write(&mut link.writer, &request))
        .await??;

    let mut bytes = Vec::new();
    loop {
        match deadline.limit(link.reader.expect()).await?? {
            SegmentAnswer::Part(part) => bytes.extend_from_slice(&part),
            SegmentAnswer::End => break,
            SegmentAnswer::Compacted => return Ok(None),
            SegmentAnswer::Behind => return Err(io::Error::other("it has not caught up")),
        }
        if bytes.len() > SEGMENT_BYTES_MAX {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
    }

    threads::run_blocking(move || Segment::decode(&bytes, request.until).map(Some)).await?
}

/// Server of segments. It also has those that this node has not loaded yet, so two nodes that
/// start together never wait for each other.
#[derive(Debug, Clone)]
pub(crate) struct SegmentServer {
    pub(crate) raft: Raft,
    pub(crate) hub: Arc<WatchHub>,
    pub(crate) files: Arc<SegmentFiles>,
}

impl SegmentServer {
    /// Answers the request of a link. Most callers have none, and only wanted the greeting.
    pub(crate) async fn serve(
        &self,
        mut reader: FrameReader<ReadHalf>,
        writer: WriteHalf,
    ) -> io::Result<()> {
        let Some(request) = reader.next().await? else {
            return Ok(());
        };

        // The writer sends heartbeats while the segment is made.
        let (frames, mut queue) = mpsc::channel(1);
        let server = self.clone();
        let answer = async move {
            for frame in threads::run_blocking(move || server.answer(request)).await? {
                let sent = frames.send(framed::encode(&frame)).await;
                sent.map_err(|_| framed::closed())?;
            }
            Ok(())
        };
        tokio::try_join!(answer, framed::write_all(writer, &mut queue, TRANSFER_MAX))?;
        Ok(())
    }

    /// Frames of the answer. Blocks.
    fn answer(&self, request: SegmentRequest) -> Vec<SegmentAnswer> {
        let SegmentRequest { cluster_id, until } = request;
        if self.raft.status().cluster_id != Some(cluster_id) {
            return vec![SegmentAnswer::Behind];
        }

        let is_applied = self.hub.follow().borrow().applied >= until;
        let retained = is_applied.then(|| self.hub.segment(0, until)).flatten();
        let bytes = match retained.or_else(|| self.files.read(cluster_id, until)) {
            Some(segment) => Bytes::from(segment.encode()),
            None if is_applied => return vec![SegmentAnswer::Compacted],
            None => return vec![SegmentAnswer::Behind],
        };

        bytes
            .chunks(PART_BYTES)
            .map(|part| SegmentAnswer::Part(bytes.slice_ref(part)))
            .chain([SegmentAnswer::End])
            .collect()
    }
}
