//! Large reads for a reader with a small buffer.
//!
//! An idle client keeps a read buffer of a few hundred bytes, and tungstenite never reads more at
//! once. So a read that fills this buffer is followed by one into a large buffer, which lives until
//! its bytes are taken.

use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

/// Size of the large buffer.
const AHEAD_BYTES: usize = 16 << 10;

/// Stream that reads ahead while much data arrives.
#[derive(Debug)]
pub(super) struct ReadAhead<S> {
    stream: S,
    /// Bytes that were read ahead. Empty if the stream may have more, and `None` if it had no more.
    ahead: Option<Box<BytesMut>>,
}

impl<S> ReadAhead<S> {
    pub(super) fn new(stream: S) -> Self {
        Self {
            stream,
            ahead: None,
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ReadAhead<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        to: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { stream, ahead } = self.get_mut();
        // A read that has to wait drops the taken buffer, so an idle client keeps none.
        let Some(mut bytes) = ahead.take() else {
            ready!(Pin::new(stream).poll_read(context, to))?;
            *ahead = (to.remaining() == 0).then(Box::default);
            return Poll::Ready(Ok(()));
        };

        let may_have_more = bytes.is_empty() || bytes.len() == bytes.capacity();
        if bytes.is_empty() {
            bytes.reserve(AHEAD_BYTES);
            ready!(pin!(stream.read_buf(&mut *bytes)).poll(context))?;
        }

        let count = bytes.len().min(to.remaining());
        to.put_slice(&bytes[..count]);
        bytes.advance(count);

        if !bytes.is_empty() {
            *ahead = Some(bytes);
        } else if may_have_more && to.remaining() == 0 {
            *ahead = Some(Box::default());
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ReadAhead<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::io::AsyncWriteExt;

    use super::*;

    #[tokio::test]
    async fn small_reads_get_every_byte_and_leave_no_buffer() {
        for length in [
            1,
            255,
            256,
            257,
            512,
            AHEAD_BYTES,
            AHEAD_BYTES + 256,
            5 * AHEAD_BYTES + 7,
        ] {
            let sent: Vec<u8> = (0..length).map(|n| (n % 251) as u8).collect();
            let (mut client, server) = tokio::io::duplex(1 << 20);
            client.write_all(&sent).await.unwrap();
            let mut stream = ReadAhead::new(server);
            let mut small = [0; 256];
            let mut got = Vec::new();
            while let Some(count) =
                tokio::task::unconstrained(stream.read(&mut small)).now_or_never()
            {
                got.extend_from_slice(&small[..count.unwrap()]);
                let ahead = stream.ahead.as_ref().map_or(0, |bytes| bytes.len());
                assert!(
                    got.len() != 512 || ahead == (length - 256).min(AHEAD_BYTES) - 256,
                    "{ahead} of {length}"
                );
            }
            assert_eq!(got, sent);
            assert!(stream.ahead.is_none(), "after {length} bytes");
            drop(client);
            assert_eq!(stream.read(&mut small).await.unwrap(), 0);
        }
    }
}
