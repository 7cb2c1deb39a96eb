//! Sockets that take encoded frames, whatever protocol these belong to.

use std::future::poll_fn;
use std::io;
use std::task::{Context, Poll};
use std::time::Duration;

use switchboard_deadline::Deadline;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::frames::Frames;

/// Bytes that are read and ignored after the last ones of the server. A client that sends more is
/// cut off.
const IGNORED_BYTES_MAX: usize = 32 << 20;

/// Socket that takes encoded frames.
pub(crate) trait FrameSink {
    /// Writes as many bytes as the socket takes now. Ready when all of them are written.
    fn poll_write(&mut self, frames: &mut Frames, context: &mut Context<'_>) -> Poll<io::Result<()>>;

    /// Whether the last frames are in the socket only in part, so that no others can be written.
    fn is_torn(&self) -> bool;
}

/// Writes frames without a total limit, as long as the client takes some bytes within each `stall`.
/// Calls `progress` each time that it does.
pub(crate) async fn write_steadily<S: FrameSink>(
    sink: &mut S,
    mut frames: Frames,
    stall: Duration,
    progress: impl Fn(),
) -> io::Result<()> {
    loop {
        let before = frames.written();
        let step = poll_fn(|context| match sink.poll_write(&mut frames, context) {
            Poll::Ready(written) => Poll::Ready(Some(written)),
            Poll::Pending if frames.written() > before => Poll::Ready(None),
            Poll::Pending => Poll::Pending,
        });
        match Deadline::after(stall).limit(step).await? {
            Some(written) => return written,
            None => progress(),
        }
    }
}

/// Closes the server's side of a stream, and waits for the client to close its own. A socket that
/// is closed with unread bytes is reset, and the client might never see the last ones of the
/// server.
pub(crate) async fn linger(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), within: Duration) {
    let ignore = async {
        stream.shutdown().await?;
        let mut ignored = vec![0; 4 << 10];
        let mut bytes = 0;
        while bytes < IGNORED_BYTES_MAX {
            match stream.read(&mut ignored).await? {
                0 => break,
                read => bytes += read,
            }
        }
        io::Result::Ok(())
    };
    // In any case the socket is dropped next.
    let _ = Deadline::after(within).limit(ignore).await;
}
