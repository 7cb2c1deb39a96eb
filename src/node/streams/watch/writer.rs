//! Writing end of a watch.

use std::io;
use std::time::Duration;

use bytes::BytesMut;
use switchboard_deadline::Deadline;
use switchboard_runtime::net::WriteHalf;
use switchboard_runtime::net::framed::{self, Encoded};
use switchboard_wire::frames::WatchMessage;
use switchboard_wire::peer::WatchFrame;
use tokio::time::Instant;

/// Longest time for a write. A watcher that takes longer does not read. It loses only its stream,
/// and can come back.
const WRITE_STALL: Duration = Duration::from_secs(10);

/// Writer of the frames of one watch.
pub(super) struct WatchWriter {
    to: WriteHalf,
    written_at: Instant,
}

impl WatchWriter {
    pub(super) fn new(to: WriteHalf) -> Self {
        Self { to, written_at: Instant::now() }
    }

    /// Time of the latest write.
    pub(super) fn written_at(&self) -> Instant {
        self.written_at
    }

    pub(super) async fn send(&mut self, message: impl Into<WatchMessage>) -> io::Result<()> {
        let frame = framed::encode(&message.into());
        self.write([&frame]).await
    }

    /// Ends the watch and tells the watcher the reason.
    pub(super) async fn end(&mut self, why: &str) -> io::Result<()> {
        self.send(WatchFrame::Ended { why: why.to_owned() }).await?;
        Err(io::Error::other(why.to_owned()))
    }

    /// Sends frames in one write.
    pub(super) async fn write(&mut self, frames: impl IntoIterator<Item = &Encoded<WatchMessage>>) -> io::Result<()> {
        let mut bytes = BytesMut::new();
        frames.into_iter().for_each(|frame| bytes.extend_from_slice(frame));
        let written = Deadline::after(WRITE_STALL).limit(framed::write_out(&mut self.to, &mut bytes)).await;
        self.written_at = Instant::now();
        written.map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "the watcher does not read"))?
    }
}
