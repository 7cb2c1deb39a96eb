//! Listeners before the peer listeners of a cluster, which count and delay the streams of one
//! gateway. All other streams pass at once.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use switchboard_runtime::net::framed;
use switchboard_test_kit::arguments::PEER_PORT;
use switchboard_wire::peer::{Hello, PREAMBLE};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc::unbounded_channel;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::processes::Cluster;

/// Port of the taps.
pub(crate) const PORT: u16 = 9100;

/// Taps of a cluster.
pub(crate) struct Taps {
    gateway: Arc<str>,
    /// Delay in each direction.
    delay: Duration,
    /// Bytes from the nodes to the gateway.
    received: Arc<AtomicU64>,
    listeners: JoinSet<()>,
}

impl Taps {
    /// Starts a cluster with a tap before each node, for the gateway with this number.
    pub(crate) async fn start(
        gateway: usize,
        delay: Duration,
        environment: &[(&str, &str)],
    ) -> (Cluster, Self) {
        let gateway = format!("gateway gw-{gateway}").into();
        let mut taps = Self {
            gateway,
            delay,
            received: Arc::default(),
            listeners: JoinSet::new(),
        };
        let environment = environment
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect();
        let cluster =
            Cluster::start_behind(PORT, |host| taps.listen(host, false), |_| environment).await;
        (cluster, taps)
    }

    /// Puts a tap before the process at `host`. `is_gateway` says that it is the tapped gateway.
    pub(crate) fn listen(&mut self, host: &str, is_gateway: bool) {
        let listener = std::net::TcpListener::bind((host, PORT)).expect("the address is free");
        listener
            .set_nonblocking(true)
            .expect("a socket can do without blocking");
        let listener = TcpListener::from_std(listener).expect("a runtime runs");
        let (to, delay) = (format!("{host}:{PEER_PORT}"), self.delay);
        let (gateway, received) = (
            (!is_gateway).then(|| Arc::clone(&self.gateway)),
            Arc::clone(&self.received),
        );
        self.listeners.spawn(async move {
            let mut streams = JoinSet::new();
            while let Ok((caller, _)) = listener.accept().await {
                streams.spawn(pass_on(
                    caller,
                    to.clone(),
                    gateway.clone(),
                    delay,
                    Arc::clone(&received),
                ));
            }
        });
    }

    /// Bytes that the gateway has received on its streams.
    pub(crate) fn received(&self) -> u64 {
        self.received.load(Ordering::Relaxed)
    }
}

/// Passes a stream on. It is tapped if it comes from `gateway`, or always without one.
async fn pass_on(
    mut caller: TcpStream,
    to: String,
    gateway: Option<Arc<str>>,
    delay: Duration,
    received: Arc<AtomicU64>,
) -> std::io::Result<()> {
    let (mut server, mut head) = (TcpStream::connect(to).await?, vec![0; PREAMBLE.len()]);
    [&caller, &server]
        .into_iter()
        .try_for_each(|stream| stream.set_nodelay(true))?;
    caller.read_exact(&mut head).await?;
    let mut is_tapped = false;
    if head == PREAMBLE {
        let length = caller.read_u32().await?;
        let mut hello = vec![0; length as usize];
        caller.read_exact(&mut hello).await?;
        is_tapped = gateway.is_none_or(|name| {
            framed::decode(&hello).is_ok_and(|hello: Hello| hello.from == *name)
        });
        head.extend([&length.to_be_bytes()[..], &hello].concat());
    }
    if !is_tapped {
        server.write_all(&head).await?;
        return copy_bidirectional(&mut caller, &mut server).await.map(drop);
    }
    let ((from_caller, to_caller), (from_server, to_server), sent) =
        (caller.split(), server.split(), AtomicU64::new(0));
    tokio::select! {
        ended = copy_late(head.as_slice().chain(from_caller), to_server, delay, &sent) => ended,
        ended = copy_late(from_server, to_caller, delay, &received) => ended,
    }
}

/// Copies and counts bytes, each after the delay.
async fn copy_late(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    delay: Duration,
    count: &AtomicU64,
) -> std::io::Result<()> {
    let (queue, mut waiting) = unbounded_channel();
    let read = async move {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(read @ 1..) = from.read(&mut buffer).await {
            count.fetch_add(read as u64, Ordering::Relaxed);
            // The writer lives as long as the reader.
            let _ = queue.send((Instant::now() + delay, buffer[..read].to_vec()));
        }
        Ok(())
    };
    let write = async {
        while let Some((due, bytes)) = waiting.recv().await {
            sleep_until(due).await;
            to.write_all(&bytes).await?;
        }
        Ok(())
    };
    tokio::try_join!(read, write).map(drop)
}
