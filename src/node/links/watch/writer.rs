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

/// Longest time for a write. A watcher that takes longer does not read. It loses only its link,
/// and can come back.
const WRITE_STALL: Duration = Duration::from_secs(10);

/// Bytes that are gathered into one write.
const GATHER_BYTES: usize = 256 << 10;

/// Writer of the frames of one watch. It gathers them until a flush.
pub(super) struct WatchWriter {
    to: WriteHalf,
    gathered: BytesMut,
    written_at: Instant,
}

impl WatchWriter {
    pub(super) fn new(to: WriteHalf) -> Self {
        Self {
            to,
            gathered: BytesMut::new(),
            written_at: Instant::now(),
        }
    }

    /// Time of the latest write.
    pub(super) fn written_at(&self) -> Instant {
        self.written_at
    }

    pub(super) async fn send(&mut self, message: impl Into<WatchMessage>) -> io::Result<()> {
        self.send_frame(&framed::encode(&message.into())).await
    }

    pub(super) async fn send_frame(&mut self, frame: &Encoded<WatchMessage>) -> io::Result<()> {
        self.gathered.extend_from_slice(frame);
        if self.gathered.len() < GATHER_BYTES {
            Ok(())
        } else {
            self.flush().await
        }
    }

    /// Ends the watch with this frame. Returns the error that ends the link.
    pub(super) async fn end_with<T>(&mut self, frame: WatchFrame, why: &str) -> io::Result<T> {
        self.send(frame).await?;
        self.flush().await?;
        Err(io::Error::other(why.to_owned()))
    }

    /// Ends the watch and tells the watcher the reason.
    pub(super) async fn end<T>(&mut self, why: &str) -> io::Result<T> {
        self.end_with(
            WatchFrame::Ended {
                why: why.to_owned(),
            },
            why,
        )
        .await
    }

    /// Writes the gathered frames.
    pub(super) async fn flush(&mut self) -> io::Result<()> {
        if self.gathered.is_empty() {
            return Ok(());
        }

        let mut bytes = std::mem::take(&mut self.gathered);
        let written = Deadline::after(WRITE_STALL)
            .limit(framed::write_out(&mut self.to, &mut bytes))
            .await;
        self.written_at = Instant::now();
        written.map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "the watcher does not read"))?
    }
}
