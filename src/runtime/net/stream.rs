//! Connection of this process: a socket, plain or encrypted, or a pipe in memory.

use std::fmt;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use hyper_util::client::legacy::connect::{Connected, Connection};
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf};
use tokio_rustls::TlsStream;

use super::cutoff::Cutoff;
use super::streams;
use super::tls::CompactTls;

/// Bytes that a pipe in memory holds in each direction, as a socket does.
const PIPE_BYTES: usize = 256 << 10;

/// Connection. An encrypted one must be flushed after writing: a part of the last write may still
/// be in its buffer.
pub struct Stream(Transport);

enum Transport {
    Plain(streams::Stream),
    /// TLS between processes. The connection below may be encrypted, too: a directory node relays
    /// encrypted streams.
    Encrypted(Box<TlsStream<Stream>>, Arc<Cutoff>),
    /// TLS of a client or service.
    Compact(Box<CompactTls>),
    /// Pipe between two parts of this process.
    Memory(DuplexStream),
    /// Place of a socket that is moving to another owner.
    Vacant,
}

/// Receiving half of a connection.
pub struct ReadHalf(HalfOf<streams::ReadHalf, tokio::io::ReadHalf<Stream>>);

/// Sending half of a connection.
pub struct WriteHalf(HalfOf<streams::WriteHalf, tokio::io::WriteHalf<Stream>>);

enum HalfOf<P, E> {
    Plain(P),
    Shared(E),
}

/// Moves a connection that another runtime accepted to the current one.
pub fn moved_here(mut stream: Stream) -> io::Result<Stream> {
    stream.move_here()?;
    Ok(stream)
}

impl Stream {
    pub(super) fn plain(socket: streams::Stream) -> Self {
        Self(Transport::Plain(socket))
    }

    pub(super) fn encrypted(stream: impl Into<TlsStream<Self>>, cutoff: Arc<Cutoff>) -> Self {
        Self(Transport::Encrypted(Box::new(stream.into()), cutoff))
    }

    pub(super) fn compact(tls: CompactTls) -> Self {
        Self(Transport::Compact(Box::new(tls)))
    }

    /// Both ends of a connection inside this process.
    pub fn pipe() -> (Self, Self) {
        let (one, other) = tokio::io::duplex(PIPE_BYTES);
        (Self(Transport::Memory(one)), Self(Transport::Memory(other)))
    }

    /// Takes the connection out of its place, where every read and write fails from now on.
    pub(super) fn vacate(&mut self) -> Self {
        std::mem::replace(self, Self(Transport::Vacant))
    }

    fn move_here(&mut self) -> io::Result<()> {
        match self.vacate().0 {
            Transport::Plain(socket) => *self = Self::plain(streams::moved_here(socket)?),
            Transport::Encrypted(mut tls, cutoff) => {
                tls.get_mut().0.move_here()?;
                self.0 = Transport::Encrypted(tls, cutoff);
            }
            Transport::Compact(mut tls) => {
                tls.socket_mut().move_here()?;
                self.0 = Transport::Compact(tls);
            }
            pipe @ Transport::Memory(_) => self.0 = pipe,
            Transport::Vacant => return Err(vacant()),
        }
        Ok(())
    }

    /// Ends the connection when written bytes stay unacknowledged for this time.
    pub fn limit_unacknowledged(&mut self, time: Duration) {
        match &mut self.0 {
            Transport::Plain(socket) => streams::limit_unacknowledged(socket, time),
            Transport::Encrypted(tls, _) => tls.get_mut().0.limit_unacknowledged(time),
            Transport::Compact(tls) => tls.socket_mut().limit_unacknowledged(time),
            Transport::Memory(_) | Transport::Vacant => {}
        }
    }

    /// Splits a connection into its two directions.
    pub fn into_split(self) -> (ReadHalf, WriteHalf) {
        match self.0 {
            Transport::Plain(socket) => {
                let (read, write) = socket.into_split();
                (
                    ReadHalf(HalfOf::Plain(read)),
                    WriteHalf(HalfOf::Plain(write)),
                )
            }
            other => {
                let (read, write) = tokio::io::split(Self(other));
                (
                    ReadHalf(HalfOf::Shared(read)),
                    WriteHalf(HalfOf::Shared(write)),
                )
            }
        }
    }

    /// Writes as much as possible without waiting.
    ///
    /// # Errors
    /// Those of a write, and `WouldBlock`, also for every encrypted connection.
    pub fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        match &self.0 {
            Transport::Plain(socket) => socket.try_write(bytes),
            _ => Err(io::ErrorKind::WouldBlock.into()),
        }
    }
}

fn vacant() -> io::Error {
    io::Error::new(
        io::ErrorKind::NotConnected,
        "the connection has moved to another owner",
    )
}

impl ReadHalf {
    /// Joins the two halves of a connection.
    ///
    /// # Errors
    /// When the halves belong to different connections.
    pub fn reunite(self, write: WriteHalf) -> io::Result<Stream> {
        match (self.0, write.0) {
            (HalfOf::Plain(read), HalfOf::Plain(write)) => read
                .reunite(write)
                .map(Stream::plain)
                .map_err(io::Error::other),
            (HalfOf::Shared(read), HalfOf::Shared(write)) if read.is_pair_of(&write) => {
                Ok(read.unsplit(write))
            }
            _ => Err(io::Error::other("the halves of two connections")),
        }
    }
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

impl fmt::Debug for Stream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Stream")
    }
}

impl fmt::Debug for ReadHalf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ReadHalf")
    }
}

impl fmt::Debug for WriteHalf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("WriteHalf")
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match &mut self.get_mut().0 {
            Transport::Plain(socket) => Pin::new(socket).poll_read(cx, buf),
            Transport::Encrypted(tls, cutoff) => {
                cutoff.check_as_reader(cx)?;
                Pin::new(tls).poll_read(cx, buf)
            }
            Transport::Compact(tls) => Pin::new(tls).poll_read(cx, buf),
            Transport::Memory(pipe) => Pin::new(pipe).poll_read(cx, buf),
            Transport::Vacant => Poll::Ready(Err(vacant())),
        }
    }
}

impl AsyncRead for ReadHalf {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match &mut self.get_mut().0 {
            HalfOf::Plain(read) => Pin::new(read).poll_read(cx, buf),
            HalfOf::Shared(read) => Pin::new(read).poll_read(cx, buf),
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match &mut self.get_mut().0 {
            Transport::Plain(socket) => Pin::new(socket).poll_write(cx, bytes),
            Transport::Encrypted(tls, cutoff) => {
                cutoff.check()?;
                Pin::new(tls).poll_write(cx, bytes)
            }
            Transport::Compact(tls) => Pin::new(tls).poll_write(cx, bytes),
            Transport::Memory(pipe) => Pin::new(pipe).poll_write(cx, bytes),
            Transport::Vacant => Poll::Ready(Err(vacant())),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match &mut self.get_mut().0 {
            Transport::Plain(socket) => Pin::new(socket).poll_write_vectored(cx, parts),
            Transport::Encrypted(tls, cutoff) => {
                cutoff.check()?;
                Pin::new(tls).poll_write_vectored(cx, parts)
            }
            Transport::Compact(tls) => Pin::new(tls).poll_write_vectored(cx, parts),
            Transport::Memory(pipe) => Pin::new(pipe).poll_write_vectored(cx, parts),
            Transport::Vacant => Poll::Ready(Err(vacant())),
        }
    }

    fn is_write_vectored(&self) -> bool {
        match &self.0 {
            Transport::Plain(socket) => socket.is_write_vectored(),
            Transport::Encrypted(tls, _) => tls.is_write_vectored(),
            Transport::Compact(_) | Transport::Memory(_) | Transport::Vacant => false,
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.get_mut().0 {
            Transport::Plain(socket) => Pin::new(socket).poll_flush(cx),
            Transport::Encrypted(tls, _) => Pin::new(tls).poll_flush(cx),
            Transport::Compact(tls) => Pin::new(tls).poll_flush(cx),
            Transport::Memory(pipe) => Pin::new(pipe).poll_flush(cx),
            Transport::Vacant => Poll::Ready(Err(vacant())),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.get_mut().0 {
            Transport::Plain(socket) => Pin::new(socket).poll_shutdown(cx),
            Transport::Encrypted(tls, _) => Pin::new(tls).poll_shutdown(cx),
            Transport::Compact(tls) => Pin::new(tls).poll_shutdown(cx),
            Transport::Memory(pipe) => Pin::new(pipe).poll_shutdown(cx),
            Transport::Vacant => Poll::Ready(Err(vacant())),
        }
    }
}

impl AsyncWrite for WriteHalf {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match &mut self.get_mut().0 {
            HalfOf::Plain(write) => Pin::new(write).poll_write(cx, bytes),
            HalfOf::Shared(write) => Pin::new(write).poll_write(cx, bytes),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.get_mut().0 {
            HalfOf::Plain(write) => Pin::new(write).poll_flush(cx),
            HalfOf::Shared(write) => Pin::new(write).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.get_mut().0 {
            HalfOf::Plain(write) => Pin::new(write).poll_shutdown(cx),
            HalfOf::Shared(write) => Pin::new(write).poll_shutdown(cx),
        }
    }
}
