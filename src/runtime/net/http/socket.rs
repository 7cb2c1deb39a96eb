//! Socket of an HTTP connection. It outlives the HTTP connection after an upgrade or a takeover.

use std::fmt;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, Bytes};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Sleep;

use super::activity::ActivityTracker;
use super::refusals::{self, Opening};
use crate::net::tls::{ListenerTls, OpeningByte};
use crate::net::{FilePermit, FileShare, Stream};

/// Socket that counts as open until it is dropped. A write fails if the other side does not read
/// for too long.
pub struct Socket {
    stream: Stream,
    /// Byte that was read to learn the protocol, and belongs to the request.
    first: Option<u8>,
    /// Kind of the first bytes; `None` before them.
    opening: Option<Opening>,
    /// Rest of an answer that replaces one of hyper. The next flush writes it.
    refusal: Option<Box<Bytes>>,
    write_stall: Duration,
    /// Set only while a write waits, so that an idle connection needs no timer.
    stalled: Option<Pin<Box<Sleep>>>,
    activity: Arc<ActivityTracker>,
    _open: SocketPermit,
}

/// Place of a socket among the connections of its listener, and among shared files.
pub(super) struct SocketPermit {
    _connection: OwnedSemaphorePermit,
    _file: Option<FilePermit>,
}

impl SocketPermit {
    pub(super) fn take(
        connections: &Arc<Semaphore>,
        files: Option<&Arc<FileShare>>,
    ) -> Option<Self> {
        let connection = Arc::clone(connections).try_acquire_owned().ok()?;
        let file = match files {
            Some(files) => Some(files.take()?),
            None => None,
        };

        Some(Self {
            _connection: connection,
            _file: file,
        })
    }
}

impl Socket {
    /// Wraps a stream. The socket reports all traffic to `activity`, and releases `open` on drop.
    pub(super) fn new(
        stream: Stream,
        write_stall: Duration,
        activity: Arc<ActivityTracker>,
        open: SocketPermit,
    ) -> Self {
        Self {
            stream,
            first: None,
            opening: None,
            refusal: None,
            write_stall,
            stalled: None,
            activity,
            _open: open,
        }
    }

    /// Encrypts the connection, if its first byte begins TLS. Plain HTTP goes on as it is, or gets
    /// a refusal.
    ///
    /// # Errors
    /// Those of the handshake, `UnexpectedEof` for a connection without data, and `InvalidData`
    /// for refused plain HTTP.
    pub(super) async fn encrypt(&mut self, tls: &ListenerTls) -> io::Result<()> {
        let first = self.stream.read_u8().await?;
        match tls.classify(first) {
            OpeningByte::Tls => self.stream = tls.accept(self.stream.vacate(), first).await?,
            OpeningByte::Plain => self.first = Some(first),
            OpeningByte::Refused => {
                let mut start = [first; 16];
                let read = self.stream.read(&mut start[1..]).await?;
                self.stream
                    .write_all(refusals::without_tls(Opening::of(&start[..=read])).as_bytes())
                    .await?;
                self.stream.shutdown().await?;
                return Err(io::Error::new(
                    io::ErrorKind::InvalidData,
                    "plain HTTP on a listener with TLS",
                ));
            }
        }
        Ok(())
    }

    /// Ends the connection when written bytes stay unacknowledged for this time. By default the
    /// system tries for a quarter of an hour.
    pub fn limit_unacknowledged(&mut self, time: Duration) {
        self.stream.limit_unacknowledged(time);
    }

    /// Begins HTTP. The bytes so far were a PROXY protocol header or a handshake.
    pub(super) fn begin_http(&mut self) {
        self.opening = None;
        self.activity.set_idle();
    }

    /// Replaces these bytes if they are a refusal of hyper without a body. Returns whether it did.
    fn replace_refusal(&mut self, written: &[u8]) -> bool {
        if written.starts_with(b"HTTP/1.1 4") && self.activity.is_in_head() {
            let refusal = refusals::in_place_of(written, self.opening.unwrap_or(Opening::Other));
            self.refusal = refusal.map(|text| Box::new(text.into()));
        }
        self.refusal.is_some()
    }

    fn poll_refusal(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while let Some(rest) = self.refusal.as_mut().filter(|rest| !rest.is_empty()) {
            match ready!(Pin::new(&mut self.stream).poll_write(cx, rest))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => rest.advance(written),
            }
        }
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    /// Ends a write or flush that waits too long for the other side to read.
    fn limit_stall<T>(
        &mut self,
        cx: &mut Context<'_>,
        written: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if written.is_ready() {
            self.stalled = None;
            return written;
        }

        let write_stall = self.write_stall;
        let stalled = self
            .stalled
            .get_or_insert_with(|| Box::pin(tokio::time::sleep(write_stall)));
        match stalled.as_mut().poll(cx) {
            Poll::Ready(()) => Poll::Ready(Err(io::Error::new(
                io::ErrorKind::TimedOut,
                "the other side does not read",
            ))),
            Poll::Pending => Poll::Pending,
        }
    }

    fn after_write(
        &mut self,
        cx: &mut Context<'_>,
        written: Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        if written.is_ready() {
            self.activity.sent();
        }
        self.limit_stall(cx, written)
    }
}

impl fmt::Debug for Socket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Socket")
            .field("stream", &self.stream)
            .finish_non_exhaustive()
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        if buf.remaining() > 0
            && let Some(first) = self.first.take()
        {
            buf.put_slice(&[first]);
            self.activity.received();
            return Poll::Ready(Ok(()));
        }

        let read = Pin::new(&mut self.stream).poll_read(cx, buf);
        if buf.filled().len() > before {
            if self.opening.is_none() {
                self.opening = Some(Opening::of(&buf.filled()[before..]));
            }
            self.activity.received();
        }
        read
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.replace_refusal(buf) {
            return Poll::Ready(Ok(buf.len()));
        }

        let written = Pin::new(&mut self.stream).poll_write(cx, buf);
        self.after_write(cx, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if let [only] = bufs
            && self.replace_refusal(only)
        {
            return Poll::Ready(Ok(only.len()));
        }

        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, bufs);
        self.after_write(cx, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // An encrypted connection may still hold a part of the last write.
        let flushed = self.poll_refusal(cx);
        self.limit_stall(cx, flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
