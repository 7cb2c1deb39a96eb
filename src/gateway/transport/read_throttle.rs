//! Read throttle of a client socket, in bytes per second.
//!
//! The limit of messages is not enough: a client can cut a frame into any number of fragments,
//! which cost work but do not count as messages.

use std::future::Future;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};

use crate::settings::ClientLimits;

/// Duration of an allowance.
const PERIOD: Duration = Duration::from_secs(1);

/// Stream that is read no faster than a client within its limits could send. Further bytes stay in
/// the socket, and the client has to wait.
#[derive(Debug)]
pub(crate) struct ReadThrottle<S> {
    inner: S,
    /// Bytes per allowance, and bytes left of the current one.
    allowance: u32,
    left: u32,
    /// Start of the next allowance. Most clients never use up the first one, and need no timer.
    next: Option<Pin<Box<Sleep>>>,
}

impl<S> ReadThrottle<S> {
    pub(crate) fn new(inner: S, limits: &ClientLimits) -> Self {
        let bytes = (limits.messages_per_second as usize).saturating_mul(limits.frame_bytes_max);
        let allowance = u32::try_from(bytes).unwrap_or(u32::MAX);
        Self {
            inner,
            allowance,
            left: allowance,
            next: None,
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ReadThrottle<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.left == 0 {
            match &mut self.next {
                Some(next) => {
                    ready!(next.as_mut().poll(context));
                    next.as_mut().reset(Instant::now() + PERIOD);
                }
                None => self.next = Some(Box::pin(sleep(PERIOD))),
            }
            self.left = self.allowance;
        }

        let before = buf.filled().len();
        ready!(Pin::new(&mut self.inner).poll_read(context, buf))?;
        let read = u32::try_from(buf.filled().len() - before).unwrap_or(u32::MAX);
        self.left = self.left.saturating_sub(read);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ReadThrottle<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn bytes_above_the_limit_wait_and_all_of_them_arrive() {
        let limits = ClientLimits {
            messages_per_second: 2,
            frame_bytes_max: 500,
            ..ClientLimits::default()
        };
        let mut paced = ReadThrottle::new(&[b'x'; 5000][..], &limits);
        let began = Instant::now();
        let mut read = [0; 1000];
        let mut seconds = Vec::new();
        for _ in 0..5 {
            paced.read_exact(&mut read).await.unwrap();
            seconds.push(began.elapsed().as_secs());
        }
        assert_eq!(seconds, [0, 0, 1, 2, 3]);
    }
}
