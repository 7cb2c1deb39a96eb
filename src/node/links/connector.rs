//! Links of the log to other directory nodes.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use switchboard_deadline::Deadline;
use switchboard_peer::links::{RoutedLink, Routes};
use switchboard_raft as raft;
use switchboard_runtime::net::tls::PeerRole;
use switchboard_runtime::net::{CONNECT_TIMEOUT, Stream};
use switchboard_runtime::random;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};

/// Lifetime of a relayed link, before jitter. The log replaces an ended link within
/// milliseconds, by a direct one if that works again.
const RELAYED_FOR: Duration = Duration::from_secs(20);

/// Opens links to other nodes, through a third one if there is no direct way.
pub(crate) struct Connector(pub(crate) Routes);

impl raft::Connect for Connector {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn raft::Stream>>> {
        Box::pin(async move {
            let routed = self
                .0
                .connect(address, Deadline::after(CONNECT_TIMEOUT))
                .await?;
            let RoutedLink {
                stream,
                peer,
                relayed,
            } = routed;

            if let Some(peer) = peer.filter(|peer| peer.role != PeerRole::Node) {
                let why = format!(
                    "{peer} answers at {address}, and only directory nodes replicate the log"
                );
                return Err(io::Error::new(io::ErrorKind::PermissionDenied, why));
            }

            if !relayed {
                return Ok(Box::new(stream) as Box<dyn raft::Stream>);
            }

            let end = Box::pin(sleep(random::jittered(RELAYED_FOR, 0.3)));
            Ok(Box::new(RelayedLink { stream, end }) as Box<dyn raft::Stream>)
        })
    }

    fn doubt(&self, address: &str, began: Instant) {
        self.0.doubt(address, began);
    }
}

/// Link through a third node, which ends by itself.
struct RelayedLink {
    stream: Stream,
    end: Pin<Box<Sleep>>,
}

impl AsyncRead for RelayedLink {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.end.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Err(io::Error::new(
                io::ErrorKind::ConnectionAborted,
                "a direct stream is tried now",
            )));
        }
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for RelayedLink {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
