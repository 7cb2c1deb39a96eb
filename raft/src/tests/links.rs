//! Links between replicas in one process, with a delay, that can be cut. For tests in simulated
//! time (`start_paused = true`).

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};

use crate::{Connect, NodeId, PREAMBLE, Raft, Stream};

const MS: Duration = Duration::from_millis(1);

/// Streams that take half a round trip each way, between replicas that are known by their ids.
pub(super) struct Links {
    round_trip: Duration,
    pub(super) nodes: Mutex<BTreeMap<NodeId, Raft>>,
    /// Pairs of members that do not reach each other.
    cut: Mutex<BTreeSet<(NodeId, NodeId)>>,
    /// Attempts to connect, by both ends.
    attempts: Mutex<BTreeMap<(NodeId, NodeId), u64>>,
}

impl Links {
    pub(super) fn new(round_trip: Duration) -> Arc<Links> {
        Arc::new(Links {
            round_trip,
            nodes: Mutex::default(),
            cut: Mutex::default(),
            attempts: Mutex::default(),
        })
    }

    /// Attempts to connect since the last call.
    pub(super) fn take_attempts(&self) -> BTreeMap<(NodeId, NodeId), u64> {
        std::mem::take(&mut self.attempts.lock().unwrap())
    }

    /// Cuts a member off from `others`. Data that is sent meanwhile arrives when the link is whole
    /// again, as with TCP.
    pub(super) fn cut(&self, id: NodeId, others: impl IntoIterator<Item = NodeId>) {
        let pairs = others
            .into_iter()
            .filter(|other| *other != id)
            .map(|other| (id.min(other), id.max(other)));
        self.cut.lock().unwrap().extend(pairs);
    }

    pub(super) fn heal(&self) {
        self.cut.lock().unwrap().clear();
    }

    /// Waits until two members reach each other.
    async fn healed(&self, (one, other): (NodeId, NodeId)) {
        while self
            .cut
            .lock()
            .unwrap()
            .contains(&(one.min(other), one.max(other)))
        {
            sleep(MS).await;
        }
    }
}

/// Links of one member.
pub(super) struct Dialer {
    pub(super) links: Arc<Links>,
    pub(super) from: NodeId,
}

impl Connect for Dialer {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Stream>>> {
        Box::pin(async move {
            let links = &self.links;
            let ends = (self.from, address.parse().unwrap());
            *links.attempts.lock().unwrap().entry(ends).or_default() += 1;
            sleep(links.round_trip).await;
            links.healed(ends).await;
            let raft = links
                .nodes
                .lock()
                .unwrap()
                .get(&ends.1)
                .cloned()
                .ok_or(io::ErrorKind::ConnectionRefused)?;
            let (here, mut there) = distant(links, ends);
            tokio::spawn(async move {
                let mut preamble = [0; 5];
                if there.read_exact(&mut preamble).await.is_ok() && &preamble == PREAMBLE {
                    raft.accept(Box::new(there));
                }
            });
            Ok(Box::new(here) as Box<dyn Stream>)
        })
    }
}

/// Both ends of a stream between two members.
fn distant(links: &Arc<Links>, ends: (NodeId, NodeId)) -> (DuplexStream, DuplexStream) {
    let (near, near_end) = tokio::io::duplex(256 * 1024);
    let (far, far_end) = tokio::io::duplex(256 * 1024);
    let (near_read, near_write) = tokio::io::split(near_end);
    let (far_read, far_write) = tokio::io::split(far_end);
    tokio::spawn(carry(near_read, far_write, links.clone(), ends));
    tokio::spawn(carry(far_read, near_write, links.clone(), ends));
    (near, far)
}

async fn carry(
    mut from: impl AsyncRead + Unpin + Send + 'static,
    mut to: impl AsyncWrite + Unpin,
    links: Arc<Links>,
    ends: (NodeId, NodeId),
) {
    let (sent, mut under_way) = mpsc::unbounded_channel();
    let delay = links.round_trip / 2;
    tokio::spawn(async move {
        let mut bytes = vec![0; 64 * 1024];
        while let Ok(read @ 1..) = from.read(&mut bytes).await {
            if sent
                .send((Instant::now() + delay, bytes[..read].to_vec()))
                .is_err()
            {
                return;
            }
        }
    });
    while let Some((due, bytes)) = under_way.recv().await {
        sleep_until(due).await;
        links.healed(ends).await;
        if to.write_all(&bytes).await.is_err() {
            return;
        }
    }
    let _ = to.shutdown().await;
}
