//! Firewall in front of the peer listeners of nodes. It can't read the encrypted streams, and tells
//! them apart by their traffic.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use tokio::io::{AsyncReadExt, AsyncWriteExt, copy};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{AbortHandle, JoinSet};

/// Listeners that pass streams on to nodes. Dropping the firewall ends them.
#[derive(Default)]
pub(super) struct Firewall {
    state: Arc<State>,
    listeners: JoinSet<()>,
}

#[derive(Default)]
struct State {
    refuses_new: AtomicBool,
    /// Each stream, with the bytes that the node has sent since [`Firewall::reset_counts`].
    streams: Mutex<Vec<(Arc<AtomicUsize>, AbortHandle)>>,
}

impl Firewall {
    /// Opens a listener that leads to this node, and returns its address.
    pub(super) async fn lead_to(&mut self, node: String) -> String {
        let (listener, state) = (
            TcpListener::bind("127.0.0.1:0").await.unwrap(),
            Arc::clone(&self.state),
        );
        let address = listener.local_addr().unwrap().to_string();
        self.listeners.spawn(async move {
            let mut tasks = JoinSet::new();
            while let Ok((caller, _)) = listener.accept().await {
                if !state.refuses_new.load(Relaxed) {
                    let sent = Arc::<AtomicUsize>::default();
                    let task = tasks.spawn(pass_on(caller, node.clone(), Arc::clone(&sent)));
                    state.streams.lock().unwrap().push((sent, task));
                }
            }
        });
        address
    }

    /// Sets whether new streams are closed at once. Open ones go on.
    pub(super) fn refuse_new_streams(&self, refuses: bool) {
        self.state.refuses_new.store(refuses, Relaxed);
    }

    pub(super) fn reset_counts(&self) {
        self.state
            .streams
            .lock()
            .unwrap()
            .iter()
            .for_each(|(sent, _)| sent.store(0, Relaxed));
    }

    /// Closes a stream on which a node has sent this number of bytes, if there is one.
    pub(super) fn cut_stream_with(&self, bytes: usize) -> Option<()> {
        let streams = self.state.streams.lock().unwrap();
        streams
            .iter()
            .find(|(sent, _)| sent.load(Relaxed) >= bytes)
            .map(|(_, task)| task.abort())
    }
}

async fn pass_on(
    mut caller: TcpStream,
    node: String,
    sent: Arc<AtomicUsize>,
) -> std::io::Result<()> {
    let mut node = TcpStream::connect(node).await?;
    caller.set_nodelay(true).and(node.set_nodelay(true))?;
    let ((mut from_caller, mut to_caller), (mut from_node, mut to_node)) =
        (caller.split(), node.split());
    let back = async {
        let mut piece = vec![0; 16 << 10];
        while let read @ 1.. = from_node.read(&mut piece).await? {
            sent.fetch_add(read, Relaxed);
            to_caller.write_all(&piece[..read]).await?;
        }
        Ok(())
    };
    tokio::select! {
        ended = copy(&mut from_caller, &mut to_node) => ended.map(drop),
        ended = back => ended,
    }
}
