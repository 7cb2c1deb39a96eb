//! Watch: a stream of all changes of the directory, in order, from one node.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use switchboard_deadline::Deadline;
use switchboard_runtime::net::ReadHalf;
use switchboard_runtime::net::framed::{self, FrameReader, LIVELY_SILENCE_MAX};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::Directory;
use crate::wire::later::{APPS_FRAME, KEYS, KEYS_FRAME, REVOCATIONS_FRAME};
use crate::wire::peer::{ClusterMark, Hello, LEADER_FRAME, Stamp, WatchFrame};

/// Maximum time of a write. After it the node counts as not reading.
const WRITE_STALL: Duration = Duration::from_secs(5);

/// Watch at one node. Returns an error when the node is gone, silent or can't continue. The caller
/// then opens a watch at another node, from the last revision of this one.
#[derive(Debug)]
pub struct WatchStream {
    reader: FrameReader<ReadHalf>,
    stamps: mpsc::Sender<Bytes>,
    node: String,
    cluster: Option<ClusterMark>,
    /// Gets the leaders, revocations, keys and apps that the watch reports.
    directory: Directory,
    _writer: JoinSet<()>,
}

/// Sender of stamps from the watcher's clock, which the node echoes.
#[derive(Debug, Clone)]
pub struct Stamper(mpsc::Sender<Bytes>);

impl Stamper {
    /// Sends a stamp, unless too many are waiting; then a later one serves the same purpose.
    /// Returns whether it was sent.
    pub fn try_send(&self, stamp: Stamp) -> bool {
        self.0.try_send(framed::encode(&stamp)).is_ok()
    }
}

impl WatchStream {
    pub(super) async fn open(
        node: String,
        hello: &Hello,
        deadline: Deadline,
        directory: Directory,
    ) -> io::Result<Self> {
        let mut dialed = directory.routes().without_relays().dial(&node, hello, deadline).await?;
        // Nodes of every release send at least one frame every half second.
        dialed.reader.set_silence_max(LIVELY_SILENCE_MAX);
        if dialed.version < KEYS {
            directory.keys().learn_of_earlier_release();
        }
        let (stamps, mut waiting) = mpsc::channel(16);
        let mut tasks = JoinSet::new();
        tasks.spawn(async move {
            // The reader notices a broken stream, too.
            let _ = framed::write_all(dialed.writer, &mut waiting, WRITE_STALL).await;
        });
        Ok(Self { reader: dialed.reader, stamps, node, cluster: dialed.cluster, directory, _writer: tasks })
    }

    /// Waits for the next frame. Cancel-safe.
    ///
    /// # Errors
    /// If the node is gone or silent for too long.
    pub async fn next(&mut self) -> io::Result<WatchFrame> {
        loop {
            let read = self.reader.next_bytes().await.and_then(|frame| frame.ok_or_else(framed::closed));
            let bytes = read.inspect_err(|error| self.directory.trouble().note(&self.node, error.into()))?;
            if let Some(frame) = self.read(&bytes)? {
                return Ok(frame);
            }
        }
    }

    /// Returns a frame that has already arrived, without waiting.
    ///
    /// # Errors
    /// If the frame is invalid.
    pub fn buffered(&mut self) -> io::Result<Option<WatchFrame>> {
        while let Some(bytes) = self.reader.buffered_bytes()? {
            if let Some(frame) = self.read(&bytes)? {
                return Ok(Some(frame));
            }
        }
        Ok(None)
    }

    /// Decodes a frame. Reports of leaders, revocations, keys and apps go to the client and not to
    /// the watcher.
    fn read(&self, bytes: &[u8]) -> io::Result<Option<WatchFrame>> {
        if let Some((&LEADER_FRAME, leader)) = bytes.split_first() {
            self.directory.learn_leader(framed::decode(leader)?);
            return Ok(None);
        }
        if let Some((&REVOCATIONS_FRAME, revocations)) = bytes.split_first() {
            self.directory.revoked().learn(framed::decode(revocations)?);
            return Ok(None);
        }
        if let Some((&KEYS_FRAME, changes)) = bytes.split_first() {
            self.directory.keys().learn(framed::decode(changes)?);
            return Ok(None);
        }
        if let Some((&APPS_FRAME, changes)) = bytes.split_first() {
            self.directory.apps().learn(framed::decode(changes)?);
            return Ok(None);
        }
        framed::decode(bytes).map(Some)
    }

    /// Returns a sender of stamps.
    pub fn stamper(&self) -> Stamper {
        Stamper(self.stamps.clone())
    }

    /// Cluster of the node, and its revision when the watch began.
    pub(super) fn cluster(&self) -> Option<ClusterMark> {
        self.cluster
    }

    /// Address of the node.
    pub fn node(&self) -> &str {
        &self.node
    }
}
